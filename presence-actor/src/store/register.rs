//! Registers: the entries of one string or hash field.
//!
//! A register usually has one entry. Concurrent writes leave several, and all are kept, because visibility depends on
//! which owners are alive: discarding the loser immediately would make nodes diverge if they detect a failure at
//! different times. The last writer by (timestamp, origin) wins. Counter contributions are added to that value if it is
//! an integer, and form the value by themselves if there is none.

use std::borrow::Cow;

use headcount_cluster::knobs::Knob;
use headcount_cluster::{Hlc, Origin, WallMs};

use super::authors::Authors;
use super::cost;
use super::erase::Erase;
use super::ledger::{Ledger, Slot};
use super::spent::{Spent, SpentCount, SpentKey};
use super::summary::{FEW_ROWS, Summary};
use crate::blob::Blob;
use crate::dot::{OriginIx, Owner, Tag};
use crate::few::Few;
use crate::integer::integer;
use crate::op::Step;

/// The expiry that a string value sets for its key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ValueExpiry {
    /// Superseded by an `EXPIRE` or `PERSIST` that observed the value.
    Superseded,
    /// The key does not expire.
    Never,
    /// The key expires at this time.
    At(WallMs),
}

/// What an origin has added to a counter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Contribution {
    /// Sequence number of its first step. A new one begins after the whole was erased.
    pub(crate) epoch: u64,
    /// Sum of all steps since.
    pub(crate) total: i64,
    /// Steps up to this sequence number are erased.
    pub(crate) erased_through: u64,
    /// The sum of the erased steps, minus any other contributions that were folded into this one.
    pub(crate) erased: i64,
}

/// The content of an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Content<'a> {
    Value { value: &'a Blob, expiry: ValueExpiry },
    Count(&'a Contribution),
}

impl Content<'_> {
    /// Bytes of the value.
    pub(crate) fn bytes(self) -> usize {
        match self {
            Self::Value { value, .. } => value.len(),
            Self::Count(_) => 0,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Row {
    pub(crate) tag: Tag,
    held: Held,
}

/// The stored content. It is the size of a value, because data that few entries need is stored out of line.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Held {
    /// A value whose key does not expire.
    Lasting(Blob),
    Value(Box<(Blob, ValueExpiry)>),
    Count(Box<Contribution>),
}

impl Row {
    pub(crate) fn value(tag: Tag, value: &[u8], expiry: ValueExpiry) -> Self {
        let held = match expiry {
            ValueExpiry::Never => Held::Lasting(value.into()),
            ValueExpiry::Superseded | ValueExpiry::At(_) => Held::Value(Box::new((value.into(), expiry))),
        };
        Self { tag, held }
    }

    pub(crate) fn count(tag: Tag, contribution: Contribution) -> Self {
        Self { tag, held: Held::Count(Box::new(contribution)) }
    }

    pub(crate) fn content(&self) -> Content<'_> {
        match &self.held {
            Held::Lasting(value) => Content::Value { value, expiry: ValueExpiry::Never },
            Held::Value(held) => Content::Value { value: &held.0, expiry: held.1 },
            Held::Count(count) => Content::Count(count),
        }
    }

    pub(crate) fn contribution(&self) -> Option<&Contribution> {
        match &self.held {
            Held::Count(count) => Some(count),
            Held::Lasting(_) | Held::Value(_) => None,
        }
    }

    fn contribution_mut(&mut self) -> Option<&mut Contribution> {
        match &mut self.held {
            Held::Count(count) => Some(count),
            Held::Lasting(_) | Held::Value(_) => None,
        }
    }

    /// Marks a value's expiry as superseded by an expiry entry.
    pub(crate) fn supersede_expiry(&mut self, key: &[u8], ledger: &mut Ledger) {
        let before = cost::of_content(key, self.content());
        match &mut self.held {
            Held::Lasting(value) => {
                let value = std::mem::take(value);
                self.held = Held::Value(Box::new((value, ValueExpiry::Superseded)));
            }
            Held::Value(held) => held.1 = ValueExpiry::Superseded,
            Held::Count(_) => {}
        }
        ledger.cost_changed(before, cost::of_content(key, self.content()));
    }
}

/// What a reader sees in a slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum View<'a> {
    Bytes(&'a Blob),
    Integer(i64),
}

impl<'a> View<'a> {
    /// Its bytes, borrowed if they are stored and allocated otherwise.
    pub(crate) fn as_bytes(self) -> Cow<'a, [u8]> {
        match self {
            Self::Bytes(blob) => Cow::Borrowed(blob),
            Self::Integer(number) => Cow::Owned(number.to_string().into()),
        }
    }

    pub(crate) fn to_bytes(self) -> bytes::Bytes {
        match self {
            Self::Bytes(blob) => blob.to_bytes(),
            Self::Integer(number) => number.to_string().into(),
        }
    }

    /// The value as an integer, or `None` if it is not one.
    pub(crate) fn integer(self) -> Option<i64> {
        match self {
            Self::Bytes(blob) => integer(blob).ok(),
            Self::Integer(number) => Some(number),
        }
    }
}

/// The register's key and field, and the indexes to update when it changes.
#[derive(Debug)]
pub(crate) struct Desk<'a> {
    pub(crate) key: &'a [u8],
    pub(crate) field: Option<&'a [u8]>,
    pub(crate) ledger: &'a mut Ledger,
    /// `None` if no peer could send a snapshot.
    pub(crate) spent: Option<&'a mut Spent>,
}

impl Desk<'_> {
    pub(crate) fn added(&mut self, row: &Row) {
        let slot = self.field.map_or(Slot::String, Slot::Field);
        self.ledger.added(self.key, slot, &row.tag, row.content().bytes());
        self.ledger.cost_changed(0, cost::of_content(self.key, row.content()));
    }

    pub(crate) fn removed(&mut self, row: &Row) {
        let slot = self.field.map_or(Slot::String, Slot::Field);
        self.ledger.removed(self.key, slot, &row.tag, row.content().bytes());
        self.ledger.cost_changed(cost::of_content(self.key, row.content()), 0);
    }

    fn spent(&mut self, row: &Row) {
        if let (Content::Count(count), Some(spent)) = (row.content(), self.spent.as_deref_mut()) {
            let key = SpentKey { key: self.key, field: self.field, origin: row.tag.origin, owner: row.tag.owner };
            spent.record(key, SpentCount { epoch: count.epoch, seq: row.tag.seq, total: count.total });
        }
    }
}

/// The entries of a slot.
#[derive(Debug, Default)]
pub(crate) struct Register {
    pub(crate) rows: Few<Row, Summary>,
}

impl Register {
    pub(crate) const EMPTY: Self = Self { rows: Few::Other(None) };

    pub(crate) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    pub(crate) fn tags(&self) -> impl Iterator<Item = Tag> {
        self.rows.iter().map(|row| row.tag)
    }

    /// The value that counts as last written, among entries for which `is_visible` holds.
    pub(crate) fn winner(&self, authors: &Authors, sees: impl Fn(&Tag) -> bool) -> Option<(&Tag, &Blob, ValueExpiry)> {
        self.rows
            .iter()
            .filter_map(|row| match row.content() {
                Content::Value { value, expiry } if sees(&row.tag) => Some((&row.tag, value, expiry)),
                Content::Value { .. } | Content::Count(_) => None,
            })
            .reduce(|known, other| if rank(other.0, authors) >= rank(known.0, authors) { other } else { known })
    }

    /// What readers see.
    pub(crate) fn view(&self, authors: &Authors) -> Option<View<'_>> {
        if let [row] = &*self.rows {
            return authors.sees(&row.tag).then(|| match row.content() {
                Content::Value { value, .. } => View::Bytes(value),
                Content::Count(count) => View::Integer(count.total.saturating_sub(count.erased)),
            });
        }
        let look = || self.look(authors);
        self.summary().map_or_else(look, |summary| summary.view(authors.sight(), look))
    }

    /// Computes the visible value by scanning all entries.
    pub(crate) fn look(&self, authors: &Authors) -> Option<View<'_>> {
        let winner = self.winner(authors, |tag| authors.sees(tag)).map(|(_, value, _)| value);
        let mut counted = false;
        let mut sum = 0_i128;
        for row in self.rows.iter() {
            if let (Content::Count(count), true) = (row.content(), authors.sees(&row.tag)) {
                counted = true;
                sum += i128::from(count.total) - i128::from(count.erased);
            }
        }
        match (winner, counted) {
            (None, false) => None,
            (None, true) => Some(View::Integer(saturate(sum))),
            (Some(value), false) => Some(View::Bytes(value)),
            (Some(value), true) => Some(match integer(value) {
                Ok(base) => View::Integer(saturate(sum + i128::from(base))),
                Err(_) => View::Bytes(value),
            }),
        }
    }

    /// The expiry that the last written value gives its key, hidden values included, and the origin that set it.
    pub(crate) fn expiry(&self, authors: &Authors) -> Option<(OriginIx, ValueExpiry)> {
        let look = || self.winner(authors, |_| true).map(|(tag, _, expiry)| (tag.origin, expiry));
        self.summary().map_or_else(look, |summary| summary.expiry(look))
    }

    /// The cached summary, if there are many entries.
    fn summary(&self) -> Option<&Summary> {
        self.rows.note().filter(|_| self.rows.len() > Knob::UnsummarizedRows.cap(FEW_ROWS))
    }

    /// The latest write that readers see; decides between types.
    pub(crate) fn newest(&self, authors: &Authors) -> Option<(Hlc, Origin)> {
        self.rows.iter().filter(|row| authors.sees(&row.tag)).map(|row| rank(&row.tag, authors)).max()
    }

    /// An origin's own contribution.
    pub(crate) fn contribution(&self, origin: OriginIx, owner: Owner) -> Option<&Contribution> {
        self.rows.iter().filter(|row| row.tag.origin == origin && row.tag.owner == owner).find_map(Row::contribution)
    }

    /// Removes the observed entries. From a contribution that has grown since, removes only the observed part.
    pub(crate) fn erase(&mut self, erase: &Erase<'_>, desk: &mut Desk<'_>) {
        self.rows.retain(|row| {
            if erase.covers(&row.tag) {
                desk.removed(row);
                desk.spent(row);
                return false;
            }
            let tag = row.tag;
            if let Some(count) = row.contribution_mut()
                && let Some(part) = erase.part_of(desk.field, &tag, count.epoch)
                && (count.erased_through + 1..tag.seq).contains(&part.seq)
            {
                count.erased_through = part.seq;
                count.erased = part.total;
            }
            true
        });
    }

    /// Puts a value in place of what was observed. Where that is one value of the same owner, the entry stays.
    pub(crate) fn replace(
        &mut self,
        erase: &Erase<'_>,
        tag: Tag,
        value: &[u8],
        expiry: ValueExpiry,
        desk: &mut Desk<'_>,
    ) {
        if expiry == ValueExpiry::Never && self.rewrite(tag, value, desk.ledger) {
            return;
        }
        self.erase(erase, desk);
        self.put(tag, value, expiry, desk);
    }

    /// Overwrites a non-expiring value in place if it is the only entry and has the same author and owner. Returns
    /// whether it did.
    pub(crate) fn rewrite(&mut self, tag: Tag, value: &[u8], ledger: &mut Ledger) -> bool {
        let Few::One(Row { tag: known, held: Held::Lasting(held) }) = &mut self.rows else { return false };
        if !tag.succeeds(known) {
            return false;
        }
        ledger.resized(held.len(), value.len());
        *known = tag;
        held.assign(value);
        true
    }

    /// Adds a value, after [`erase`](Self::erase) took what it replaces.
    fn put(&mut self, tag: Tag, value: &[u8], expiry: ValueExpiry, desk: &mut Desk<'_>) {
        // A snapshot may have brought a later value of the same author already; this one is then superseded.
        let superseded = self.rows.iter().any(|row| {
            row.tag.origin == tag.origin && row.tag.seq >= tag.seq && matches!(row.content(), Content::Value { .. })
        });
        if !superseded {
            let row = Row::value(tag, value, expiry);
            desk.added(&row);
            self.rows.push(row);
        }
    }

    /// Applies a step of a contribution.
    pub(crate) fn step(&mut self, tag: Tag, step: Step, desk: &mut Desk<'_>) {
        let known = self.rows.iter_mut().filter(|row| row.tag.origin == tag.origin && row.tag.owner == tag.owner);
        let mut known = known.filter_map(|row| match &mut row.held {
            Held::Count(count) => Some((&mut row.tag, count)),
            Held::Lasting(_) | Held::Value(_) => None,
        });
        if let Some((known_tag, count)) = known.next() {
            if known_tag.seq >= tag.seq {
                return; // a snapshot brought it already
            }
            *known_tag = tag;
            if count.epoch == step.epoch {
                count.total = step.total;
            } else {
                // The origin started a new contribution, because it saw the old one fully erased.
                **count = Contribution { epoch: step.epoch, total: step.total, erased_through: 0, erased: 0 };
            }
            return;
        }
        let mut count = Contribution { epoch: step.epoch, total: step.total, erased_through: 0, erased: 0 };
        if step.epoch < tag.seq {
            // The earlier steps were applied here and erased since; this one had not seen that and survives alone.
            count.erased_through = tag.seq - 1;
            count.erased = step.total.wrapping_sub(step.delta);
        }
        let row = Row::count(tag, count);
        desk.added(&row);
        self.rows.push(row);
    }

    /// Removes the entries that match `should_remove`, for owners that have left.
    pub(crate) fn drop_rows(&mut self, doomed: impl Fn(&Tag) -> bool, desk: &mut Desk<'_>) {
        self.rows.retain(|row| {
            let keep = !doomed(&row.tag);
            if !keep {
                desk.removed(row);
            }
            keep
        });
    }
}

/// The order of concurrent writes: by stamp, then by origin. Never by index, which differs between nodes.
pub(crate) fn rank(tag: &Tag, authors: &Authors) -> (Hlc, Origin) {
    (tag.stamp, authors.name(tag.origin))
}

fn saturate(sum: i128) -> i64 {
    i64::try_from(sum).unwrap_or(if sum < 0 { i64::MIN } else { i64::MAX })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_is_the_size_of_its_tag_and_value() {
        assert_eq!((size_of::<Tag>(), size_of::<Row>(), size_of::<Register>()), (24, 40, 40));
        assert_eq!(size_of::<crate::store::members::Tags>(), 24);
    }
}
