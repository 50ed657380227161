//! The index of ephemeral entries by owner, so that removing an owner's entries needs no scan.
//!
//! A game server typically owns many members or fields of a few keys. So the index stores each key
//! once for each owner, and shares the names of members and fields with the key's own table. Its
//! maps are trees, which grow without a rehashing pause.
//!
//! Invariant: the representation, and with it the accounted memory, depends only on the current
//! entries, not on the order of changes.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, btree_map};
use std::ops::Bound::{self, Excluded, Unbounded};
use std::ops::RangeBounds as _;

use super::memory_cost;
use crate::collections::blob::Blob;
use crate::collections::work;
use crate::format::dot::{OriginIx, Owner};
use crate::format::element::ElementKey;
use crate::replica::presences::keys::KEY_PREFIX;

/// Lower in tests, so that they reach all representations.
pub(super) const MAX_FEW_NAMES: usize = if cfg!(test) { 3 } else { 4 };

/// The location of an ephemeral entry within its key.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum OwnedSlot {
    String,
    Member(Blob),
    Field(Blob),
    /// Boxed, because an element's key is larger than the other variants and elements are rarely
    /// ephemeral.
    Element(Box<ElementKey>),
}

/// The entry of a tracked session or of a login.
#[derive(Debug, Clone)]
pub(crate) struct PresenceLocation {
    owner: Owner,
    pub(crate) hash_key: Blob,
    pub(crate) field: Blob,
}

/// The locations of all owners' entries.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct OwnerIndex {
    /// At how many locations each owner has entries.
    location_counts: BTreeMap<(OriginIx, Owner), usize>,
    /// The sums of those counts.
    origin_counts: BTreeMap<OriginIx, usize>,
    /// One tree for all owners, because a tree for each would take 600 bytes even for one entry.
    groups: BTreeMap<Group, Names>,
    bytes: usize,
}

/// One owner's slots of one kind in one key.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Group {
    origin: OriginIx,
    /// Whether the key is a presence topic. It precedes the owner, so that a scan of
    /// an origin's other keys need not pass its many players.
    is_swept: bool,
    owner: Owner,
    key: Blob,
    /// Stored here and not with each name, which keeps a [`Name`] as small as a [`Blob`].
    is_set: bool,
}

/// A slot within its [`Group`].
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Name {
    String,
    MemberOrField(Blob),
    Element(Box<ElementKey>),
}

/// The slots of a group, with the owner's entry count at each.
#[derive(Debug, PartialEq, Eq)]
enum Names {
    One(Name, u32),
    /// From two to [`MAX_FEW_NAMES`], in order. A room's players on one node are such a group, and a
    /// tree would allocate room for eleven.
    Few(Box<[(Name, u32)]>),
    /// More than that.
    #[allow(clippy::box_collection)] // so that a group of one slot is smaller
    Many(Box<BTreeMap<Name, u32>>),
}

impl OwnerIndex {
    /// The accounted memory of the index.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Records one more entry of an owner at a location.
    pub(crate) fn add(&mut self, origin: OriginIx, owner: Owner, key: &[u8], slot: OwnedSlot) {
        let (group, name) = Group::of(origin, owner, key, slot);
        let (before, after) = match self.groups.entry(group) {
            Entry::Vacant(vacant) => (0, vacant.insert(Names::One(name, 1)).len()),
            Entry::Occupied(mut names) => {
                let before = names.get().len();
                names.get_mut().add(name);
                (before, names.get().len())
            }
        };
        self.group_resized((origin, owner), key, before, after);
    }

    /// Records one entry less of an owner at a location.
    pub(crate) fn remove(&mut self, origin: OriginIx, owner: Owner, key: &[u8], slot: OwnedSlot) {
        let (group, name) = Group::of(origin, owner, key, slot);
        let Entry::Occupied(mut names) = self.groups.entry(group) else {
            return;
        };
        let before = names.get().len();
        names.get_mut().remove(name);
        let after = names.get().len();
        if after == 0 {
            names.remove();
        }
        self.group_resized((origin, owner), key, before, after);
    }

    /// Updates the totals after a group's number of slots has changed.
    fn group_resized(&mut self, owner: (OriginIx, Owner), key: &[u8], before: usize, after: usize) {
        let count = self.location_counts.entry(owner).or_default();
        self.bytes -= memory_cost::of_owner(*count) + memory_cost::of_owned_slots(key, before);
        *count = *count + after - before;
        self.bytes += memory_cost::of_owner(*count) + memory_cost::of_owned_slots(key, after);
        if *count == 0 {
            self.location_counts.remove(&owner);
        }
        let total = self.origin_counts.entry(owner.0).or_default();
        *total = *total + after - before;
        if *total == 0 {
            self.origin_counts.remove(&owner.0);
        }
    }

    /// At how many locations an owner has entries.
    pub(crate) fn location_count(&self, origin: OriginIx, owner: Owner) -> usize {
        let count = self.location_counts.get(&(origin, owner));
        count.copied().unwrap_or(0)
    }

    /// All owners that have entries, in ascending order, with their numbers of locations.
    pub(crate) fn location_counts(&self) -> btree_map::Iter<'_, (OriginIx, Owner), usize> {
        self.location_counts.iter()
    }

    /// All origins that have entries, with their numbers of locations.
    pub(crate) fn origin_counts(&self) -> &BTreeMap<OriginIx, usize> {
        &self.origin_counts
    }

    /// The owners of an origin that have entries, in ascending order.
    pub(crate) fn owners(&self, origin: OriginIx) -> impl DoubleEndedIterator<Item = Owner> {
        self.location_counts
            .range((origin, Owner::SHARED)..=(origin, Owner(u32::MAX)))
            .map(|((_, owner), _)| *owner)
    }

    /// Those of them that have a reconnect window.
    pub(crate) fn window_owners(&self, origin: OriginIx) -> impl Iterator<Item = Owner> {
        let (first, last) = Owner::WINDOWS.into_inner();
        self.location_counts
            .range((origin, Owner(first))..=(origin, Owner(last)))
            .map(|((_, owner), _)| *owner)
    }

    /// The keys in which an owner has entries. A key is repeated if it has both members and other
    /// entries of the owner.
    pub(crate) fn keys(&self, origin: OriginIx, owner: Owner) -> impl Iterator<Item = &Blob> {
        self.groups(origin, owner).map(|(group, _)| &group.key)
    }

    /// The locations of an owner's entries, with its entry count at each.
    pub(crate) fn locations(
        &self,
        origin: OriginIx,
        owner: Owner,
    ) -> impl Iterator<Item = ((Blob, OwnedSlot), usize)> {
        self.groups(origin, owner).flat_map(|(group, names)| {
            names
                .iter()
                .map(|(name, entries)| ((group.key.clone(), group.slot(name)), *entries as usize))
        })
    }

    /// The locations of the entries of an origin's selected owners, with or without those in presence
    /// topics.
    pub(crate) fn locations_of(
        &self,
        origin: OriginIx,
        is_selected: impl Fn(Owner) -> bool,
        includes_swept: bool,
    ) -> impl Iterator<Item = (Blob, OwnedSlot)> {
        let first = Group::first(origin, false, Owner::SHARED);
        work::counted(self.groups.range(first..))
            .take_while(move |(group, _)| {
                group.origin == origin && (includes_swept || !group.is_swept)
            })
            .filter(move |(group, _)| is_selected(group.owner))
            .flat_map(|(group, names)| {
                (names.iter()).map(|(name, _)| (group.key.clone(), group.slot(name)))
            })
    }

    /// An origin's tracked sessions and logins after a location, or from the start for `None`.
    pub(crate) fn presences_after(
        &self,
        origin: OriginIx,
        last: Option<&PresenceLocation>,
    ) -> impl Iterator<Item = PresenceLocation> {
        let first = match last {
            Some(last) => Group::of(origin, last.owner, &last.hash_key, OwnedSlot::String).0,
            None => Group::first(origin, true, Owner::SHARED),
        };
        let groups = self.groups.range(first..);
        groups
            .take_while(move |(group, _)| group.origin == origin)
            .filter(|(group, _)| !group.is_set)
            .flat_map(move |(group, names)| {
                let last = last.filter(|it| it.owner == group.owner && it.hash_key == group.key);
                let fields = names.fields_after(last.map(|it| &it.field));
                fields.map(|field| PresenceLocation {
                    owner: group.owner,
                    hash_key: group.key.clone(),
                    field: field.clone(),
                })
            })
    }

    fn groups(&self, origin: OriginIx, owner: Owner) -> impl Iterator<Item = (&Group, &Names)> {
        [false, true].into_iter().flat_map(move |is_swept| {
            let groups = self.groups.range(Group::first(origin, is_swept, owner)..);
            groups.take_while(move |(group, _)| {
                (group.origin, group.is_swept, group.owner) == (origin, is_swept, owner)
            })
        })
    }
}

impl Group {
    /// The lower bound of an owner's groups in swept keys, or in other keys.
    fn first(origin: OriginIx, is_swept: bool, owner: Owner) -> Self {
        Self {
            origin,
            is_swept,
            owner,
            key: Blob::default(),
            is_set: false,
        }
    }

    /// The group of a slot, and its name there.
    fn of(origin: OriginIx, owner: Owner, key: &[u8], slot: OwnedSlot) -> (Self, Name) {
        let group = Self {
            origin,
            owner,
            key: key.into(),
            is_set: matches!(slot, OwnedSlot::Member(_)),
            is_swept: key.starts_with(KEY_PREFIX),
        };
        let name = match slot {
            OwnedSlot::String => Name::String,
            OwnedSlot::Member(name) | OwnedSlot::Field(name) => Name::MemberOrField(name),
            OwnedSlot::Element(name) => Name::Element(name),
        };
        (group, name)
    }

    fn slot(&self, name: &Name) -> OwnedSlot {
        match name.clone() {
            Name::String => OwnedSlot::String,
            Name::MemberOrField(member) if self.is_set => OwnedSlot::Member(member),
            Name::MemberOrField(field) => OwnedSlot::Field(field),
            Name::Element(name) => OwnedSlot::Element(name),
        }
    }
}

impl Names {
    /// The names must be in order, and there must be one.
    fn of(mut names: Vec<(Name, u32)>) -> Self {
        match names.len() {
            1 => {
                let (name, entries) = names.remove(0);
                Self::One(name, entries)
            }
            ..=MAX_FEW_NAMES => Self::Few(names.into()),
            _ => Self::Many(Box::new(names.into_iter().collect())),
        }
    }

    fn len(&self) -> usize {
        match self {
            Self::One(_, entries) => usize::from(*entries > 0),
            Self::Few(names) => names.len(),
            Self::Many(names) => names.len(),
        }
    }

    fn iter(&self) -> impl Iterator<Item = (&Name, &u32)> {
        self.starting_at(Unbounded)
    }

    fn starting_at(&self, start: Bound<Name>) -> impl Iterator<Item = (&Name, &u32)> + use<'_> {
        let range = (start, Unbounded);
        let (one, few, many) = match self {
            Self::One(name, entries) => (Some((name, entries)), &[][..], None),
            Self::Few(names) => (None, &names[..], None),
            Self::Many(names) => (None, &[][..], Some(names.range(range.clone()))),
        };
        let few = few.iter().map(|(name, entries)| (name, entries));
        (one.into_iter().chain(few))
            .filter(move |(name, _)| range.contains(*name))
            .chain(many.into_iter().flatten())
    }

    fn fields_after(&self, last: Option<&Blob>) -> impl Iterator<Item = &Blob> + use<'_> {
        let last = last.cloned().map_or(Name::String, Name::MemberOrField);
        (self.starting_at(Excluded(last))).filter_map(|(name, _)| match name {
            Name::MemberOrField(field) => Some(field),
            Name::String | Name::Element(_) => None,
        })
    }

    fn add(&mut self, name: Name) {
        match self {
            Self::One(known, entries) if *known == name => *entries += 1,
            Self::One(known, entries) => {
                let mut names = vec![(known.clone(), *entries), (name, 1)];
                names.sort_unstable();
                *self = Self::of(names);
            }
            Self::Few(names) => match names.binary_search_by(|(it, _)| it.cmp(&name)) {
                Ok(index) => names[index].1 += 1,
                Err(index) => {
                    *self = Self::of([&names[..index], &[(name, 1)], &names[index..]].concat());
                }
            },
            Self::Many(names) => *names.entry(name).or_default() += 1,
        }
    }

    /// Leaves a count of zero if it removes the group's last entry.
    fn remove(&mut self, name: Name) {
        match self {
            Self::One(known, entries) => *entries -= u32::from(*known == name),
            Self::Few(names) => match names.binary_search_by(|(it, _)| it.cmp(&name)) {
                Ok(index) if names[index].1 > 1 => names[index].1 -= 1,
                Ok(index) => *self = Self::of([&names[..index], &names[index + 1..]].concat()),
                Err(_) => {}
            },
            Self::Many(names) => {
                if let Entry::Occupied(mut entries) = names.entry(name) {
                    *entries.get_mut() -= 1;
                    if *entries.get() == 0 {
                        entries.remove();
                    }
                }
                if names.len() == MAX_FEW_NAMES {
                    *self = Self::of(std::mem::take(&mut **names).into_iter().collect());
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use headcount_cluster::{Hlc, Origin};
    use proptest::prelude::*;

    use super::*;

    fn location(number: u8) -> (OriginIx, Owner, Blob, OwnedSlot) {
        let bit = |index: u8| number >> index & 1;
        let name = Blob::from(&[bit(0)][..]);
        let slot = match number >> 1 & 3 {
            0 => OwnedSlot::String,
            1 => OwnedSlot::Member(name),
            2 => OwnedSlot::Field(name),
            _ => OwnedSlot::Element(Box::new(ElementKey {
                position: bit(0).into(),
                stamp: Hlc(1),
                origin: Origin(1),
                seq: 1,
                index: 0,
            })),
        };
        let key: &[u8] = if bit(3) == 0 { b"" } else { KEY_PREFIX };
        let owner = [Owner::NODE, Owner(u32::MAX)][usize::from(bit(4))];
        (OriginIx::new(bit(5).into()), owner, key.into(), slot)
    }

    proptest! {
        #[test]
        fn lists_what_was_added_and_does_not_depend_on_the_order_of_changes(
            steps in prop::collection::vec((any::<bool>(), 0..64_u8), 0..200),
        ) {
            let mut index = OwnerIndex::default();
            let mut model = BTreeMap::<_, usize>::new();
            for (is_added, number) in steps {
                let (origin, owner, key, slot) = location(number);
                let entries = model.entry(location(number)).or_default();
                if is_added {
                    index.add(origin, owner, &key, slot);
                    *entries += 1;
                } else {
                    index.remove(origin, owner, &key, slot);
                    *entries = entries.saturating_sub(1);
                }
            }
            model.retain(|_, entries| *entries > 0);

            let mut listed = BTreeMap::new();
            for origin in [0, 1].map(OriginIx::new) {
                for owner in index.owners(origin) {
                    let count = index.locations(origin, owner).count();
                    prop_assert_eq!(index.location_count(origin, owner), count);
                    for ((key, slot), entries) in index.locations(origin, owner) {
                        listed.insert((origin, owner, key, slot), entries);
                    }
                }
            }
            prop_assert_eq!(&listed, &model);
            prop_assert_eq!(index.origin_counts().values().sum::<usize>(), model.len());

            let mut rebuilt = OwnerIndex::default();
            for ((origin, owner, key, slot), entries) in model {
                (0..entries).for_each(|_| rebuilt.add(origin, owner, &key, slot.clone()));
            }
            prop_assert_eq!(index, rebuilt);
        }
    }

    #[test]
    fn a_name_is_the_size_of_a_blob() {
        assert_eq!(size_of::<Name>(), size_of::<Blob>());
        assert_eq!((size_of::<Group>(), size_of::<Names>()), (32, 24));
    }
}
