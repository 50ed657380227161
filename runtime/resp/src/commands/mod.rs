//! The Redis commands. Each family is a file that begins with the definitions of its commands.
//!
//! - `spec`: a command's definition, with `categories` and `key_positions`; `prelude`: what a family imports
//! - `arguments`: argument parsing; `unsupported`: alternatives to unsupported commands
//!
//! Tests fail until a new command is also in `docs/reference/redis-commands.md` and in the templates of
//! `runtime/tests/differential/redis_port/`, which compare its replies and events with Redis'. Its cost
//! belongs in `simulations/tests/worlds/redis_clients/cost/cases.rs`.

// All handlers have one signature, and `()` is the reply OK.
#![allow(
    clippy::needless_pass_by_value,
    clippy::unnecessary_wraps,
    clippy::unit_arg
)]

mod arguments;
mod awards;
mod bitmaps;
mod categories;
mod client;
mod config;
mod connection;
pub(crate) mod counters;
mod ephemeral;
mod expiry;
mod floats;
mod hashes;
mod introspection;
mod key_positions;
mod keys;
mod lists;
mod matchmaking;
mod multi_key;
mod pops;
mod presence_queries;
mod primary_pops;
mod pubsub;
mod scan;
mod sentinel;
mod server;
mod sets;
mod sorted_set_operations;
mod sorted_set_ranges;
mod sorted_sets;
mod spec;
mod stream_arguments;
mod streams;
mod strings;
mod unsupported;
mod wait;

pub(crate) mod prelude {
    pub(crate) use super::categories::*;
    pub(crate) use super::key_positions::Keys;
    #[cfg(feature = "lua")]
    pub(crate) use super::spec::ScriptHandler;
    pub(crate) use super::spec::define::*;
    pub(crate) use super::spec::flags::*;
    pub(crate) use super::spec::{CommandSpec, Flags, Handler, Role, check_subcommand};
    pub(crate) use crate::acl::Resource;
    pub(crate) use crate::context::{Args, Events, ReadContext, WriteContext};
    pub(crate) use crate::error::{ErrorReply, RespResult};
    pub(crate) use crate::notifications::{Class, Event};
}

use std::sync::LazyLock;

pub(crate) use self::connection::{SETUP, parse_database};
use self::spec::CommandSpec;
pub(crate) use self::unsupported::{advice_for, unknown_command};

const FAMILIES: &[&[CommandSpec]] = &[
    strings::COMMANDS,
    counters::COMMANDS,
    floats::COMMANDS,
    bitmaps::COMMANDS,
    keys::COMMANDS,
    crate::flush::COMMANDS,
    expiry::COMMANDS,
    scan::COMMANDS,
    multi_key::COMMANDS,
    hashes::COMMANDS,
    sets::COMMANDS,
    lists::COMMANDS,
    pops::COMMANDS,
    primary_pops::COMMANDS,
    streams::COMMANDS,
    sorted_sets::COMMANDS,
    sorted_set_ranges::COMMANDS,
    sorted_set_operations::COMMANDS,
    ephemeral::COMMANDS,
    presence_queries::COMMANDS,
    matchmaking::COMMANDS,
    awards::COMMANDS,
    pubsub::COMMANDS,
    #[cfg(feature = "lua")]
    crate::scripting::COMMANDS,
    crate::transaction::COMMANDS,
    crate::watch::COMMANDS,
    connection::COMMANDS,
    crate::acl::COMMANDS,
    client::COMMANDS,
    server::COMMANDS,
    config::COMMANDS,
    introspection::COMMANDS,
    sentinel::COMMANDS,
    wait::COMMANDS,
];

static TABLE: LazyLock<CommandTable> = LazyLock::new(|| {
    let numbered = FAMILIES.concat().into_iter().enumerate();
    let all: Vec<_> = numbered.map(|(index, it)| it.at(index)).collect();
    let name = |command: &CommandSpec| (pack_name(command.name.as_bytes()), command.index);
    let mut by_name: Vec<_> = all.iter().map(name).collect();
    by_name.sort_unstable();
    CommandTable {
        for_transactions: all.iter().map(|it| it.for_transactions()).collect(),
        all,
        by_name,
    }
});

struct CommandTable {
    all: Vec<CommandSpec>,
    /// In the same order.
    for_transactions: Vec<CommandSpec>,
    by_name: Vec<(u128, usize)>,
}

/// All commands, each at its [index](CommandSpec::index).
pub(crate) fn all() -> &'static [CommandSpec] {
    &TABLE.all
}

/// Looks up a command by name, ignoring case.
#[inline]
pub(crate) fn find(name: &[u8]) -> Option<&'static CommandSpec> {
    let table = &*TABLE;
    let target = (name.len() <= size_of::<u128>()).then(|| pack_name(name))?;
    let found = table.by_name.binary_search_by_key(&target, |it| it.0);
    Some(&table.all[table.by_name[found.ok()?].1])
}

/// The form of a command that runs inside transactions and scripts.
pub(crate) fn in_transaction(command: &CommandSpec) -> &'static CommandSpec {
    &TABLE.for_transactions[command.index]
}

/// Packs a name into one number. Setting bit 0x20 lowercases a letter, and never turns another byte
/// into a letter.
fn pack_name(name: &[u8]) -> u128 {
    name.iter()
        .fold(0, |packed, byte| packed << 8 | u128::from(byte | 0x20))
}
