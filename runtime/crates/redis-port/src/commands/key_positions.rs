//! Which arguments of a command are keys, and their translation into stored keys.

use std::ops::Range;

use smallvec::SmallVec;

use super::spec::CommandSpec;
use crate::execution::context::Args;
use crate::protocol::parser::Argv;
use crate::store::{Database, parse_integer};

/// The positions of a command's keys. Its name has position 0.
#[derive(Clone, Copy)]
pub(crate) struct Keys {
    /// As reported by `COMMAND`: first, last and step.
    pub(super) fixed: [i8; 3],
    movable: MovableKeys,
}

impl Keys {
    pub(crate) const NONE: Self = Self::fixed(0, 0, 0);
    pub(crate) const FIRST: Self = Self::fixed(1, 1, 1);
    pub(crate) const FIRST_TWO: Self = Self::fixed(1, 2, 1);
    pub(crate) const ALL: Self = Self::fixed(1, -1, 1);
    pub(crate) const ALL_BUT_LAST: Self = Self::fixed(1, -2, 1);
    pub(crate) const PAIRS: Self = Self::fixed(1, -1, 2);
    pub(crate) const STREAMS: Self = Self {
        movable: MovableKeys::AfterStreams,
        ..Self::NONE
    };

    pub(crate) const fn fixed(first: i8, last: i8, step: i8) -> Self {
        Self {
            fixed: [first, last, step],
            movable: MovableKeys::None,
        }
    }

    /// The keys that follow their count, which is at `position`.
    pub(crate) const fn counted(position: u8) -> Self {
        Self::NONE.and_counted(position)
    }

    pub(crate) const fn and_counted(mut self, position: u8) -> Self {
        self.movable = MovableKeys::AfterCount(position);
        self
    }
}

/// Keys whose positions depend on other arguments.
#[derive(Clone, Copy)]
enum MovableKeys {
    None,
    /// The argument at this position is the number of keys that follow it.
    AfterCount(u8),
    /// The first half of the arguments after the word `STREAMS`.
    AfterStreams,
}

impl CommandSpec {
    /// Calls `run` with the arguments in which each key is replaced by its stored name.
    #[inline]
    pub(crate) fn with_stored_keys<T>(
        &self,
        database: Database,
        args: Args<'_>,
        run: impl FnOnce(Args<'_>) -> T,
    ) -> T {
        // One call for both cases, so that a `run` marked `#[inline(always)]` is compiled once.
        let (mut buffer, stored);
        run(if database.is_default() {
            args
        } else {
            buffer = SmallVec::new();
            stored = self.prefix_keys(database.prefix(), args, &mut buffer);
            &stored
        })
    }

    #[inline(never)]
    fn prefix_keys<'a>(
        &self,
        prefix: &[u8],
        args: Args<'a>,
        buffer: &'a mut SmallVec<u8, 256>,
    ) -> Argv<'a> {
        for index in self.key_indexes(args) {
            buffer.extend_from_slice_copy(prefix);
            buffer.extend_from_slice_copy(args[index]);
        }
        let mut stored = Argv::from(args);
        let mut rest = &buffer[..];
        for index in self.key_indexes(args) {
            (stored[index], rest) = rest.split_at(prefix.len() + args[index].len());
        }
        stored
    }

    #[inline]
    pub(crate) fn has_only_first_key(&self) -> bool {
        self.keys.fixed == Keys::FIRST.fixed && matches!(self.keys.movable, MovableKeys::None)
    }

    /// The indexes of the keys in `args`.
    pub(crate) fn key_indexes(&self, args: Args<'_>) -> impl Iterator<Item = usize> + use<> {
        let [first, last, step] = self.keys.fixed;
        let [start, distance, step] = [first, last, step].map(|n| usize::from(n.unsigned_abs()));
        let end = if last < 0 {
            (args.len() + 1).saturating_sub(distance)
        } else {
            distance.min(args.len())
        };
        let fixed = (start.saturating_sub(1)..end).step_by(step.max(1));
        fixed.chain(self.keys.movable.indexes(args).unwrap_or_default())
    }
}

impl MovableKeys {
    /// Returns `None` if there are no such keys, or the arguments are malformed. The handler then
    /// refuses them.
    fn indexes(self, args: Args<'_>) -> Option<Range<usize>> {
        match self {
            Self::None => None,
            Self::AfterCount(position) => {
                let start = usize::from(position);
                let count = usize::try_from(parse_integer(args.get(start - 1)?).ok()?).ok()?;
                Some(start..start.saturating_add(count).min(args.len()))
            }
            Self::AfterStreams => {
                let is_streams = |arg: &&[u8]| arg.eq_ignore_ascii_case(b"streams");
                let start = args.iter().position(is_streams)? + 1;
                Some(start..start + (args.len() - start) / 2)
            }
        }
    }
}
