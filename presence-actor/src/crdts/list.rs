//! The list: an [observed-remove set](super::set) of elements, sorted by positions that never change.
//!
//! Lists grow only at their ends, so they need none of the dense identifiers of sequence CRDTs. The
//! pushing node assigns a position one beyond the last that it sees at that end, and the list is
//! sorted by [`ElementKey`]: position, timestamp, origin, sequence number and index in the push. So:
//!
//! - an element follows those that its pusher had seen, whatever the clocks say;
//! - concurrent pushes have the same order everywhere;
//! - the elements of one push stay together, as they would on a single node.
//!
//! A pop is an operation that names one element. Two replicas could pop the same one, which is why
//! pops are atomic commands.

use headcount_cluster::Origin;

use crate::collections::blob::Blob;
use crate::collections::small_map::SmallMap;
use crate::format::dot::{OriginIx, Owner, Tag};
use crate::format::element::{ElementKey, End};
use crate::types::limits::MAX_POSITION;

/// The entries of one list, in its order.
pub(crate) type Elements = SmallMap<ElementKey, Element>;

/// An entry, without the part of its tag that is in its key.
#[derive(Debug, Clone)]
pub(crate) struct Element {
    pub(crate) origin: OriginIx,
    pub(crate) owner: Owner,
    pub(crate) value: Blob,
}

impl Element {
    pub(crate) fn tag(&self, key: &ElementKey) -> Tag {
        Tag {
            origin: self.origin,
            owner: self.owner,
            seq: key.seq,
            stamp: key.stamp,
        }
    }
}

/// Prepares a push. Hidden elements count, because they may become visible again. Left pushes always
/// sort before right pushes, even if one pusher saw the list and the other saw it as empty.
pub(crate) fn push_position(elements: &Elements, end: End) -> i64 {
    let at = |found: Option<(&ElementKey, &Element)>| found.map_or(0, |(key, _)| key.position);
    match end {
        End::Left => (at(elements.first_key_value()).min(0) - 1).max(-MAX_POSITION),
        End::Right => (at(elements.last_key_value()).max(0) + 1).min(MAX_POSITION),
    }
}

/// The entry for the value at `index` of a push. `origin` is the name of the tag's origin.
#[inline]
pub(crate) fn pushed(
    position: i64,
    (tag, origin): (Tag, Origin),
    index: u32,
    value: &[u8],
) -> (ElementKey, Element) {
    let key = ElementKey {
        position,
        stamp: tag.stamp,
        origin,
        seq: tag.seq,
        index,
    };
    let element = Element {
        origin: tag.origin,
        owner: tag.owner,
        value: value.into(),
    };
    (key, element)
}

/// Adds an element, unless a snapshot has brought it already. Returns whether it did.
#[inline]
pub(crate) fn add(elements: &mut Elements, key: ElementKey, element: Element) -> bool {
    elements.insert_new(key, element)
}

/// Applies a pop. Returns the element, unless a concurrent removal has taken it.
#[inline]
pub(crate) fn pop(elements: &mut Elements, key: &ElementKey) -> Option<Element> {
    elements.remove(key)
}

/// Whether a merge [adds](add) an element of the other replica. One that the local vector covers is
/// either present or was removed here.
#[inline]
pub(crate) fn merge_adds(is_covered_here: bool) -> bool {
    !is_covered_here
}

#[cfg(test)]
mod tests {
    use rand::RngExt as _;
    use rand::rngs::SmallRng;

    use super::*;
    use crate::crdts::tests::{Model, Op, Replica, check_laws, name, tag};
    use crate::crdts::{Erasure, set};

    const PUSHED_VALUES: u32 = 2;

    #[derive(Debug, Default)]
    struct List(Elements);

    impl Clone for List {
        fn clone(&self) -> Self {
            let mut copy = Self::default();
            for (key, element) in &self.0 {
                copy.0.insert_new(*key, element.clone());
            }
            copy
        }
    }

    #[derive(Debug, Clone)]
    enum Write {
        /// With the elements that its author had.
        Push(End, i64, Vec<ElementKey>),
        Pop(ElementKey),
        Delete,
    }

    impl Model for List {
        type Write = Write;
        type State = Vec<ElementKey>;

        fn prepare(&self, removal: &mut Erasure<'_>, tag: Tag, rng: &mut SmallRng) -> Write {
            let mut observe = |(key, element): (&ElementKey, &Element)| {
                set::observe(&mut removal.dots, tag.origin, &[element.tag(key)]);
            };
            let end = [End::Left, End::Right][rng.random_range(0..2)];
            match (rng.random_range(0..8), self.0.first_key_value()) {
                (0, _) => {
                    self.0.iter().for_each(observe);
                    Write::Delete
                }
                (1..4, Some(first)) => {
                    observe(first);
                    Write::Pop(*first.0)
                }
                _ => Write::Push(end, push_position(&self.0, end), self.state()),
            }
        }

        fn apply(&mut self, op: &Op<Write>) {
            match &op.write {
                Write::Push(..) => {
                    for (key, element) in entries(op) {
                        add(&mut self.0, key, element);
                    }
                }
                Write::Pop(key) => drop(pop(&mut self.0, key)),
                Write::Delete => {
                    (self.0).retain(|key, it| !set::removes(&op.removal, &it.tag(key)));
                }
            }
        }

        fn merge(here: &mut Replica<Self>, there: &Replica<Self>) {
            for (key, element) in &there.item.0 {
                if merge_adds(here.covers(&element.tag(key))) {
                    add(&mut here.item.0, *key, element.clone());
                }
            }
            here.item.0.retain(|key, element| {
                let is_present = || there.item.0.get(key).is_some();
                !set::merge_removes(there.covers(&element.tag(key)), is_present)
            });
        }

        fn state(&self) -> Vec<ElementKey> {
            self.0.iter().map(|(key, _)| *key).collect()
        }
    }

    fn entries(op: &Op<Write>) -> Vec<(ElementKey, Element)> {
        let Write::Push(_, position, _) = op.write else {
            return Vec::new();
        };
        let entry = |index| pushed(position, (op.tag, name(op.tag.origin)), index, b"");
        (0..PUSHED_VALUES).map(entry).collect()
    }

    #[test]
    fn merges_obey_the_laws_and_keep_each_push_together_at_its_end() {
        check_laws(|list: &List, ops| {
            let state = list.state();
            for push in ops {
                let Write::Push(end, _, seen) = &push.write else {
                    continue;
                };
                let mut kept: Vec<_> = entries(push).into_iter().map(|(key, _)| key).collect();
                let is_outside = |key: &ElementKey, other| (key < other) == (*end == End::Left);
                assert!(seen.iter().all(|other| is_outside(&kept[0], other)));
                kept.retain(|key| {
                    ops.iter().all(|op| match &op.write {
                        Write::Push(..) => true,
                        Write::Pop(popped) => popped != key,
                        Write::Delete => !op.has_seen(&push.tag),
                    })
                });
                let is_pushed = |key: &&ElementKey| {
                    (key.origin, key.seq) == (name(push.tag.origin), push.tag.seq)
                };
                assert_eq!(state.iter().filter(is_pushed).count(), kept.len());
                assert!(kept.is_empty() || state.windows(kept.len()).any(|it| it == kept));
            }
        });
    }

    #[test]
    fn a_left_push_precedes_a_right_push_onto_an_empty_list() {
        let on_empty = push_position(&Elements::default(), End::Right);
        let mut elements = Elements::default();
        let (key, element) = pushed(7, (tag(0, 1), Origin(1)), 0, b"");
        add(&mut elements, key, element);
        assert!(push_position(&elements, End::Left) < on_empty);
    }
}
