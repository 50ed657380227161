//! The Redis commands. `table` lists each with its arity and handler, `unsupported` suggests
//! alternatives to unsupported ones, and `arguments` parses arguments. Every other file is a
//! command family.
//!
//! A new command needs a function in its family, an entry in `table` and in
//! `docs/redis-commands.md`, and a line in `runtime/tests/differential/redis_port/templates.rs`.
//! The command is then also available in the console, unless its entry is marked `CONNECTION`.

// The table gives all functions one signature, and `()` is the reply OK.
#![allow(
    clippy::needless_pass_by_value,
    clippy::unnecessary_wraps,
    clippy::unit_arg
)]

mod arguments;
mod client;
mod connection;
pub(super) mod counters;
mod ephemeral;
mod expiry;
mod hashes;
mod introspection;
mod keys;
mod lists;
mod pops;
mod pubsub;
mod scan;
mod sentinel;
mod server;
mod sets;
mod sorted_set_ranges;
mod sorted_sets;
mod strings;
mod table;
mod unsupported;
mod wait;

use std::sync::LazyLock;

use headcount_cluster::WallMs;
use headcount_presence::core::State;

pub(super) use self::connection::check_database;
pub(super) use self::table::COMMANDS;
pub(super) use self::unsupported::{advice_for, unknown_command};
use super::context::{Args, ReadContext, WriteContext};
use super::error::RespResult;
use super::session::Session;

pub(super) struct CommandSpec {
    /// At most 16 lowercase letters.
    pub(super) name: &'static str,
    /// As in Redis: the number of arguments including the name. A negative value gives the minimum.
    arity: i8,
    keys: KeySpec,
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
    #[allow(dead_code)]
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
