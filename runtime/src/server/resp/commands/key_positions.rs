//! Which arguments of a command are keys, and their translation into stored keys.

use std::ops::Range;

use headcount_presence::integer::parse_integer;
use headcount_presence::internal::Database;

use super::{CommandSpec, KeySpec};
use crate::server::resp::context::Args;
use crate::server::resp::parser::Argv;

/// Keys whose positions depend on other arguments. A command may also have keys at fixed positions.
#[derive(Clone, Copy)]
pub(super) enum MovableKeys {
    None,
    /// The argument at this position is the number of keys that follow it. The command's name has
    /// position 0.
    AfterCount(u8),
    /// The first half of the arguments after the word `STREAMS`.
    AfterStreams,
}

impl CommandSpec {
    /// Calls `run` with the arguments in which each key is replaced by its stored name.
    #[inline]
    pub(in crate::server::resp) fn with_stored_keys<T>(
        &self,
        database: Database,
        args: Args<'_>,
        run: impl FnOnce(Args<'_>) -> T,
    ) -> T {
        if database.is_default() {
            run(args)
        } else {
            self.with_prefixed_keys(database.prefix(), args, run)
        }
    }

    #[inline(never)]
    fn with_prefixed_keys<T>(
        &self,
        prefix: &[u8],
        args: Args<'_>,
        run: impl FnOnce(Args<'_>) -> T,
    ) -> T {
        let mut buffer = smallvec::SmallVec::<[u8; 256]>::new();
        for index in self.key_indexes(args) {
            buffer.extend_from_slice(prefix);
            buffer.extend_from_slice(args[index]);
        }
        let mut stored = Argv::from_slice(args);
        let mut rest = &buffer[..];
        for index in self.key_indexes(args) {
            (stored[index], rest) = rest.split_at(prefix.len() + args[index].len());
        }
        run(&stored)
    }

    /// The indexes of the keys in `args`.
    pub(super) fn key_indexes(&self, args: Args<'_>) -> impl Iterator<Item = usize> + use<> {
        let KeySpec([first, last, step]) = self.keys;
        let [start, distance, step] = [first, last, step].map(|n| usize::from(n.unsigned_abs()));
        let end = if last < 0 {
            (args.len() + 1).saturating_sub(distance)
        } else {
            distance.min(args.len())
        };
        let fixed = (start.saturating_sub(1)..end).step_by(step.max(1));
        fixed.chain(self.movable_keys.indexes(args).unwrap_or_default())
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
