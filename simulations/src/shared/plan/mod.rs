//! Plans: the nodes, faults and client requests of a run, as timed data.
//!
//! A plan fully determines its history, so it can be saved, shared, replayed and shrunk. A scenario
//! generates it from a seed, and no steps are generated while it runs. Invariants: steps are sorted
//! by time, and all precede `storm_ms`, the end of the fault phase. The runner then heals any
//! remaining faults, so every history ends with a quiescent phase in which the cluster must settle.
//! [`Plan::check`] validates a plan from an external source.

pub(crate) mod commands;
mod fault;
mod fault_plan;
mod request;
mod settings;
mod validation;

use serde::{Deserialize, Serialize};

pub use fault::{Fault, FaultKind};
pub use fault_plan::{Disruption, FaultPlan};
pub use request::{ClientRequest, FIRST_REDIS_CLIENT, HandleKind};
pub use settings::{HomeRequires, Settings};

/// How many of the first machines are the seed nodes, in both worlds.
pub(crate) const SEED_NODES: usize = 3;

/// The nodes of a run, and everything that happens to them.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Plan {
    /// The scenario that generated it.
    pub scenario: String,
    /// The seed for all randomness during the run: delays, losses and jitter.
    pub seed: u64,
    /// The number of nodes, at least 1. They are numbered from 0, and the first three are the seed
    /// nodes.
    pub nodes: usize,
    /// The settings of all nodes.
    pub settings: Settings,
    /// When the fault phase ends, and with it all requests and faults, in milliseconds of virtual
    /// time since the start.
    pub storm_ms: u64,
    /// The length of the quiescent phase that follows, in milliseconds.
    pub calm_ms: u64,
    /// The steps, sorted by time.
    pub steps: Vec<Step>,
}

impl Plan {
    /// When, in the quiescent phase, pending requests are cancelled and every node receives the
    /// final requests.
    pub(crate) fn final_requests_at(&self) -> u64 {
        self.storm_ms + self.calm_ms / 2
    }
}

/// A timed event in a plan.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Step {
    /// The time, in milliseconds since the start.
    pub at_ms: u64,
    /// The event.
    #[serde(flatten)]
    pub event: Event,
}

/// A fault or a client request.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Event {
    /// A fault, or the end of one.
    Fault(Fault),
    /// A client's request to a node.
    Ask {
        /// The client. A client makes one request at a time, and uses one node at a time.
        client: u32,
        /// The node.
        node: usize,
        /// The request.
        ask: ClientRequest,
    },
}

impl Plan {
    /// The faults, in order.
    pub fn faults(&self) -> impl Iterator<Item = (u64, &Fault)> {
        self.steps.iter().filter_map(|step| match &step.event {
            Event::Fault(fault) => Some((step.at_ms, fault)),
            Event::Ask { .. } => None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_saved_plan_may_call_atomic_commands_homed() {
        let saved = r#"{"scenario": "storm", "seed": 1, "nodes": 3, "storm_ms": 9, "calm_ms": 9,
            "settings": {"max_homed_calls": 2},
            "steps": [{"at_ms": 5, "ask": {"client": 0, "node": 0,
                "ask": {"command": {"via": "homed", "words": "INCR n"}}}}]}"#;
        let plan: Plan = serde_json::from_str(saved).unwrap();
        assert_eq!(plan.settings.max_atomic_calls, 2);
        let current = saved.replace("homed", "atomic");
        assert_eq!(plan, serde_json::from_str(&current).unwrap());
        assert!(FaultPlan::from_json(saved).is_ok());
    }

    #[test]
    fn saved_settings_keep_their_mode_and_mean_any_without_one() {
        let load = |json: &str| serde_json::from_str::<Settings>(json).unwrap();
        assert_eq!(load("{}").home_requires, HomeRequires::Any);
        let saved = serde_json::to_string(&Settings::default()).unwrap();
        assert_eq!(load(&saved).home_requires, HomeRequires::Majority);
    }
}
