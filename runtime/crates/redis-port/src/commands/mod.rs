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

mod admin;
mod arguments;
mod categories;
pub(crate) mod data;
mod game;
mod key_positions;
mod pubsub;
mod sorted_sets;
mod spec;
mod streams;
mod unsupported;

pub(crate) mod prelude {
    pub(crate) use super::categories::*;
    pub(crate) use super::key_positions::Keys;
    #[cfg(feature = "lua")]
    pub(crate) use super::spec::ScriptHandler;
    pub(crate) use super::spec::define::*;
    pub(crate) use super::spec::flags::*;
    pub(crate) use super::spec::{CommandSpec, Flags, Handler, Role, check_subcommand};
    pub(crate) use crate::acl::Resource;
    pub(crate) use crate::channels::notifications::{Class, Event};
    pub(crate) use crate::execution::context::{Args, Events, ReadContext, WriteContext};
    pub(crate) use crate::protocol::error::{ErrorReply, RespResult};
}

use std::sync::LazyLock;

pub(crate) use self::admin::connection::{SETUP, parse_database};
use self::spec::CommandSpec;
pub(crate) use self::unsupported::{advice_for, unknown_command};

const FAMILIES: &[&[CommandSpec]] = &[
    data::strings::COMMANDS,
    data::counters::COMMANDS,
    data::floats::COMMANDS,
    data::bitmaps::COMMANDS,
    data::keys::COMMANDS,
    crate::execution::flush::COMMANDS,
    data::expiry::COMMANDS,
    data::scan::COMMANDS,
    data::multi_key::COMMANDS,
    data::hashes::COMMANDS,
    data::sets::COMMANDS,
    data::lists::COMMANDS,
    data::pops::COMMANDS,
    data::primary_pops::COMMANDS,
    streams::COMMANDS,
    sorted_sets::COMMANDS,
    sorted_sets::sorted_set_ranges::COMMANDS,
    sorted_sets::sorted_set_operations::COMMANDS,
    game::ephemeral::COMMANDS,
    game::presence_queries::COMMANDS,
    game::kicks::COMMANDS,
    game::matchmaking::COMMANDS,
    game::awards::COMMANDS,
    pubsub::COMMANDS,
    #[cfg(feature = "lua")]
    crate::scripting::COMMANDS,
    crate::execution::transaction::COMMANDS,
    crate::execution::watch::COMMANDS,
    admin::connection::COMMANDS,
    crate::acl::COMMANDS,
    admin::client::COMMANDS,
    admin::server::COMMANDS,
    admin::config::COMMANDS,
    admin::introspection::COMMANDS,
    admin::sentinel::COMMANDS,
    admin::wait::COMMANDS,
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
