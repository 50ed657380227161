//! Results and errors of node startup, shutdown and waiting for the disk.

use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;

use headcount_cluster::{Member, NodeId, StartError};
use headcount_presence::{Error, ReadyBy};

use crate::config::ConfigError;
use crate::persistence::DiskError;

/// How a node became ready.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ready {
    /// Whether it loaded data from a peer, or founded the cluster.
    pub how: ReadyBy,
}

impl fmt::Display for Ready {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.how.fmt(f)
    }
}

/// The result of a graceful leave.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct LeaveReport {
    /// The peers that acknowledged the leave, sorted. They have removed this node's ephemeral
    /// entries.
    pub confirmed: Vec<NodeId>,
    /// The members that did not acknowledge it, sorted. They find out through gossip, or when the
    /// grace period ends.
    pub unconfirmed: Vec<NodeId>,
    /// The number of this node's latest writes that no peer had acknowledged when it announced the
    /// leave. A peer that acknowledged the leave may still have received them.
    #[doc(alias = "unreplicated_writes")]
    pub unheard_writes: u64,
    /// What has become of the cluster's data.
    pub data: DataOutcome,
}

/// What has become of the cluster's data after a node has left.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum DataOutcome {
    /// Another node or this node's data file has it, or there is none that outlives a node.
    #[default]
    Safe,
    /// This node may have been the last, and has saved it for the next start.
    Saved {
        /// The file.
        path: PathBuf,
    },
    /// This node may have been the last, and the data is disposable:
    /// [`save_on_leave`](crate::Config::save_on_leave) is false, or the node is simulated, or it
    /// listens on port 0 of a loopback address.
    Discarded,
    /// This node may have been the last, and could not save the data.
    Lost {
        /// What is lost, and how to prevent that.
        reason: String,
    },
}

impl LeaveReport {
    /// Turns a loss of data into an error, so that a server's exit code shows it.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let node = headcount::Node::builder("game-1").listen("127.0.0.1:0").start().await?;
    /// node.leave().await.check()?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`Error::DataLost`] if the outcome is [`DataOutcome::Lost`].
    pub fn check(&self) -> Result<(), Error> {
        match &self.data {
            DataOutcome::Safe | DataOutcome::Saved { .. } | DataOutcome::Discarded => Ok(()),
            DataOutcome::Lost { reason } => Err(Error::DataLost {
                reason: reason.clone(),
            }),
        }
    }
}

impl fmt::Display for LeaveReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            confirmed,
            unconfirmed,
            unheard_writes,
            data,
        } = self;
        write!(
            f,
            "left; {} of {} members confirmed",
            confirmed.len(),
            confirmed.len() + unconfirmed.len()
        )?;
        if let Some(first) = unconfirmed.first() {
            write!(f, "; not confirmed: {first}")?;
        }
        unconfirmed
            .iter()
            .skip(1)
            .try_for_each(|node| write!(f, ", {node}"))?;
        // The saved file does not help if one of those members is still running.
        if confirmed.is_empty() && !unconfirmed.is_empty() && *unheard_writes > 0 {
            write!(
                f,
                "; the last writes of this node ({unheard_writes}) may be lost: no other node has \
                 confirmed them"
            )?;
        }
        match data {
            DataOutcome::Saved { path } => write!(f, "; the data is saved in {}", path.display()),
            DataOutcome::Lost { reason } => write!(f, "; {reason}"),
            DataOutcome::Safe | DataOutcome::Discarded => Ok(()),
        }
    }
}

/// Why a node stopped by itself.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum StopReason {
    /// Another live process has taken this node's name.
    Superseded {
        /// The process that now has the name.
        by: Member,
    },
    /// The node's thread exited for another reason, which is in its log.
    Failed,
    /// A backup was restored while this node was not running, and its data file would undo that.
    ObsoleteFile {
        /// The data file.
        path: PathBuf,
    },
    /// Before it was ready, this node met a node of its cluster that runs an incompatible release.
    Incompatible {
        /// Which node it met, and what to do.
        reason: String,
    },
}

impl fmt::Display for StopReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Superseded { by } => write!(
                f,
                "another live process has the name {}: it runs at {} (incarnation {}); give each \
                 node a unique name. Writes that this node had not yet replicated are lost",
                by.node, by.addr, by.incarnation
            ),
            Self::ObsoleteFile { path } => write!(
                f,
                "a backup was restored while this node was not running, so {} is out of date; move \
                 its directory away and start the node again. It then loads the data from its peers",
                path.display()
            ),
            Self::Incompatible { reason } => f.write_str(reason),
            Self::Failed => f.write_str("the node's thread exited; see its log for the reason"),
        }
    }
}

/// Why a node could not start, or no longer runs.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum NodeError {
    /// A setting is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The node could not join the cluster, or could not listen.
    #[error(transparent)]
    Start(#[from] StartError),
    /// The backend, such as Redis, rejected the node or is unreachable.
    #[cfg(feature = "redis")]
    #[error("{0}")]
    Backend(#[from] Error),
    /// The HTTP server could not bind its address.
    #[error("cannot listen on {addr} (setting `http`): {reason}")]
    Http {
        /// The address.
        addr: SocketAddr,
        /// The operating system's error message, and the likely cause.
        reason: String,
    },
    /// The system could not start a thread or an event loop for the node.
    #[error("the node's thread could not be started: {0}")]
    Thread(String),
    /// The node has stopped.
    #[error("the node has stopped: {0}")]
    Stopped(StopReason),
    /// The node cannot start from its directory in `data_dir`.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// The Redis protocol server cannot use one of its settings.
    #[error("setting `{setting}`: {reason}")]
    Resp {
        /// The setting.
        setting: &'static str,
        /// What is wrong with it.
        reason: String,
    },
    /// A simulation cannot give the program this node. Its run fails too.
    #[error("{0}")]
    Simulation(String),
}

/// Why writes could not be confirmed as durable. The writes are not rolled back.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SaveError {
    /// Fewer nodes with a `data_dir` are reachable than the caller requested.
    #[error(
        "too few nodes with a `data_dir` are reachable: {found} of {wanted}; only a node that \
         was started with `data_dir` (--data-dir) can save its data"
    )]
    TooFewDisks {
        /// The number of nodes requested.
        wanted: usize,
        /// The number of reachable nodes with a `data_dir`.
        found: usize,
    },
    /// A disk failed, or a node did not reply in time.
    #[error("only {saved} of {wanted} nodes have the writes on disk: {reason}")]
    NotSaved {
        /// The number of nodes requested.
        wanted: usize,
        /// The number of nodes that confirmed.
        saved: usize,
        /// Why one of the other nodes did not confirm.
        reason: String,
    },
}
