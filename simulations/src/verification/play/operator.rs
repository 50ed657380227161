//! The one thing that a plan's operator does: `PROCEED`, where the manual prescribes it.
//!
//! Nodes found no cluster while the machines that they wait for are lost for good. The injected
//! faults decide whether that is so. A node that waits for any other reason fails the checkers.

use headcount_cluster::{FoundingObstacle, NodeId};
use headcount_presence::protocol::{FileWait, StartupWait};

use super::Runner;
use crate::shared::plan::SEED_NODES;
use crate::shared::stage::NodeProbe;

/// How long after the last fault the operator looks. By then a running cluster has found all nodes.
pub(super) const DELAY_MS: u64 = 10_000;

impl Runner<'_> {
    /// Tells one node to proceed, if none is ready and it waits for machines that are powered off.
    pub(super) fn proceed_without_lost_machines(&mut self) {
        let probe = |node| Some((node, self.stage.probe(node)?));
        let running: Vec<(usize, NodeProbe)> = (0..self.plan.nodes).filter_map(probe).collect();
        if running.iter().any(|(_, probe)| probe.ready) {
            return;
        }
        let Some((node, probe)) = running.into_iter().find(|it| self.waits_in_vain(&it.1)) else {
            return;
        };
        let proceed = async move {
            probe.presence.shared().proceed();
            probe.presence.shared().wake();
        };
        self.stage.run(node, Box::pin(proceed));
    }

    fn waits_in_vain(&self, probe: &NodeProbe) -> bool {
        let lost = || (0..self.plan.nodes).filter(|node| self.is_powered_off(*node));
        let is_lost = |name: &NodeId| lost().any(|node| name.as_str() == format!("n{node}"));
        let is_running = |name: &NodeId| {
            let mut running = (0..self.plan.nodes).filter_map(|node| self.stage.probe(node));
            running.any(|it| it.me.node == *name)
        };
        let seeds = self.plan.nodes.min(SEED_NODES);
        let are_seeds_lost = 2 * lost().filter(|node| *node < seeds).count() >= seeds;
        match probe
            .presence
            .shared()
            .read(|state, _| state.startup_wait())
        {
            Some(StartupWait::Founding(FoundingObstacle::SeedsMissing(_))) => are_seeds_lost,
            // A node names only its first obstacle, and this one comes before the seeds.
            Some(StartupWait::Founding(FoundingObstacle::ClusterLost(name))) => {
                is_lost(&name) || are_seeds_lost && !is_running(&name)
            }
            Some(StartupWait::Files(
                FileWait::Outlasted(absent) | FileWait::Minority { absent, .. },
            )) => absent.iter().all(is_lost),
            _ => false,
        }
    }
}
