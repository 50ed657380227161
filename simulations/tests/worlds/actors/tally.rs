//! A test actor with a counter and a timer, and the event log of all its instances.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use actix::prelude::*;
use futures::{FutureExt as _, StreamExt as _};
use headcount::actors::{ActorError, Actors, Calls, Here, Hosted, Update};
use headcount::{Node, Watching as _};
use headcount_simulations::{Simulation, World};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::inspect::secs;

pub(crate) const NODES: [&str; 3] = ["n0", "n1", "n2"];

/// Restoring from a snapshot with this count panics.
pub(super) const POISON: u64 = 1 << 40;

/// With this count, the timer panics.
pub(super) const TICK_POISON: u64 = 1 << 41;

thread_local! {
    /// Each world has a thread of its own.
    pub(super) static LOG: RefCell<Vec<LogEntry>> = RefCell::default();
}

#[derive(Debug, Clone)]
pub(crate) struct LogEntry {
    pub(crate) id: String,
    pub(super) instance: (u64, String),
    pub(super) event: String,
}

pub(crate) struct Tally {
    here: Here<Self>,
    count: u64,
}

/// The reply is the count.
#[derive(Debug, Clone, Message, Serialize, Deserialize)]
#[rtype(result = "u64")]
pub(crate) enum TallyCommand {
    Read,
    Add(u64),
    /// Adds one, and logs this text.
    Mark(String),
    /// Adds one after this many milliseconds.
    AddAfter(u64),
    /// Forwards a call along this chain of actors.
    Forward(Vec<String>),
    /// Emits this text to these players.
    Whisper(Vec<String>, String),
    Award,
    Close,
    Panic,
    PanicLater,
    Stop,
}

impl Tally {
    fn log(&self, event: &str) {
        let instance = (self.here.epoch(), self.here.node().to_string());
        LOG.with_borrow_mut(|log| {
            log.push(LogEntry {
                id: self.here.id().to_owned(),
                instance,
                event: event.to_owned(),
            });
        });
    }

    fn check_count(&self, ctx: &mut Context<Self>) {
        if self.count == TICK_POISON {
            ctx.run_later(secs(1) / 20, |_, _| panic!("a poisoned\ntick"));
        }
    }

    fn add(&mut self, amount: u64) -> u64 {
        self.count += amount;
        self.here.emit(&self.count.to_string());
        self.here.save();
        self.count
    }
}

impl Actor for Tally {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        self.log("started");
        if self.here.pool().is_none() {
            ctx.run_interval(secs(1) / 10, |tally, _| tally.log("tick"));
        }
        self.check_count(ctx);
    }

    fn stopped(&mut self, _: &mut Context<Self>) {
        self.log("stopped");
    }
}

impl Hosted for Tally {
    type Saved = u64;
    type Event = String;

    fn calls(calls: &mut Calls<Self>) {
        calls.on::<TallyCommand>("do");
    }

    fn begin(here: Here<Self>, saved: Option<u64>) -> Self {
        assert!(saved != Some(POISON), "a poisoned save");
        Self {
            here,
            count: saved.unwrap_or(0),
        }
    }

    fn save(&self) -> u64 {
        self.log("save");
        self.count
    }

    fn joined(&mut self, player: &str, _: &mut Context<Self>) {
        self.here.emit(&format!("+{player}"));
    }

    fn left(&mut self, player: &str, _: &mut Context<Self>) {
        assert!(player != "cursed", "`left` has a bug");
        self.here.emit(&format!("-{player}"));
    }
}

impl Handler<TallyCommand> for Tally {
    type Result = AtomicResponse<Self, u64>;

    fn handle(&mut self, command: TallyCommand, ctx: &mut Context<Self>) -> Self::Result {
        let mut wait = async { 0 }.boxed_local();
        match command {
            TallyCommand::Read => {}
            TallyCommand::Add(amount) => {
                self.add(amount);
                self.check_count(ctx);
            }
            TallyCommand::Whisper(players, text) => self.here.emit_to(players, &text),
            TallyCommand::Mark(text) => {
                self.log(&format!("mark {text}"));
                self.add(1);
            }
            TallyCommand::AddAfter(ms) => {
                wait = sleep(Duration::from_millis(ms)).map(|()| 1).boxed_local();
            }
            TallyCommand::Forward(mut ids) => {
                let next = self
                    .here
                    .actors::<Self>("tally")
                    .timeout(secs(ids.len() as u64))
                    .get(ids.remove(0));
                let command = if ids.is_empty() {
                    TallyCommand::Add(100)
                } else {
                    TallyCommand::Forward(ids)
                };
                wait = async move { next.ask(command).await.unwrap_or(1) }.boxed_local();
            }
            TallyCommand::Award => {
                wait = self.here.award("wins", "ann", 3).map(|_| 0).boxed_local();
            }
            TallyCommand::Close => self.here.set_open(false),
            TallyCommand::Panic => {
                self.count += 1000;
                self.here.save();
                panic!("half-way");
            }
            TallyCommand::PanicLater => wait = async { panic!("later") }.boxed_local(),
            TallyCommand::Stop => ctx.stop(),
        }
        let add = |amount, tally: &mut Self, _: &mut _| {
            if amount > 0 {
                tally.add(amount)
            } else {
                tally.count
            }
        };
        AtomicResponse::new(Box::pin(wait.into_actor(self).map(add)))
    }
}

/// Three hosts.
pub(crate) fn cluster(seed: u64) -> Simulation {
    Simulation::new(seed)
        .tick(Duration::from_millis(5))
        .node(async |server| {
            let _hosting = tallies(server.node()).host().await?;
            std::future::pending().await
        })
}

pub(crate) fn run_scenario(simulation: Simulation, scenario: impl FnOnce(&mut World) + Send) {
    simulation.expect_panics().run(|world| {
        world.start_all();
        world.run_for(secs(3));
        scenario(world);
    });
}

/// Runs a scenario with one seed and the default settings.
pub(crate) fn run_default(scenario: impl FnOnce(&mut World) + Send) {
    run_scenario(cluster(1), scenario);
}

pub(crate) fn tallies(node: &Node) -> Actors<Tally> {
    node.actors("tally")
}

pub(crate) fn on<T: 'static>(
    world: &mut World,
    node: &str,
    call: impl AsyncFnOnce(Actors<Tally>) -> T + 'static,
) -> T {
    let tallies = tallies(&world.node(node));
    world.on(node, async move |_| call(tallies).await)
}

pub(crate) fn ask(
    world: &mut World,
    node: &str,
    id: &str,
    command: TallyCommand,
) -> Result<u64, ActorError> {
    let id = id.to_owned();
    on(world, node, async move |tallies| {
        tallies.get(id).ask(command).await
    })
}

/// Creates an actor. Returns its host, and then the other nodes.
pub(super) fn create(world: &mut World, id: &str) -> [&'static str; 3] {
    let owned = id.to_owned();
    on(world, "n0", async move |tallies| {
        tallies.create(owned).await.unwrap()
    });
    host_first(world, "n0", id)
}

pub(crate) fn host_first(world: &World, observer: &str, id: &str) -> [&'static str; 3] {
    let (host, mut nodes) = (
        tallies(&world.node(observer)).get(id).node().unwrap(),
        NODES,
    );
    nodes.sort_by_key(|node| *node != host.as_str());
    nodes
}

/// Collects a stream's updates until it ends.
pub(crate) async fn collect_updates(updates: impl Stream<Item = Update<String>>) -> Vec<String> {
    let text = |update| match update {
        Update::Event(text) | Update::Failed(text) => text,
        Update::Gap => "gap".to_owned(),
        Update::Closed => "closed".to_owned(),
    };
    updates.map(text).collect().await
}

pub(super) fn log_count(event: &str) -> usize {
    LOG.with_borrow(|log| log.iter().filter(|entry| entry.event == event).count())
}

#[track_caller]
pub(super) fn assert_single_instance() {
    let mut latest = BTreeMap::new();
    for entry in LOG.with_borrow(Clone::clone) {
        if let Some(before) = latest.insert(entry.id.clone(), entry.instance.clone()) {
            assert!(
                before == entry.instance || before.0 < entry.instance.0,
                "{entry:?} after {before:?}"
            );
        }
    }
}

/// The nodes on which an actor is active during the next second.
pub(super) fn active_hosts(world: &mut World, id: &str) -> BTreeSet<String> {
    let from = LOG.with_borrow(Vec::len);
    world.run_for(secs(1));
    LOG.with_borrow(|log| {
        log[from..]
            .iter()
            .filter(|entry| entry.id == id)
            .map(|entry| entry.instance.1.clone())
            .collect()
    })
}

/// The keys of all tallies.
pub(crate) fn tally_keys(world: &World, node: &str) -> Vec<String> {
    let entries = world.read(node, async |presence| {
        presence
            .watch_prefix("headcount:")
            .await
            .unwrap()
            .current()
            .unwrap()
    });
    let keys = entries
        .iter()
        .map(|entry| String::from_utf8_lossy(&entry.key).into_owned());
    keys.filter(|key| key.contains(":tally:") && !key.starts_with("headcount:discarded:"))
        .collect()
}
