//! The keys and channels of rosters (format 2), after the key prefix and `headcount:2:{0}:`.
//!
//! | key | content |
//! |---|---|
//! | `r:<roster>` | A hash from each player to their [record](super::record). |
//! | `m:<roster>` | Its offline marks, with the fields and values that they have in a cluster. |
//! | `counts`, `names` | A hash from each roster to its players, sessions and info, and a sorted set of those names. |
//! | `deadlines` | The sessions that are away, scored by their deadline. |
//! | `orders`, `quits` | The times of recent kicks, replacements and resumes, and of recent calls of `end`, by player. |
//! | `reasons` | A hash with the reasons of those kicks, and the causes of the visits that they have ended. |
//! | `processes` | A hash from each process to the origin of its lease, or to nothing during its sweep. |
//! | `own:<process>` | A hash from each of its references to that session's roster and player. |
//! | `state` | The epoch, when it settles, the latest version, and each process's write number. |

use bytes::Bytes;
use headcount_presence::internal::{StoredRef, join_names, marks_key, split_names};
use headcount_presence::types::reserved_keys::{ROSTERS_PREFIX, ROSTERS_TOPIC_PREFIX};

/// Counts are announced for the prefixes that end at so many of a name's first colons, as in `write.lua`.
const COUNT_LEVELS: usize = 3;

/// A player's channel has only so many bytes of their name, as in `records.lua`.
pub(super) const CHANNEL_NAME_BYTES: usize = 256;

#[derive(Debug)]
pub(super) struct Keys {
    key_prefix: Vec<u8>,
}

/// A player in a roster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Subject {
    pub(crate) roster: Bytes,
    pub(crate) player: Bytes,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Channel {
    /// A new epoch has begun, or the processes have changed. Its messages are empty.
    Events,
    /// What others have done to the sessions of a process.
    Notices(u64),
    /// The changed records of a roster.
    Roster(Bytes),
    Player(Subject),
    Marks(Bytes),
    /// The changed counts of the rosters with a prefix.
    Counts(Bytes),
}

impl Keys {
    pub(super) fn new(key_prefix: &[u8]) -> Self {
        Self {
            key_prefix: key_prefix.to_vec(),
        }
    }

    pub(super) fn named(&self, name: &str) -> Vec<u8> {
        [&self.key_prefix, ROSTERS_PREFIX, name.as_bytes()].concat()
    }

    pub(super) fn roster(&self, name: &[u8]) -> Vec<u8> {
        [&self.key_prefix, ROSTERS_PREFIX, b"r:", name].concat()
    }

    pub(super) fn marks(&self, roster: &[u8]) -> Vec<u8> {
        [&self.key_prefix, ROSTERS_PREFIX, b"m:", roster].concat()
    }

    pub(super) fn index(&self, process: u64) -> Vec<u8> {
        self.named(&format!("own:{process:016x}"))
    }

    /// The prefix of all channels in Redis.
    pub(super) fn channels(&self) -> Vec<u8> {
        [&self.key_prefix, ROSTERS_TOPIC_PREFIX].concat()
    }
}

/// The key under which a cluster stores a key of offline marks. Neither has the key prefix.
pub(crate) fn marks_key_in_cluster(key: &[u8]) -> Option<Bytes> {
    let roster = key.strip_prefix(ROSTERS_PREFIX)?.strip_prefix(b"m:")?;
    Some(marks_key(roster))
}

impl Subject {
    pub(crate) fn new(roster: &[u8], player: &[u8]) -> Self {
        Self {
            roster: Bytes::copy_from_slice(roster),
            player: Bytes::copy_from_slice(player),
        }
    }

    /// Both names as one.
    pub(super) fn encode(&self) -> Vec<u8> {
        join_names(&self.roster, &self.player)
    }

    pub(super) fn parse(joined: &Bytes) -> Option<Self> {
        let (roster, player) = split_names(joined)?;
        Some(Self {
            roster: joined.slice_ref(roster),
            player: joined.slice_ref(player),
        })
    }
}

impl Channel {
    /// The narrowest channel that has the counts of all rosters with this prefix.
    pub(super) fn of_counts(prefix: &Bytes) -> Self {
        let colons = (1..).zip(prefix).filter(|(_, byte)| **byte == b':');
        let length = colons.take(COUNT_LEVELS).last().map_or(0, |it| it.0);
        Self::Counts(prefix.slice(..length))
    }

    /// Its name without the key prefix.
    pub(super) fn name(&self) -> Bytes {
        let named = |kind: &[u8], name: &[u8]| [ROSTERS_TOPIC_PREFIX, kind, name].concat().into();
        match self {
            Self::Events => named(b"events", b""),
            Self::Notices(process) => named(b"to:", format!("{process:016x}").as_bytes()),
            Self::Roster(roster) => named(b"r:", roster),
            Self::Player(Subject { roster, player }) => {
                let head = &player[..player.len().min(CHANNEL_NAME_BYTES)];
                named(b"p:", &join_names(roster, head))
            }
            Self::Marks(roster) => named(b"m:", roster),
            Self::Counts(prefix) => named(b"c:", prefix),
        }
    }

    pub(super) fn parse(name: &Bytes) -> Option<Self> {
        Some(match name.strip_prefix(ROSTERS_TOPIC_PREFIX)? {
            b"events" => Self::Events,
            [b't', b'o', b':', process @ ..] => Self::Notices(parse_process(process)?),
            [b'r', b':', roster @ ..] => Self::Roster(name.slice_ref(roster)),
            [b'p', b':', subject @ ..] => Self::Player(Subject::parse(&name.slice_ref(subject))?),
            [b'm', b':', roster @ ..] => Self::Marks(name.slice_ref(roster)),
            [b'c', b':', prefix @ ..] => Self::Counts(name.slice_ref(prefix)),
            _ => return None,
        })
    }
}

pub(super) fn parse_process(digits: &[u8]) -> Option<u64> {
    u64::from_str_radix(str::from_utf8(digits).ok()?, 16).ok()
}

/// Splits a name that begins with a reference.
pub(super) fn split_reference(name: &Bytes) -> Option<(StoredRef, Bytes)> {
    let (digits, rest) = name.split_at_checked(StoredRef::DIGITS)?;
    Some((StoredRef::parse(digits)?, name.slice_ref(rest)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn channels_have_distinct_names_for_any_bytes() {
        let odd = Bytes::from_static(b"1:a\0\xff");
        let channels = [
            Channel::Events,
            Channel::Notices(7),
            Channel::Roster(odd.clone()),
            Channel::Roster(Bytes::new()),
            Channel::Player(Subject::new(&odd, &odd)),
            Channel::Player(Subject::new(b"", b"")),
            Channel::Marks(odd.clone()),
            Channel::Counts(odd),
        ];
        for channel in channels {
            assert_eq!(Channel::parse(&channel.name()), Some(channel));
        }
    }

    #[test]
    fn counts_use_the_channel_of_the_prefix_up_to_its_last_announced_colon() {
        for (prefix, announced) in [("", ""), ("ro", ""), ("a:b", "a:"), ("a:b:c:d:e", "a:b:c:")] {
            let channel = Channel::of_counts(&prefix.into());
            assert_eq!(channel, Channel::Counts(announced.into()));
        }
    }
}
