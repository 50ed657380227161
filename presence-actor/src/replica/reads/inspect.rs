//! Key inspection for operators: a key's entries and their owners, read in one step.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use headcount_cluster::{NodeId, Origin, WallMs};

use crate::format::dot::Tag;
use crate::replica::Replica;
use crate::types::reply::Type;

/// The contents of a key on this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyInfo {
    /// The key's type.
    pub key_type: Type,
    /// The leader, which executes the key's atomic commands. `None` if there is none.
    pub home: Option<NodeId>,
    /// The time until it expires.
    pub expires_in: Option<Duration>,
    /// How many items it has.
    pub count: usize,
    /// The first items, up to the requested limit.
    pub items: Vec<KeyItem>,
}

/// A value, a member, a field or an element.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyItem {
    /// The field name, if the key is a hash.
    pub field: Option<Bytes>,
    /// The value, truncated to the requested limit.
    pub value: Bytes,
    /// The full length of the value, in bytes.
    pub value_bytes: usize,
    /// The nodes that own the item. It is removed once all of them have left. Empty for a shared
    /// item.
    pub owners: Vec<NodeId>,
}

/// Limits on how much of a key is returned.
#[derive(Debug, Clone, Copy)]
pub struct InspectLimits {
    /// The maximum number of items.
    pub items: usize,
    /// The maximum number of bytes of each value or field name.
    pub bytes: usize,
}

impl Replica {
    /// Describes the visible contents of a key. Returns `None` if the key does not exist.
    pub(crate) fn describe_key(
        &self,
        key: &[u8],
        home: Option<Origin>,
        limits: InspectLimits,
        now: WallMs,
    ) -> Option<KeyInfo> {
        let (key_state, key_type) = self.lookup(key, now)?;
        let authors = &*self.origins;
        let deadline = key_state.deadline(authors);
        let string = || {
            let tags = key_state.string().entries.iter().map(|entry| &entry.tag);
            key_state
                .string()
                .view(authors)
                .map(|value| self.describe_item(None, &value.as_bytes(), tags, limits))
        };
        let (count, items) = match key_type {
            Type::String => (1, string().into_iter().collect()),
            Type::Set => key_state.set().map_or((0, Vec::new()), |set| {
                let entries = set
                    .entries
                    .iter()
                    .filter(|(_, tags)| tags.iter().any(|tag| authors.is_visible(tag)));
                let items = entries
                    .map(|(member, tags)| self.describe_item(None, member, tags.iter(), limits));
                (set.len(authors), items.take(limits.items).collect())
            }),
            Type::Hash => key_state.hash().map_or((0, Vec::new()), |hash| {
                let entries = hash.registers.iter().filter_map(|(field, register)| {
                    let tags = register.entries.iter().map(|entry| &entry.tag);
                    register.view(authors).map(|value| {
                        self.describe_item(Some(field), &value.as_bytes(), tags, limits)
                    })
                });
                (hash.len(authors), entries.take(limits.items).collect())
            }),
            Type::List => key_state.list().map_or((0, Vec::new()), |list| {
                let items = list.iter(authors).map(|(name, element)| {
                    self.describe_item(None, &element.value, [&element.tag(name)], limits)
                });
                (list.len(authors), items.take(limits.items).collect())
            }),
        };
        Some(KeyInfo {
            key_type,
            home: home.and_then(|home| self.author(home).node),
            expires_in: deadline.map(|deadline| Duration::from_millis(deadline.at.since_ms(now))),
            count,
            items,
        })
    }

    fn describe_item<'a>(
        &self,
        field: Option<&[u8]>,
        value: &[u8],
        tags: impl IntoIterator<Item = &'a Tag>,
        limits: InspectLimits,
    ) -> KeyItem {
        let truncate =
            |bytes: &[u8]| Bytes::copy_from_slice(&bytes[..bytes.len().min(limits.bytes)]);
        let mut owners = BTreeSet::new();
        for tag in tags.into_iter().filter(|tag| self.origins.is_visible(tag)) {
            if tag.owner.is_shared() {
                owners.clear();
                break;
            }
            owners.extend(self.author(self.origins.name(tag.origin)).node);
        }
        KeyItem {
            field: field.map(truncate),
            value: truncate(value),
            value_bytes: value.len(),
            owners: owners.into_iter().collect(),
        }
    }
}
