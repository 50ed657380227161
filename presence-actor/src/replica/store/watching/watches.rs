//! Watch registry and change detection.
//!
//! A change is the difference, slot by slot, between what readers see before and after an
//! operation. A *slot* is a string value, set member, hash field or list element. This one rule
//! covers hidden entries, expired keys, merged snapshots and plain writes, and never reports
//! anything invisible. Code that is about to change a watched key first *touches* it, which records
//! the affected slots (`before_image.rs`) for comparison afterwards. Watched keys are not copied,
//! so watching a million keys costs nothing until they change, and a change costs only what it
//! touches. Without watchers the overhead is a single check. Readers of presence topics are
//! served more cheaply, by `presence_watches`.
//!
//! Invariant: by the time the core has finished processing an input, every touched key has been
//! reported. Watchers then agree with readers, except that a key's expiry may not have been
//! reported yet. Keys whose expiry has been reported are in `expired`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use headcount_cluster::WallMs;
use headcount_cluster::primitives::knobs::Knob;

use super::before_image::{BeforeImage, WatchedSlot};
use super::change::{Change, WatchEvent};
use super::presence_watches::PresenceWatches;
use crate::collections::blob::Blob;
use crate::collections::segmented_map::SegmentedMap;
use crate::format::element::ElementKey;
use crate::format::op::Action;
use crate::pubsub::Mailbox;
use crate::replica::presences::keys::KEY_PREFIX;
use crate::replica::store::accounting::owner_index::OwnedSlot;
use crate::replica::store::authors::Authors;
use crate::replica::store::key_state::KeyState;
use crate::types::limits::MAX_WATCHED_ENTRIES;

/// Identifies a watcher on this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct WatchId(u64);

/// The keys that a watcher observes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Selector {
    Key(Blob),
    Prefix(Blob),
}

impl Selector {
    pub(crate) fn bytes(&self) -> &[u8] {
        match self {
            Self::Key(name) | Self::Prefix(name) => name,
        }
    }

    pub(crate) fn covers(&self, key: &[u8]) -> bool {
        match self {
            Self::Key(name) => **name == *key,
            Self::Prefix(prefix) => key.starts_with(prefix),
        }
    }

    /// Whether it may cover the key of a presence topic.
    fn covers_swept_keys(&self) -> bool {
        self.bytes().starts_with(KEY_PREFIX) || self.covers(KEY_PREFIX)
    }
}

#[derive(Debug)]
struct Watcher {
    id: WatchId,
    mailbox: Arc<Mailbox<WatchEvent>>,
    isolation: Isolation,
}

/// When a watcher learns of the changes of a staged transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Isolation {
    /// When the transaction commits.
    Committed,
    /// At once, and after a rollback it also gets their reversal. This is for an index that the
    /// transaction itself reads.
    Staged,
}

/// What the watchers of a key are told.
#[derive(Debug)]
pub(crate) enum Notification {
    Changes(Vec<Change>),
    /// So many entries have changed that they are only counted.
    Gap(usize),
}

/// Watchers by key and by prefix.
#[derive(Debug)]
pub(crate) struct Watches {
    seed: u64,
    keys: SegmentedMap<Vec<Watcher>>,
    prefixes: SegmentedMap<Vec<Watcher>>,
    /// How many of the prefixes have this length: a key is looked up once for each.
    lengths: BTreeMap<usize, usize>,
    count: usize,
    /// How many watchers may observe presence topics.
    swept_key_watchers: usize,
    pub(crate) presences: PresenceWatches,
    last_id: u64,
    touched: BTreeMap<Blob, BeforeImage>,
    /// A key whose changes are not recorded while one command makes very many.
    muted: Option<Blob>,
    /// Keys that are hidden by expiry and have been reported to watchers as expired.
    expired: BTreeSet<Blob>,
    /// Deadlines up to this time have been reported.
    expired_until: WallMs,
    /// While a transaction is staged, the notifications that wait for its commit.
    held: Option<Vec<(Blob, Notification)>>,
    /// The keys that have entered or left `expired` while notifications are held.
    held_expiries: BTreeSet<Blob>,
}

/// The watches of a closed node.
#[derive(Debug)]
pub(crate) struct ClosedWatches(Watches);

impl Drop for ClosedWatches {
    fn drop(&mut self) {
        let watchers = self.0.keys.values().chain(self.0.prefixes.values());
        for watcher in watchers.flatten() {
            watcher.mailbox.close();
        }
        self.0.presences.close();
    }
}

impl Watches {
    /// Creates an empty registry that hashes names with `seed`.
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            seed,
            keys: SegmentedMap::new(seed),
            prefixes: SegmentedMap::new(seed),
            lengths: BTreeMap::new(),
            count: 0,
            swept_key_watchers: 0,
            presences: PresenceWatches::new(seed),
            last_id: 0,
            touched: BTreeMap::new(),
            muted: None,
            expired: BTreeSet::new(),
            expired_until: WallMs(0),
            held: None,
            held_expiries: BTreeSet::new(),
        }
    }

    /// How many watchers there are.
    pub(crate) fn count(&self) -> usize {
        self.count + self.presences.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.count == 0 && self.presences.is_empty()
    }

    /// Whether a watcher needs before-images.
    pub(crate) fn has_key_watchers(&self) -> bool {
        self.count > 0
    }

    /// Whether a watcher may need before-images of presence topics.
    pub(crate) fn has_swept_key_watchers(&self) -> bool {
        self.swept_key_watchers > 0
    }

    pub(crate) fn add(
        &mut self,
        selector: &Selector,
        mailbox: Arc<Mailbox<WatchEvent>>,
        isolation: Isolation,
    ) -> WatchId {
        self.last_id += 1;
        self.count += 1;
        self.swept_key_watchers += usize::from(selector.covers_swept_keys());
        let id = WatchId(self.last_id);
        let map = match selector {
            Selector::Key(_) => &mut self.keys,
            Selector::Prefix(_) => &mut self.prefixes,
        };
        let name = selector.bytes();
        if map.get(name).is_none() && matches!(selector, Selector::Prefix(_)) {
            *self.lengths.entry(name.len()).or_default() += 1;
        }
        map.get_or_insert_with(name, Vec::new).push(Watcher {
            id,
            mailbox,
            isolation,
        });
        id
    }

    pub(crate) fn remove(&mut self, selector: &Selector, id: WatchId) {
        let map = match selector {
            Selector::Key(_) => &mut self.keys,
            Selector::Prefix(_) => &mut self.prefixes,
        };
        let name = selector.bytes();
        let Some(watchers) = map.get_mut(name) else {
            return;
        };
        let before = watchers.len();
        watchers.retain(|watcher| watcher.id != id);
        let removed = before - watchers.len();
        self.count -= removed;
        self.swept_key_watchers -= removed * usize::from(selector.covers_swept_keys());
        if watchers.is_empty() {
            map.remove(name);
            if let (Selector::Prefix(_), Some(count)) =
                (selector, self.lengths.get_mut(&name.len()))
            {
                *count -= 1;
                self.lengths.retain(|_, count| *count > 0);
            }
            let mut expired = std::mem::take(&mut self.expired);
            expired.retain(|key| self.has_watcher(key));
            self.expired = expired;
        }
    }

    /// Removes all watches. They end when the result is dropped, after their queued events.
    pub(crate) fn close(&mut self) -> ClosedWatches {
        let empty = Self {
            last_id: self.last_id,
            ..Self::new(self.seed)
        };
        ClosedWatches(std::mem::replace(self, empty))
    }

    /// The watchers of a key.
    fn watchers(&self, key: &[u8]) -> impl Iterator<Item = &Watcher> {
        let key_prefixes = self.lengths.keys().map_while(|length| key.get(..*length));
        let prefixes = key_prefixes.filter_map(|prefix| self.prefixes.get(prefix));
        self.keys.get(key).into_iter().chain(prefixes).flatten()
    }

    /// Whether a key must be touched before it changes.
    #[inline]
    pub(crate) fn covers(&self, key: &[u8]) -> bool {
        !self.is_empty() && (self.has_watcher(key) || self.presences.covers(key))
    }

    #[inline(never)] // so that an unwatched write pays only for the check in `covers`
    fn has_watcher(&self, key: &[u8]) -> bool {
        self.count > 0 && self.muted.as_deref() != Some(key) && self.watchers(key).next().is_some()
    }

    /// Stops recording changes to a key until [`unmute`](Self::unmute).
    pub(crate) fn mute(&mut self, key: &[u8]) {
        self.muted = Some(key.into());
    }

    /// The watchers of the muted key get a gap of this length when they are next notified.
    pub(crate) fn unmute(&mut self, items: usize) {
        if let Some(key) = self.muted.take() {
            self.skip(&key, items);
        }
    }

    /// So many entries of a key change that its watchers get a gap instead.
    pub(crate) fn skip(&mut self, key: &[u8], items: usize) {
        if self.has_watcher(key) {
            self.touched
                .insert(key.into(), BeforeImage::skipping(items));
        }
    }

    /// Hands a notification to the watchers of a key. Returns how many changes they miss.
    pub(crate) fn deliver(&mut self, key: &Blob, notification: Notification) -> usize {
        if self.held.is_none() {
            return self.deliver_to(|_| true, key, &notification);
        }
        let missed = self.deliver_to(|it| it == Isolation::Staged, key, &notification);
        let is_awaited = self
            .watchers(key)
            .any(|it| it.isolation == Isolation::Committed);
        if let Some(held) = self.held.as_mut().filter(|_| is_awaited) {
            held.push((key.clone(), notification));
        }
        missed
    }

    fn deliver_to(
        &self,
        is_selected: impl Fn(Isolation) -> bool,
        key: &[u8],
        notification: &Notification,
    ) -> usize {
        let deliver = |watcher: &Watcher| match notification {
            Notification::Gap(items) => watcher.mailbox.skip(*items),
            Notification::Changes(changes) => changes
                .iter()
                .map(|change| watcher.mailbox.push(WatchEvent::Change(change.clone())))
                .sum(),
        };
        let watchers = self.watchers(key);
        watchers
            .filter(|it| is_selected(it.isolation))
            .map(deliver)
            .sum()
    }

    /// Holds back notifications for watchers of committed changes.
    pub(crate) fn hold_changes(&mut self) {
        self.held = Some(Vec::new());
    }

    /// Delivers the held notifications. Returns how many changes the watchers miss.
    pub(crate) fn release_changes(&mut self) -> usize {
        self.held_expiries.clear();
        let held = self.held.take().into_iter().flatten();
        held.map(|(key, held)| self.deliver_to(|it| it == Isolation::Committed, &key, &held))
            .sum()
    }

    /// Drops the held notifications. A rollback does not undo the passing of time, so watchers that
    /// would miss an expiry get a gap. Returns how many changes they miss.
    pub(crate) fn discard_changes(&mut self) -> usize {
        self.held = None;
        let keys = std::mem::take(&mut self.held_expiries).into_iter();
        keys.map(|key| {
            self.deliver_to(|it| it == Isolation::Committed, &key, &Notification::Gap(1))
        })
        .sum()
    }

    fn before_image(
        &mut self,
        key: &[u8],
        state: Option<&KeyState>,
        authors: &Authors,
    ) -> &mut BeforeImage {
        let hidden = self.expired.contains(key);
        let new = || {
            if hidden {
                BeforeImage::hidden()
            } else {
                BeforeImage::new(state, authors)
            }
        };
        self.touched.entry(key.into()).or_insert_with(new)
    }

    /// Records a slot that is about to change, or with `None` only the key's deadline.
    pub(crate) fn touch(
        &mut self,
        keys: &SegmentedMap<KeyState>,
        key: &[u8],
        slot: Option<WatchedSlot>,
        authors: &Authors,
    ) {
        match &slot {
            Some(WatchedSlot::Field(field)) => self.presences.invalidate(key, Some(field)),
            Some(WatchedSlot::String | WatchedSlot::Member(_) | WatchedSlot::Element(_)) | None => {
                self.presences.invalidate(key, None);
            }
        }
        self.record_before(keys, key, slot, authors);
    }

    /// Like [`touch`](Self::touch), for a field that is about to get a value.
    fn touch_value(
        &mut self,
        keys: &SegmentedMap<KeyState>,
        key: &[u8],
        field: Blob,
        authors: &Authors,
    ) {
        let writer = || {
            let register = keys.get(key)?.hash()?.registers.get(&field)?;
            let (tag, ..) = register.winner(authors, |tag| authors.is_visible(tag))?;
            Some((tag.origin, tag.owner))
        };
        let writer = self.presences.is_indexing(key).then(writer).flatten();
        self.presences.invalidate_entry(key, Some(&field), writer);
        self.record_before(keys, key, Some(WatchedSlot::Field(field)), authors);
    }

    fn record_before(
        &mut self,
        keys: &SegmentedMap<KeyState>,
        key: &[u8],
        slot: Option<WatchedSlot>,
        authors: &Authors,
    ) {
        if self.has_watcher(key) {
            let state = keys.get(key);
            let before = self.before_image(key, state, authors);
            if let Some(slot) = slot {
                before.record(slot, state, authors);
            }
        }
    }

    /// Any slot of a key may be about to change.
    pub(crate) fn touch_all(
        &mut self,
        keys: &SegmentedMap<KeyState>,
        key: &[u8],
        authors: &Authors,
    ) {
        self.presences.invalidate(key, None);
        if !self.has_watcher(key) {
            return;
        }
        let state = keys.get(key);
        let items = state.map_or(0, KeyState::stored_items);
        if items > Knob::WatchedEntries.cap(MAX_WATCHED_ENTRIES) && !self.expired.contains(key) {
            self.skip(key, items);
        } else {
            self.before_image(key, state, authors)
                .record_all(state, authors);
        }
    }

    /// An owner's entries at a location are about to change, or to be hidden or shown.
    pub(crate) fn touch_location(
        &mut self,
        keys: &SegmentedMap<KeyState>,
        (key, slot): &(Blob, OwnedSlot),
        authors: &Authors,
    ) {
        if self.is_empty() {
            return;
        }
        match slot {
            OwnedSlot::String => self.touch(keys, key, Some(WatchedSlot::String), authors),
            OwnedSlot::Member(member) => self.touch(
                keys,
                key,
                Some(WatchedSlot::Member(member.clone())),
                authors,
            ),
            OwnedSlot::Field(field) => {
                self.touch(keys, key, Some(WatchedSlot::Field(field.clone())), authors);
            }
            OwnedSlot::Element(name) => {
                self.touch(keys, key, Some(WatchedSlot::Element(**name)), authors);
            }
        }
    }

    /// Records what an operation is about to change. `first` identifies the first element that it
    /// pushes. The end of a session touches the locations of its entries individually instead.
    pub(crate) fn touch_action(
        &mut self,
        keys: &SegmentedMap<KeyState>,
        action: &Action<'_>,
        first: impl FnOnce(i64) -> ElementKey,
        authors: &Authors,
    ) {
        let mut touch = |key: &[u8], slot| self.touch(keys, key, Some(slot), authors);
        match action {
            Action::Set { key, .. } | Action::Del { key, .. } => {
                self.touch_all(keys, key.0, authors);
            }
            Action::Sadd { key, members, .. } | Action::Srem { key, members, .. } => {
                members
                    .0
                    .iter()
                    .for_each(|member| touch(key.0, WatchedSlot::Member(member.0.into())));
            }
            Action::Hset { key, pairs, .. } => {
                pairs
                    .0
                    .as_chunks::<2>()
                    .0
                    .iter()
                    .for_each(|pair| self.touch_value(keys, key.0, pair[0].0.into(), authors));
            }
            Action::Hdel { key, fields, .. } => {
                fields
                    .0
                    .iter()
                    .for_each(|field| touch(key.0, WatchedSlot::Field(field.0.into())));
            }
            Action::Incr { key, field, .. } => {
                touch(
                    key.0,
                    field.map_or(WatchedSlot::String, |field| {
                        WatchedSlot::Field(field.0.into())
                    }),
                );
            }
            Action::Expire { key, .. } => self.touch(keys, key.0, None, authors),
            Action::Push {
                key,
                position,
                values,
                ..
            } => {
                let first = first(*position);
                for index in 0..values.0.len() as u32 {
                    touch(key.0, WatchedSlot::Element(ElementKey { index, ..first }));
                }
            }
            Action::Pop { key, element, .. } => touch(key.0, WatchedSlot::Element(*element)),
            Action::EndSession { .. } | Action::ResultsAcked { .. } => {}
        }
    }

    /// Drains the touched keys, so that their changes can be reported.
    pub(crate) fn take_touched(&mut self) -> BTreeMap<Blob, BeforeImage> {
        std::mem::take(&mut self.touched)
    }

    /// Records whether watchers have been notified of a key's expiry.
    pub(crate) fn set_expired(&mut self, key: &Blob, expired: bool) {
        let has_changed = if expired {
            self.expired.insert(key.clone())
        } else {
            !self.expired.is_empty() && self.expired.remove(key)
        };
        if has_changed && self.held.is_some() && !self.held_expiries.remove(key) {
            self.held_expiries.insert(key.clone());
        }
    }

    /// Marks deadlines up to `now` as reported, and returns the previous mark. The mark follows a
    /// clock that is set back, because new deadlines may lie before it.
    pub(crate) fn advance_expired(&mut self, now: WallMs) -> WallMs {
        let from = self.expired_until.plus_ms(1);
        self.expired_until = now;
        from
    }
}
