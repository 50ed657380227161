//! Startup errors.

use std::fmt;
use std::io;
use std::net::SocketAddr;

use crate::config::ConfigError;
use crate::link::handshake::Refusal;
use crate::primitives::id::Incarnation;

/// The reason why a node failed to start. Nothing is left running.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// A setting is invalid.
    #[error("invalid configuration: {0}")]
    Config(#[from] ConfigError),
    /// The address could not be bound.
    #[error("cannot listen on {addr} ({protocol}): {source}{hint}")]
    Bind {
        /// `TCP` or `UDP`.
        protocol: &'static str,
        /// The address.
        addr: SocketAddr,
        /// Advice on how to fix the error, or an empty string.
        hint: &'static str,
        /// The operating system's error.
        source: io::Error,
    },
    /// Every port of the range is in use.
    #[error(
        "cannot listen on {first}-{last}: all of these ports are in use (a node needs its port \
         for both TCP and UDP); free one of them, or give `listen` a larger range"
    )]
    NoFreePort {
        /// The address with the first port.
        first: SocketAddr,
        /// The last port.
        last: u16,
    },
    /// Every seed that answered refused this node.
    #[error(
        "every seed that answered refused this node:{}",
        format_seeds(refusals)
    )]
    Refused {
        /// Each seed and its reason.
        refusals: Vec<(String, Refusal)>,
    },
    /// The cluster runs an incompatible release.
    #[error(transparent)]
    Incompatible(IncompatibleNode),
    /// Another live process held this node's name throughout `join_timeout`.
    #[error(
        "the name {node} is in use: seed {seed} knows a live node of this name at {addr} \
         (incarnation {incarnation}); give this node another name with `name`, or stop the other \
         process"
    )]
    NameInUse {
        /// The name.
        node: String,
        /// The seed that reported the conflict.
        seed: String,
        /// The address of the other process.
        addr: SocketAddr,
        /// Its incarnation.
        incarnation: Incarnation,
    },
    /// No seed was reached within `join_timeout`, and `require_join` is set.
    #[error(
        "this node reached no seed, and with `require_join` it does not start alone; it tried:{}",
        format_seeds(tried)
    )]
    NobodyReached {
        /// Each seed, with a description of why it was not reached.
        tried: Vec<(String, String)>,
    },
    /// Gossip did not start.
    #[error("gossip did not start: {0}")]
    Gossip(String),
}

/// A node whose release cannot run beside this one, and which probably has the cluster's data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "this node cannot join its cluster, because the node at {addr} runs an incompatible release. \
     Stop the deploy, and start the cluster's release here again. To upgrade from 0.1, shut the \
     whole cluster down once, with `data_dir` or a backup: see docs/guides/operate/upgrading.md"
)]
pub struct IncompatibleNode {
    /// Its address.
    pub addr: SocketAddr,
}

impl StartError {
    pub(crate) fn bind(protocol: &'static str, addr: SocketAddr, source: io::Error) -> Self {
        let hint = match source.kind() {
            io::ErrorKind::AddrInUse => {
                "; another process is using this port: stop it, or give this node another port \
                 with `listen` and `advertise` (a node needs its port for both TCP and UDP)"
            }
            io::ErrorKind::AddrNotAvailable => {
                "; this machine does not have this address: set `listen` to an address of this \
                 machine or to 0.0.0.0, and `advertise` to the address at which peers reach it"
            }
            io::ErrorKind::PermissionDenied => {
                "; ports below 1024 need privileges: choose a higher one"
            }
            _ => "",
        };
        Self::Bind {
            protocol,
            addr,
            hint,
            source,
        }
    }

    /// Whether another port of the same address may be free.
    pub(crate) fn is_port_taken(&self) -> bool {
        // Windows denies ports that it has reserved.
        let kinds = [io::ErrorKind::AddrInUse, io::ErrorKind::PermissionDenied];
        matches!(self, Self::Bind { source, .. } if kinds.contains(&source.kind()))
    }
}

/// One line per seed, below the sentence that introduces them.
fn format_seeds<T: fmt::Display>(seeds: &[(String, T)]) -> String {
    let lines: Vec<String> = seeds
        .iter()
        .map(|(seed, why)| format!("\n  {seed}: {why}"))
        .collect();
    lines.concat()
}
