//! Datasets of a million entries, identical for every competitor.

use std::ops::Range;

use headcount::Presence;

use crate::harness::measure::expect_ready;

/// The kind of entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Dataset {
    /// Members of one set.
    Members,
    /// Fields of one hash.
    Fields,
    /// Keys with a string each.
    Keys,
    /// Fields of a thousand hashes.
    ManyHashes,
}

impl Dataset {
    /// All kinds.
    pub(crate) const ALL: [Self; 4] = [Self::Members, Self::Fields, Self::Keys, Self::ManyHashes];

    /// Its label in the result table.
    pub(crate) fn label(self) -> &'static str {
        match self {
            Self::Members => "a million set members",
            Self::Fields => "a million hash fields",
            Self::Keys => "a million small keys",
            Self::ManyHashes => "a thousand hashes of a thousand fields",
        }
    }

    /// The flag with which this executable measures them.
    pub(crate) fn flag(self) -> &'static str {
        match self {
            Self::Members => "--memory-of-members",
            Self::Fields => "--memory-of-fields",
            Self::Keys => "--memory-of-keys",
            Self::ManyHashes => "--memory-of-spread-fields",
        }
    }

    /// The dataset that a flag selects.
    pub(crate) fn from_flag(flag: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|dataset| dataset.flag() == flag)
    }

    /// The Redis command that writes the `n`-th entry.
    pub(crate) fn command(self, n: u64) -> Vec<String> {
        let player = format!("player-{n}");
        match self {
            Self::Members => vec!["SADD".to_owned(), "lobby".to_owned(), player],
            Self::Fields => vec![
                "HSET".to_owned(),
                "rooms".to_owned(),
                player,
                "lobby".to_owned(),
            ],
            Self::Keys => vec!["SET".to_owned(), player, "lobby".to_owned()],
            Self::ManyHashes => vec![
                "HSET".to_owned(),
                format!("rooms-{}", n % 1000),
                player,
                "lobby".to_owned(),
            ],
        }
    }

    /// Writes a range of the entries.
    pub(crate) fn write(self, presence: &impl Presence, range: Range<u64>) {
        for n in range {
            let player = format!("player-{n}");
            match self {
                Self::Members => expect_ready(presence.sadd("lobby", player)).map(drop),
                Self::Fields => expect_ready(presence.hset("rooms", player, "lobby")).map(drop),
                Self::Keys => expect_ready(presence.set(player, "lobby")),
                Self::ManyHashes => {
                    expect_ready(presence.hset(format!("rooms-{}", n % 1000), player, "lobby"))
                        .map(drop)
                }
            }
            .expect("a write");
        }
    }
}
