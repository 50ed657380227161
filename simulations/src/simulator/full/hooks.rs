//! The simulator's side of the hooks in `headcount`: it starts nodes, and disturbs and records calls.
//!
//! A program either gets its machine's node or fails the run, so no test passes on real nodes that
//! no fault reaches. Only calls from a running process are disturbed or recorded, and not those of a
//! scenario or a property.

use std::time::Duration;

use headcount::simulation::{Delay, FailedCall, Record, Simulator};
use headcount::{Config, Node};

use super::call_faults::CallFaults;
use super::context;

struct Hooks;

/// Makes this thread part of a simulation.
pub(super) fn install() {
    headcount::simulation::install(&Hooks, start_node);
}

fn start_node(settings: &Config) -> Result<Node, String> {
    let running = context::current().and_then(|it| Some((it.running_machine()?, it)));
    let outcome = match running {
        Some((machine, context)) => {
            context.coverage.borrow_mut().has_started_node = true;
            machine.claim_node(settings)
        }
        None => Err(
            "a simulation cannot start a node in a `spawn_blocking` job, a scenario or a \
                     property. Start it in a task of the server, or use `World::node`"
                .to_owned(),
        ),
    };
    outcome.inspect_err(|message| Hooks.refuse(message))
}

/// Draws from the windows of the running process.
fn draw<T>(draw: impl FnOnce(&mut CallFaults, usize, Duration) -> T) -> Option<T> {
    let context = context::current()?;
    let (machine, now) = (context.machine.get()?, context.fabric.now());
    Some(draw(&mut context.call_faults.borrow_mut(), machine, now))
}

impl Simulator for Hooks {
    fn draw_delays(&self) -> [Delay; 2] {
        [(); 2].map(|()| draw(CallFaults::draw_delay).unwrap_or(Delay::None))
    }

    fn draw_timeout(&self) -> Option<Duration> {
        draw(CallFaults::draw_timeout)?
    }

    fn draw_failure(&self) -> Option<FailedCall> {
        draw(CallFaults::draw_failure)?
    }

    fn is_recording(&self) -> bool {
        context::current().is_some_and(|it| it.call_log.is_some() && it.machine.get().is_some())
    }

    fn record(&self, record: &Record<'_>) {
        if let Some(context) = context::current()
            && let Some((kind, text)) = context.call_log.as_ref().and_then(|it| it.line(record))
        {
            context.record(kind, context.machine.get(), text);
        }
    }

    fn refuse(&self, message: &str) {
        let message = message.to_owned();
        context::report(|context| _ = context.refusal.borrow_mut().get_or_insert(message));
    }
}
