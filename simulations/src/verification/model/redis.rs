//! A model of one key on a single Redis server, which applies commands serially.
//!
//! It covers only what the `serial_witness` checker needs, so it has no TTLs or owners. A command
//! on the wrong type, or an increment of a value that is not an integer, changes nothing.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use headcount::Command;
use headcount_presence::types::integer::parse_integer;

/// The key's value.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) enum Value {
    #[default]
    Missing,
    String(Bytes),
    Set(BTreeSet<Bytes>),
    Hash(BTreeMap<Bytes, Bytes>),
    List(Vec<Bytes>),
}

impl Value {
    /// Executes a command on this key.
    pub(crate) fn apply(&mut self, command: &Command) {
        match command {
            Command::Set {
                value, nx: false, ..
            } => *self = Self::String(value.clone()),
            Command::Del { .. } => *self = Self::Missing,
            Command::Incrby { by, .. } => self.increment(*by),
            Command::Sadd { members, .. } => {
                self.with_set(|set| set.extend(members.iter().cloned()));
            }
            Command::Srem { members, .. } => {
                self.with_set(|set| set.retain(|member| !members.contains(member)));
            }
            Command::Hset { pairs, .. } => {
                self.with_hash(|hash| hash.extend(pairs.iter().cloned()));
            }
            Command::Hdel { fields, .. } => {
                self.with_hash(|hash| hash.retain(|field, _| !fields.contains(field)));
            }
            Command::Hincrby { field, by, .. } => self.with_hash(|hash| {
                if let Some(sum) = sum(hash.get(field), *by) {
                    hash.insert(field.clone(), sum);
                }
            }),
            Command::Rpush { values, .. } => {
                self.with_list(|list| list.extend(values.iter().cloned()));
            }
            Command::Lpush { values, .. } => {
                self.with_list(|list| {
                    for value in values {
                        list.insert(0, value.clone());
                    }
                });
            }
            // Other commands are reads, or are checked elsewhere.
            _ => {}
        }
    }

    fn increment(&mut self, by: i64) {
        let previous = match self {
            Self::Missing => None,
            Self::String(value) => Some(&*value),
            Self::Set(_) | Self::Hash(_) | Self::List(_) => return,
        };
        if let Some(sum) = sum(previous, by) {
            *self = Self::String(sum);
        }
    }

    fn with_set(&mut self, change: impl FnOnce(&mut BTreeSet<Bytes>)) {
        let mut set = match std::mem::take(self) {
            Self::Missing => BTreeSet::new(),
            Self::Set(set) => set,
            other => return *self = other,
        };
        change(&mut set);
        *self = if set.is_empty() {
            Self::Missing
        } else {
            Self::Set(set)
        };
    }

    fn with_hash(&mut self, change: impl FnOnce(&mut BTreeMap<Bytes, Bytes>)) {
        let mut hash = match std::mem::take(self) {
            Self::Missing => BTreeMap::new(),
            Self::Hash(hash) => hash,
            other => return *self = other,
        };
        change(&mut hash);
        *self = if hash.is_empty() {
            Self::Missing
        } else {
            Self::Hash(hash)
        };
    }

    fn with_list(&mut self, change: impl FnOnce(&mut Vec<Bytes>)) {
        let mut list = match std::mem::take(self) {
            Self::Missing => Vec::new(),
            Self::List(list) => list,
            other => return *self = other,
        };
        change(&mut list);
        *self = if list.is_empty() {
            Self::Missing
        } else {
            Self::List(list)
        };
    }
}

/// Increments an integer in Redis's format. Returns `None` if the value is not an integer or the
/// sum overflows.
pub(crate) fn sum(previous: Option<&Bytes>, by: i64) -> Option<Bytes> {
    let previous = previous.map_or(Ok(0), |value| parse_integer(value)).ok()?;
    Some(previous.checked_add(by)?.to_string().into())
}
