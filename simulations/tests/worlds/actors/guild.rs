//! A test actor with awaited and periodic saves and an alarm, which may sleep.

use std::cell::RefCell;
use std::time::Duration;

use actix::prelude::*;
use futures::FutureExt as _;
use futures::future::join_all;
use headcount::Node;
use headcount::actors::{ActorError, Actors, Calls, Here, Hosted};
use headcount_simulations::{Simulation, World};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::inspect::secs;

pub(super) const IDLE_TIMEOUT: Duration = Duration::from_secs(4);

/// How many guilds [`order_all`] calls.
pub(super) const GUILDS: usize = 8;

thread_local! {
    /// Each is `ID started`, `ID alarm` or `ID alarm done`.
    static EVENTS: RefCell<Vec<String>> = RefCell::default();
}

pub(crate) struct Guild<const SLEEPS: bool> {
    here: Here<Self>,
    state: State,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct State {
    pub(super) gold: u64,
    pub(super) alarms: u64,
    /// How long the alarm's handler waits before it counts.
    alarm_work: Duration,
    padding: String,
}

#[derive(Debug, Clone, Message, Serialize, Deserialize)]
#[rtype(result = "Result<State, String>")]
pub(crate) enum Order {
    Read,
    /// Replies with the epoch in place of the gold.
    ReadEpoch,
    Add(u64),
    AddAndWait(u64),
    AddUnsaved(u64),
    /// Adds gold, and awards a point to `ID GOLD` on the leaderboard `wins`.
    AddAndAward(u64),
    Pad(usize),
    /// With a delay, and the time that the handler takes.
    SetAlarm(Duration, Duration),
    CancelAlarm,
    Panic,
    Stop,
}

impl<const SLEEPS: bool> Guild<SLEEPS> {
    fn log(&self, event: &str) {
        EVENTS.with_borrow_mut(|events| events.push(format!("{} {event}", self.here.id())));
    }
}

impl<const SLEEPS: bool> Actor for Guild<SLEEPS> {
    type Context = Context<Self>;

    fn started(&mut self, _: &mut Context<Self>) {
        self.log("started");
    }
}

impl<const SLEEPS: bool> Hosted for Guild<SLEEPS> {
    type Saved = State;
    type Event = u64;

    const IDLE_TIMEOUT: Option<Duration> = if SLEEPS { Some(IDLE_TIMEOUT) } else { None };

    fn calls(calls: &mut Calls<Self>) {
        calls.on::<Order>("order");
    }

    fn begin(here: Here<Self>, saved: Option<State>) -> Self {
        let state = saved.unwrap_or_default();
        Self { here, state }
    }

    fn save(&self) -> State {
        self.state.clone()
    }

    fn alarm(&mut self, ctx: &mut Context<Self>) {
        self.log("alarm");
        // This snapshot must not count the alarm as delivered.
        self.here.save();
        let work = sleep(self.state.alarm_work).into_actor(self);
        ctx.wait(work.map(|(), guild, _| {
            guild.state.alarms += 1;
            guild.log("alarm done");
        }));
    }
}

impl<const SLEEPS: bool> Handler<Order> for Guild<SLEEPS> {
    type Result = ResponseFuture<Result<State, String>>;

    fn handle(&mut self, order: Order, ctx: &mut Context<Self>) -> Self::Result {
        let mut saved = async { Ok(()) }.boxed_local();
        let mut epoch = None;
        match order {
            Order::Read => {}
            Order::ReadEpoch => epoch = Some(self.here.epoch()),
            Order::Add(gold) => {
                self.state.gold += gold;
                self.here.emit(&self.state.gold);
                self.here.save();
            }
            Order::AddAndWait(gold) => {
                self.state.gold += gold;
                saved = self.here.save_and_wait().boxed_local();
            }
            Order::AddUnsaved(gold) => self.state.gold += gold,
            Order::AddAndAward(gold) => {
                self.state.gold += gold;
                let player = format!("{} {}", self.here.id(), self.state.gold);
                let award = self.here.award("wins", &player, 1);
                saved = async { Ok(award.await.map(drop)?) }.boxed_local();
            }
            Order::Pad(bytes) => {
                self.state.padding = "x".repeat(bytes);
                self.here.save();
            }
            Order::SetAlarm(delay, work) => {
                self.state.alarm_work = work;
                self.here.set_alarm(delay);
                assert!(self.here.time_to_alarm().is_some());
            }
            Order::CancelAlarm => self.here.cancel_alarm(),
            Order::Panic => panic!("as ordered"),
            Order::Stop => ctx.stop(),
        }
        let state = State {
            gold: epoch.unwrap_or(self.state.gold),
            padding: String::new(),
            ..self.state.clone()
        };
        Box::pin(async move { saved.await.map(|()| state).map_err(|it| it.to_string()) })
    }
}

pub(crate) fn guilds<const SLEEPS: bool>(node: &Node) -> Actors<Guild<SLEEPS>> {
    node.actors("guild")
}

/// All nodes are hosts.
pub(crate) fn cluster<const SLEEPS: bool>(seed: u64, nodes: usize) -> Simulation {
    Simulation::new(seed).nodes(nodes).node(async |server| {
        let _hosting = guilds::<SLEEPS>(server.node()).host().await?;
        std::future::pending().await
    })
}

pub(super) fn persistent(simulation: Simulation) -> Simulation {
    simulation.configure(|config| config.data_dir = Some("data".into()))
}

/// Callers need not know whether the hosts' type sleeps.
pub(super) fn try_order(
    world: &mut World,
    node: &str,
    id: &str,
    order: Order,
) -> Result<Result<State, String>, ActorError> {
    let guild = guilds::<false>(&world.node(node)).timeout(secs(12)).get(id);
    world.on(node, async move |_| match guild.ask(order.clone()).await {
        // The call went to a host whose crash was not known yet.
        Err(ActorError::Unknown { .. }) if matches!(order, Order::Read) => guild.ask(order).await,
        outcome => outcome,
    })
}

#[track_caller]
pub(super) fn order(world: &mut World, node: &str, id: &str, order: Order) -> State {
    try_order(world, node, id, order).unwrap().unwrap()
}

/// Pads the state. Returns whether that was saved, which it must be unless memory is full.
pub(super) fn pad(world: &mut World, node: &str, id: &str, bytes: usize) -> bool {
    match try_order(world, node, id, Order::Pad(bytes)) {
        Err(ActorError::Unknown { reason, .. }) if reason.contains("max_memory_bytes") => false,
        reply => reply.unwrap().is_ok(),
    }
}

/// Sends an order to each guild, which is created if necessary. Returns their gold.
pub(super) fn order_all(world: &mut World, node: &str, order: &Order) -> Vec<Result<u64, String>> {
    let (guilds, order) = (
        guilds::<false>(&world.node(node)).timeout(secs(8)),
        order.clone(),
    );
    world.on(node, async move |_| {
        let ask = async |id: usize| {
            let guild = guilds
                .create(id.to_string())
                .await
                .map_err(|it| it.to_string())?;
            Ok(guild
                .ask(order.clone())
                .await
                .map_err(|it| it.to_string())??
                .gold)
        };
        join_all((0..GUILDS).map(ask)).await
    })
}

#[track_caller]
pub(super) fn expect_gold(world: &mut World, node: &str, order: &Order, gold: u64) {
    assert_eq!(order_all(world, node, order), vec![Ok(gold); GUILDS]);
}

pub(crate) fn heal(world: &mut World) {
    world.heal();
    world.until("the sides have met", secs(90), |world| {
        let nodes = world.running();
        nodes
            .iter()
            .all(|it| world.node(it).linked().len() + 1 >= nodes.len())
    });
    world.run_for(secs(7));
}

/// Creates an actor through a node, and returns its host.
pub(super) fn create(world: &mut World, node: &str, id: &str) -> String {
    let (guilds, owned) = (guilds::<false>(&world.node(node)), id.to_owned());
    world.on(node, async move |_| guilds.create(owned).await.unwrap());
    host_of(world, node, id)
}

pub(super) fn host_of(world: &World, node: &str, id: &str) -> String {
    let guild = guilds::<false>(&world.node(node)).get(id);
    guild.node().unwrap().to_string()
}

pub(super) fn event_count(event: &str) -> usize {
    EVENTS.with_borrow(|events| events.iter().filter(|it| *it == event).count())
}

pub(super) fn running_nodes(world: &World) -> Vec<String> {
    world.running().into_iter().map(str::to_owned).collect()
}

/// A running node other than these.
pub(super) fn other_than(world: &World, excluded: &[&String]) -> String {
    let mut nodes = running_nodes(world).into_iter();
    nodes.find(|it| !excluded.contains(&it)).unwrap()
}
