//! Zero-copy access to keys, set members and hash fields: by name, by cursor, or at random.

use std::borrow::Cow;

use headcount_cluster::WallMs;
use rand::{Rng, RngExt as _};

use crate::collections::blob::Blob;
use crate::crdts::register::VisibleValue;
use crate::crdts::set::Tags;
use crate::replica::Replica;
use crate::replica::store::authors::OriginStatus;
use crate::replica::store::containers::register::Register;
use crate::replica::store::containers::set::{Members, any_visible};
use crate::replica::store::key_state::{Fields, KeyState};
use crate::types::database::Database;
use crate::types::error::Result;

/// The number of failed random probes after which so few entries seem visible that a scan is
/// faster.
const MAX_RANDOM_PROBES: usize = 512;

/// A name and its value. That of a set member or a key is empty.
pub type NamedValue<'a> = (&'a [u8], Cow<'a, [u8]>);

/// A read-only view of the visible keys, set members or hash fields, with their values.
#[derive(Debug, Clone, Copy)]
pub struct Table<'a> {
    replica: &'a Replica,
    source: TableSource<'a>,
}

#[derive(Debug, Clone, Copy)]
enum TableSource<'a> {
    Nothing,
    Keys(Database, WallMs),
    Members(&'a Members),
    Fields(&'a Fields),
}

/// Evaluates `$read` with the stored entries and a function that returns the visible form of one.
macro_rules! with_entries {
    ($table:expr, $nothing:expr, |$entries:ident, $visible:ident| $read:expr) => {{
        let replica = $table.replica;
        match $table.source {
            TableSource::Nothing => $nothing,
            TableSource::Keys(database, now) => {
                let $entries = &replica.keyspace.keys;
                let $visible =
                    move |(key, key_state): (&'a Blob, &'a KeyState)| -> Option<NamedValue<'a>> {
                        replica
                            .filter_live(key_state, now)
                            .filter(|_| Database::of(key) == Some(database))?;
                        Some((key, Cow::default()))
                    };
                $read
            }
            TableSource::Members(set) => {
                let $entries = &set.entries;
                let $visible =
                    move |(member, tags): (&'a Blob, &'a Tags)| -> Option<NamedValue<'a>> {
                        any_visible(tags, &replica.origins).then(|| (&**member, Cow::default()))
                    };
                $read
            }
            TableSource::Fields(fields) => {
                let $entries = &fields.registers;
                let $visible =
                    move |(field, register): (&'a Blob, &'a Register)| -> Option<NamedValue<'a>> {
                        Some((
                            field,
                            register
                                .view(&replica.origins)
                                .map(VisibleValue::as_bytes)?,
                        ))
                    };
                $read
            }
        }
    }};
}

impl Replica {
    /// The keys of database 0, which exclude headcount's reserved ones.
    pub fn keys(&self, now: WallMs) -> Table<'_> {
        self.keys_in(Database::default(), now)
    }

    /// The keys of a database, under their stored names. All databases share one hash table, so
    /// iterating over one passes the keys of the others.
    pub fn keys_in(&self, database: Database, now: WallMs) -> Table<'_> {
        let source = match self.keyspace.ledger.keys_in(database) {
            0 => TableSource::Nothing,
            _ => TableSource::Keys(database, now),
        };
        Table {
            replica: self,
            source,
        }
    }

    /// One step of a [scan](Table::scan) of the stored keys, including reserved and hidden ones.
    /// Returns the next cursor.
    pub fn scan_stored_keys(&self, cursor: u32, mut visit: impl FnMut(&[u8])) -> u32 {
        let (segment, next) = self.keyspace.keys.segment_entries(cursor);
        for (key, _) in segment {
            visit(key);
        }
        next
    }

    /// Whether any stored key holds the record or the receipts of an award.
    pub fn has_award_keys(&self) -> bool {
        self.keyspace.ledger.has_award_keys()
    }

    /// The members of a set. Empty if the key does not exist.
    pub fn members_of(&self, key: &[u8], now: WallMs) -> Result<Table<'_>> {
        Ok(Table {
            replica: self,
            source: self
                .members(key, now)?
                .map_or(TableSource::Nothing, TableSource::Members),
        })
    }

    /// The fields of a hash. Empty if the key does not exist.
    pub fn hash(&self, key: &[u8], now: WallMs) -> Result<Table<'_>> {
        Ok(Table {
            replica: self,
            source: self
                .fields(key, now)?
                .map_or(TableSource::Nothing, TableSource::Fields),
        })
    }

    /// Counts keys without scanning them all: a key can be invisible only through its deadline or
    /// an absent owner.
    fn count_keys(&self, database: Database, now: WallMs) -> usize {
        let keyspace = &self.keyspace;
        let is_dead = |key: &&Blob| {
            Database::of(key) == Some(database)
                && keyspace.keys.get(key).is_some()
                && self.lookup(key, now).is_none()
        };
        let mut dead: Vec<&Blob> = keyspace
            .deadlines
            .expired(now)
            .chain(&keyspace.orphans)
            .filter(is_dead)
            .collect();
        if self.origins.may_hide_entries() {
            let is_absent = |origin| self.origins.status(origin) != OriginStatus::Up;
            dead.extend(keyspace.ledger.keys_owned_by(is_absent).filter(is_dead));
        }
        dead.sort_unstable();
        dead.dedup();
        keyspace.ledger.keys_in(database) - dead.len()
    }
}

impl<'a> Table<'a> {
    /// The number of names.
    pub fn len(self) -> usize {
        let authors = &self.replica.origins;
        match self.source {
            TableSource::Nothing => 0,
            TableSource::Keys(database, now) => self.replica.count_keys(database, now),
            TableSource::Members(members) => members.len(authors),
            TableSource::Fields(fields) => fields.len(authors),
        }
    }

    /// Whether the table has no names.
    pub fn is_empty(self) -> bool {
        self.iter().next().is_none()
    }

    /// The value of a name.
    pub fn get(self, name: &[u8]) -> Option<Cow<'a, [u8]>> {
        with_entries!(self, None, |entries, visible| entries
            .get_key_value(name)
            .and_then(visible))
        .map(|(_, value)| value)
    }

    /// Copies a name. A long name that the table has shares its allocation.
    pub fn share_name(self, name: &[u8]) -> Blob {
        if name.len() > Blob::INLINE
            && let TableSource::Fields(fields) = self.source
            && let Some((stored, _)) = fields.registers.get_key_value(name)
        {
            return stored.clone();
        }
        name.into()
    }

    /// Iterates over all names and values, in no particular order.
    pub fn iter(self) -> Box<dyn Iterator<Item = NamedValue<'a>> + 'a> {
        with_entries!(self, Box::new(std::iter::empty()), |entries, visible| {
            Box::new(entries.iter().filter_map(visible))
        })
    }

    /// Continues a scan from `cursor` over at least `min_entries` stored entries, unless it reaches
    /// the end. Returns the visible ones and the next cursor. A scan starts and ends with cursor
    /// zero. It returns every name that exists throughout, in rare cases twice.
    pub fn scan(self, mut cursor: u32, min_entries: usize) -> (Vec<NamedValue<'a>>, u32) {
        let (mut found, mut passed) = (Vec::new(), 0);
        loop {
            cursor = with_entries!(self, 0, |entries, visible| {
                let (segment, next) = entries.segment_entries(cursor);
                passed += segment.len().max(1);
                found.extend(
                    segment
                        .iter()
                        .filter_map(|(name, stored)| visible((name, stored))),
                );
                next
            });
            if cursor == 0 || passed >= min_entries {
                return (found, cursor);
            }
        }
    }

    /// Picks one name and its value uniformly at random.
    pub fn random(self, rng: &mut impl Rng) -> Option<NamedValue<'a>> {
        let chosen = with_entries!(self, return None, |entries, visible| (0..MAX_RANDOM_PROBES)
            .find_map(|_| visible(entries.probe_random(rng)?)));
        chosen.or_else(|| self.iter().nth(rng.random_range(0..self.len().max(1))))
    }
}
