//! The phases of one run: start, faults, recovery, and the final checks.

use std::time::Duration;

use super::Exploration;
use super::operator::Operator;
use crate::shared::plan::FaultPlan;
use crate::simulator::full::World;

/// How long a cluster may take to start or to recover.
const READY_TIMEOUT: Duration = Duration::from_mins(3);

/// How long clients keep working with the healed cluster, and how long it then has before the final
/// checks.
const CALM_TIME: Duration = Duration::from_secs(3);

/// How long clients have to finish their work.
const CLIENT_TIMEOUT: Duration = Duration::from_mins(3);

/// How long the final checks wait for equal replicas, which servers that keep writing never have.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(10);

/// How often the operator looks at the cluster.
pub(in crate::simulator) const OPERATOR_INTERVAL: Duration = Duration::from_millis(50);

struct Run<'a> {
    exploration: &'a Exploration,
    world: &'a mut World,
    operator: Operator,
    operator_due_at: Duration,
}

pub(super) fn play(exploration: &Exploration, plan: &FaultPlan, world: &mut World) {
    let (before_start, steps): (Vec<_>, Vec<_>) =
        (plan.steps.iter()).partition(|(at_ms, it)| *at_ms == 0 && it.call_fault().is_some());
    let mut operator = Operator::default();
    for (_, disruption) in before_start {
        operator.apply(world, disruption);
    }
    world.start_all();
    let mut run = Run {
        exploration,
        world,
        operator,
        operator_due_at: Duration::ZERO,
    };
    for (at_ms, disruption) in steps {
        run.advance_to(Duration::from_millis(*at_ms));
        run.operator.apply(run.world, disruption);
    }
    run.advance_to(Duration::from_millis(plan.storm_ms));
    run.operator.heal(run.world);
    if !run.wait(READY_TIMEOUT, |run| run.operator.is_idle()) {
        run.world.fail(
            "recovery",
            &format!("the servers are not ready {READY_TIMEOUT:?} after the last fault"),
        );
    }
    run.wait(CALM_TIME, |_| false);
    run.world.ask_clients_to_stop();
    run.wait(CLIENT_TIMEOUT, |run| run.world.running_clients().is_empty());
    run.world.check_clients_stopped(CLIENT_TIMEOUT);
    run.wait(CALM_TIME, |_| false);
    run.wait(CONVERGENCE_TIMEOUT, |run| run.world.agree());
    if exploration.simulation.is_main {
        // A program that has just returned is about to start again.
        run.wait(READY_TIMEOUT, |run| run.operator.is_idle());
    }
    for (name, check) in &exploration.at_end {
        run.world.check_property(name, |world| check(world));
    }
}

impl Run<'_> {
    fn advance_to(&mut self, time: Duration) {
        self.wait(time.saturating_sub(self.world.now()), |_| false);
    }

    /// Advances time until the condition holds or the time is up. Returns whether it holds.
    fn wait(&mut self, timeout: Duration, condition: impl Fn(&Self) -> bool) -> bool {
        let deadline = self.world.now() + timeout;
        while self.world.now() < deadline {
            self.world.step();
            for (name, check) in &self.exploration.always {
                self.world.check_property(name, |world| check(world));
            }
            if self.world.now() >= self.operator_due_at {
                self.operator_due_at = self.world.now() + OPERATOR_INTERVAL;
                self.operator.advance(self.world);
                if condition(self) {
                    return true;
                }
            }
        }
        false
    }
}
