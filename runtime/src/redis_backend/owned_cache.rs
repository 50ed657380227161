//! Ownership cache: the ephemeral entries that this process owns in Redis, kept so that they can be restored if Redis
//! loses them.
//!
//! Redis is authoritative. The cache is updated from replies to writes, from heartbeat replies, which list the entries
//! that others removed, and from audits, which find entries that expired or that another program removed. Redis gives
//! each write a monotonic sequence number (`moment` in the scripts), which prevents a late report of an old loss from
//! undoing a newer write. Entries written under an earlier origin are *stale* and are rewritten, including those whose
//! replies arrive late. An entry that is being removed is forgotten when Redis confirms the removal. Without a reply,
//! an audit decides.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use bytes::Bytes;

/// Identifies an entry by its Redis key, and by its kind and name.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Slot {
    pub(super) key: Bytes,
    pub(super) row: Bytes,
}

impl Slot {
    pub(super) fn new(key: &[u8], kind: u8, name: &[u8]) -> Self {
        Self { key: Bytes::copy_from_slice(key), row: [&[kind], name].concat().into() }
    }

    /// Encodes the entry key in the format that the scripts use.
    pub(super) fn encode(&self) -> Vec<u8> {
        [self.key.len().to_string().as_bytes(), b":", &self.key, &self.row].concat()
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let colon = bytes.iter().position(|byte| *byte == b':')?;
        let length: usize = std::str::from_utf8(&bytes[..colon]).ok()?.parse().ok()?;
        let (key, row) = bytes[colon + 1..].split_at_checked(length)?;
        Some(Self { key: Bytes::copy_from_slice(key), row: Bytes::copy_from_slice(row) })
    }
}

/// An owner's contribution to an entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Share {
    Member,
    Value(Bytes),
    Count(i64),
}

impl Share {
    fn encode(&self) -> Vec<u8> {
        match self {
            Self::Member => b"s".to_vec(),
            Self::Value(value) => [b"=", &value[..]].concat(),
            Self::Count(count) => format!("n{count}").into_bytes(),
        }
    }
}

/// An entry key and the session that owns it. Session zero is the node.
pub(super) type Place = (Slot, u32);

/// How many former origins are remembered, because the reply to a write may arrive after its lease was lost.
const FORMERS: usize = 8;

#[derive(Debug)]
struct Entry {
    share: Share,
    moment: i64,
}

/// When a key expires.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Deadline {
    /// The expiry time in milliseconds on Redis's clock, or `None` for no expiry.
    pub(super) at: Option<i64>,
    /// The sequence number at which this was observed.
    pub(super) moment: i64,
}

/// The data needed to restore one entry.
#[derive(Debug)]
pub(super) struct Assertion {
    pub(super) place: Place,
    pub(super) share: Vec<u8>,
    pub(super) moment: i64,
    pub(super) deadline: Option<Deadline>,
}

/// What a command removes.
#[derive(Debug, Clone)]
pub(super) enum Target {
    Keys(Vec<Bytes>),
    Rows(Vec<Slot>),
}

/// The outcome of a removal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    /// Redis did not execute it.
    Refused,
    /// It may or may not have been executed.
    Unknown,
    /// It was executed at or before this sequence number.
    Done { moment: i64 },
}

/// The ephemeral entries of this process.
#[derive(Debug, Default)]
pub(super) struct Belongings {
    entries: BTreeMap<Place, Entry>,
    /// An index of `entries` by session, because a node may have thousands of sessions with few entries each.
    by_session: BTreeSet<(u32, Slot)>,
    deadlines: BTreeMap<Bytes, Deadline>,
    /// The origins that this process has had. The last is the current one.
    origins: Vec<String>,
    /// The entries that must be rewritten under the current origin.
    stale: BTreeSet<Place>,
    /// The entries being removed, each with the number of removals in flight.
    leaving: BTreeMap<Place, usize>,
    /// The entries that may have been removed by a command with an unknown outcome.
    doubted: BTreeSet<Place>,
    audited: Option<Place>,
    /// The highest sequence number in any reply. A Redis whose own is lower has older data.
    heard: i64,
}

impl Belongings {
    /// Records a sequence number from a reply.
    pub(super) fn hear(&mut self, moment: i64) {
        self.heard = self.heard.max(moment);
    }

    /// The highest sequence number in any reply to a command.
    pub(super) fn heard(&self) -> i64 {
        self.heard
    }

    /// Records an entry that was written at `seq` under `origin`.
    pub(super) fn note(&mut self, place: Place, share: Share, moment: i64, origin: &str) {
        if self.entries.get(&place).is_some_and(|entry| entry.moment >= moment) {
            return;
        }
        self.doubted.remove(&place);
        if self.origins.last().is_some_and(|present| present == origin) {
            self.stale.remove(&place);
        } else {
            self.stale.insert(place.clone());
        }
        self.by_session.insert((place.1, place.0.clone()));
        self.entries.insert(place, Entry { share, moment });
    }

    /// Records the expiry of a key that has cached entries.
    pub(super) fn learn(&mut self, key: &Bytes, deadline: Deadline) {
        let is_newer = self.deadlines.get(key).is_none_or(|known| known.moment <= deadline.moment);
        if is_newer && self.has_key(key) {
            self.deadlines.insert(key.clone(), deadline);
        }
    }

    /// The number of entries.
    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Starts a removal. Returns the affected entries, each with the sequence number of its last write.
    pub(super) fn begin_removal(&mut self, target: &Target) -> BTreeMap<Place, i64> {
        let places: BTreeMap<Place, i64> = self.places(target).into_iter().collect();
        for place in places.keys() {
            *self.leaving.entry(place.clone()).or_default() += 1;
        }
        places
    }

    /// Finishes a removal started by [`begin_removal`](Self::begin_removal).
    pub(super) fn end_removal(&mut self, target: &Target, begun: &BTreeMap<Place, i64>, outcome: Outcome) {
        for place in begun.keys() {
            match self.leaving.get_mut(place) {
                Some(under_way @ 2..) => *under_way -= 1,
                _ => drop(self.leaving.remove(place)),
            }
        }
        match outcome {
            Outcome::Refused => {}
            Outcome::Unknown => self.doubted.extend(begun.keys().cloned()),
            Outcome::Done { moment } => {
                for (place, _) in self.places(target) {
                    // Entries cached before the command was sent are gone regardless of their sequence numbers, because
                    // Redis may have lost its data.
                    let latest = begun.get(&place).map_or(moment, |begun| moment.max(*begun));
                    self.lose(&place, latest);
                }
            }
        }
    }

    /// Forgets a recreated key's entries up to `seq`, except those waiting to be restored.
    pub(super) fn begin_key(&mut self, key: &Bytes, moment: i64) {
        for (place, _) in self.of_key(key) {
            if !self.stale.contains(&place) {
                self.lose(&place, moment);
            }
        }
    }

    /// Forgets a session's entries.
    pub(super) fn forget_session(&mut self, session: u32) {
        let first = (session, Slot { key: Bytes::new(), row: Bytes::new() });
        let of_session = self.by_session.range(first..).take_while(|(of, _)| *of == session);
        for (_, slot) in of_session.cloned().collect::<Vec<_>>() {
            self.remove(&(slot, session));
        }
    }

    /// Forgets an entry that Redis reports as lost at `seq`. `lost` has the form `owner slot`.
    pub(super) fn lose_named(&mut self, lost: &[u8], moment: i64) {
        let Some(space) = lost.iter().position(|byte| *byte == b' ') else { return };
        let Some(slot) = Slot::decode(&lost[space + 1..]) else { return };
        self.lose(&(slot, session_of(&lost[..space])), moment);
    }

    /// Forgets an entry unless it was written after `seq`.
    pub(super) fn lose(&mut self, place: &Place, moment: i64) {
        if self.entries.get(place).is_some_and(|entry| entry.moment <= moment) {
            self.remove(place);
        }
    }

    /// Switches to a new origin and marks all entries as stale.
    pub(super) fn begin_origin(&mut self, origin: &str) {
        if self.origins.last().is_none_or(|present| present != origin) {
            self.origins.push(origin.to_owned());
        }
        self.origins.drain(..self.origins.len().saturating_sub(FORMERS + 1));
        self.stale = self.entries.keys().cloned().collect();
    }

    /// The origins that this process has had, the current one last.
    pub(super) fn origins(&self) -> &[String] {
        &self.origins
    }

    /// Returns up to `limit` stale entries following `after`, skipping those that are being removed.
    pub(super) fn assertions(&self, after: Option<&Place>, most: usize) -> Vec<Assertion> {
        let start = after.map_or(Bound::Unbounded, Bound::Excluded);
        let stale = self.stale.range::<Place, _>((start, Bound::Unbounded));
        let assertion = |place: &Place| {
            let entry = self.entries.get(place)?;
            let deadline = self.deadlines.get(&place.0.key).copied();
            Some(Assertion { place: place.clone(), share: entry.share.encode(), moment: entry.moment, deadline })
        };
        stale.filter(|place| !self.leaving.contains_key(*place)).filter_map(assertion).take(most).collect()
    }

    /// Records that an entry was restored.
    pub(super) fn asserted(&mut self, assertion: &Assertion) {
        if self.entries.get(&assertion.place).is_some_and(|entry| entry.moment == assertion.moment) {
            self.stale.remove(&assertion.place);
        }
    }

    /// Returns the next entries to audit. Those in doubt come first, and the scan wraps around at the end.
    pub(super) fn next_audit(&mut self, most: usize) -> Vec<(Place, i64)> {
        self.doubted.retain(|place| self.entries.contains_key(place));
        if !self.doubted.is_empty() {
            let looked_at = |place: &Place| Some((place.clone(), self.entries.get(place)?.moment));
            return self.doubted.iter().filter_map(looked_at).take(most).collect();
        }
        let start = self.audited.take().map_or(Bound::Unbounded, Bound::Excluded);
        let found = self.entries.range::<Place, _>((start, Bound::Unbounded)).take(most);
        let places: Vec<_> = found.map(|(place, entry)| (place.clone(), entry.moment)).collect();
        self.audited = places.last().filter(|_| places.len() == most).map(|(place, _)| place.clone());
        places
    }

    /// Records that an audit confirmed an entry.
    pub(super) fn confirm(&mut self, place: &Place) {
        self.doubted.remove(place);
    }

    fn places(&self, target: &Target) -> Vec<(Place, i64)> {
        match target {
            Target::Keys(keys) => keys.iter().flat_map(|key| self.of_key(key)).collect(),
            Target::Rows(slots) => slots.iter().flat_map(|slot| self.of_slot(slot)).collect(),
        }
    }

    fn of_key(&self, key: &Bytes) -> Vec<(Place, i64)> {
        self.entries_of_key(key).map(|(place, entry)| (place.clone(), entry.moment)).collect()
    }

    fn has_key(&self, key: &Bytes) -> bool {
        self.entries_of_key(key).next().is_some()
    }

    fn entries_of_key<'a>(&'a self, key: &'a Bytes) -> impl Iterator<Item = (&'a Place, &'a Entry)> {
        let first = (Slot { key: key.clone(), row: Bytes::new() }, 0);
        self.entries.range(first..).take_while(move |((slot, _), _)| slot.key == *key)
    }

    fn of_slot(&self, slot: &Slot) -> Vec<(Place, i64)> {
        let whole = (slot.clone(), 0)..=(slot.clone(), u32::MAX);
        self.entries.range(whole).map(|(place, entry)| (place.clone(), entry.moment)).collect()
    }

    fn remove(&mut self, place: &Place) {
        self.entries.remove(place);
        self.by_session.remove(&(place.1, place.0.clone()));
        self.stale.remove(place);
        self.doubted.remove(place);
        if !self.has_key(&place.0.key) {
            self.deadlines.remove(&place.0.key);
        }
    }
}

/// Parses the session number that follows `#` in an owner's name. Zero for the node.
fn session_of(owner: &[u8]) -> u32 {
    let text = std::str::from_utf8(owner).unwrap_or_default();
    text.split_once('#').and_then(|(_, session)| session.parse().ok()).unwrap_or_default()
}

/// The suffix that turns an origin into the owner name of one of its sessions.
pub(super) fn suffix(session: u32) -> String {
    if session == 0 { String::new() } else { format!("#{session}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HERE: &str = "origin";

    fn place(key: &str, name: &str, session: u32) -> Place {
        (Slot::new(key.as_bytes(), b's', name.as_bytes()), session)
    }

    /// A cache with set members, each written at the given sequence number.
    fn belongings(members: &[(&str, &str, i64)]) -> Belongings {
        let mut belongings = Belongings::default();
        belongings.begin_origin(HERE);
        for (key, name, moment) in members {
            belongings.note(place(key, name, 0), Share::Member, *moment, HERE);
        }
        belongings
    }

    fn row(place: &Place) -> String {
        String::from_utf8(place.0.row.to_vec()).unwrap()
    }

    fn names(belongings: &Belongings) -> Vec<String> {
        belongings.entries.keys().map(row).collect()
    }

    fn stale(belongings: &Belongings) -> Vec<String> {
        belongings.assertions(None, 100).iter().map(|assertion| row(&assertion.place)).collect()
    }

    fn key(name: &'static str) -> Target {
        Target::Keys(vec![Bytes::from_static(name.as_bytes())])
    }

    fn remove(belongings: &mut Belongings, target: &Target, outcome: Outcome) {
        let begun = belongings.begin_removal(target);
        belongings.end_removal(target, &begun, outcome);
    }

    #[test]
    fn a_reported_loss_removes_only_entries_written_before_it() {
        let mut belongings = belongings(&[]);
        belongings.note(place("k", "old", 3), Share::Member, 5, HERE);
        belongings.note(place("k", "new", 3), Share::Member, 9, HERE);
        let lost = |name: &str| [b"origin#3 ".to_vec(), place("k", name, 3).0.encode()].concat();
        belongings.lose_named(&lost("old"), 7);
        belongings.lose_named(&lost("new"), 7);
        assert_eq!(names(&belongings), ["snew"]);
    }

    #[test]
    fn removing_a_key_keeps_keys_that_share_its_prefix() {
        let mut belongings = belongings(&[("room", "room", 1), ("room:1", "room:1", 2), ("roo", "roo", 3)]);
        remove(&mut belongings, &key("room"), Outcome::Done { moment: 9 });
        assert_eq!(names(&belongings), ["sroo", "sroom:1"]);
    }

    #[test]
    fn a_removal_drops_earlier_entries_regardless_of_seq_and_keeps_later_ones() {
        let mut belongings = belongings(&[("k", "before", 100), ("k", "again", 100)]);
        let begun = belongings.begin_removal(&key("k"));
        belongings.note(place("k", "again", 0), Share::Member, 105, HERE);
        belongings.note(place("k", "meanwhile", 0), Share::Member, 101, HERE);
        belongings.end_removal(&key("k"), &begun, Outcome::Done { moment: 3 });
        assert_eq!(names(&belongings), ["sagain", "smeanwhile"]);
        remove(&mut belongings, &key("k"), Outcome::Done { moment: 3 });
        assert!(names(&belongings).is_empty() && belongings.leaving.is_empty());
    }

    #[test]
    fn an_entry_with_an_uncertain_removal_is_kept_and_audited_first() {
        let mut belongings = belongings(&[("k", "a", 1), ("k", "z", 2)]);
        let row = Target::Rows(vec![place("k", "z", 0).0]);
        remove(&mut belongings, &row, Outcome::Refused);
        assert_eq!(belongings.next_audit(1)[0].0, place("k", "a", 0));
        remove(&mut belongings, &row, Outcome::Unknown);
        for _ in 0..2 {
            assert_eq!(belongings.next_audit(9), [(place("k", "z", 0), 2)], "first until an audit confirms it");
        }
        belongings.confirm(&place("k", "z", 0));
        assert_eq!(belongings.next_audit(9).len(), 1, "the scan resumes");
        assert_eq!(names(&belongings), ["sa", "sz"]);
    }

    #[test]
    fn a_new_origin_restores_all_entries_including_late_ones_unless_being_removed() {
        let mut belongings = belongings(&[("k", "a", 1), ("k", "leaving", 2)]);
        assert!(stale(&belongings).is_empty());
        let row = Target::Rows(vec![place("k", "leaving", 0).0]);
        let begun = belongings.begin_removal(&row);
        belongings.begin_origin("next");
        belongings.begin_origin("next");
        assert_eq!((stale(&belongings), belongings.origins().len()), (vec!["sa".to_owned()], 2));
        for assertion in belongings.assertions(None, 9) {
            belongings.asserted(&assertion);
        }
        belongings.note(place("k", "late", 0), Share::Member, 3, HERE);
        belongings.note(place("k", "present", 0), Share::Member, 4, "next");
        belongings.end_removal(&row, &begun, Outcome::Refused);
        assert_eq!(stale(&belongings), ["slate", "sleaving"]);
    }

    #[test]
    fn an_entry_rewritten_during_its_restore_is_restored_again() {
        let mut belongings = belongings(&[("k", "a", 1)]);
        belongings.begin_origin("next");
        let asserted = belongings.assertions(None, 9);
        belongings.note(place("k", "a", 0), Share::Member, 2, HERE);
        belongings.asserted(&asserted[0]);
        assert_eq!(stale(&belongings), ["sa"]);
    }

    #[test]
    fn expiry_is_tracked_per_key_and_the_latest_observation_wins() {
        let mut belongings = belongings(&[("k", "a", 1), ("k", "b", 2)]);
        let k = Bytes::from_static(b"k");
        belongings.learn(&k, Deadline { at: Some(500), moment: 7 });
        belongings.learn(&k, Deadline { at: None, moment: 6 });
        belongings.learn(&Bytes::from_static(b"other"), Deadline { at: Some(1), moment: 9 });
        belongings.begin_origin("next");
        let deadlines: Vec<_> = belongings.assertions(None, 9).iter().map(|assertion| assertion.deadline).collect();
        assert_eq!(deadlines, [Some(Deadline { at: Some(500), moment: 7 }); 2]);
        remove(&mut belongings, &key("k"), Outcome::Done { moment: 9 });
        assert!(belongings.deadlines.is_empty(), "the expiry is dropped with the last entry");
    }

    #[test]
    fn a_recreated_key_drops_its_earlier_entries() {
        let mut belongings = belongings(&[("k", "expired", 1), ("k", "new", 5)]);
        belongings.begin_key(&Bytes::from_static(b"k"), 4);
        assert_eq!(names(&belongings), ["snew"]);
    }

    #[test]
    fn entry_keys_round_trip_arbitrary_bytes() {
        for (key, name) in [(&b""[..], &b""[..]), (b"1:2", b":"), (b"\xff\0 ", b"12:")] {
            let slot = Slot::new(key, b'h', name);
            assert_eq!(Slot::decode(&slot.encode()), Some(slot));
        }
        assert_eq!(Slot::decode(b"9:short"), None);
    }

    #[test]
    fn the_audit_scan_wraps_around() {
        let mut belongings = belongings(&[("k", "a", 1), ("k", "b", 2), ("k", "c", 3)]);
        let mut audited = || belongings.next_audit(2).len();
        assert_eq!([audited(), audited(), audited()], [2, 1, 2]);
    }
}
