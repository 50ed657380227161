//! The script of a run.

use std::time::Duration;

use headcount::Presence as _;
use headcount_simulations::World;

use super::bounds::ms;
use super::case::{Case, name};
use super::host::{ledger, spawn_on};
use super::report::Report;
use super::{everyone, keys, messages, players, saves};
use crate::inspect::{TIMEOUT, secs};

/// When the fault begins, when it ends, and when the rounds end.
pub(super) const FAULT: Duration = ms(1_000);
pub(super) const HEAL: Duration = ms(21_000);
const END: Duration = ms(29_000);

const ROUND_INTERVAL: Duration = ms(100);

/// The calls that need the sick node have no tight bound, and start only in one of this many rounds.
const SPARSE_ROUNDS: usize = 9;

#[derive(Clone, Copy)]
pub(super) struct Round {
    pub(super) case: Case,
    pub(super) number: usize,
}

impl Round {
    pub(super) fn all(case: Case) -> impl Iterator<Item = Self> {
        (0..(END.as_millis() / ROUND_INTERVAL.as_millis()) as usize)
            .map(move |number| Self { case, number })
    }

    pub(super) fn time(self) -> Duration {
        ROUND_INTERVAL * self.number as u32
    }

    pub(super) fn caller(self) -> usize {
        self.case.healthy(self.number)
    }

    /// Another healthy node.
    pub(super) fn neighbour(self) -> usize {
        self.case.healthy(self.number + 1)
    }

    fn has_calls(self) -> bool {
        let is_near = |event: Duration| self.time().abs_diff(event) <= ms(500);
        !self.case.is_light || is_near(FAULT) || is_near(HEAL) || self.number.is_multiple_of(3)
    }

    pub(super) fn calls_sick_node(self) -> bool {
        self.number.is_multiple_of(SPARSE_ROUNDS)
    }

    /// A name that no other round uses.
    pub(super) fn name(self, prefix: &str) -> String {
        format!("{prefix}-{}", self.number)
    }
}

pub(super) fn play(world: &mut World, case: Case) -> Report {
    case.start(world);
    world.until("all servers run", TIMEOUT, |_| {
        ledger(|it| it.hosts.len()) == case.nodes
    });
    saves::prepare(world, case);
    keys::hold_locks(case);
    let mut residents = players::Residents::new(world, case);
    world.run_for(secs(2) + case.offset);
    let leader = world.node("n0").leader();
    ledger(|it| {
        it.epoch = world.now();
        it.report.has_sick_leader = leader.is_some_and(|it| it.as_str() == name(case.sick));
    });

    for round in Round::all(case) {
        if round.time() == FAULT {
            case.inject(world);
        } else if round.time() == HEAL {
            case.heal(world);
        }
        if (FAULT..HEAL).contains(&round.time()) {
            write_load(round);
        }
        if round.has_calls() {
            messages::start(round);
            players::start(round);
            keys::start(round);
        }
        residents.observe(world, round);
        if round.calls_sick_node() {
            residents.disturb(round);
            everyone::start(round);
            saves::start(round);
        }
        world.run_for(ROUND_INTERVAL);
    }

    let deadline = world.now() + secs(20);
    while world.now() < deadline && ledger(|it| it.report.calls.iter().any(|it| it.ended.is_none()))
    {
        world.run_for(secs(1));
    }
    world.settle();
    world.run_for(secs(1));
    messages::check(case);
    players::check_logins();
    residents.check_all_listed(world);
    let mut report = ledger(|it| it.report.clone());
    report.judge_calls(case);
    // This crashes a node, after which the other properties do not hold.
    if let Err(detail) = saves::check(world, case) {
        report.add_violation("a confirmed save is lost", END, detail);
    }
    report
}

fn write_load(round: Round) {
    spawn_on(round.caller(), async move |host| {
        let value = vec![round.number as u8; round.case.fault.load_bytes()];
        host.node
            .presence()
            .set(name(host.index), value)
            .await
            .unwrap();
    });
}
