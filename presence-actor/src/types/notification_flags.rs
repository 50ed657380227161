//! The value of `notify-keyspace-events`: which keyspace notifications are published.

use std::fmt::{self, Write as _};

/// The letter of each flag, in the order of their bits. That is also the order of `CONFIG GET`.
const LETTERS: &[u8] = b"g$lshzxetdnKE";

/// A set of event classes and channel kinds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct NotificationFlags(u16);

impl NotificationFlags {
    /// Events of commands that work on any type.
    pub const GENERIC: Self = Self::of(b'g');
    /// Events of string commands.
    pub const STRING: Self = Self::of(b'$');
    /// Events of list commands.
    pub const LIST: Self = Self::of(b'l');
    /// Events of set commands.
    pub const SET: Self = Self::of(b's');
    /// Events of hash commands.
    pub const HASH: Self = Self::of(b'h');
    /// Events of sorted set commands.
    pub const SORTED_SET: Self = Self::of(b'z');
    /// Events of stream commands.
    pub const STREAM: Self = Self::of(b't');
    /// The event `new`.
    pub const NEW_KEY: Self = Self::of(b'n');
    pub(crate) const EXPIRED: Self = Self::of(b'x');
    pub(crate) const KEYSPACE_CHANNELS: Self = Self::of(b'K');
    pub(crate) const KEYEVENT_CHANNELS: Self = Self::of(b'E');
    /// What the letter `A` stands for: all classes before `n`.
    const ALL: Self = Self(Self::NEW_KEY.0 - 1);

    /// The flag with this letter, or no flag.
    const fn of(letter: u8) -> Self {
        let mut bit = 0;
        while bit < LETTERS.len() {
            if LETTERS[bit] == letter {
                return Self(1 << bit);
            }
            bit += 1;
        }
        Self(0)
    }

    /// Parses letters, or returns the first that is not supported.
    pub fn parse(letters: &[u8]) -> Result<Self, u8> {
        letters.iter().try_fold(Self(0), |flags, &letter| {
            match if letter == b'A' {
                Self::ALL
            } else {
                Self::of(letter)
            } {
                Self(0) => Err(letter),
                Self(bits) => Ok(Self(flags.0 | bits)),
            }
        })
    }

    /// Whether no flag is set.
    #[inline]
    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// Whether all of `other` is set.
    pub fn contains(self, other: Self) -> bool {
        self.0 & other.0 == other.0
    }
}

impl fmt::Display for NotificationFlags {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut rest = *self;
        if self.contains(Self::ALL) {
            f.write_char('A')?;
            rest.0 &= !Self::ALL.0;
        }
        LETTERS
            .iter()
            .filter(|letter| rest.contains(Self::of(**letter)))
            .try_for_each(|letter| f.write_char(char::from(*letter)))
    }
}
