//! Watchers: clients that keep a copy of a key, or of a topic's presences, from change
//! notifications.
//!
//! The copy starts from the node's current contents and applies each reported change. At the end it
//! must match the node. The first notification that is inconsistent with the copy is recorded, such
//! as a wrong previous value or a leave without a join.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::Bytes;
use headcount::presence::{Change, Type, Watch};
use headcount::tracking::PresenceDiffs;
use headcount::{ChangeKind, Diff, PresenceRef, WatchEvent};

use super::client::{Clock, ReadGate, Recorder};
use crate::verification::history::{KeyContents, WatchedCopy};

/// Applies notifications to one copy and records the result.
pub(super) struct Watcher {
    /// Its index among the recorded copies.
    index: usize,
    gate: Rc<ReadGate>,
    clock: Clock,
    recorder: Rc<RefCell<Recorder>>,
}

/// The type and name of an entry. Hash fields and set members have a name, and a string has none.
type Slot = (Type, Option<Bytes>);

/// A key's contents according to the notifications.
#[derive(Default)]
struct Slots {
    values: BTreeMap<Slot, Bytes>,
    /// A list's elements, with their counts. Notifications do not include positions.
    elements: BTreeMap<Bytes, usize>,
}

impl Watcher {
    pub(super) fn new(
        copy: WatchedCopy,
        gate: Rc<ReadGate>,
        clock: Clock,
        recorder: Rc<RefCell<Recorder>>,
    ) -> Self {
        let index = {
            let mut recorder = recorder.borrow_mut();
            recorder.copies.push(copy);
            recorder.copies.len() - 1
        };
        Self {
            index,
            gate,
            clock,
            recorder,
        }
    }

    /// Watches a key.
    pub(super) async fn watch(self, mut watch: Watch) {
        let mut slots = self.load_current(&mut watch);
        while let Some(event) = watch.recv().await {
            match event {
                WatchEvent::Change(change) => self.apply(&mut slots, &change),
                WatchEvent::Gap { .. } => {
                    self.recorder.borrow_mut().copies[self.index].gaps += 1;
                    slots = self.load_current(&mut watch);
                }
                other => self.record_mismatch(|| format!("{other:?} is unknown")),
            }
            self.record(slots.contents());
            self.gate.wait_until_open().await;
        }
    }

    fn load_current(&self, watch: &mut Watch) -> Slots {
        let mut slots = Slots::default();
        for change in watch.current_before_ready().unwrap_or_default() {
            self.apply(&mut slots, &change);
        }
        self.record(slots.contents());
        slots
    }

    fn apply(&self, slots: &mut Slots, change: &Change) {
        if !slots.apply(change) {
            self.record_mismatch(|| {
                format!("{change:?} is inconsistent with {:?}", slots.contents())
            });
        }
    }

    /// Watches a topic's presences.
    pub(super) async fn watch_presences(self, mut diffs: PresenceDiffs) {
        let mut present: BTreeMap<(Bytes, PresenceRef), Bytes> = BTreeMap::new();
        while let Some(diff) = diffs.recv().await {
            if !apply(&mut present, &diff) {
                self.record_mismatch(|| format!("{diff:?} is inconsistent with {present:?}"));
            }
            let fields = present.iter().map(|((key, reference), meta)| {
                (
                    Bytes::from([&reference.stored().digits()[..], key].concat()),
                    meta.clone(),
                )
            });
            self.record(Slots::hash(fields.collect()));
            self.gate.wait_until_open().await;
        }
    }

    fn record(&self, known: KeyContents) {
        self.recorder.borrow_mut().copies[self.index].known = known;
    }

    fn record_mismatch(&self, describe: impl FnOnce() -> String) {
        let now = (self.clock)();
        self.recorder.borrow_mut().copies[self.index]
            .misfit
            .get_or_insert_with(|| (now, describe()));
    }
}

/// Applies a presence diff. Returns whether every leaving session was present and every joining
/// session was absent.
fn apply(present: &mut BTreeMap<(Bytes, PresenceRef), Bytes>, diff: &Diff) -> bool {
    let mut is_consistent = true;
    for (key, sessions) in &diff.leaves {
        for session in sessions {
            is_consistent &=
                present.remove(&(key.clone(), session.reference)).as_ref() == Some(&session.meta);
        }
    }
    for (key, sessions) in &diff.joins {
        for session in sessions {
            is_consistent &= present
                .insert((key.clone(), session.reference), session.meta.clone())
                .is_none();
        }
    }
    is_consistent
}

impl Slots {
    /// Applies a change. Returns whether the previous state that it reports matched the copy.
    fn apply(&mut self, change: &Change) -> bool {
        let value = |of: &Option<Bytes>| of.clone().unwrap_or_default();
        let slot = (change.shape, change.field.clone());
        match change.kind {
            ChangeKind::Pushed => {
                *self.elements.entry(value(&change.new)).or_default() += 1;
                true
            }
            ChangeKind::Set => self.values.insert(slot, value(&change.new)) == change.old,
            ChangeKind::Added => self.values.insert(slot, Bytes::new()).is_none(),
            ChangeKind::Removed | ChangeKind::Expired if change.shape == Type::List => {
                let count = self.elements.entry(value(&change.old)).or_default();
                let was_present = *count > 0;
                *count = count.saturating_sub(1);
                self.elements.retain(|_, count| *count > 0);
                was_present
            }
            ChangeKind::Removed | ChangeKind::Expired => {
                let previous = self.values.remove(&slot);
                if change.shape == Type::Set {
                    previous.is_some()
                } else {
                    previous.is_some() && previous == change.old
                }
            }
            ChangeKind::Deadline => true,
            _ => false,
        }
    }

    /// The contents as a reader would see them, except that list elements are sorted by their
    /// bytes.
    fn contents(&self) -> KeyContents {
        let of = |shape: Type| {
            let slots = self.values.iter().filter(move |((of, _), _)| *of == shape);
            slots.map(|((_, name), value)| (name.clone().unwrap_or_default(), value.clone()))
        };
        if let Some((_, value)) = of(Type::String).next() {
            return KeyContents::Value(value);
        }
        let members: Vec<Bytes> = of(Type::Set).map(|(member, _)| member).collect();
        if !members.is_empty() {
            return KeyContents::Set(members);
        }
        let elements = self
            .elements
            .iter()
            .flat_map(|(element, count)| std::iter::repeat_n(element.clone(), *count));
        let elements: Vec<Bytes> = elements.collect();
        if elements.is_empty() {
            Self::hash(of(Type::Hash).collect())
        } else {
            KeyContents::List(elements)
        }
    }

    fn hash(mut fields: Vec<(Bytes, Bytes)>) -> KeyContents {
        fields.sort();
        if fields.is_empty() {
            KeyContents::Missing
        } else {
            KeyContents::Hash(fields)
        }
    }
}
