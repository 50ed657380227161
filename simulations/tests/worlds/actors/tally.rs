//! A test actor with a counter and a timer, and the event log of all its instances.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use actix::prelude::*;
use futures::{FutureExt as _, StreamExt as _};
use headcount::actors::{ActorError, Actors, Calls, Here, Hosted, Update};
use headcount::{HomeRequires, Node, Watching as _};
use headcount_simulations::{Simulation, World};
use serde::{Deserialize, Serialize};
use tokio::task::JoinHandle;
use tokio::time::sleep;

use crate::reading::{LONG, secs};

pub(super) const NODES: [&str; 3] = ["n0", "n1", "n2"];

/// Restoring from a snapshot with this count panics.
pub(super) const POISON: u64 = 1 << 40;

thread_local! {
    /// Each world has a thread of its own.
    pub(super) static LOG: RefCell<Vec<Act>> = RefCell::default();
}

#[derive(Debug, Clone)]
pub(super) struct Act {
    pub(super) id: String,
    pub(super) run: (u64, String),
    pub(super) what: String,
}

pub(super) struct Tally {
    here: Here<Self>,
    count: u64,
}

/// The reply is the count.
#[derive(Debug, Clone, Message, Serialize, Deserialize)]
#[rtype(result = "u64")]
pub(super) enum Do {
    Read,
    Add(u64),
    /// Adds one, and logs this text.
    Mark(String),
    /// Adds one after this many milliseconds.
    Slowly(u64),
    /// Forwards a call along this chain of actors.
    Pass(Vec<String>),
    Award,
    Close,
    Panic,
    PanicLater,
    Stop,
}

impl Tally {
    fn log(&self, what: &str) {
        let run = (self.here.epoch(), self.here.node().to_string());
        LOG.with_borrow_mut(|log| log.push(Act { id: self.here.id().to_owned(), run, what: what.to_owned() }));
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
    }

    fn stopped(&mut self, _: &mut Context<Self>) {
        self.log("stopped");
    }
}

impl Hosted for Tally {
    type Saved = u64;
    type Event = String;

    fn calls(calls: &mut Calls<Self>) {
        calls.on::<Do>("do");
    }

    fn begin(here: Here<Self>, saved: Option<u64>) -> Self {
        assert!(saved != Some(POISON), "a poisoned save");
        Self { here, count: saved.unwrap_or(0) }
    }

    fn save(&self) -> u64 {
        self.log("save");
        self.count
    }

    fn joined(&mut self, player: &str, _: &mut Context<Self>) {
        self.here.emit(&format!("+{player}"));
    }

    fn left(&mut self, player: &str, _: &mut Context<Self>) {
        self.here.emit(&format!("-{player}"));
    }
}

impl Handler<Do> for Tally {
    type Result = AtomicResponse<Self, u64>;

    fn handle(&mut self, order: Do, ctx: &mut Context<Self>) -> Self::Result {
        let mut wait = async { 0 }.boxed_local();
        match order {
            Do::Read => {}
            Do::Add(amount) => _ = self.add(amount),
            Do::Mark(word) => {
                self.log(&format!("mark {word}"));
                self.add(1);
            }
            Do::Slowly(ms) => wait = sleep(Duration::from_millis(ms)).map(|()| 1).boxed_local(),
            Do::Pass(mut ids) => {
                let next = self.here.actors::<Self>("tally").timeout(secs(ids.len() as u64)).get(ids.remove(0));
                let order = if ids.is_empty() { Do::Add(100) } else { Do::Pass(ids) };
                wait = async move { next.ask(order).await.unwrap_or(1) }.boxed_local();
            }
            Do::Award => wait = self.here.award("wins", "ann", 3).map(|_| 0).boxed_local(),
            Do::Close => self.here.set_open(false),
            Do::Panic => {
                self.count += 1000;
                self.here.save();
                panic!("half-way");
            }
            Do::PanicLater => wait = async { panic!("later") }.boxed_local(),
            Do::Stop => ctx.stop(),
        }
        let add = |amount, tally: &mut Self, _: &mut _| if amount > 0 { tally.add(amount) } else { tally.count };
        AtomicResponse::new(Box::pin(wait.into_actor(self).map(add)))
    }
}

/// Three hosts.
pub(super) fn fleet(seed: u64, requires: HomeRequires) -> Simulation {
    let simulation = Simulation::new(seed).tick(Duration::from_millis(5));
    simulation.configure(|config| config.home_requires = requires).node(async |server| {
        let _hosting = tallies(server.node()).host().await?;
        std::future::pending().await
    })
}

pub(super) fn play(simulation: Simulation, story: impl FnOnce(&mut World) + Send) {
    simulation.run(|world| {
        world.start_all();
        world.run_for(secs(3));
        story(world);
    });
}

/// Runs a scenario with one seed and the default settings.
pub(super) fn story(story: impl FnOnce(&mut World) + Send) {
    play(fleet(1, HomeRequires::Any), story);
}

pub(super) fn tallies(node: &Node) -> Actors<Tally> {
    node.actors("tally")
}

pub(super) fn on<T: 'static>(world: &mut World, node: &str, call: impl AsyncFnOnce(Actors<Tally>) -> T + 'static) -> T {
    let tallies = tallies(&world.node(node));
    world.on(node, async move |_| call(tallies).await)
}

/// Spawns a task in a node's process.
pub(super) fn spawn<T: 'static>(
    world: &mut World,
    node: &str,
    task: impl AsyncFnOnce(Node) -> T + 'static,
) -> JoinHandle<T> {
    let handle = world.node(node);
    world.on(node, async move |_| (tokio::task::spawn_local(task(handle)),)).0
}

#[track_caller]
pub(super) fn outcome<T>(world: &mut World, task: JoinHandle<T>) -> T {
    world.until("a task ends", LONG, |_| task.is_finished());
    task.now_or_never().unwrap().unwrap()
}

pub(super) fn ask(world: &mut World, node: &str, id: &str, order: Do) -> Result<u64, ActorError> {
    let id = id.to_owned();
    on(world, node, async move |tallies| tallies.get(id).ask(order).await)
}

/// Creates an actor. Returns its host, and then the other nodes.
pub(super) fn create(world: &mut World, id: &str) -> [&'static str; 3] {
    let owned = id.to_owned();
    on(world, "n0", async move |tallies| tallies.create(owned).await.unwrap());
    host_first(world, "n0", id)
}

pub(super) fn host_first(world: &World, asked: &str, id: &str) -> [&'static str; 3] {
    let (host, mut nodes) = (tallies(&world.node(asked)).get(id).node().unwrap(), NODES);
    nodes.sort_by_key(|node| *node != host.as_str());
    nodes
}

/// Collects a stream's updates until it ends.
pub(super) async fn all(updates: impl Stream<Item = Update<String>>) -> Vec<String> {
    let word = |update| match update {
        Update::Event(word) | Update::Failed(word) => word,
        Update::Gap => "gap".to_owned(),
        Update::Closed => "closed".to_owned(),
    };
    updates.map(word).collect().await
}

pub(super) fn times(what: &str) -> usize {
    LOG.with_borrow(|log| log.iter().filter(|act| act.what == what).count())
}

#[track_caller]
pub(super) fn assert_one_run_at_a_time() {
    let mut latest = BTreeMap::new();
    for act in LOG.with_borrow(Clone::clone) {
        if let Some(before) = latest.insert(act.id.clone(), act.run.clone()) {
            assert!(before == act.run || before.0 < act.run.0, "{act:?} after {before:?}");
        }
    }
}

/// The nodes on which an actor is active during the next second.
pub(super) fn acting(world: &mut World, id: &str) -> BTreeSet<String> {
    let from = LOG.with_borrow(Vec::len);
    world.run_for(secs(1));
    LOG.with_borrow(|log| log[from..].iter().filter(|act| act.id == id).map(|act| act.run.1.clone()).collect())
}

/// The keys of all tallies.
pub(super) fn keys(world: &World, node: &str) -> Vec<String> {
    let rows = world.read(node, async |presence| presence.watch_prefix("headcount:").await.unwrap().current().unwrap());
    let keys = rows.iter().map(|row| String::from_utf8_lossy(&row.key).into_owned());
    keys.filter(|key| key.contains(":tally:")).collect()
}
