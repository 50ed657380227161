//! Plan shrinking: minimizes a plan that violates a guarantee, while preserving the violation.
//!
//! This is delta debugging (Zeller and Hildebrandt, 2002): it removes half of the steps, then
//! quarters, eighths and finally single steps. It first tries larger cuts that often succeed:
//! everything after the violation, whole nodes, whole clients and whole kinds of fault. Last, it
//! resets the settings to their defaults. The caller decides whether a candidate still fails. The
//! number of candidates is bounded, because each one costs a complete run.

use std::collections::BTreeSet;

use crate::shared::plan::{Disruption, Event, Fault, FaultKind, FaultPlan, Plan, Settings, Step};

/// Shrinks a plan. `still_fails` runs a candidate and returns whether it still fails; it is called
/// at most `tries` times. Returns the smallest failing plan that was found, which is the original
/// if no smaller one fails.
pub fn shrink(plan: &Plan, tries: usize, still_fails: &mut dyn FnMut(&Plan) -> bool) -> Plan {
    let mut shrinker = Shrinker {
        best: plan.clone(),
        tries,
        still_fails,
    };
    loop {
        let before = size(&shrinker.best);
        shrinker.shorten();
        shrinker.drop_nodes();
        shrinker.drop_groups();
        shrinker.drop_steps();
        shrinker.reset_settings();
        if size(&shrinker.best) == before || shrinker.tries == 0 {
            return shrinker.best;
        }
    }
}

/// The quantities that shrinking reduces: nodes, steps and duration.
fn size(plan: &Plan) -> (usize, usize, u64) {
    (plan.nodes, plan.steps.len(), plan.storm_ms)
}

/// Shrinks only the steps and the duration of a plan.
pub(crate) fn shrink_steps<P: Timed>(
    plan: P,
    tries: usize,
    still_fails: &mut dyn FnMut(&P) -> bool,
) -> P {
    let mut shrinker = Shrinker {
        best: plan,
        tries,
        still_fails,
    };
    shrinker.try_steps(Vec::new());
    loop {
        let before = shrinker.best.steps().len();
        shrinker.drop_steps();
        shrinker.shorten();
        if shrinker.best.steps().len() == before {
            return shrinker.best;
        }
    }
}

/// A plan of timed steps in a fault phase.
pub(crate) trait Timed: PartialEq {
    type Step: Clone;

    fn steps(&self) -> &[Self::Step];

    fn storm_ms(&self) -> u64;

    /// The same plan with another fault phase, and those of the steps that lie within it.
    fn with(&self, storm_ms: u64, steps: Vec<Self::Step>) -> Self;
}

impl Timed for Plan {
    type Step = Step;

    fn steps(&self) -> &[Step] {
        &self.steps
    }

    fn storm_ms(&self) -> u64 {
        self.storm_ms
    }

    fn with(&self, storm_ms: u64, mut steps: Vec<Step>) -> Self {
        steps.retain(|step| step.at_ms < storm_ms);
        Self {
            storm_ms,
            steps,
            ..self.clone()
        }
    }
}

impl Timed for FaultPlan {
    type Step = (u64, Disruption);

    fn steps(&self) -> &[Self::Step] {
        &self.steps
    }

    fn storm_ms(&self) -> u64 {
        self.storm_ms
    }

    fn with(&self, storm_ms: u64, mut steps: Vec<Self::Step>) -> Self {
        steps.retain(|(at_ms, _)| *at_ms < storm_ms);
        let mut plan = self.clone();
        (plan.storm_ms, plan.steps) = (storm_ms, steps);
        plan
    }
}

struct Shrinker<'a, P> {
    best: P,
    tries: usize,
    still_fails: &'a mut dyn FnMut(&P) -> bool,
}

impl<P: Timed> Shrinker<'_, P> {
    /// Runs the candidate, and keeps it as the best plan if it still fails. Returns whether it was
    /// kept.
    fn try_plan(&mut self, candidate: P) -> bool {
        if self.tries == 0 || candidate == self.best {
            return false;
        }
        self.tries -= 1;
        let fails = (self.still_fails)(&candidate);
        if fails {
            self.best = candidate;
        }
        fails
    }

    fn try_steps(&mut self, steps: Vec<P::Step>) -> bool {
        self.try_plan(self.best.with(self.best.storm_ms(), steps))
    }

    /// Shortens the fault phase: to a half, then to three quarters, seven eighths and so on.
    fn shorten(&mut self) {
        let mut part = 2;
        while part <= 32 && self.tries > 0 {
            let storm_ms = self.best.storm_ms() - self.best.storm_ms() / part;
            let shorter = self.best.with(storm_ms, self.best.steps().to_vec());
            if !self.try_plan(shorter) {
                part *= 2;
            }
        }
    }

    /// Removes ranges of steps: halves, then quarters, down to single steps.
    fn drop_steps(&mut self) {
        let mut chunk_len = self.best.steps().len().div_ceil(2);
        while chunk_len > 0 && self.tries > 0 {
            let mut from = 0;
            while from < self.best.steps().len() && self.tries > 0 {
                let mut steps = self.best.steps().to_vec();
                steps.drain(from..(from + chunk_len).min(self.best.steps().len()));
                if !self.try_steps(steps) {
                    from += chunk_len;
                }
            }
            chunk_len /= 2;
        }
    }
}

impl Shrinker<'_, Plan> {
    fn drop_nodes(&mut self) {
        let mut node = self.best.nodes;
        while node > 0 && self.best.nodes > 1 {
            node -= 1;
            let fewer = without_node(&self.best, node);
            self.try_plan(fewer);
        }
    }

    /// Removes whole kinds of fault and whole clients.
    fn drop_groups(&mut self) {
        let kinds: BTreeSet<FaultKind> =
            self.best.faults().map(|(_, fault)| fault.kind()).collect();
        for kind in kinds {
            self.keep_steps(
                |step| !matches!(&step.event, Event::Fault(fault) if fault.kind() == kind),
            );
        }
        let clients: BTreeSet<u32> = self.best.steps.iter().filter_map(client_of).collect();
        for client in clients {
            self.keep_steps(|step| client_of(step) != Some(client));
        }
    }

    fn keep_steps(&mut self, keep: impl Fn(&Step) -> bool) {
        let steps = self
            .best
            .steps
            .iter()
            .filter(|step| keep(step))
            .cloned()
            .collect();
        self.try_steps(steps);
    }

    fn reset_settings(&mut self) {
        let defaults = Settings {
            grace_ms: self.best.settings.grace_ms,
            ..Settings::default()
        };
        let candidate = Plan {
            settings: defaults,
            ..self.best.clone()
        };
        self.try_plan(candidate);
    }
}

fn client_of(step: &Step) -> Option<u32> {
    match &step.event {
        Event::Ask { client, .. } => Some(*client),
        Event::Fault(_) => None,
    }
}

/// Returns the plan without a node and the steps that involve it. Higher node numbers are
/// decremented.
fn without_node(plan: &Plan, removed: usize) -> Plan {
    let renumber = |node: usize| if node > removed { node - 1 } else { node };
    let mut steps = Vec::new();
    for step in &plan.steps {
        let event = match &step.event {
            Event::Ask { node, .. } if *node == removed => continue,
            Event::Ask { client, node, ask } => Event::Ask {
                client: *client,
                node: renumber(*node),
                ask: ask.clone(),
            },
            Event::Fault(fault) if fault.nodes().contains(&removed) => continue,
            Event::Fault(fault) => Event::Fault(fault.map_nodes(renumber)),
        };
        steps.push(Step {
            at_ms: step.at_ms,
            event,
        });
    }
    Plan {
        nodes: plan.nodes - 1,
        steps,
        ..plan.clone()
    }
}

impl Fault {
    /// The two nodes that the fault involves. A fault of a single node lists that node twice.
    fn nodes(&self) -> [usize; 2] {
        let mut nodes = Vec::with_capacity(2);
        // Every fault names one or two nodes.
        let _ = self.map_nodes_with(&mut |node| {
            nodes.push(node);
            node
        });
        [nodes[0], nodes[nodes.len() - 1]]
    }

    /// Returns the same fault with its nodes renumbered.
    pub(crate) fn map_nodes(&self, map: impl Fn(usize) -> usize) -> Self {
        self.map_nodes_with(&mut |node| map(node))
    }

    fn map_nodes_with(&self, map: &mut dyn FnMut(usize) -> usize) -> Self {
        match *self {
            Self::Start { node } => Self::Start { node: map(node) },
            Self::Crash { node } => Self::Crash { node: map(node) },
            Self::PowerOff { node } => Self::PowerOff { node: map(node) },
            Self::Leave { node } => Self::Leave { node: map(node) },
            Self::Pause { node } => Self::Pause { node: map(node) },
            Self::Resume { node } => Self::Resume { node: map(node) },
            Self::Cut { from, to } => Self::Cut {
                from: map(from),
                to: map(to),
            },
            Self::Mend { from, to } => Self::Mend {
                from: map(from),
                to: map(to),
            },
            Self::Lose { from, to, percent } => Self::Lose {
                from: map(from),
                to: map(to),
                percent,
            },
            Self::Repeat { from, to, percent } => Self::Repeat {
                from: map(from),
                to: map(to),
                percent,
            },
            Self::Delay {
                from,
                to,
                min_ms,
                max_ms,
            } => Self::Delay {
                from: map(from),
                to: map(to),
                min_ms,
                max_ms,
            },
            Self::Clog { from, to, ms } => Self::Clog {
                from: map(from),
                to: map(to),
                ms,
            },
            Self::Narrow {
                from,
                to,
                bytes_per_second,
            } => Self::Narrow {
                from: map(from),
                to: map(to),
                bytes_per_second,
            },
            Self::Widen { from, to } => Self::Widen {
                from: map(from),
                to: map(to),
            },
            Self::SetClock { node, ahead_ms } => Self::SetClock {
                node: map(node),
                ahead_ms,
            },
            Self::BreakSnapshot { from, to } => Self::BreakSnapshot {
                from: map(from),
                to: map(to),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::verification::scenarios;

    fn has(plan: &Plan, fault: impl Fn(&Fault) -> bool) -> bool {
        plan.faults().any(|(_, candidate)| fault(candidate))
    }

    #[test]
    fn two_relevant_steps_are_found_among_hundreds() {
        let plan = scenarios::by_name("rolling-deploy")
            .unwrap()
            .plan(1, 5, Duration::from_mins(5));
        let mut runs = 0;
        let mut fails = |candidate: &Plan| {
            runs += 1;
            let leaves = has(candidate, |fault| matches!(fault, Fault::Leave { .. }));
            leaves && candidate.steps.iter().any(|step| client_of(step).is_some())
        };
        let small = shrink(&plan, 500, &mut fails);
        assert_eq!(small.steps.len(), 2, "{:#?}", small.steps);
        assert!(
            small.nodes == 1 && small.storm_ms < plan.storm_ms / 2,
            "{} nodes, {} ms",
            small.nodes,
            small.storm_ms
        );
        assert!(runs < 200, "{runs}");
    }

    #[test]
    fn a_minimal_plan_is_unchanged_and_attempts_are_bounded() {
        let plan = scenarios::by_name("storm")
            .unwrap()
            .plan(1, 4, Duration::from_mins(1));
        let mut runs = 0;
        let same = shrink(&plan, 50, &mut |_| {
            runs += 1;
            false
        });
        assert_eq!((same, runs), (plan, 50));
    }

    #[test]
    fn removing_a_node_renumbers_the_others() {
        let plan = scenarios::by_name("storm")
            .unwrap()
            .plan(1, 4, Duration::from_mins(2));
        let fewer = without_node(&plan, 0);
        assert_eq!(fewer.nodes, 3);
        assert!(
            fewer
                .faults()
                .all(|(_, fault)| fault.nodes().iter().all(|node| *node < 3))
        );
        let kept = plan
            .faults()
            .filter(|(_, fault)| !fault.nodes().contains(&0))
            .count();
        assert_eq!(fewer.faults().count(), kept);
    }
}
