//! The add-wins set: an observed-remove set without tombstones (Bieniusa et al., "An optimized
//! conflict-free replicated set", 2012).
//!
//! Each addition gives the member an entry with a unique tag. A removal takes the entries that its
//! author had observed, so a concurrent addition survives it. Nothing records a removal: an entry
//! that a replica's version vector covers and that the replica lacks must have been removed.
//!
//! A member has at most one entry for each origin and owner. Entries of different owners do not
//! replace each other: a player whom two servers add to a lobby stays until both are gone.
//!
//! The functions take the entries of one member. [`observe`], [`removes`] and [`merge_removes`] also
//! apply to the entries of all other types.

use super::{Dots, Erasure};
use crate::collections::inline_vec::InlineVec;
use crate::format::dot::{OriginIx, Tag};

/// The entries of one member.
pub(crate) type Tags = InlineVec<Tag>;

/// A member is in the set while any of its entries is visible.
#[inline]
pub(crate) fn contains(tags: &[Tag], is_visible: impl Fn(&Tag) -> bool) -> bool {
    tags.iter().any(is_visible)
}

/// Applies an addition. Returns whether the member has one more entry.
#[inline]
pub(crate) fn add(tags: &mut Tags, tag: Tag) -> bool {
    // A snapshot may have brought this addition, or a later one, before its operation.
    if overwrite(tags, tag) || includes(tags, &tag) {
        return false;
    }
    tags.push(tag);
    true
}

/// Replaces the earlier entry of the same origin and owner. Returns whether there is one.
#[inline]
pub(crate) fn overwrite(tags: &mut [Tag], tag: Tag) -> bool {
    let earlier = tags.iter_mut().find(|known| tag.supersedes(known));
    earlier.map(|known| *known = tag).is_some()
}

/// Whether the member has this entry, or one that has replaced it.
#[inline]
fn includes(tags: &[Tag], tag: &Tag) -> bool {
    tags.iter()
        .any(|known| known.owner == tag.owner && known.is_at_or_after(tag))
}

/// Prepares a removal by `author`: records the entries that are present there, hidden or not.
#[inline]
pub(crate) fn observe(observed: &mut Dots, author: OriginIx, tags: &[Tag]) {
    for tag in tags {
        observe_through(observed, author, tag.origin, tag.seq);
    }
}

/// Observes an origin's entries up to `seq`. One number suffices, because each origin's operations
/// are applied in order. The author's own entries are implied.
#[inline]
pub(crate) fn observe_through(observed: &mut Dots, author: OriginIx, origin: OriginIx, seq: u64) {
    if origin == author {
        return;
    }
    match observed.binary_search_by_key(&origin, |(known, _)| *known) {
        Ok(at) => observed[at].1 = seq.max(observed[at].1),
        Err(at) => observed.insert(at, (origin, seq)),
    }
}

/// Whether a removal takes an entry, which it does if it had observed it.
#[inline]
pub(crate) fn removes(removal: &Erasure<'_>, tag: &Tag) -> bool {
    if tag.origin == removal.author {
        return tag.seq < removal.seq && removal.only_owner.is_none_or(|owner| owner == tag.owner);
    }
    let dots = &removal.dots;
    let next = dots.partition_point(|dot| *dot < (tag.origin, tag.seq));
    dots.get(next)
        .is_some_and(|(origin, _)| *origin == tag.origin)
}

/// Whether a merge [adds](add) an entry of the other replica: it is absent here, and was not removed
/// here. `tags` looks up the local entries.
#[inline]
pub(crate) fn merge_adds<'a>(
    tag: &Tag,
    is_covered_here: bool,
    tags: impl FnOnce() -> &'a [Tag],
) -> bool {
    !is_covered_here && !includes(tags(), tag)
}

/// Whether a merge removes a local entry: the other replica has applied its operation, and no longer
/// has it.
#[inline]
pub(crate) fn merge_removes(
    is_covered_there: bool,
    is_present_there: impl FnOnce() -> bool,
) -> bool {
    is_covered_there && !is_present_there()
}

#[cfg(test)]
mod tests {
    use rand::RngExt as _;
    use rand::rngs::SmallRng;

    use super::*;
    use crate::crdts::tests::{Model, Op, Replica, check_laws, sorted, tag};
    use crate::format::dot::Owner;

    #[derive(Debug, Clone, Default)]
    struct Member(Tags);

    #[derive(Debug, Clone, Copy, PartialEq)]
    enum Write {
        Add,
        Remove,
        /// `OWNED SREM`.
        RemoveOwn,
    }

    impl Model for Member {
        type Write = Write;
        type State = Vec<Tag>;

        fn prepare(&self, removal: &mut Erasure<'_>, tag: Tag, rng: &mut SmallRng) -> Write {
            let write = [Write::Add, Write::Add, Write::Remove, Write::RemoveOwn];
            let write = write[rng.random_range(0..write.len())];
            match write {
                Write::Add => {}
                Write::Remove => observe(&mut removal.dots, tag.origin, &self.0),
                Write::RemoveOwn => removal.only_owner = Some(tag.owner),
            }
            write
        }

        fn apply(&mut self, op: &Op<Write>) {
            match op.write {
                Write::Add => drop(add(&mut self.0, op.tag)),
                Write::Remove | Write::RemoveOwn => self.0.retain(|it| !removes(&op.removal, it)),
            }
        }

        fn merge(here: &mut Replica<Self>, there: &Replica<Self>) {
            for tag in there.item.0.iter() {
                if merge_adds(tag, here.covers(tag), || &here.item.0) {
                    add(&mut here.item.0, *tag);
                }
            }
            let tags = &mut here.item.0;
            tags.retain(|it| !merge_removes(there.covers(it), || there.item.0.contains(it)));
        }

        fn state(&self) -> Vec<Tag> {
            sorted(self.0.iter().copied(), |tag| *tag)
        }
    }

    #[test]
    fn merges_obey_the_laws_and_keep_the_additions_that_no_removal_saw() {
        check_laws(|member: &Member, ops| {
            let ends = |later: &Op<Write>, tag: &Tag| {
                let is_own = (later.tag.origin, later.tag.owner) == (tag.origin, tag.owner);
                later.has_seen(tag) && (later.write == Write::Remove || is_own)
            };
            let added = ops.iter().filter(|op| op.write == Write::Add);
            let kept = (added.map(|op| op.tag)).filter(|tag| !ops.iter().any(|op| ends(op, tag)));
            assert_eq!(member.state(), sorted(kept, |tag| *tag));
        });
    }

    #[test]
    fn a_member_stays_while_one_of_its_entries_is_visible() {
        let tags = [tag(0, 1), tag(1, 1)];
        assert!(contains(&tags, |it| *it == tags[1]));
        assert!(!contains(&tags, |_| false));
        assert!(!contains(&[], |_| true));
    }

    #[test]
    fn an_entry_that_is_ahead_of_the_vector_outlasts_earlier_operations() {
        let mut tags = Tags::default();
        assert!(add(&mut tags, tag(0, 3)));
        for late in [tag(0, 1), tag(0, 3)] {
            assert!(!merge_adds(&late, false, || &tags));
            assert!(!add(&mut tags, late));
        }
        assert_eq!(*tags, [tag(0, 3)]);
        // An operation does not remove what it adds itself.
        for seq in [2, 3] {
            assert!(!removes(&Erasure::by(tag(0, seq)), &tags[0]));
        }
    }

    #[test]
    fn only_another_origin_or_owner_adds_an_entry() {
        let owned = Tag {
            owner: Owner::NODE,
            ..tag(0, 1)
        };
        let mut tags = Tags::default();
        let added = [tag(0, 2), tag(0, 3), tag(1, 1), owned].map(|tag| add(&mut tags, tag));
        assert_eq!(added, [true, false, true, true]);
        assert_eq!(*tags, [tag(0, 3), tag(1, 1), owned]);
    }

    #[test]
    fn a_removal_names_the_latest_entry_of_each_other_origin() {
        let mut observed = Dots::new();
        let tags = [tag(2, 5), tag(0, 7), tag(1, 1), tag(2, 4), tag(1, 2)];
        observe(&mut observed, OriginIx::new(0), &tags);
        assert_eq!(*observed, [(OriginIx::new(1), 2), (OriginIx::new(2), 5)]);
    }
}
