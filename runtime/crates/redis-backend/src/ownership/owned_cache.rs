//! Ownership cache: the ephemeral entries that this process owns in Redis, kept so that they can be
//! restored if Redis loses them.
//!
//! Redis is authoritative. The cache is updated from three sources: replies to writes; replies to
//! heartbeats (lease renewals), which list the entries that others removed; and *audits*, which
//! check the cached entries against Redis to find those that expired or that another program
//! removed.
//!
//! Redis gives each write a monotonic sequence number (`seq` in the scripts), so a late report that
//! an entry was lost cannot undo a newer write of that entry. Entries written under an earlier
//! origin of this node are *stale* and are written again under the current one, even if the reply
//! to the original write arrives after the origin has changed. An entry that is being removed stays
//! in the cache until Redis confirms the removal. If no reply arrives, an audit determines whether
//! the entry still exists.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use bytes::Bytes;

/// Identifies an entry by its Redis key, and by its kind and name.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct EntryKey {
    pub(crate) key: Bytes,
    pub(crate) entry: Bytes,
}

impl EntryKey {
    pub(crate) fn new(key: &[u8], kind: u8, name: &[u8]) -> Self {
        Self {
            key: Bytes::copy_from_slice(key),
            entry: [&[kind], name].concat().into(),
        }
    }

    /// Encodes the entry key in the format that the scripts use.
    pub(crate) fn encode(&self) -> Vec<u8> {
        [
            self.key.len().to_string().as_bytes(),
            b":",
            &self.key,
            &self.entry,
        ]
        .concat()
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let colon = bytes.iter().position(|byte| *byte == b':')?;
        let length: usize = std::str::from_utf8(&bytes[..colon]).ok()?.parse().ok()?;
        let (key, entry) = bytes[colon + 1..].split_at_checked(length)?;
        Some(Self {
            key: Bytes::copy_from_slice(key),
            entry: Bytes::copy_from_slice(entry),
        })
    }
}

/// An owner's contribution to an entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum OwnerShare {
    Member,
    Value(Bytes),
    Count(i64),
}

impl OwnerShare {
    fn encode(&self) -> Vec<u8> {
        match self {
            Self::Member => b"s".to_vec(),
            Self::Value(value) => [b"=", &value[..]].concat(),
            Self::Count(count) => format!("n{count}").into_bytes(),
        }
    }
}

/// An entry key and the session that owns it. Session zero is the node.
pub(crate) type OwnedKey = (EntryKey, u32);

/// How many former origins are remembered, because the reply to a write may arrive after its lease
/// was lost.
const MAX_PREVIOUS_ORIGINS: usize = 8;

#[derive(Debug)]
struct CachedEntry {
    share: OwnerShare,
    seq: i64,
}

/// When a key expires.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct KeyExpiry {
    /// The expiry time in milliseconds on Redis's clock, or `None` for no expiry.
    pub(crate) at: Option<i64>,
    /// The sequence number at which this was observed.
    pub(crate) seq: i64,
}

/// The data needed to restore one entry.
#[derive(Debug)]
pub(crate) struct RestoreItem {
    pub(super) owned_key: OwnedKey,
    pub(super) share: Vec<u8>,
    pub(crate) seq: i64,
    pub(crate) expiry: Option<KeyExpiry>,
}

/// What a command removes.
#[derive(Debug, Clone)]
pub(crate) enum RemovalTarget {
    Keys(Vec<Bytes>),
    Entries(Vec<EntryKey>),
}

/// The outcome of a removal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RemovalOutcome {
    /// Redis did not execute it.
    Rejected,
    /// It may or may not have been executed.
    Unknown,
    /// It was executed at or before this sequence number.
    Done { seq: i64 },
}

/// The ephemeral entries of this process.
#[derive(Debug, Default)]
pub(crate) struct OwnedCache {
    entries: BTreeMap<OwnedKey, CachedEntry>,
    /// An index of `entries` by session, because a node may have thousands of sessions with few
    /// entries each.
    by_session: BTreeSet<(u32, EntryKey)>,
    expiries: BTreeMap<Bytes, KeyExpiry>,
    /// The origins that this process has had. The last is the current one.
    origins: Vec<String>,
    /// The entries that must be rewritten under the current origin.
    stale: BTreeSet<OwnedKey>,
    /// The entries being removed, each with the number of removals in flight.
    removing: BTreeMap<OwnedKey, usize>,
    /// The entries that may have been removed by a command with an unknown outcome.
    uncertain: BTreeSet<OwnedKey>,
    audit_cursor: Option<OwnedKey>,
    /// The highest sequence number in any reply. A Redis whose own is lower has older data.
    max_seq: i64,
}

impl OwnedCache {
    /// Records a sequence number from a reply.
    pub(crate) fn observe_seq(&mut self, seq: i64) {
        self.max_seq = self.max_seq.max(seq);
    }

    /// The highest sequence number in any reply to a command.
    pub(super) fn max_seq(&self) -> i64 {
        self.max_seq
    }

    /// Records an entry that was written at `seq` under `origin`.
    pub(crate) fn record_write(&mut self, id: OwnedKey, share: OwnerShare, seq: i64, origin: &str) {
        if self.entries.get(&id).is_some_and(|entry| entry.seq >= seq) {
            return;
        }
        self.uncertain.remove(&id);
        if self.origins.last().is_some_and(|current| current == origin) {
            self.stale.remove(&id);
        } else {
            self.stale.insert(id.clone());
        }
        self.by_session.insert((id.1, id.0.clone()));
        self.entries.insert(id, CachedEntry { share, seq });
    }

    /// Records the expiry of a key that has cached entries.
    pub(crate) fn record_expiry(&mut self, key: &Bytes, expiry: KeyExpiry) {
        let is_newer = self
            .expiries
            .get(key)
            .is_none_or(|known| known.seq <= expiry.seq);
        if is_newer && self.has_key(key) {
            self.expiries.insert(key.clone(), expiry);
        }
    }

    /// The number of entries.
    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Starts a removal. Returns the affected entries, each with the sequence number of its last
    /// write.
    pub(super) fn begin_removal(&mut self, target: &RemovalTarget) -> BTreeMap<OwnedKey, i64> {
        let ids: BTreeMap<OwnedKey, i64> = self.keys_of_target(target).into_iter().collect();
        for id in ids.keys() {
            *self.removing.entry(id.clone()).or_default() += 1;
        }
        ids
    }

    /// Finishes a removal started by [`begin_removal`](Self::begin_removal).
    pub(super) fn end_removal(
        &mut self,
        target: &RemovalTarget,
        affected: &BTreeMap<OwnedKey, i64>,
        outcome: RemovalOutcome,
    ) {
        for id in affected.keys() {
            match self.removing.get_mut(id) {
                Some(in_flight @ 2..) => *in_flight -= 1,
                _ => drop(self.removing.remove(id)),
            }
        }
        match outcome {
            RemovalOutcome::Rejected => {}
            RemovalOutcome::Unknown => self.uncertain.extend(affected.keys().cloned()),
            RemovalOutcome::Done { seq } => {
                for (id, _) in self.keys_of_target(target) {
                    // Entries cached before the command was sent are gone regardless of their
                    // sequence numbers, because Redis may have lost its data.
                    let latest = affected.get(&id).map_or(seq, |affected| seq.max(*affected));
                    self.forget(&id, latest);
                }
            }
        }
    }

    /// Forgets a recreated key's entries up to `seq`, except those waiting to be restored.
    pub(crate) fn reset_key(&mut self, key: &Bytes, seq: i64) {
        for (id, _) in self.keys_of_key(key) {
            if !self.stale.contains(&id) {
                self.forget(&id, seq);
            }
        }
    }

    /// Forgets a session's entries, and returns them.
    pub(crate) fn forget_session(&mut self, session: u32) -> Vec<EntryKey> {
        let first = (
            session,
            EntryKey {
                key: Bytes::new(),
                entry: Bytes::new(),
            },
        );
        let of_session = self
            .by_session
            .range(first..)
            .take_while(|(owner, _)| *owner == session);
        let ids: Vec<_> = of_session.map(|(_, key)| (key.clone(), session)).collect();
        for id in &ids {
            self.remove(id);
        }
        ids.into_iter().map(|(entry_key, _)| entry_key).collect()
    }

    /// Forgets an entry that Redis reports as lost at `seq`. `lost` has the form `owner entry_key`.
    pub(super) fn forget_reported(&mut self, lost: &[u8], seq: i64) {
        let Some(space) = lost.iter().position(|byte| *byte == b' ') else {
            return;
        };
        let Some(entry_key) = EntryKey::decode(&lost[space + 1..]) else {
            return;
        };
        self.forget(&(entry_key, parse_session(&lost[..space])), seq);
    }

    /// Forgets an entry unless it was written after `seq`.
    pub(super) fn forget(&mut self, id: &OwnedKey, seq: i64) {
        if self.entries.get(id).is_some_and(|entry| entry.seq <= seq) {
            self.remove(id);
        }
    }

    /// Switches to a new origin and marks all entries as stale.
    pub(super) fn switch_origin(&mut self, origin: &str) {
        if self.origins.last().is_none_or(|current| current != origin) {
            self.origins.push(origin.to_owned());
        }
        self.origins
            .drain(..self.origins.len().saturating_sub(MAX_PREVIOUS_ORIGINS + 1));
        self.stale = self.entries.keys().cloned().collect();
    }

    /// The origins that this process has had, the current one last.
    pub(super) fn origins(&self) -> &[String] {
        &self.origins
    }

    /// Returns up to `limit` stale entries following `after`, skipping those that are being
    /// removed.
    pub(super) fn stale_batch(&self, after: Option<&OwnedKey>, limit: usize) -> Vec<RestoreItem> {
        let start = after.map_or(Bound::Unbounded, Bound::Excluded);
        let stale = self.stale.range::<OwnedKey, _>((start, Bound::Unbounded));
        let item = |id: &OwnedKey| {
            let entry = self.entries.get(id)?;
            let expiry = self.expiries.get(&id.0.key).copied();
            Some(RestoreItem {
                owned_key: id.clone(),
                share: entry.share.encode(),
                seq: entry.seq,
                expiry,
            })
        };
        stale
            .filter(|id| !self.removing.contains_key(*id))
            .filter_map(item)
            .take(limit)
            .collect()
    }

    /// Records that an entry was restored.
    pub(super) fn mark_restored(&mut self, item: &RestoreItem) {
        if self
            .entries
            .get(&item.owned_key)
            .is_some_and(|entry| entry.seq == item.seq)
        {
            self.stale.remove(&item.owned_key);
        }
    }

    /// Returns the next entries to audit. Those in doubt come first, and the scan wraps around at
    /// the end.
    pub(super) fn next_audit(&mut self, limit: usize) -> Vec<(OwnedKey, i64)> {
        self.uncertain.retain(|id| self.entries.contains_key(id));
        if !self.uncertain.is_empty() {
            let with_seq = |id: &OwnedKey| Some((id.clone(), self.entries.get(id)?.seq));
            return self
                .uncertain
                .iter()
                .filter_map(with_seq)
                .take(limit)
                .collect();
        }
        let start = self
            .audit_cursor
            .take()
            .map_or(Bound::Unbounded, Bound::Excluded);
        let found = self
            .entries
            .range::<OwnedKey, _>((start, Bound::Unbounded))
            .take(limit);
        let ids: Vec<_> = found.map(|(id, entry)| (id.clone(), entry.seq)).collect();
        self.audit_cursor = ids
            .last()
            .filter(|_| ids.len() == limit)
            .map(|(id, _)| id.clone());
        ids
    }

    /// Records that an audit confirmed an entry.
    pub(crate) fn confirm(&mut self, id: &OwnedKey) {
        self.uncertain.remove(id);
    }

    fn keys_of_target(&self, target: &RemovalTarget) -> Vec<(OwnedKey, i64)> {
        match target {
            RemovalTarget::Keys(keys) => {
                keys.iter().flat_map(|key| self.keys_of_key(key)).collect()
            }
            RemovalTarget::Entries(entry_keys) => entry_keys
                .iter()
                .flat_map(|entry_key| self.keys_of_entry(entry_key))
                .collect(),
        }
    }

    fn keys_of_key(&self, key: &Bytes) -> Vec<(OwnedKey, i64)> {
        self.entries_of_key(key)
            .map(|(id, entry)| (id.clone(), entry.seq))
            .collect()
    }

    fn has_key(&self, key: &Bytes) -> bool {
        self.entries_of_key(key).next().is_some()
    }

    fn entries_of_key<'a>(
        &'a self,
        key: &'a Bytes,
    ) -> impl Iterator<Item = (&'a OwnedKey, &'a CachedEntry)> {
        let first = (
            EntryKey {
                key: key.clone(),
                entry: Bytes::new(),
            },
            0,
        );
        self.entries
            .range(first..)
            .take_while(move |((entry_key, _), _)| entry_key.key == *key)
    }

    fn keys_of_entry(&self, entry_key: &EntryKey) -> Vec<(OwnedKey, i64)> {
        let all_sessions = (entry_key.clone(), 0)..=(entry_key.clone(), u32::MAX);
        self.entries
            .range(all_sessions)
            .map(|(id, entry)| (id.clone(), entry.seq))
            .collect()
    }

    fn remove(&mut self, id: &OwnedKey) {
        self.entries.remove(id);
        self.by_session.remove(&(id.1, id.0.clone()));
        self.stale.remove(id);
        self.uncertain.remove(id);
        if !self.has_key(&id.0.key) {
            self.expiries.remove(&id.0.key);
        }
    }
}

/// Parses the session number that follows `#` in an owner's name. Zero for the node.
fn parse_session(owner: &[u8]) -> u32 {
    let text = std::str::from_utf8(owner).unwrap_or_default();
    text.split_once('#')
        .and_then(|(_, session)| session.parse().ok())
        .unwrap_or_default()
}

/// The suffix that turns an origin into the owner name of one of its sessions.
pub(crate) fn session_suffix(session: u32) -> String {
    if session == 0 {
        String::new()
    } else {
        format!("#{session}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ORIGIN: &str = "origin";

    fn owned_key(key: &str, name: &str, session: u32) -> OwnedKey {
        (
            EntryKey::new(key.as_bytes(), b's', name.as_bytes()),
            session,
        )
    }

    /// A cache with set members, each written at the given sequence number.
    fn cache_with(members: &[(&str, &str, i64)]) -> OwnedCache {
        let mut cache = OwnedCache::default();
        cache.switch_origin(ORIGIN);
        for (key, name, seq) in members {
            cache.record_write(owned_key(key, name, 0), OwnerShare::Member, *seq, ORIGIN);
        }
        cache
    }

    fn entry_name(id: &OwnedKey) -> String {
        String::from_utf8(id.0.entry.to_vec()).unwrap()
    }

    fn names(cache: &OwnedCache) -> Vec<String> {
        cache.entries.keys().map(entry_name).collect()
    }

    fn stale(cache: &OwnedCache) -> Vec<String> {
        cache
            .stale_batch(None, 100)
            .iter()
            .map(|item| entry_name(&item.owned_key))
            .collect()
    }

    fn key(name: &'static str) -> RemovalTarget {
        RemovalTarget::Keys(vec![Bytes::from_static(name.as_bytes())])
    }

    fn remove(cache: &mut OwnedCache, target: &RemovalTarget, outcome: RemovalOutcome) {
        let affected = cache.begin_removal(target);
        cache.end_removal(target, &affected, outcome);
    }

    #[test]
    fn a_reported_loss_removes_only_entries_written_before_it() {
        let mut cache = cache_with(&[]);
        cache.record_write(owned_key("k", "old", 3), OwnerShare::Member, 5, ORIGIN);
        cache.record_write(owned_key("k", "new", 3), OwnerShare::Member, 9, ORIGIN);
        let lost =
            |name: &str| [b"origin#3 ".to_vec(), owned_key("k", name, 3).0.encode()].concat();
        cache.forget_reported(&lost("old"), 7);
        cache.forget_reported(&lost("new"), 7);
        assert_eq!(names(&cache), ["snew"]);
    }

    #[test]
    fn removing_a_key_keeps_keys_that_share_its_prefix() {
        let mut cache = cache_with(&[
            ("room", "room", 1),
            ("room:1", "room:1", 2),
            ("roo", "roo", 3),
        ]);
        remove(&mut cache, &key("room"), RemovalOutcome::Done { seq: 9 });
        assert_eq!(names(&cache), ["sroo", "sroom:1"]);
    }

    #[test]
    fn a_removal_drops_earlier_entries_regardless_of_seq_and_keeps_later_ones() {
        let mut cache = cache_with(&[("k", "before", 100), ("k", "again", 100)]);
        let affected = cache.begin_removal(&key("k"));
        cache.record_write(owned_key("k", "again", 0), OwnerShare::Member, 105, ORIGIN);
        cache.record_write(
            owned_key("k", "meanwhile", 0),
            OwnerShare::Member,
            101,
            ORIGIN,
        );
        cache.end_removal(&key("k"), &affected, RemovalOutcome::Done { seq: 3 });
        assert_eq!(names(&cache), ["sagain", "smeanwhile"]);
        remove(&mut cache, &key("k"), RemovalOutcome::Done { seq: 3 });
        assert!(names(&cache).is_empty() && cache.removing.is_empty());
    }

    #[test]
    fn an_entry_with_an_uncertain_removal_is_kept_and_audited_first() {
        let mut cache = cache_with(&[("k", "a", 1), ("k", "z", 2)]);
        let target = RemovalTarget::Entries(vec![owned_key("k", "z", 0).0]);
        remove(&mut cache, &target, RemovalOutcome::Rejected);
        assert_eq!(cache.next_audit(1)[0].0, owned_key("k", "a", 0));
        remove(&mut cache, &target, RemovalOutcome::Unknown);
        for _ in 0..2 {
            assert_eq!(
                cache.next_audit(9),
                [(owned_key("k", "z", 0), 2)],
                "first until an audit confirms it"
            );
        }
        cache.confirm(&owned_key("k", "z", 0));
        assert_eq!(cache.next_audit(9).len(), 1, "the scan resumes");
        assert_eq!(names(&cache), ["sa", "sz"]);
    }

    #[test]
    fn a_new_origin_restores_all_entries_including_late_ones_unless_being_removed() {
        let mut cache = cache_with(&[("k", "a", 1), ("k", "leaving", 2)]);
        assert!(stale(&cache).is_empty());
        let target = RemovalTarget::Entries(vec![owned_key("k", "leaving", 0).0]);
        let affected = cache.begin_removal(&target);
        cache.switch_origin("next");
        cache.switch_origin("next");
        assert_eq!(
            (stale(&cache), cache.origins().len()),
            (vec!["sa".to_owned()], 2)
        );
        for item in cache.stale_batch(None, 9) {
            cache.mark_restored(&item);
        }
        cache.record_write(owned_key("k", "late", 0), OwnerShare::Member, 3, ORIGIN);
        cache.record_write(owned_key("k", "present", 0), OwnerShare::Member, 4, "next");
        cache.end_removal(&target, &affected, RemovalOutcome::Rejected);
        assert_eq!(stale(&cache), ["slate", "sleaving"]);
    }

    #[test]
    fn an_entry_rewritten_during_its_restore_is_restored_again() {
        let mut cache = cache_with(&[("k", "a", 1)]);
        cache.switch_origin("next");
        let restored = cache.stale_batch(None, 9);
        cache.record_write(owned_key("k", "a", 0), OwnerShare::Member, 2, ORIGIN);
        cache.mark_restored(&restored[0]);
        assert_eq!(stale(&cache), ["sa"]);
    }

    #[test]
    fn expiry_is_tracked_per_key_and_the_latest_observation_wins() {
        let mut cache = cache_with(&[("k", "a", 1), ("k", "b", 2)]);
        let k = Bytes::from_static(b"k");
        cache.record_expiry(
            &k,
            KeyExpiry {
                at: Some(500),
                seq: 7,
            },
        );
        cache.record_expiry(&k, KeyExpiry { at: None, seq: 6 });
        cache.record_expiry(
            &Bytes::from_static(b"other"),
            KeyExpiry {
                at: Some(1),
                seq: 9,
            },
        );
        cache.switch_origin("next");
        let expiries: Vec<_> = cache
            .stale_batch(None, 9)
            .iter()
            .map(|item| item.expiry)
            .collect();
        assert_eq!(
            expiries,
            [Some(KeyExpiry {
                at: Some(500),
                seq: 7
            }); 2]
        );
        remove(&mut cache, &key("k"), RemovalOutcome::Done { seq: 9 });
        assert!(
            cache.expiries.is_empty(),
            "the expiry is dropped with the last entry"
        );
    }

    #[test]
    fn a_recreated_key_drops_its_earlier_entries() {
        let mut cache = cache_with(&[("k", "expired", 1), ("k", "new", 5)]);
        cache.reset_key(&Bytes::from_static(b"k"), 4);
        assert_eq!(names(&cache), ["snew"]);
    }

    #[test]
    fn entry_keys_round_trip_arbitrary_bytes() {
        for (key, name) in [(&b""[..], &b""[..]), (b"1:2", b":"), (b"\xff\0 ", b"12:")] {
            let entry_key = EntryKey::new(key, b'h', name);
            assert_eq!(EntryKey::decode(&entry_key.encode()), Some(entry_key));
        }
        assert_eq!(EntryKey::decode(b"9:short"), None);
    }

    #[test]
    fn the_audit_scan_wraps_around() {
        let mut cache = cache_with(&[("k", "a", 1), ("k", "b", 2), ("k", "c", 3)]);
        let mut audited = || cache.next_audit(2).len();
        assert_eq!([audited(), audited(), audited()], [2, 1, 2]);
    }
}
