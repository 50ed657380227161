//! The subcommands of the CLI, and its console.

pub(crate) mod ask;
mod commands;
mod demo;
mod emit;
#[cfg(feature = "redis")]
mod import;
mod prompt;
#[cfg(feature = "redis")]
mod redis;
mod usage;
