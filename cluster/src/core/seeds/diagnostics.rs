//! Seed diagnostics: what a node logs and reports about the seeds that it cannot reach.
//!
//! Each problem is logged once, and again when it is resolved. An unresponsive seed causes no
//! warning before `join_timeout`, because nodes that start together do not answer at first. The
//! first of the seeds to start logs only that it is waiting for the others, and gives them longer.

use std::time::Duration;

use tracing::{info, warn};

use super::{ProbeOutcome, Seed, Seeds, is_permanent};
use crate::core::Core;
use crate::event::ClusterEvent;
use crate::primitives::id::NodeId;

/// How long the first seed waits for another to start before it warns. The warning must come in the
/// end, because a wrong port or a firewall that rejects connections looks the same.
const SEED_START_WARNING_DELAY: Duration = Duration::from_mins(1);

impl Core {
    /// Each seed and why it failed, if no node could have joined through any of them for half of
    /// `join_timeout`. Otherwise the list is empty.
    pub fn dead_seeds(&self) -> Vec<(String, String)> {
        match self.seeds.all_dead_since {
            Some(since) if self.now >= since + self.config.join_timeout / 2 => {
                self.seeds.failures()
            }
            Some(_) | None => Vec::new(),
        }
    }

    /// Reports that no seed has accepted this node. Nothing is logged if other nodes have found it,
    /// or if a seed was reached and has since gone. A node that must not found a cluster logs that
    /// instead, and so does the first seed to start.
    pub(in crate::core) fn report_alone(&mut self) {
        self.seeds.may_be_alone = false;
        let tried = self.seeds.failures();
        if self.membership.members().next().is_none()
            && !self.seeds.was_reached
            && !self.seeds.is_first_to_start()
            && !self.is_below_expected_size()
            && !self.founding.is_blocked()
        {
            self.log_alone(&tried);
        }
        let has_seeds = !self.seeds.all.is_empty();
        self.emit(ClusterEvent::Alone { tried, has_seeds });
    }

    fn log_alone(&mut self, tried: &[(String, String)]) {
        let node = &self.me.node;
        if self.seeds.all.is_empty() {
            info!(
                %node,
                "no seeds are set: this node runs alone until another node uses it as a seed; set the same `seeds` on every node, including the first"
            );
        } else if self.seeds.other_count() == 0 {
            let list: Vec<&str> = self
                .seeds
                .all
                .iter()
                .map(|seed| seed.name.as_str())
                .collect();
            if self.seeds.all.iter().any(Seed::is_range) {
                info!(%node, "no other node is running at {}: this node is the first, and others will find it \
                    there", list.join(", "));
                return;
            }
            warn!(
                %node,
                "the seed list contains only this node ({}): it runs alone until another node appears there or uses it \
                 as a seed; add other nodes to `seeds`",
                list.join(", ")
            );
        } else {
            let list: Vec<String> = tried
                .iter()
                .map(|(seed, why)| format!("{seed}: {why}"))
                .collect();
            warn!(
                %node,
                "no seed was reached within {:?}; this node continues alone, keeps retrying, and will merge with the \
                 cluster when a seed responds. Check that the seeds are running, that `seeds` has their addresses, and \
                 that the firewall allows UDP and TCP to their ports. It tried {}",
                self.config.join_timeout, list.join("; ")
            );
            for seed in &mut self.seeds.all {
                seed.is_reported_missing = seed.unreachable_since.is_some();
            }
        }
    }
}

impl Seeds {
    /// Logs the seeds that have become unreachable in this round. One that has responded before
    /// gets only the later warning, because single lookups and probes fail in healthy clusters too.
    pub(super) fn log_unreachable(&mut self, node: &NodeId, now: Duration) {
        let is_first = self.is_first_to_start();
        let mut awaited = Vec::new();
        for seed in &mut self.all {
            let (Some(ProbeOutcome::Unreachable(why)), None) =
                (&seed.outcome, seed.unreachable_since)
            else {
                continue;
            };
            seed.unreachable_since = Some(now);
            seed.is_awaited = is_first;
            let (is_new, seed) = (!seed.has_responded(), seed.name.as_str());
            if is_first {
                awaited.push(seed);
            } else if is_new {
                info!(%node, addr = %seed, "seed {seed} is not responding: {why}; this node keeps retrying");
            }
        }
        if !awaited.is_empty() {
            info!(%node, "this node is the first; waiting for the other seeds to start: {}", awaited.join(", "));
        }
    }

    /// Whether this node is a seed, and nothing has been listening at any of the others.
    fn is_first_to_start(&self) -> bool {
        (1..self.all.len()).contains(&self.other_count())
            && self.others().all(|seed| seed.is_unstarted)
    }

    /// Each seed that was not reached, and why.
    pub(super) fn failures(&self) -> Vec<(String, String)> {
        let why = |seed: &Seed| match seed.outcome.as_ref()? {
            ProbeOutcome::OwnAddress if seed.is_range() => None,
            outcome => outcome.failure(),
        };
        self.all
            .iter()
            .filter_map(|seed| Some((seed.name.clone(), why(seed)?)))
            .collect()
    }
}

impl Seed {
    /// Whether a node with this node's settings could not join through this seed.
    pub(super) fn is_dead(&self) -> bool {
        match &self.outcome {
            Some(ProbeOutcome::Unreachable(_) | ProbeOutcome::Unrelated(_)) => {
                self.own_addr.is_none()
            }
            Some(ProbeOutcome::Refused(refusal)) => {
                self.own_addr.is_none() && is_permanent(refusal)
            }
            Some(
                ProbeOutcome::Accepted(_) | ProbeOutcome::OwnAddress | ProbeOutcome::DuplicateName,
            )
            | None => false,
        }
    }

    /// Logs that the seed is responding, if its absence was logged. Call it before the outcome is stored.
    pub(super) fn log_recovery(&mut self, node: &NodeId, outcome: &ProbeOutcome) {
        let seed = &self.name;
        match outcome {
            ProbeOutcome::Accepted(_) => {
                let was_logged = self.is_reported_missing || !self.has_responded();
                if self.unreachable_since.take().is_some() && was_logged {
                    info!(%node, addr = %seed, "seed {seed} is now responding");
                }
                self.is_reported_missing = false;
            }
            ProbeOutcome::Unreachable(_) => {}
            ProbeOutcome::Refused(_)
            | ProbeOutcome::Unrelated(_)
            | ProbeOutcome::OwnAddress
            | ProbeOutcome::DuplicateName => {
                self.is_reported_missing = false;
                self.unreachable_since = None;
            }
        }
    }

    fn has_responded(&self) -> bool {
        !self.last_members.is_empty()
    }

    /// Warns about a seed that has been unreachable for too long to be merely starting.
    pub(super) fn warn_if_unreachable(&mut self, node: &NodeId, now: Duration, timeout: Duration) {
        let (Some(ProbeOutcome::Unreachable(why)), Some(since)) =
            (&self.outcome, self.unreachable_since)
        else {
            return;
        };
        let timeout = if self.is_awaited && self.is_unstarted {
            timeout.max(SEED_START_WARNING_DELAY)
        } else {
            timeout
        };
        if now >= since + timeout && !std::mem::replace(&mut self.is_reported_missing, true) {
            let seed = &self.name;
            warn!(
                %node, addr = %seed,
                "seed {seed} has not been reached for {timeout:?}: {why}; this node keeps retrying without further \
                 warnings. Start the seed, correct `seeds`, or open its port for UDP and TCP"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::DialResult;
    use crate::core::fixtures::{accepted_by, no_answer, peer, probe_for, seeded_core};
    use crate::link::handshake::Refusal;

    const MINUTE: Duration = Duration::from_mins(1);

    #[test]
    fn dead_seeds_are_reported_after_a_delay_and_until_one_responds() {
        let mut core = seeded_core(&["127.0.0.1:2", "127.0.0.1:3"]);
        for dead in [no_answer(), DialResult::Refused(Refusal::OtherKey)] {
            probe_for(&mut core, Duration::from_secs(4), &[], |_| dead.clone());
            assert_eq!(core.dead_seeds(), []);
            probe_for(&mut core, MINUTE, &[], |_| dead.clone());
            assert_eq!(core.dead_seeds().len(), 2);
            probe_for(&mut core, MINUTE, &[], |to| match to.port() {
                2 => accepted_by(peer(0)),
                _ => dead.clone(),
            });
            assert_eq!(core.dead_seeds(), []);
        }
    }

    #[test]
    fn a_node_that_is_a_seed_or_has_none_reports_no_dead_seeds() {
        let lists: [&[&str]; 5] = [
            &[],
            &["127.0.0.1:1"],
            &["127.0.0.1:1", "10.0.0.2:1"],
            &["127.0.0.1:1-4"],
            &["headcount:1"],
        ];
        for seeds in lists {
            let mut core = seeded_core(seeds);
            let resolved = [core.me.addr, ([10, 0, 0, 2], 1).into()];
            probe_for(&mut core, MINUTE, &resolved, |_| no_answer());
            assert_eq!(core.dead_seeds(), [], "{seeds:?}");
        }
    }
}
