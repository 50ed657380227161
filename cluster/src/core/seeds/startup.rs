//! The decision to start, which a node makes after each round of probes until it runs.
//!
//! Gossip starts only after this decision, so a name that is in use or a stale incarnation is seen
//! by no node other than the seeds.

use tracing::info;

use super::{ProbeOutcome, is_permanent};
use crate::core::{Core, Output, Phase, Timer};
use crate::error::StartError;
use crate::event::ClusterEvent;
use crate::link::handshake::Refusal;
use crate::primitives::backoff::Backoff;
use crate::primitives::id::Incarnation;
use crate::primitives::timing::{MAX_PROBE_DELAY, MIN_PROBE_DELAY};

/// The startup decision after a round of probes.
enum StartDecision {
    Proceed,
    Reincarnate(Incarnation),
    /// The node must not start, unless the outcome changes before `join_timeout`.
    FailAtTimeout(StartError),
    Fail(StartError),
}

impl Core {
    /// Starts joining: probes the seeds to find out whether this node may start, and under which
    /// incarnation. [`Output::Started`] follows.
    pub fn start(&mut self) {
        self.probe_seeds();
    }

    /// Starts the node after the first round, unless its name is in use, every seed refuses it, its
    /// cluster runs an incompatible release, or `require_join` is set and no seed has accepted it.
    pub(super) fn start_or_retry(&mut self) {
        let has_timed_out = self.since_start() >= self.config.join_timeout;
        let must_wait = self.config.require_join && self.seeds.accepted_count() == 0;
        let failure = match self.start_decision() {
            StartDecision::Reincarnate(above) => {
                self.replace_stale_incarnation(above);
                return;
            }
            StartDecision::Proceed if !must_wait => {
                self.outputs.push_back(Output::StartGossip);
                return;
            }
            StartDecision::Proceed if has_timed_out => Some(StartError::NobodyReached {
                tried: self.seeds.failures(),
            }),
            StartDecision::FailAtTimeout(error) if has_timed_out => Some(error),
            StartDecision::Fail(error) => Some(error),
            StartDecision::Proceed | StartDecision::FailAtTimeout(_) => None,
        };
        if let Some(error) = failure {
            self.outputs.push_back(Output::Started(Err(error)));
        } else {
            let wait = self.seeds.backoff.next_delay(&mut self.rng);
            let limit = self.balancer_probe_delay().unwrap_or(wait);
            self.set_timer(wait.min(limit), Timer::Probe);
        }
    }

    /// Replaces a stale incarnation before any node other than the seeds has seen it.
    fn replace_stale_incarnation(&mut self, above: Incarnation) {
        self.reincarnate_above = None;
        let old = self.me.incarnation;
        self.take_incarnation_above(above);
        info!(node = %self.me.node, "a seed knows incarnation {above} of this node, so this node starts as {} instead of {old}", self.me.incarnation);
        for seed in &mut self.seeds.all {
            // A refusal under an old incarnation says nothing about the new one.
            seed.outcome = None;
        }
        self.probe_seeds();
    }

    fn start_decision(&self) -> StartDecision {
        for (seed, refusal) in self.seeds.refusals() {
            if let Refusal::NameInUse { addr, incarnation } = refusal {
                return StartDecision::FailAtTimeout(StartError::NameInUse {
                    node: self.me.node.to_string(),
                    seed: seed.to_owned(),
                    addr: *addr,
                    incarnation: *incarnation,
                });
            }
        }
        let known = self
            .seeds
            .refusals()
            .filter_map(|(_, refusal)| match refusal {
                Refusal::StaleIncarnation { known } => Some(*known),
                Refusal::Gone => Some(self.me.incarnation),
                Refusal::OtherCluster { .. }
                | Refusal::OtherKey
                | Refusal::OtherSetting { .. }
                | Refusal::IncompatibleVersion { .. }
                | Refusal::NameInUse { .. }
                | Refusal::ClusterFull
                | Refusal::NotYou { .. }
                | Refusal::Yourself
                | Refusal::Unready => None,
            });
        if let Some(above) = known.max() {
            return StartDecision::Reincarnate(above);
        }
        if let Some(node) = self.incompatible_node() {
            return StartDecision::Fail(StartError::Incompatible(node));
        }
        let permanent = self
            .seeds
            .refusals()
            .filter(|(_, refusal)| is_permanent(refusal))
            .count();
        if permanent == 0 || self.seeds.accepted_count() > 0 {
            return StartDecision::Proceed;
        }
        let refusals = self
            .seeds
            .refusals()
            .map(|(seed, refusal)| (seed.to_owned(), refusal.clone()))
            .collect();
        let error = StartError::Refused { refusals };
        // One address may now belong to another cluster, while the others belong to nodes that are
        // still starting.
        if permanent == self.seeds.other_count() {
            StartDecision::Fail(error)
        } else {
            StartDecision::FailAtTimeout(error)
        }
    }

    /// Completes the join: adds the seeds that accepted this node as members, and reports the
    /// result of the first round.
    pub(in crate::core) fn finish_join(&mut self) {
        self.phase = Phase::Running;
        self.seeds.backoff = Backoff::new(MIN_PROBE_DELAY, MAX_PROBE_DELAY);
        for seed in 0..self.seeds.all.len() {
            if let Some(ProbeOutcome::Accepted(members)) = self.seeds.all[seed].outcome.clone() {
                for member in members {
                    self.admit_seed(member);
                }
            }
        }
        self.resolve_name_conflicts();
        self.report_founding_obstacle();
        let accepted = self.seeds.accepted_count();
        self.emit(ClusterEvent::SeedsTried { accepted });
        self.seeds.may_be_alone = accepted == 0;
        if !self.seeds.all.is_empty() {
            self.schedule_probe();
        }
        if self.reincarnate_above.is_some() {
            self.schedule_reincarnation();
        }
        self.start_after_listening();
    }
}
