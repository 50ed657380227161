//! Plan validation, for plan files, which may have been written by hand.
//!
//! Running an invalid plan would produce a history that does not match it, or report false
//! violations. Plans from external sources must therefore be validated first. Generated and shrunk
//! plans are always valid.

use std::fmt;

use headcount::Command;

use super::{ClientRequest, Event, Fault, Plan, Settings, Step};
use crate::shared::plan::commands;

/// The maximum length of both phases together, in milliseconds. It exceeds the longest plan that
/// the CLI generates.
const MAX_DURATION_MS: u64 = 11_000 * 60_000;

impl Plan {
    /// The maximum number of nodes in a plan.
    pub const MOST_NODES: usize = 2000;

    /// Checks that the plan can be run.
    ///
    /// # Errors
    /// A description of the first problem, including the step in which it occurs.
    pub fn check(&self) -> Result<(), String> {
        check_number_of_nodes(self.nodes)?;
        self.settings.check()?;
        if self.storm_ms.saturating_add(self.calm_ms) > MAX_DURATION_MS {
            return Err(format!(
                "its `storm_ms` and `calm_ms` add up to more than {MAX_DURATION_MS} ms"
            ));
        }
        let mut previous_ms = 0;
        for (index, step) in self.steps.iter().enumerate() {
            let result = self
                .check_time(step, previous_ms)
                .and_then(|()| self.check_event(&step.event));
            let with_context = |reason| {
                format!(
                    "step {} of {}, at {} ms: {reason}",
                    index + 1,
                    self.steps.len(),
                    step.at_ms
                )
            };
            result.map_err(with_context)?;
            previous_ms = step.at_ms;
        }
        Ok(())
    }

    fn check_time(&self, step: &Step, previous_ms: u64) -> Result<(), String> {
        if step.at_ms < previous_ms {
            return Err(format!(
                "steps must be in time order, but the previous step is at {previous_ms} ms"
            ));
        }
        if step.at_ms >= self.storm_ms {
            return Err(format!(
                "steps must be before the end of the fault phase (`storm_ms`), at {} ms",
                self.storm_ms
            ));
        }
        Ok(())
    }

    fn check_event(&self, event: &Event) -> Result<(), String> {
        match event {
            Event::Fault(fault) => {
                let (from, to) = fault.ends();
                self.check_node(from)?;
                self.check_node(to)?;
                fault.check()
            }
            Event::Ask { node, ask, .. } => {
                self.check_node(*node)?;
                ask.check()
            }
        }
    }

    fn check_node(&self, node: usize) -> Result<(), String> {
        if node < self.nodes {
            return Ok(());
        }
        Err(format!(
            "there is no node {node}; the plan has {} nodes, numbered from 0",
            self.nodes
        ))
    }
}

fn check_number_of_nodes(nodes: usize) -> Result<(), String> {
    match nodes {
        0 => Err("a plan of 0 nodes tests nothing; its `nodes` must be 1 or more".to_owned()),
        1..=Plan::MOST_NODES => Ok(()),
        _ => Err(format!(
            "its `nodes` is {nodes}, but must be {} or less",
            Plan::MOST_NODES
        )),
    }
}

impl Settings {
    fn check(&self) -> Result<(), String> {
        check_range("its `latency_ms`", self.latency_ms)?;
        if self.gossip_ms == 0 {
            return Err("its `gossip_ms` is 0, but must be positive".to_owned());
        }
        let mut config = self.config();
        config.name = Some("n0".to_owned());
        config
            .cluster_config()
            .map(drop)
            .map_err(|error| format!("its node settings are invalid: {error}"))
    }
}

/// Checks that a range's minimum does not exceed its maximum.
fn check_range<T: PartialOrd + fmt::Display>(name: &str, (min, max): (T, T)) -> Result<(), String> {
    if min <= max {
        return Ok(());
    }
    Err(format!(
        "{name} is from {min} to {max}, but the minimum must not exceed the maximum"
    ))
}

impl Fault {
    fn check(&self) -> Result<(), String> {
        match *self {
            Self::Start { .. }
            | Self::Crash { .. }
            | Self::PowerOff { .. }
            | Self::Leave { .. }
            | Self::Pause { .. }
            | Self::Resume { .. }
            | Self::SetClock { .. } => Ok(()),
            Self::Cut { from, to }
            | Self::Mend { from, to }
            | Self::Clog { from, to, .. }
            | Self::Narrow { from, to, .. }
            | Self::Widen { from, to }
            | Self::BreakSnapshot { from, to } => check_ends(from, to),
            Self::Lose { from, to, percent } | Self::Repeat { from, to, percent } => {
                check_ends(from, to).and_then(|()| check_percent(percent))
            }
            Self::Delay {
                from,
                to,
                min_ms,
                max_ms,
            } => check_ends(from, to)
                .and_then(|()| check_range("its delay in milliseconds", (min_ms, max_ms))),
        }
    }
}

fn check_ends(from: usize, to: usize) -> Result<(), String> {
    if from == to {
        Err(format!("there is no link between node {from} and itself"))
    } else {
        Ok(())
    }
}

fn check_percent(percent: u8) -> Result<(), String> {
    if percent > 100 {
        Err(format!("a percentage must be at most 100, not {percent}"))
    } else {
        Ok(())
    }
}

impl ClientRequest {
    fn check(&self) -> Result<(), String> {
        let Self::Command { words, .. } = self else {
            return Ok(());
        };
        let parsed = Command::parse(&commands::split_args(words));
        parsed
            .map(drop)
            .map_err(|error| format!("{words:?} is not a valid command: {error}"))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::shared::plan::HandleKind;
    use crate::shared::shrinking::shrink;
    use crate::verification::scenarios;

    fn plan() -> Plan {
        scenarios::by_name("storm")
            .unwrap()
            .plan(1, 5, Duration::from_mins(1))
    }

    /// The validation error of a plan with one step at 1000 ms.
    fn validation_error(event: Event) -> String {
        Plan {
            steps: vec![Step {
                at_ms: 1_000,
                event,
            }],
            ..plan()
        }
        .check()
        .unwrap_err()
    }

    #[test]
    fn an_invalid_step_is_reported_with_the_reason() {
        let command = |node, words: &str| Event::Ask {
            client: 1,
            node,
            ask: ClientRequest::Command {
                via: HandleKind::Shared,
                words: words.to_owned(),
            },
        };
        let (from, to) = (0, 1);
        for (event, reason) in [
            (
                Event::Fault(Fault::Crash { node: 99 }),
                "there is no node 99; the plan has 5 nodes, numbered from 0",
            ),
            (
                Event::Fault(Fault::Cut { from: 0, to: 5 }),
                "there is no node 5",
            ),
            (command(5, "GET key"), "there is no node 5"),
            (
                command(0, "FOO BAR"),
                "\"FOO BAR\" is not a valid command: ",
            ),
            (command(0, "GET"), "\"GET\" is not a valid command: "),
            (command(0, ""), "\"\" is not a valid command: "),
            (
                Event::Fault(Fault::Cut { from: 2, to: 2 }),
                "there is no link between node 2 and itself",
            ),
            (
                Event::Fault(Fault::Lose {
                    from,
                    to,
                    percent: 101,
                }),
                "a percentage must be at most 100, not 101",
            ),
            (
                Event::Fault(Fault::Repeat {
                    from,
                    to,
                    percent: 200,
                }),
                "a percentage must be at most 100, not 200",
            ),
            (
                Event::Fault(Fault::Delay {
                    from,
                    to,
                    min_ms: 9,
                    max_ms: 1,
                }),
                "from 9 to 1, but the minimum must not exceed the maximum",
            ),
        ] {
            let message = validation_error(event);
            assert!(
                message.starts_with("step 1 of 1, at 1000 ms: ") && message.contains(reason),
                "{message}"
            );
        }
    }

    #[test]
    fn steps_must_be_ordered_and_within_the_fault_phase() {
        let step = |at_ms| Step {
            at_ms,
            event: Event::Fault(Fault::Crash { node: 0 }),
        };
        let reversed = Plan {
            steps: vec![step(2_000), step(1_000)],
            ..plan()
        };
        assert_eq!(
            reversed.check().unwrap_err(),
            "step 2 of 2, at 1000 ms: steps must be in time order, but the previous step is at \
             2000 ms"
        );
        let late = Plan {
            steps: vec![step(60_000)],
            ..plan()
        };
        assert_eq!(
            late.check().unwrap_err(),
            "step 1 of 1, at 60000 ms: steps must be before the end of the fault phase \
             (`storm_ms`), at 60000 ms"
        );
    }

    #[test]
    fn invalid_sizes_and_settings_are_rejected() {
        let settings = |change: fn(&mut Settings)| {
            let mut plan = plan();
            change(&mut plan.settings);
            plan
        };
        for (plan, reason) in [
            (
                Plan { nodes: 0, ..plan() },
                "a plan of 0 nodes tests nothing; its `nodes` must be 1 or more",
            ),
            (
                Plan {
                    nodes: 2001,
                    ..plan()
                },
                "must be 2000 or less",
            ),
            (
                Plan {
                    storm_ms: u64::MAX,
                    ..plan()
                },
                "add up to more than",
            ),
            (
                settings(|settings| settings.latency_ms = (10, 1)),
                "`latency_ms` is from 10 to 1, but the minimum must not exceed the maximum",
            ),
            (
                settings(|settings| settings.gossip_ms = 0),
                "its `gossip_ms` is 0",
            ),
            (
                settings(|settings| settings.max_memory_bytes = 0),
                "its node settings are invalid: ",
            ),
        ] {
            let message = plan.check().unwrap_err();
            assert!(message.contains(reason), "{message}");
        }
    }

    #[test]
    fn shrunk_plans_are_valid_down_to_one_node_without_steps() {
        for seed in 0..5 {
            let plan = scenarios::by_name("storm")
                .unwrap()
                .plan(seed, 5, Duration::from_mins(1));
            let mut tried = 0;
            let small = shrink(&plan, 400, &mut |candidate| {
                assert_eq!(candidate.check(), Ok(()));
                tried += 1;
                tried % 3 != 0
            });
            assert_eq!((small.nodes, small.steps.len()), (1, 0));
        }
    }
}
