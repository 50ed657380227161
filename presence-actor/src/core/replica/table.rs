//! Zero-copy access to keys, set members and hash fields: by name, by cursor, or at random.

use std::borrow::Cow;

use headcount_cluster::WallMs;
use rand::{Rng, RngExt as _};

use super::Replica;
use crate::blob::Blob;
use crate::error::Result;
use crate::store::authors::Standing;
use crate::store::entry::{Entry, Fields};
use crate::store::ledger::is_reserved;
use crate::store::members::{Members, Tags, visible};
use crate::store::register::{Register, View};

/// The number of failed random probes after which so few entries seem visible that a scan is faster.
const DRAWS: usize = 512;

/// A name and its value. A set member's value is empty, and a key's value is the name of its type.
pub type Named<'a> = (&'a [u8], Cow<'a, [u8]>);

/// A read-only view of the visible keys, set members or hash fields, with their values.
#[derive(Debug, Clone, Copy)]
pub struct Table<'a> {
    replica: &'a Replica,
    of: Of<'a>,
}

#[derive(Debug, Clone, Copy)]
enum Of<'a> {
    Nothing,
    Keys(WallMs),
    Members(&'a Members),
    Fields(&'a Fields),
}

/// Evaluates `$read` with the stored entries and a function that returns the visible form of one.
macro_rules! with_rows {
    ($table:expr, $nothing:expr, |$rows:ident, $see:ident| $read:expr) => {{
        let replica = $table.replica;
        match $table.of {
            Of::Nothing => $nothing,
            Of::Keys(now) => {
                let $rows = &replica.keyspace.keys;
                let $see = move |(key, entry): (&'a Blob, &'a Entry)| -> Option<Named<'a>> {
                    let (_, shape) = replica.if_live(entry, now).filter(|_| !is_reserved(key))?;
                    Some((key, shape.name().as_bytes().into()))
                };
                $read
            }
            Of::Members(members) => {
                let $rows = &members.rows;
                let $see = move |(member, tags): (&'a Blob, &'a Tags)| -> Option<Named<'a>> {
                    visible(tags, &replica.origins).then(|| (&**member, Cow::default()))
                };
                $read
            }
            Of::Fields(fields) => {
                let $rows = &fields.rows;
                let $see = move |(field, register): (&'a Blob, &'a Register)| -> Option<Named<'a>> {
                    Some((field, register.view(&replica.origins).map(View::as_bytes)?))
                };
                $read
            }
        }
    }};
}

impl Replica {
    /// All keys except headcount's reserved ones.
    pub fn keys(&self, now: WallMs) -> Table<'_> {
        Table { replica: self, of: Of::Keys(now) }
    }

    /// The members of a set. Empty if the key does not exist.
    pub fn members_of(&self, key: &[u8], now: WallMs) -> Result<Table<'_>> {
        Ok(Table { replica: self, of: self.members(key, now)?.map_or(Of::Nothing, Of::Members) })
    }

    /// The fields of a hash. Empty if the key does not exist.
    pub fn hash(&self, key: &[u8], now: WallMs) -> Result<Table<'_>> {
        Ok(Table { replica: self, of: self.fields(key, now)?.map_or(Of::Nothing, Of::Fields) })
    }

    /// Counts keys without scanning them all: a key can be invisible only through its deadline or an absent owner.
    fn count_keys(&self, now: WallMs) -> usize {
        let keyspace = &self.keyspace;
        let is_dead =
            |key: &&Blob| !is_reserved(key) && keyspace.keys.get(key).is_some() && self.live(key, now).is_none();
        let mut dead: Vec<&Blob> = keyspace.deadlines.past(now).chain(&keyspace.orphans).filter(is_dead).collect();
        if self.origins.any_veiled() {
            let is_absent = |origin| self.origins.standing(origin) != Standing::Up;
            dead.extend(keyspace.ledger.keys_owned_by(is_absent).filter(is_dead));
        }
        dead.sort_unstable();
        dead.dedup();
        keyspace.keys.len() - keyspace.ledger.reserved_keys() - dead.len()
    }
}

impl<'a> Table<'a> {
    /// The number of names.
    pub fn len(self) -> usize {
        let authors = &self.replica.origins;
        match self.of {
            Of::Nothing => 0,
            Of::Keys(now) => self.replica.count_keys(now),
            Of::Members(members) => members.len(authors),
            Of::Fields(fields) => fields.len(authors),
        }
    }

    /// Whether the table has no names.
    pub fn is_empty(self) -> bool {
        self.iter().next().is_none()
    }

    /// The value of a name.
    pub fn get(self, name: &[u8]) -> Option<Cow<'a, [u8]>> {
        with_rows!(self, None, |rows, see| rows.get_key_value(name).and_then(see)).map(|(_, value)| value)
    }

    /// Iterates over all names and values, in no particular order.
    pub fn iter(self) -> Box<dyn Iterator<Item = Named<'a>> + 'a> {
        with_rows!(self, Box::new(std::iter::empty()), |rows, see| Box::new(rows.iter().filter_map(see)))
    }

    /// Continues a scan from `cursor` over at least `least` stored entries, unless it reaches the end. Returns the
    /// visible ones and the next cursor. A scan starts and ends with cursor zero. It returns every name that exists
    /// throughout, in rare cases twice.
    pub fn scan(self, mut cursor: u32, least: usize) -> (Vec<Named<'a>>, u32) {
        let (mut found, mut passed) = (Vec::new(), 0);
        loop {
            cursor = with_rows!(self, 0, |rows, see| {
                let (stretch, next) = rows.stretch(cursor);
                passed += stretch.len().max(1);
                found.extend(stretch.iter().filter_map(|(name, row)| see((name, row))));
                next
            });
            if cursor == 0 || passed >= least {
                return (found, cursor);
            }
        }
    }

    /// Picks one name and its value uniformly at random.
    pub fn draw(self, rng: &mut impl Rng) -> Option<Named<'a>> {
        let drawn = with_rows!(self, return None, |rows, see| (0..DRAWS).find_map(|_| see(rows.guess(rng)?)));
        drawn.or_else(|| self.iter().nth(rng.random_range(0..self.len().max(1))))
    }
}
