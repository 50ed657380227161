//! The Redis commands. `table` lists each with its arity and handler, `unsupported` suggests
//! alternatives to unsupported ones, and `arguments` parses arguments. Every other file is a
//! command family.
//!
//! A new command needs a function in its family, an entry in `table` and in
//! `docs/redis-commands.md`, and a line in `runtime/tests/differential/redis_port/templates.rs`. A
//! write also needs its events in `../notifications/rules.rs`.
//! The command is then also available in the console, unless its entry is marked `CONNECTION`.

// The table gives all functions one signature, and `()` is the reply OK.
#![allow(
    clippy::needless_pass_by_value,
    clippy::unnecessary_wraps,
    clippy::unit_arg
)]

mod arguments;
mod client;
mod config;
mod connection;
pub(super) mod counters;
mod ephemeral;
mod expiry;
mod floats;
mod hashes;
mod introspection;
mod key_positions;
mod keys;
mod lists;
mod multi_key;
mod pops;
mod primary_pops;
mod pubsub;
mod scan;
mod sentinel;
mod server;
mod sets;
mod sorted_set_operations;
mod sorted_set_ranges;
mod sorted_set_type;
mod sorted_sets;
mod stream_arguments;
mod streams;
mod strings;
mod table;
mod unsupported;
mod wait;

use std::sync::LazyLock;

use headcount_cluster::WallMs;
use headcount_presence::core::State;

pub(super) use self::connection::{check_database, parse_database};
use self::key_positions::MovableKeys;
pub(super) use self::table::COMMANDS;
pub(super) use self::unsupported::{advice_for, unknown_command};
use super::context::{Args, ReadContext, WriteContext};
use super::error::{ErrorReply, RespResult};
use super::session::Session;

pub(super) struct CommandSpec {
    /// At most 16 lowercase letters.
    pub(super) name: &'static str,
    /// As in Redis: the number of arguments including the name. A negative value gives the minimum.
    arity: i8,
    /// The dispatcher translates these arguments for the selected database. A key that is missing
    /// here would be accessed in database 0.
    keys: KeySpec,
    movable_keys: MovableKeys,
    flags: CommandFlags,
    /// Whether the command runs on the key's home node, given its arguments.
    atomic_when: fn(Args<'_>) -> bool,
    pub(super) handler: CommandHandler,
}

#[derive(Clone, Copy)]
pub(super) enum CommandHandler {
    /// Runs under the read lock.
    Read(fn(ReadContext<'_>, Args<'_>) -> RespResult),
    /// Runs under the write lock. Only an atomic command may defer work.
    Write(fn(WriteContext<'_>, Args<'_>) -> RespResult),
    /// Runs on the primary under the write lock, and may run other commands.
    #[cfg_attr(not(feature = "lua"), allow(dead_code))]
    Script(ScriptHandler),
    /// Never takes the lock, so it can also run while a transaction holds it.
    Unlocked(fn(&mut Session, Args<'_>) -> RespResult),
    /// Takes the lock itself, or waits.
    Standalone(fn(&mut Session, Args<'_>) -> RespResult),
}

type ScriptHandler = fn(&mut Session, &mut State, WallMs, Args<'_>) -> RespResult;

/// The key positions as reported by `COMMAND`: first, last and step.
#[derive(Clone, Copy)]
struct KeySpec([i8; 3]);

#[derive(Clone, Copy)]
pub(super) struct CommandFlags(u32);

impl CommandFlags {
    pub(super) const BEFORE_AUTH: Self = Self(1);
    pub(super) const WHILE_SUBSCRIBED: Self = Self(2);
    pub(super) const WHILE_LOADING: Self = Self(4);
    /// Inside `MULTI`, it runs immediately instead of being queued.
    pub(super) const UNQUEUED: Self = Self(8);
    /// It reads its key's sorted index.
    pub(super) const USES_INDEX: Self = Self(16);
    /// Its running time grows with the data, so it is not batched with other commands.
    pub(super) const SLOW: Self = Self(32);
    /// It touches no key, although it takes the lock or waits.
    pub(super) const ANY_DATABASE: Self = Self(64);
    /// It mixes messages into the output, so `CLIENT REPLY` cannot suppress what it writes.
    pub(super) const UNMUTED: Self = Self(128);
    /// It reads or changes the state of the client's connection, so the console cannot execute it.
    pub(super) const CONNECTION: Self = Self(256);
    /// It changes nothing, and has a write handler only in order to block.
    pub(super) const BLOCKING_READ: Self = Self(1 << 12);
    /// It is refused in local mode.
    pub(super) const PRIMARY_ONLY: Self = Self(1 << 9);
    /// It writes at most one operation, and so needs no transaction markers.
    pub(super) const ONE_WRITE: Self = Self(1 << 10);
    /// In primary mode it runs on the primary, although it takes the lock itself.
    pub(super) const ON_PRIMARY: Self = Self(1 << 11);
}

impl CommandSpec {
    #[inline]
    pub(super) fn accepts_arity(&self, args: Args<'_>) -> bool {
        let (count, arity) = (args.len() + 1, usize::from(self.arity.unsigned_abs()));
        count == arity || self.arity < 0 && count > arity
    }

    /// Checks the arity of a subcommand. As in Redis, a wrong one aborts a transaction.
    pub(super) fn check_subcommand_arity(&self, args: Args<'_>) -> RespResult {
        /// The subcommands that can be queued and need arguments, with the minimum number of those.
        const ARITIES: [(&str, &str, usize); 6] = [
            ("config", "get", 1),
            ("config", "set", 2),
            ("object", "encoding", 1),
            ("script", "exists", 1),
            ("script", "load", 1),
            ("xinfo", "stream", 1),
        ];
        let violated = ARITIES.iter().find(|(name, subcommand, minimum)| {
            *name == self.name
                && args.len() <= *minimum
                && args
                    .first()
                    .is_some_and(|it| it.eq_ignore_ascii_case(subcommand.as_bytes()))
        });
        violated.map_or(Ok(()), |(name, subcommand, _)| {
            Err(ErrorReply::wrong_arity(&format!("{name}|{subcommand}")))
        })
    }

    #[inline]
    pub(super) fn has_flag(&self, flags: CommandFlags) -> bool {
        self.flags.0 & flags.0 != 0
    }

    #[inline]
    pub(super) fn is_named(&self, name: &[u8]) -> bool {
        self.name.as_bytes().eq_ignore_ascii_case(name)
    }

    #[inline]
    pub(super) fn is_read(&self) -> bool {
        matches!(self.handler, CommandHandler::Read(_))
    }

    /// Whether it changes nothing, so that executing it twice is harmless.
    pub(super) fn is_read_only(&self) -> bool {
        self.is_read() || self.has_flag(CommandFlags::BLOCKING_READ)
    }

    /// Whether it runs under the state lock, which its caller takes.
    #[inline]
    pub(super) fn takes_lock(&self) -> bool {
        match self.handler {
            CommandHandler::Read(_) | CommandHandler::Write(_) | CommandHandler::Script(_) => true,
            CommandHandler::Unlocked(_) | CommandHandler::Standalone(_) => false,
        }
    }

    /// Whether it may read or write keys of the selected database.
    pub(super) fn uses_database(&self) -> bool {
        !matches!(self.handler, CommandHandler::Unlocked(_))
            && !self.has_flag(CommandFlags::WHILE_LOADING)
            && !self.has_flag(CommandFlags::ANY_DATABASE)
    }

    /// The variant that is queued inside `MULTI`.
    pub(super) fn in_transaction(&'static self) -> &'static Self {
        table::NON_BLOCKING
            .iter()
            .find(|variant| variant.name == self.name)
            .unwrap_or(self)
    }

    /// Its position in [`COMMANDS`]. A variant for transactions has that of its command.
    #[inline]
    pub(super) fn table_index(&self) -> Option<usize> {
        let index_of = |command: &Self| {
            let offset = std::ptr::from_ref(command)
                .addr()
                .checked_sub(COMMANDS.as_ptr().addr())?;
            Some(offset / size_of::<Self>()).filter(|index| *index < COMMANDS.len())
        };
        index_of(self).or_else(|| index_of(find(self.name.as_bytes())?))
    }

    pub(super) fn is_atomic(&self, args: Args<'_>) -> bool {
        (self.atomic_when)(args)
    }
}

/// Looks up a command by name, ignoring case.
#[inline]
pub(super) fn find(name: &[u8]) -> Option<&'static CommandSpec> {
    static BY_NAME: LazyLock<Vec<(u128, &CommandSpec)>> = LazyLock::new(|| {
        let mut all: Vec<_> = COMMANDS
            .iter()
            .map(|command| (pack_name(command.name.as_bytes()), command))
            .collect();
        all.sort_unstable_by_key(|(name, _)| *name);
        all
    });
    let target = (name.len() <= size_of::<u128>()).then(|| pack_name(name))?;
    BY_NAME
        .binary_search_by_key(&target, |(name, _)| *name)
        .ok()
        .map(|at| BY_NAME[at].1)
}

/// Packs a name into one number. Setting bit 0x20 lowercases a letter, and never turns another byte
/// into a letter.
fn pack_name(name: &[u8]) -> u128 {
    name.iter()
        .fold(0, |packed, byte| packed << 8 | u128::from(byte | 0x20))
}
