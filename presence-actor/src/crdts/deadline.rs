//! A key's deadline: a multi-value register that is read as the maximum of its values.
//!
//! `EXPIRE` and `PERSIST` [remove](super::set::removes) the expiry entries that they observed, and
//! add their own. Among concurrent entries, no deadline wins over any deadline, and a later deadline
//! over an earlier one, so a key never expires sooner than one of the writers expects.
//!
//! A string's value carries an expiry of its own, so that the value of a `SET` and its deadline win
//! or lose together. It applies until an `EXPIRE` or `PERSIST` that observed the value
//! [supersedes](super::register::supersede_expiry) it.

use headcount_cluster::WallMs;

use crate::format::dot::{OriginIx, Tag};

/// The entry written by an `EXPIRE` or `PERSIST`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ExpiryEntry {
    pub(crate) tag: Tag,
    pub(crate) deadline: Option<WallMs>,
}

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

/// An effective deadline, and the origin responsible for removing the key when it passes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Deadline {
    pub(crate) at: WallMs,
    pub(crate) set_by: OriginIx,
}

/// The deadline of a key. `of_value` is the expiry and origin of its string's winning value, and
/// `entries` looks up its expiry entries.
#[inline]
pub(crate) fn resolve<'a>(
    of_value: Option<(OriginIx, ValueExpiry)>,
    entries: impl FnOnce() -> &'a [ExpiryEntry],
) -> Option<Deadline> {
    match of_value {
        Some((set_by, ValueExpiry::At(at))) => Some(Deadline { at, set_by }),
        Some((_, ValueExpiry::Never)) => None,
        Some((_, ValueExpiry::Superseded)) | None => latest(entries()),
    }
}

fn latest(entries: &[ExpiryEntry]) -> Option<Deadline> {
    let mut latest: Option<(Deadline, u64)> = None;
    for entry in entries {
        let at = entry.deadline?;
        // Of equal deadlines, the origin with the later timestamp is responsible.
        if latest.is_none_or(|(known, stamp)| (known.at, stamp) < (at, entry.tag.stamp.0)) {
            let set_by = entry.tag.origin;
            latest = Some((Deadline { at, set_by }, entry.tag.stamp.0));
        }
    }
    latest.map(|(deadline, _)| deadline)
}

/// Whether an operation adds its entry. A snapshot may have brought it, or a later one, already.
pub(crate) fn adds(entries: &[ExpiryEntry], tag: &Tag) -> bool {
    !entries.iter().any(|known| known.tag.is_at_or_after(tag))
}

/// Whether a merge adds an entry of the other replica: it is absent here, and was not removed here.
pub(crate) fn merge_adds(entries: &[ExpiryEntry], tag: &Tag, is_covered_here: bool) -> bool {
    !is_covered_here && !entries.iter().any(|known| known.tag.has_same_dot(tag))
}

#[cfg(test)]
mod tests {
    use rand::RngExt as _;
    use rand::rngs::SmallRng;

    use super::*;
    use crate::crdts::tests::{Model, Op, Replica, check_laws, sorted, tag};
    use crate::crdts::{Erasure, set};

    #[derive(Debug, Clone, Default)]
    struct Expiry(Vec<ExpiryEntry>);

    impl Model for Expiry {
        type Write = Option<WallMs>;
        type State = Vec<ExpiryEntry>;

        fn prepare(&self, removal: &mut Erasure<'_>, tag: Tag, rng: &mut SmallRng) -> Self::Write {
            let tags: Vec<Tag> = self.0.iter().map(|entry| entry.tag).collect();
            set::observe(&mut removal.dots, tag.origin, &tags);
            rng.random_bool(0.8).then(|| WallMs(rng.random_range(0..5)))
        }

        fn apply(&mut self, op: &Op<Self::Write>) {
            self.0.retain(|it| !set::removes(&op.removal, &it.tag));
            if adds(&self.0, &op.tag) {
                self.0.push(entry(op.tag, op.write));
            }
        }

        fn merge(here: &mut Replica<Self>, there: &Replica<Self>) {
            for entry in &there.item.0 {
                if merge_adds(&here.item.0, &entry.tag, here.covers(&entry.tag)) {
                    here.item.0.push(*entry);
                }
            }
            let (entries, theirs) = (&mut here.item.0, &there.item.0);
            entries.retain(|it| !set::merge_removes(there.covers(&it.tag), || theirs.contains(it)));
        }

        fn state(&self) -> Vec<ExpiryEntry> {
            sorted(self.0.iter().copied(), |entry| entry.tag)
        }
    }

    fn entry(tag: Tag, deadline: Option<WallMs>) -> ExpiryEntry {
        ExpiryEntry { tag, deadline }
    }

    #[test]
    fn merges_obey_the_laws_and_the_longest_concurrent_life_wins() {
        check_laws(|expiry: &Expiry, ops| {
            let concurrent = (ops.iter()).filter(|op| !ops.iter().any(|it| it.has_seen(&op.tag)));
            let deadlines: Option<Vec<WallMs>> = concurrent.map(|op| op.write).collect();
            assert_eq!(
                resolve(None, || &expiry.0).map(|deadline| deadline.at),
                deadlines.and_then(|all| all.into_iter().max())
            );
        });
    }

    #[test]
    fn the_expiry_of_a_value_applies_until_it_is_superseded() {
        let entries = [entry(tag(0, 1), Some(WallMs(9)))];
        let deadline = |expiry| {
            let deadline = resolve(Some((OriginIx::new(1), expiry)), || &entries)?;
            Some((deadline.at.0, deadline.set_by.index()))
        };
        assert_eq!(deadline(ValueExpiry::At(WallMs(5))), Some((5, 1)));
        assert_eq!(deadline(ValueExpiry::Never), None);
        assert_eq!(deadline(ValueExpiry::Superseded), Some((9, 0)));
    }

    #[test]
    fn an_entry_that_is_ahead_of_the_vector_is_not_added_again() {
        let entries = [entry(tag(0, 2), None)];
        assert!(!adds(&entries, &tag(0, 1)) && !adds(&entries, &tag(0, 2)));
        assert!(!merge_adds(&entries, &tag(0, 2), false));
    }
}
