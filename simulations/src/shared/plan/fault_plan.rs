//! Fault plans: what an exploration does to a cluster whose clients are the user's own.
//!
//! A [`Plan`] has only the faults that both worlds can inject, and converts to a [`FaultPlan`].

use headcount_cluster::platform::text;
use serde::{Deserialize, Serialize};

use super::{Event, Fault, Plan, Settings, Step};
use crate::shared::generator::FaultType;

/// The version of the JSON format. Each earlier one is a subset of it: version 2 has added the steps
/// after [`Disruption::FillDisk`], version 3 the faults at calls, and version 4
/// [`Disruption::FailedCalls`].
const VERSION: u32 = 4;

/// The seed and the faults of one run of an [`Exploration`](crate::Exploration).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FaultPlan {
    version: u32,
    /// The seed for all randomness during the run.
    pub seed: u64,
    /// When the faults end and the cluster is healed, in milliseconds since the start.
    pub storm_ms: u64,
    /// The steps, each with its time in milliseconds, sorted by that time.
    pub steps: Vec<(u64, Disruption)>,
}

/// A fault or an operation. A `node` is a position among the current servers, so it still applies
/// after a deploy has replaced the machine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
#[allow(missing_docs)] // Each variant's comment covers its fields.
pub enum Disruption {
    /// Simultaneous faults of one kind, such as the cuts of a partition.
    Faults(Vec<Fault>),
    /// The clients' traffic to and from a server stalls for a time.
    CutClients { node: usize, ms: u64 },
    /// The clients' connections to a server are reset.
    ResetClients { node: usize },
    /// Each server is stopped gracefully and started again, one at a time.
    RollingDeploy,
    /// Each server is replaced by one with a new name, address and disk, one at a time.
    NewNames,
    /// A second set of servers starts. When it is ready, the first stops all at once.
    BlueGreenDeploy,
    /// A server is added.
    ScaleOut,
    /// A server leaves for good.
    ScaleIn { node: usize },
    /// A machine loses power, and returns with an empty disk.
    LoseDisk { node: usize },
    /// All machines in a server's zone lose power for a time.
    LoseZone { node: usize, ms: u64 },
    /// Each sync of a disk takes `sync_ms` longer. Zero ends that.
    SlowDisk { node: usize, sync_ms: u64 },
    /// All servers stop gracefully, and then start again.
    FullRestart,
    /// A volume shrinks for a time, so that only `free_bytes` are left.
    FillDisk {
        node: usize,
        free_bytes: usize,
        ms: u64,
    },
    /// For a time, a machine's link is down for `outage_ms` in every `period_ms`.
    FlapLink {
        node: usize,
        outage_ms: u64,
        period_ms: u64,
        ms: u64,
    },
    /// For a time, a disk's writes and syncs block for `outage_ms` in every `period_ms`.
    StallDisk {
        node: usize,
        outage_ms: u64,
        period_ms: u64,
        ms: u64,
    },
    /// For a time, a process does not run for `outage_ms` in every `period_ms`.
    Starve {
        node: usize,
        outage_ms: u64,
        period_ms: u64,
        ms: u64,
    },
    /// For a time, a client's traffic is lost and duplicated more often, and its latency is up to
    /// `max_latency_ms`.
    DegradeClient {
        client: usize,
        loss_percent: u8,
        duplicate_percent: u8,
        max_latency_ms: u64,
        ms: u64,
    },
    /// A client's process is paused for a time.
    FreezeClient { client: usize, ms: u64 },
    /// A client vanishes without closing its connections, and starts again after a time.
    CrashClient { client: usize, ms: u64 },
    /// A service crashes, and starts again after a time. Services are numbered in the order in which
    /// they were added.
    CrashService { service: usize, ms: u64 },
    /// A service's process is paused for a time.
    PauseService { service: usize, ms: u64 },
    /// A service is cut off from all other machines for a time.
    CutService { service: usize, ms: u64 },
    /// For a time, calls through a server's `AnyNode` are delayed at random. `seed` selects the delays.
    SlowCalls { node: usize, ms: u64, seed: u64 },
    /// For a time, some of a server's waits for other nodes time out early. `seed` selects them.
    CallTimeouts { node: usize, ms: u64, seed: u64 },
    /// For a time, calls through a server's `AnyNode` fail. `seed` selects those that still take effect.
    FailedCalls { node: usize, ms: u64, seed: u64 },
}

impl Disruption {
    /// Its type, if it is a fault at calls.
    pub(crate) fn call_fault(&self) -> Option<FaultType> {
        if let Self::SlowCalls { .. } = self {
            return Some(FaultType::SlowCalls);
        }
        if let Self::FailedCalls { .. } = self {
            return Some(FaultType::FailedCalls);
        }
        matches!(self, Self::CallTimeouts { .. }).then_some(FaultType::CallTimeouts)
    }
}

impl From<Fault> for Disruption {
    fn from(fault: Fault) -> Self {
        Self::Faults(vec![fault])
    }
}

/// Keeps the seed and the faults, but not the settings and the requests.
impl From<&Plan> for FaultPlan {
    fn from(plan: &Plan) -> Self {
        let faults: Vec<(u64, &Fault)> = plan.faults().collect();
        let groups = faults.chunk_by(|a, b| (a.0, a.1.kind()) == (b.0, b.1.kind()));
        let steps = groups.map(|group| {
            (
                group[0].0,
                Disruption::Faults(group.iter().map(|it| *it.1).collect()),
            )
        });
        Self {
            version: VERSION,
            seed: plan.seed,
            storm_ms: plan.storm_ms,
            steps: steps.collect(),
        }
    }
}

impl FaultPlan {
    /// Reads a plan that an exploration or the CLI has saved.
    ///
    /// # Errors
    /// What is wrong with it.
    pub fn from_json(json: &str) -> Result<Self, String> {
        let invalid = |error| format!("the plan is not valid: {error}");
        // `include_str!` keeps a file's byte-order mark.
        let json = text::decode(json.as_bytes()).map_err(|error| error.to_string())?;
        let value: serde_json::Value = serde_json::from_str(&json).map_err(invalid)?;
        let plan = match value.get("version") {
            None => Self::from(&serde_json::from_value::<Plan>(value).map_err(invalid)?),
            Some(version) if (1..=VERSION).any(|it| *version == it) => Self {
                version: VERSION,
                ..serde_json::from_value(value).map_err(invalid)?
            },
            Some(version) => {
                return Err(format!(
                    "the plan has version {version}, but this release reads only 1 to {VERSION}; upgrade headcount-simulations"
                ));
            }
        };
        plan.check()
            .map_err(|reason| format!("the plan is not valid: {reason}"))?;
        Ok(plan)
    }

    /// Formats the plan for [`from_json`](Self::from_json).
    pub fn to_json(&self) -> String {
        serde_json::to_string_pretty(self).expect("numbers and names always serialize") + "\n"
    }

    fn check(&self) -> Result<(), String> {
        let times = self.steps.iter().map(|(at_ms, _)| *at_ms);
        if !times.chain([self.storm_ms]).is_sorted() {
            return Err("its steps must be in time order, and before `storm_ms`".to_owned());
        }
        let mut steps = Vec::new();
        for (at_ms, disruption) in &self.steps {
            if let Disruption::Faults(faults) = disruption {
                steps.extend(faults.iter().map(|fault| Step {
                    at_ms: *at_ms,
                    event: Event::Fault(*fault),
                }));
            } else if let Disruption::FlapLink {
                outage_ms,
                period_ms,
                ..
            }
            | Disruption::StallDisk {
                outage_ms,
                period_ms,
                ..
            }
            | Disruption::Starve {
                outage_ms,
                period_ms,
                ..
            } = disruption
                && outage_ms >= period_ms
            {
                return Err(format!(
                    "at {at_ms} ms, `outage_ms` must be less than `period_ms`"
                ));
            } else if let Disruption::DegradeClient {
                loss_percent,
                duplicate_percent,
                ..
            } = disruption
                && *loss_percent.max(duplicate_percent) > 100
            {
                return Err(format!("at {at_ms} ms, a percentage is more than 100"));
            }
        }
        let basic = Plan {
            scenario: String::new(),
            seed: self.seed,
            nodes: Plan::MOST_NODES,
            settings: Settings::default(),
            storm_ms: self.storm_ms,
            calm_ms: 0,
            steps,
        };
        basic.check()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::verification::scenarios;

    #[test]
    fn a_saved_plan_of_the_cli_converts_with_all_its_faults() {
        let plan = scenarios::by_name("split-brain")
            .unwrap()
            .plan(1, 4, Duration::from_mins(2));
        let converted = FaultPlan::from_json(&serde_json::to_string(&plan).unwrap()).unwrap();
        let faults = converted.steps.iter().flat_map(|(at_ms, it)| match it {
            Disruption::Faults(faults) => faults.iter().map(|fault| (*at_ms, fault)),
            other => panic!("{other:?}"),
        });
        assert!(faults.eq(plan.faults()) && converted.steps.len() < plan.faults().count());
        assert_eq!(FaultPlan::from_json(&converted.to_json()), Ok(converted));
    }

    #[test]
    fn a_plan_of_any_version_is_written_with_the_latest() {
        for version in 1..=VERSION {
            let json = format!(
                r#"{{"version": {version}, "seed": 1, "storm_ms": 9, "steps": [[5, "scale_out"]]}}"#
            );
            let plan = FaultPlan::from_json(&json).unwrap();
            assert_eq!(plan.steps, [(5, Disruption::ScaleOut)]);
            assert!(plan.to_json().contains(r#""version": 4"#));
        }
    }

    #[test]
    fn an_included_plan_may_have_a_byte_order_mark_and_windows_line_ends() {
        let json = "{\"version\": 4,\r\n\"seed\": 1, \"storm_ms\": 9, \"steps\": []}\r\n";
        let plan = FaultPlan::from_json(json).unwrap();
        assert_eq!(FaultPlan::from_json(&format!("\u{feff}{json}")), Ok(plan));
    }

    #[test]
    fn an_invalid_plan_is_refused_with_the_reason() {
        for (version, steps, expected) in [
            (5, "", "has version 5"),
            (
                2,
                r#"[5, {"starve": {"node": 0, "outage_ms": 7, "period_ms": 7, "ms": 1}}]"#,
                "less than `period_ms`",
            ),
            (1, r#"[5, "scale_out"], [4, "scale_out"]"#, "time order"),
            (1, r#"[5, "flood"]"#, "unknown variant `flood`"),
            (
                1,
                r#"[5, {"faults": [{"lose": {"from": 0, "to": 1, "percent": 101}}]}]"#,
                "101",
            ),
        ] {
            let json = format!(
                r#"{{"version": {version}, "seed": 1, "storm_ms": 9, "steps": [{steps}]}}"#
            );
            let error = FaultPlan::from_json(&json).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}
