//! The numbered databases of the Redis protocol.
//!
//! There is one keyspace. Keys of database 0 are stored as they are, and those of the other
//! databases under the reserved prefix `headcount:db:1:<number>:`, where 1 is the version of this
//! layout. Replication and the data file therefore need not know about databases.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};

use crate::types::reserved_keys::{DATABASE_PREFIXES, RESERVED_PREFIX};

/// A database number. The default is 0, which the presence API uses.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "u8", into = "u8")]
pub struct Database(u8);

impl Database {
    /// The number of databases.
    pub const COUNT: usize = DATABASE_PREFIXES.len();

    /// The database with this number, if there is one.
    pub fn new(number: impl TryInto<u8>) -> Option<Self> {
        let number = number.try_into().ok()?;
        (usize::from(number) < Self::COUNT).then_some(Self(number))
    }

    /// All databases, in order.
    pub fn all() -> impl Iterator<Item = Self> {
        (0..Self::COUNT as u8).map(Self)
    }

    /// The database that a stored key belongs to, or `None` for headcount's own keys.
    #[inline]
    pub fn of(stored: &[u8]) -> Option<Self> {
        if !stored.starts_with(RESERVED_PREFIX) {
            return Some(Self(0));
        }
        Self::of_reserved(stored)
    }

    /// The slower case of [`Database::of`], which is not inlined with it into each write.
    fn of_reserved(stored: &[u8]) -> Option<Self> {
        Self::all()
            .skip(1)
            .find(|database| stored.starts_with(database.prefix()))
    }

    /// The name of a stored key within the database that it belongs to.
    pub fn name_of(stored: &[u8]) -> &[u8] {
        Self::of(stored).unwrap_or_default().client_key(stored)
    }

    /// The number that `SELECT` takes.
    pub fn number(self) -> u8 {
        self.0
    }

    /// Whether this is database 0.
    #[inline]
    pub fn is_default(self) -> bool {
        self.0 == 0
    }

    /// The name under which a key of this database is stored.
    pub fn stored_key(self, key: &[u8]) -> Cow<'_, [u8]> {
        if self.is_default() {
            key.into()
        } else {
            [self.prefix(), key].concat().into()
        }
    }

    /// The name by which clients of this database know a stored key.
    pub fn client_key(self, stored: &[u8]) -> &[u8] {
        stored.strip_prefix(self.prefix()).unwrap_or(stored)
    }

    /// What precedes the names of this database's keys in storage.
    pub fn prefix(self) -> &'static [u8] {
        DATABASE_PREFIXES[usize::from(self.0)].as_bytes()
    }
}

impl TryFrom<u8> for Database {
    type Error = &'static str;

    fn try_from(number: u8) -> Result<Self, Self::Error> {
        Self::new(number).ok_or("there is no database with this number")
    }
}

impl From<Database> for u8 {
    fn from(database: Database) -> Self {
        database.0
    }
}

/// A number of keys for each database. headcount's own keys are not counted.
#[derive(Debug, Default)]
pub(crate) struct KeyCounts([usize; Database::COUNT]);

impl KeyCounts {
    pub(crate) fn add(&mut self, key: &[u8]) {
        if let Some(database) = Database::of(key) {
            self.0[usize::from(database.0)] += 1;
        }
    }

    pub(crate) fn remove(&mut self, key: &[u8]) {
        if let Some(database) = Database::of(key) {
            self.0[usize::from(database.0)] -= 1;
        }
    }

    pub(crate) fn get(&self, database: Database) -> usize {
        self.0[usize::from(database.0)]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_key_belongs_to_one_database_and_keeps_its_name() {
        for database in Database::all().skip(1) {
            for key in [&b""[..], b"a", b"1:a", b"headcount:db:1:2:a"] {
                let stored = database.stored_key(key);
                let expected = format!("headcount:db:1:{}:", database.number());
                assert_eq!(stored, [expected.as_bytes(), key].concat());
                assert_eq!(Database::of(&stored), Some(database));
                assert_eq!(Database::name_of(&stored), key);
            }
        }
        assert_eq!(Database::of(b"a"), Database::new(0));
        for reserved in [
            "headcount:disks",
            "headcount:db:1:0:a",
            "headcount:db:1:16:a",
        ] {
            assert_eq!(Database::of(reserved.as_bytes()), None);
        }
    }
}
