//! The CLI's abstraction over a cluster node and a node with a Redis backend.
//!
//! The CLI behaves the same with both. Where a feature does not apply, the reply explains why: for
//! example, a Redis backend has a single copy of the data, so it has no digest (the hash by which
//! replicas are compared).

use std::fmt::Display;

#[cfg(feature = "redis")]
use headcount::backend::redis::RedisNode;
use headcount::console::ConsoleNode;
use headcount::membership::MemberState;
use headcount::node::ReadyBy;
use headcount::{Error, Node, NodeError};
use tracing::warn;

/// A node that the CLI runs and the console controls.
pub(crate) trait CliNode {
    /// The type that executes console commands.
    type Node: ConsoleNode;

    /// Returns the target of console commands.
    fn console_target(&self) -> &Self::Node;

    /// Its name.
    fn name(&self) -> String;

    /// The handle to its data.
    fn presence(&self) -> <Self::Node as ConsoleNode>::Presence;

    /// Waits until the node can serve commands. Returns the text that follows `ready ` on the ready
    /// line.
    ///
    /// # Errors
    /// If the node will never be ready.
    async fn ready(&self) -> Result<String, String>;

    /// Waits until the node stops by itself, and returns the reason.
    async fn stopped(&self) -> String;

    /// Reads its TLS certificate again. Returns whether it has one.
    fn reload_tls(&self) -> Result<bool, NodeError> {
        Ok(false)
    }

    /// Replaces the users of its Redis port.
    fn reload_users(&self, _: &headcount::Config) -> Result<(), NodeError> {
        Ok(())
    }

    /// Leaves gracefully. Logs a warning if the leave was incomplete.
    ///
    /// # Errors
    /// If data is lost.
    async fn leave(self) -> Result<(), Error>;
}

/// A node of a cluster, and the cluster's name.
#[derive(Debug)]
pub(crate) struct ClusterNode {
    pub(crate) node: Node,
    pub(crate) cluster: String,
}

impl CliNode for ClusterNode {
    type Node = Node;

    fn console_target(&self) -> &Node {
        &self.node
    }

    fn name(&self) -> String {
        self.node.me().node.to_string()
    }

    fn presence(&self) -> headcount::ClusterPresence {
        self.node.presence()
    }

    async fn ready(&self) -> Result<String, String> {
        let ready = self.node.ready().await.map_err(error_text)?;
        let me = self.node.me();
        let members = self.node.members().current();
        let others = members
            .iter()
            .filter(|(member, state)| *state == MemberState::Up && member.node != me.node)
            .count();
        let by = match &ready.how {
            ReadyBy::First => "first".to_owned(),
            ReadyBy::Synchronised { peer } => format!("synchronised({peer})"),
            ReadyBy::Alone { .. } => "alone".to_owned(),
        };
        let resp = self
            .node
            .resp_address()
            .map_or_default(|address| format!(" resp={address}"));
        Ok(format!(
            "{} {} cluster={} members={} by={by}{resp}",
            me.node,
            me.addr,
            self.cluster,
            others + 1
        ))
    }

    async fn stopped(&self) -> String {
        self.node.stopped().await.to_string()
    }

    #[cfg(feature = "resp")]
    fn reload_tls(&self) -> Result<bool, NodeError> {
        self.node.reload_tls()
    }

    #[cfg(feature = "resp")]
    fn reload_users(&self, config: &headcount::Config) -> Result<(), NodeError> {
        self.node.reload_users(&config.resp)
    }

    async fn leave(self) -> Result<(), Error> {
        let report = self.node.leave().await;
        if !report.unconfirmed.is_empty() {
            warn!("{report}");
        }
        report.check()
    }
}

#[cfg(feature = "redis")]
impl CliNode for RedisNode {
    type Node = Self;

    fn console_target(&self) -> &Self {
        self
    }

    fn name(&self) -> String {
        self.name().to_owned()
    }

    fn presence(&self) -> headcount::RedisPresence {
        self.presence()
    }

    async fn ready(&self) -> Result<String, String> {
        self.ready().await.map_err(error_text)?;
        let members = self.ask_members().await.map_err(error_text)?;
        let up = members
            .iter()
            .filter(|(_, state)| *state == MemberState::Up)
            .count();
        Ok(format!(
            "{} {} backend=redis members={up} by=lease",
            self.name(),
            self.redis()
        ))
    }

    /// Never completes: if Redis becomes unreachable, the node keeps trying to reconnect.
    async fn stopped(&self) -> String {
        let mut members = self.members();
        while members.recv().await.is_some() {}
        "this node has stopped, because another installation was on its Redis first".to_owned()
    }

    async fn leave(self) -> Result<(), Error> {
        if let Err(failed) = self.leave().await {
            warn!("this node could not deregister from Redis: {failed}");
        }
        Ok(())
    }
}

fn error_text(reason: impl Display) -> String {
    reason.to_string()
}
