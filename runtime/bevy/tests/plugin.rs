//! Apps with real nodes on loopback.

#![allow(clippy::unwrap_used)] // The helpers are test code too.

use bevy_app::{App, AppExit, Last, Update};
use bevy_ecs::prelude::*;
use cluster_harness::wait;
use headcount::membership::GoneReason;
use headcount::{Config, Error, Lock, Node, Presence, call};
use headcount_bevy::{
    CallFinished, Headcount, HeadcountPlugin, MemberChanged, Output, Pending, PlayerJoined,
    PlayerLeft, PlayerUpdated, TopicGap, TopicMessage, TrackedPlayer,
};

const QUEUE: usize = 20_000;

fn start(name: &str, seed: Option<&App>) -> App {
    let mut config = Config::default();
    config.name = Some(name.to_owned());
    config.limits.subscriber_queue = QUEUE;
    let seed = seed.map(|app| headcount(app).node().me().addr.to_string());
    let builder = Node::builder(name).config(config).listen("127.0.0.1:0");
    let mut app = App::new();
    app.add_plugins(HeadcountPlugin::start(builder.seeds(seed)).unwrap());
    app
}

fn headcount(app: &App) -> &Headcount {
    app.world().resource()
}

fn spawn<C: Component>(app: &mut App, make: impl FnOnce(&Headcount) -> C) -> Entity {
    let component = make(headcount(app));
    app.world_mut().spawn(component).id()
}

fn drain<M: Message>(app: &mut App) -> Vec<M> {
    app.world_mut()
        .resource_mut::<Messages<M>>()
        .drain()
        .collect()
}

/// Runs frames until one has such messages, and returns the last.
fn next<M: Message>(app: &mut App) -> M {
    let mut last = None;
    wait::blocking_until(std::any::type_name::<M>(), || {
        app.update();
        last = drain(app).pop();
        last.is_some()
    });
    last.unwrap()
}

fn lock(headcount: &Headcount) -> Pending {
    Pending::new(call!(headcount.node().lock("boss")))
}

#[test]
fn a_player_is_present_while_its_entity_exists() {
    let mut a = start("a", None);
    let mut b = start("b", Some(&a));
    let watcher = spawn(&mut a, |it| it.watch_presences("lobby").unwrap());
    let alice = spawn(&mut b, |it| it.track("lobby", "alice", "here").unwrap());
    let joined = next::<PlayerJoined>(&mut a);
    assert_eq!(joined.watcher, watcher);
    assert_eq!(
        [joined.topic, joined.key, joined.meta],
        ["lobby", "alice", "here"]
    );

    let tracked = b.world().get::<TrackedPlayer>(alice).unwrap();
    tracked.0.set_meta("away").unwrap();
    assert_eq!(next::<PlayerUpdated>(&mut a).meta, "away");
    b.world_mut().despawn(alice);
    assert_eq!(next::<PlayerLeft>(&mut a).key, "alice");
}

#[test]
fn a_crashed_peer_loses_its_lock_and_its_app_exits() {
    let mut a = start("a", None);
    let mut b = start("b", Some(&a));
    spawn(&mut b, lock);
    assert!(next::<CallFinished>(&mut b).error.is_none());
    let cancelled = spawn(&mut a, lock);
    a.update();
    let waiter = spawn(&mut a, lock);
    a.world_mut().despawn(cancelled);

    headcount(&b).node().clone().kill();
    assert!(next::<AppExit>(&mut b).is_error());
    assert_eq!(next::<CallFinished>(&mut a).entity, waiter);
    assert!(a.world().get::<Output<Lock>>(waiter).unwrap().0.is_held());
    assert!(a.world().get::<Pending>(waiter).is_none());
}

#[test]
fn a_result_is_visible_in_the_update_that_receives_its_message() {
    let mut app = start("a", None);
    spawn(&mut app, lock);
    let check = |mut calls: MessageReader<CallFinished>, locks: Query<&Output<Lock>>| {
        assert_eq!(calls.read().count(), locks.count());
    };
    app.add_systems(Update, check);
    assert!(next::<CallFinished>(&mut app).error.is_none());
}

#[test]
fn a_failed_call_reports_its_error() {
    let mut app = start("a", None);
    headcount(&app).set("jobs", "not a list").unwrap();
    spawn(&mut app, |it| {
        Pending::new(call!(it.presence().lpop("jobs")))
    });
    let error = next::<CallFinished>(&mut app).error.unwrap();
    assert!(matches!(
        error.downcast_ref(),
        Some(Error::WrongType { .. })
    ));
}

#[test]
fn a_flood_is_spread_over_frames_and_its_overflow_is_reported() {
    let mut app = start("a", None);
    spawn(&mut app, |it| it.subscribe("chat").unwrap());
    for n in 0..=QUEUE {
        headcount(&app).publish("chat", n).unwrap();
    }
    assert_eq!(next::<TopicGap>(&mut app).missed, Some(1));
    let first = drain::<TopicMessage>(&mut app).len();
    app.update();
    assert!(first < QUEUE);
    assert_eq!(first + drain::<TopicMessage>(&mut app).len(), QUEUE);
}

#[test]
fn the_node_leaves_gracefully_on_an_exit_in_the_last_schedule() {
    let mut a = start("a", None);
    let mut b = start("b", Some(&a));
    b.add_systems(Last, |mut exit: MessageWriter<AppExit>| {
        exit.write(AppExit::Success);
    });
    assert_eq!(b.run(), AppExit::Success);
    let reason = (0..10).find_map(|_| next::<MemberChanged>(&mut a).0.reason);
    assert_eq!(reason, Some(GoneReason::Left));
}

#[test]
fn the_app_exits_with_an_error_if_its_node_takes_the_data_with_it() {
    let mut config = Config::default();
    config.advertise = Some("127.0.0.1".to_owned());
    config.keys = vec![headcount::config::ClusterKey::generate()];
    let builder = headcount::NodeBuilder::from(config).listen("0.0.0.0:0");
    let mut app = App::new();
    app.add_plugins(HeadcountPlugin::start(builder).unwrap());
    headcount(&app).set("gold", "7").unwrap();
    app.add_systems(Last, |mut exit: MessageWriter<AppExit>| {
        exit.write(AppExit::Success);
    });
    assert!(app.run().is_error());
}
