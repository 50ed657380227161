//! The login of a roster's session, which its reference carries.
//!
//! Every node, and every script on Redis, thus knows a session's options and its age without a second
//! record. The login is the second half of the reference, in this layout (version 1):
//!
//! | bits | content |
//! |---|---|
//! | 63 and 62 | `01`. A Redis client's reference has bit 63 set, and no sequence number reaches bit 62. |
//! | 61 to 12 | the [`LoginTime`] |
//! | 11 to 2 | the reconnect window in seconds, or zero |
//! | 1 | whether the session is away after a drop |
//! | 0 | whether it writes offline marks |

use std::time::Duration;

use bytes::Bytes;
use headcount_cluster::{Origin, WallMs};

use super::types::PresenceRef;
use crate::format::dot::{MAX_WINDOW_SECONDS, Owner};

const FORMAT_SHIFT: u32 = 62;
const FORMAT: u64 = 0b01;
const TIME_SHIFT: u32 = 12;
const TIME_MASK: u64 = (1 << (FORMAT_SHIFT - TIME_SHIFT)) - 1;
const WINDOW_SHIFT: u32 = 2;
const WINDOW_MASK: u64 = (1 << (TIME_SHIFT - WINDOW_SHIFT)) - 1;
const LINGERS: u64 = 0b10;
const IS_MARKED: u64 = 0b01;

/// The bits of a [`LoginTime`] that order the logins of one millisecond.
const COUNTER_BITS: u32 = 8;

/// When a session began, and how it ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Login {
    /// No two logins of a process have the same.
    pub time: LoginTime,
    /// Those of the roster's handle.
    pub options: SessionOptions,
}

/// A hybrid logical time: Unix time in 256ths of a millisecond, which lasts until the year 2109.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct LoginTime(pub u64);

/// What ends a player's sessions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KickOrder {
    /// Later logins are spared.
    pub time: LoginTime,
    /// Empty if it has none.
    pub reason: Bytes,
}

/// The options of a roster that other nodes must know.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SessionOptions {
    /// For how long the session is away after the loss of its server.
    pub window_seconds: u16,
    /// Whether it is away after a drop.
    pub lingers: bool,
    /// Whether it writes offline marks.
    pub is_marked: bool,
}

impl Login {
    /// The reference of this login's session on a node.
    pub fn reference(self, origin: Origin) -> PresenceRef {
        let Self { time, options } = self;
        let bits = FORMAT << FORMAT_SHIFT
            | (time.0 & TIME_MASK) << TIME_SHIFT
            | (u64::from(options.window_seconds) & WINDOW_MASK) << WINDOW_SHIFT
            | if options.lingers { LINGERS } else { 0 }
            | if options.is_marked { IS_MARKED } else { 0 };
        PresenceRef::new(origin, bits)
    }

    pub(super) fn from_bits(bits: u64) -> Option<Self> {
        (bits >> FORMAT_SHIFT == FORMAT).then_some(Self {
            time: LoginTime(bits >> TIME_SHIFT & TIME_MASK),
            options: SessionOptions {
                window_seconds: (bits >> WINDOW_SHIFT & WINDOW_MASK) as u16,
                lingers: bits & LINGERS != 0,
                is_marked: bits & IS_MARKED != 0,
            },
        })
    }

    /// The owner of its entry in a cluster.
    pub(crate) fn owner(self) -> Owner {
        self.options.window().map_or(Owner::NODE, Owner::of_window)
    }
}

impl LoginTime {
    /// The first one in a millisecond.
    pub fn at(time: WallMs) -> Self {
        Self(time.0 << COUNTER_BITS & TIME_MASK)
    }

    /// Its millisecond.
    pub fn wall(self) -> WallMs {
        WallMs(self.0 >> COUNTER_BITS)
    }
}

impl KickOrder {
    /// Reads the stored value: the time in decimal, and then a space and the reason if it has one.
    pub fn parse(value: &Bytes) -> Option<Self> {
        let mut parts = value.splitn(2, |byte| *byte == b' ');
        Some(Self {
            time: LoginTime(str::from_utf8(parts.next()?).ok()?.parse().ok()?),
            reason: parts.next().map_or_default(|it| value.slice_ref(it)),
        })
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let separator = if self.reason.is_empty() { "" } else { " " };
        [
            format!("{}{separator}", self.time.0).as_bytes(),
            &self.reason,
        ]
        .concat()
    }
}

impl SessionOptions {
    /// The longest time for which a session can be away.
    pub const MAX_WINDOW: Duration = Duration::from_secs(MAX_WINDOW_SECONDS as u64);

    /// The options in a reference. A session without a login has none.
    pub fn of(reference: PresenceRef) -> Self {
        reference.login().map_or_default(|it| it.options)
    }

    /// The reconnect window, if there is one.
    pub fn window(self) -> Option<Duration> {
        (self.window_seconds > 0).then(|| Duration::from_secs(self.window_seconds.into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reference_has_the_stored_layout() {
        let login = Login {
            time: LoginTime::at(WallMs(0x01a2_b3c4_d5e6)),
            options: SessionOptions {
                window_seconds: 600,
                lingers: true,
                is_marked: true,
            },
        };
        let reference = login.reference(Origin(7));
        assert_eq!(reference.to_string(), "00000000000000075a2b3c4d5e600963");
        assert_eq!(reference.login(), Some(login));
    }

    #[test]
    fn a_kick_order_has_the_stored_format_with_any_reason() {
        for (reason, value) in [("", "7"), ("a b", "7 a b"), (" ", "7  ")] {
            let order = KickOrder {
                time: LoginTime(7),
                reason: reason.into(),
            };
            assert_eq!(order.encode(), value.as_bytes());
            assert_eq!(KickOrder::parse(&value.into()), Some(order));
        }
    }

    #[test]
    fn no_other_reference_has_a_login() {
        for seq in [0, 1, 4095, (1 << 62) - 1] {
            assert_eq!(PresenceRef::new(Origin(u64::MAX), seq).login(), None);
        }
        for id in 0..=u8::MAX {
            assert_eq!(PresenceRef::of_client(b"t", b"k", &[id]).login(), None);
        }
    }
}
