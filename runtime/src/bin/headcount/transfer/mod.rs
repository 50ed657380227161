//! The subcommands that copy data into or out of a cluster.
//!
//! - `progress`: their output
//! - `tool_node`: the temporary node through which they reach the data
//! - `backup`: `headcount backup` and `headcount restore`
//! - `import`, `export`: copying from and to Redis (feature `redis`)

pub(crate) mod backup;
#[cfg(feature = "redis")]
pub(crate) mod export;
#[cfg(feature = "redis")]
pub(crate) mod import;
mod progress;
mod tool_node;
