//! The login of a roster's session, which its reference carries.
//!
//! Every node, and every script on Redis, thus knows a session's options and its age without a second
//! record. The login is the second half of the reference, in this layout (version 1):
//!
//! | bits | content |
//! |---|---|
//! | 63 and 62 | `01`. A Redis client's reference has bit 63 set, and no sequence number reaches bit 61. |
//! | 61 to 12 | the [`LoginTime`] |
//! | 11 to 2 | the reconnect window in seconds, or zero |
//! | 1 | whether the session is away after a drop |
//! | 0 | whether it writes offline marks |
//!
//! An exclusive login begins with `001` instead, and the time and the window follow one bit later. It is away
//! after a drop if it has a window.

use std::time::Duration;

use bytes::Bytes;
use headcount_cluster::{Origin, WallMs};

use super::keys::{join_names, split_names};
use super::reference::StoredRef;
use crate::format::dot::{MAX_WINDOW_SECONDS, Owner};
use crate::types::disconnect_reason::Eviction;

const FORMAT_SHIFT: u32 = 62;
const FORMAT: u64 = 0b01;
const EXCLUSIVE_FORMAT_SHIFT: u32 = FORMAT_SHIFT - 1;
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

/// What ends one session or one visit, wherever it is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EndOrder {
    /// When it was given.
    pub time: WallMs,
    /// The roster.
    pub topic: Bytes,
    /// The player.
    pub player: Bytes,
    /// What a guard and a refused client learn.
    pub cause: Eviction,
}

/// What an [`EndOrder`] ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OrderTarget<'a> {
    /// Its field is the digits of this reference.
    Session(StoredRef),
    /// Its field is `v`, and then this [name](super::visit::VisitId::name).
    Visit(&'a str),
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
    /// Whether a later login of its player ends it.
    pub is_exclusive: bool,
}

impl Login {
    /// The reference of this login's session on a node.
    pub fn reference(self, origin: Origin) -> StoredRef {
        let Self { time, options } = self;
        let head = FORMAT << FORMAT_SHIFT
            | (time.0 & TIME_MASK) << TIME_SHIFT
            | (u64::from(options.window_seconds) & WINDOW_MASK) << WINDOW_SHIFT;
        let head = if options.is_exclusive {
            head >> 1
        } else {
            head | if options.lingers { LINGERS } else { 0 }
        };
        StoredRef::new(origin, head | if options.is_marked { IS_MARKED } else { 0 })
    }

    pub(super) fn from_bits(bits: u64) -> Option<Self> {
        let is_exclusive = bits >> EXCLUSIVE_FORMAT_SHIFT == FORMAT;
        let head = if is_exclusive { bits << 1 } else { bits };
        let window_seconds = (head >> WINDOW_SHIFT & WINDOW_MASK) as u16;
        (head >> FORMAT_SHIFT == FORMAT).then_some(Self {
            time: LoginTime(head >> TIME_SHIFT & TIME_MASK),
            options: SessionOptions {
                window_seconds,
                lingers: if is_exclusive {
                    window_seconds > 0
                } else {
                    bits & LINGERS != 0
                },
                is_marked: bits & IS_MARKED != 0,
                is_exclusive,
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

impl EndOrder {
    /// Reads the stored value: the time in decimal milliseconds, a space, and the cause joined with both names.
    pub fn parse(value: &Bytes) -> Option<Self> {
        let mut parts = value.splitn(2, |byte| *byte == b' ');
        let time = WallMs(str::from_utf8(parts.next()?).ok()?.parse().ok()?);
        let (cause, names) = split_names(parts.next()?)?;
        let (topic, player) = split_names(names)?;
        Some(Self {
            time,
            topic: value.slice_ref(topic),
            player: value.slice_ref(player),
            cause: Eviction::parse(cause)?,
        })
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let time = format!("{} ", self.time.0);
        let names = join_names(&self.topic, &self.player);
        [time.as_bytes(), &join_names(&self.cause.encode(), &names)].concat()
    }
}

impl<'a> OrderTarget<'a> {
    /// `None` for the field of a [`KickOrder`].
    pub fn parse(field: &'a [u8]) -> Option<Self> {
        match field {
            [b'v', name @ ..] => str::from_utf8(name).ok().map(Self::Visit),
            _ => StoredRef::parse(field).map(Self::Session),
        }
    }

    pub(crate) fn field(self) -> Vec<u8> {
        match self {
            Self::Session(reference) => reference.digits().to_vec(),
            Self::Visit(name) => [b"v", name.as_bytes()].concat(),
        }
    }
}

impl SessionOptions {
    /// The longest time for which a session can be away.
    pub const MAX_WINDOW: Duration = Duration::from_secs(MAX_WINDOW_SECONDS as u64);

    /// The options in a reference. A session without a login has none.
    pub fn of(reference: StoredRef) -> Self {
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
                is_exclusive: false,
            },
        };
        let reference = login.reference(Origin(7));
        assert_eq!(reference.to_string(), "00000000000000075a2b3c4d5e600963");
        assert_eq!(reference.login(), Some(login));
    }

    #[test]
    fn an_exclusive_reference_has_the_stored_layout() {
        for (window_seconds, is_marked, digits) in [
            (600, true, "2d159e26af3004b1"),
            (0, true, "2d159e26af300001"),
            (1, false, "2d159e26af300002"),
        ] {
            let login = Login {
                time: LoginTime::at(WallMs(0x01a2_b3c4_d5e6)),
                options: SessionOptions {
                    window_seconds,
                    lingers: window_seconds > 0,
                    is_marked,
                    is_exclusive: true,
                },
            };
            let reference = login.reference(Origin(7));
            assert_eq!(reference.to_string(), format!("0000000000000007{digits}"));
            assert_eq!(reference.login(), Some(login));
        }
    }

    #[test]
    fn an_end_order_has_the_stored_format_with_each_cause() {
        use crate::DisconnectReason::{Replaced, Resumed};
        for (cause, text) in [
            (Replaced.into(), "8:replaced"),
            (Resumed.into(), "7:resumed"),
            (Eviction::kick(b""), "6:kicked"),
            (Eviction::kick(b"1: x"), "10:kicked1: x"),
        ] {
            let order = EndOrder {
                time: WallMs(7),
                topic: "a b:".into(),
                player: "1: c".into(),
                cause,
            };
            assert_eq!(order.encode(), format!("7 {text}4:a b:1: c").as_bytes());
            assert_eq!(EndOrder::parse(&order.encode().into()), Some(order));
        }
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
        for seq in [0, 1, 4095, (1 << 61) - 1] {
            assert_eq!(StoredRef::new(Origin(u64::MAX), seq).login(), None);
        }
        for id in 0..=u8::MAX {
            assert_eq!(StoredRef::of_client(b"t", b"k", &[id]).login(), None);
        }
    }
}
