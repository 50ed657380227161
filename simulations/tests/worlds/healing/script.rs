//! The timeline of a run, and the violations that its clients have seen.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use headcount::{Node, Presence as _};
use headcount_simulations::generator::SeededRng;
use headcount_simulations::{World, with_state};
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep};

use super::case::{BYTES_PER_SECOND, Case, NODES, ms};
use crate::inspect::secs;

/// When the outage begins.
pub(super) const BEGIN: Duration = ms(2_000);

/// How long clients remain active after it.
pub(super) const RECOVERY: Duration = ms(4_000);

const LOAD_INTERVAL: Duration = ms(250);

/// For each broken rule, how often it was broken, and an example.
pub(super) type Violations = BTreeMap<&'static str, (usize, String)>;

type Step = Box<dyn FnOnce(&mut World)>;

pub(super) struct Script {
    pub(super) case: Case,
    pub(super) rng: SeededRng,
    steps: Vec<(Duration, Step)>,
    final_checks: Vec<Step>,
}

impl Script {
    pub(super) fn new(world: &mut World, case: Case) -> Self {
        world.start_all();
        world.settle();
        let mut script = Self {
            case,
            rng: SeededRng::new(case.seed),
            steps: Vec::new(),
            final_checks: Vec::new(),
        };
        script.at(BEGIN, move |world| case.begin(world));
        script.at(script.heal(), move |world| case.end(world));
        for node in NODES {
            script.add_load(node);
        }
        script
    }

    /// When the outage ends.
    pub(super) fn heal(&self) -> Duration {
        BEGIN + self.case.length()
    }

    pub(super) fn time_in(&mut self, range: Range<Duration>) -> Duration {
        let span = range.end.saturating_sub(range.start);
        range.start + ms(self.rng.below(span.as_millis() as u64))
    }

    pub(super) fn at(&mut self, time: Duration, step: impl FnOnce(&mut World) + 'static) {
        self.steps.push((time, Box::new(step)));
    }

    /// Starts a client on a node, and does not wait for it.
    pub(super) fn spawn_at(
        &mut self,
        time: Duration,
        node: &'static str,
        client: impl AsyncFnOnce(Node) + 'static,
    ) {
        self.at(time, move |world| {
            let handle = world.node(node);
            world.on(node, async move |_| drop(spawn_local(client(handle))));
        });
    }

    pub(super) fn finally(&mut self, check: impl FnOnce(&mut World) + 'static) {
        self.final_checks.push(Box::new(check));
    }

    /// Half fills the links with bursts of writes. The outage has a backlog of at most four seconds.
    fn add_load(&mut self, node: &'static str) {
        let bytes = BYTES_PER_SECOND as usize / 4 * LOAD_INTERVAL.as_millis() as usize / 1_000;
        let periods = [
            Duration::ZERO..BEGIN + secs(2),
            self.heal().saturating_sub(secs(2)).max(BEGIN + secs(2))..self.heal() + RECOVERY,
        ];
        for period in periods {
            let start = self.time_in(period.start..period.start + LOAD_INTERVAL);
            self.spawn_at(start, node, async move |handle| {
                let end = Instant::now() + period.end.saturating_sub(start);
                while Instant::now() < end {
                    for _ in 0..10 {
                        let written = handle.presence().set(node, vec![0; bytes / 10]).await;
                        written.unwrap();
                    }
                    sleep(LOAD_INTERVAL).await;
                }
            });
        }
    }

    pub(super) fn play(mut self, world: &mut World) -> Violations {
        let epoch = world.now();
        self.steps.sort_by_key(|(time, _)| *time);
        for (time, step) in self.steps {
            world.run_for((epoch + time).saturating_sub(world.now()));
            step(world);
        }
        world.run_for(RECOVERY);
        world.settle();
        // Gaps are combined into one a second.
        world.run_for(secs(2));
        self.final_checks.into_iter().for_each(|it| it(world));
        with_state(|violations: &mut Violations| violations.clone())
    }
}

/// Records a violation unless the condition holds. The run continues, so that it finds them all.
pub(super) fn check(holds: bool, rule: &'static str, detail: impl FnOnce() -> String) {
    if !holds {
        with_state(|all: &mut Violations| all.entry(rule).or_insert_with(|| (0, detail())).0 += 1);
    }
}
