//! The demo's nodes, and waiting until they show what is expected.
//!
//! Each wait returns what it read last, so that the demo prints observed values, never expected
//! ones.

use futures::future::try_join_all;
use headcount::relays::Network;
use headcount_cluster::platform::open_files;
use tokio::time::Instant;

use super::DemoError;
use super::checks::{Inbox, Verdict, View, eventually};
use super::process::{Launcher, NodeProcess};

/// The running nodes and their network.
pub(super) struct DemoCluster {
    pub(super) nodes: Vec<NodeProcess>,
    pub(super) network: Network,
}

/// One observation of each node, with the node's name.
pub(super) type Observed<T> = Vec<(char, T)>;

impl DemoCluster {
    /// Starts the seed, and then all other nodes at once.
    pub(super) async fn start(launcher: &Launcher, count: usize) -> Result<Self, DemoError> {
        // The relays hold two sockets for each pair of nodes.
        open_files::raise_limit(open_files::NODE_FILES);
        let network = Network::start(count).map_err(DemoError::Bind)?;
        let mut nodes = vec![launcher.start(&network, 0).await?];
        let others = (1..count).map(|index| launcher.start(&network, index));
        nodes.extend(try_join_all(others).await?);
        Ok(Self { nodes, network })
    }

    /// Kills the last node, and returns it.
    pub(super) fn kill_last(&mut self) -> NodeProcess {
        let mut victim = self.nodes.pop().expect("there are at least two nodes");
        victim.kill();
        self.network.close_port(self.nodes.len());
        victim
    }

    /// Waits until each node shows the view that is expected for its index.
    pub(super) async fn wait_for_views<'a>(
        &mut self,
        expected: impl Fn(usize) -> &'a View,
        written: &View,
    ) -> Result<Observed<View>, DemoError> {
        let read = async |node: &mut NodeProcess| {
            Ok(View {
                nodes_up: node.nodes_up().await?,
                lobby: node.players("lobby").await?.into_iter().collect(),
                maps: node.members("maps").await?.into_iter().collect(),
                gold: node.counter("gold").await?,
            })
        };
        self.wait_for_each(read, |index, node, view| {
            view.judge(node, expected(index), written)
        })
        .await
    }

    /// Waits until the subscribers on the reachable nodes have received a message, and
    /// checks that the others have not.
    pub(super) async fn wait_for_message(
        &mut self,
        message: &str,
        is_reachable: impl Fn(usize) -> bool,
    ) -> Result<Observed<Inbox>, DemoError> {
        let started = Instant::now();
        self.wait_for_each(NodeProcess::inbox, |index, node, inbox| {
            if is_reachable(index) {
                inbox.judge_delivery(node, message, started.elapsed())
            } else {
                inbox.judge_isolation(node, message)
            }
        })
        .await
    }

    /// Waits until a verdict on the values of a counter on the first `nodes` nodes holds.
    pub(super) async fn wait_for_counter(
        &mut self,
        key: &str,
        nodes: usize,
        judge: impl Fn(&[u64]) -> Verdict,
    ) -> Result<Vec<u64>, DemoError> {
        let nodes = &mut self.nodes[..nodes];
        let observe = async || try_join_all(nodes.iter_mut().map(|node| node.counter(key))).await;
        eventually(observe, |values| vec![judge(values)]).await
    }

    async fn wait_for_each<T>(
        &mut self,
        read: impl AsyncFn(&mut NodeProcess) -> Result<T, DemoError>,
        judge: impl Fn(usize, char, &T) -> Verdict,
    ) -> Result<Observed<T>, DemoError> {
        let observe = async || {
            let mut observed = Vec::new();
            for node in &mut self.nodes {
                observed.push((node.name, read(node).await?));
            }
            Ok(observed)
        };
        eventually(observe, |observed: &Observed<T>| {
            let verdicts = observed.iter().enumerate();
            verdicts
                .map(|(index, (node, value))| judge(index, *node, value))
                .collect()
        })
        .await
    }
}
