//! The documented Bevy apps of release 0.1.9, frozen like those in `runtime/tests/released/`.

// What is frozen does not change for a new lint.
#![allow(warnings)]

use std::time::{Duration, Instant};

use bevy_app::{App, AppExit, Last, Update};
use bevy_ecs::prelude::*;
use headcount::membership::GoneReason;
use headcount::{Config, Error, Lock, Node, Presence, call};
use headcount_bevy::{
    CallFinished, Headcount, HeadcountPlugin, MemberChanged, Output, Pending, PlayerJoined,
    PlayerLeft, PlayerUpdated, TopicGap, TopicMessage, TrackedPlayer,
};

const QUEUE: usize = 2;
const TIMEOUT: Duration = Duration::from_secs(60);

fn start(name: &str, seed: Option<&App>) -> App {
    let mut config = Config::default();
    config.detection_time = Duration::from_secs(20);
    config.limits.home_wait = TIMEOUT;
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
    let deadline = Instant::now() + TIMEOUT;
    loop {
        app.update();
        if let Some(last) = drain(app).pop() {
            return last;
        }
        assert!(
            Instant::now() < deadline,
            "timed out waiting for {}",
            std::any::type_name::<M>()
        );
        std::thread::sleep(Duration::from_millis(10));
    }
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
fn an_overflow_is_reported() {
    let mut app = start("a", None);
    spawn(&mut app, |it| it.subscribe("chat").unwrap());
    for n in 0..=QUEUE {
        headcount(&app).publish("chat", n).unwrap();
    }
    assert_eq!(next::<TopicGap>(&mut app).missed, Some(1));
    assert_eq!(drain::<TopicMessage>(&mut app).len(), QUEUE);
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
fn a_lock_is_held_while_its_entity_exists() {
    let mut app = start("a", None);
    let holder = spawn(&mut app, lock);
    assert_eq!(next::<CallFinished>(&mut app).entity, holder);
    let waiter = spawn(&mut app, lock);
    app.world_mut().despawn(holder);
    assert_eq!(next::<CallFinished>(&mut app).entity, waiter);
    assert!(app.world().get::<Output<Lock>>(waiter).unwrap().0.is_held());
}

/// The manual's program, word for word.
mod manual {
    use bevy_app::{
        App, AppExit, ScheduleRunnerPlugin, Startup, TerminalCtrlCHandlerPlugin, Update,
    };
    use bevy_ecs::prelude::*;
    use headcount::{Lock, Node, call};
    use headcount_bevy::{Headcount, HeadcountPlugin, Output, Pending, PlayerJoined, TopicMessage};
    use std::time::Duration;

    fn main() -> Result<AppExit> {
        let node = Node::builder("game-1").listen("127.0.0.1:0"); // in a cluster, give all nodes the same .seeds([..])
        Ok(App::new()
            .add_plugins((
                ScheduleRunnerPlugin::run_loop(Duration::from_millis(16)),
                TerminalCtrlCHandlerPlugin,
            ))
            .add_plugins(HeadcountPlugin::start(node)?) // blocks until the node is ready
            .add_systems(Startup, enter)
            .add_systems(Update, (greet, spawn_boss, chat))
            .run())
    }

    fn enter(mut commands: Commands, headcount: Res<Headcount>) -> Result {
        commands.spawn((
            headcount.subscribe("chat")?,
            headcount.watch_presences("lobby")?,
        ));
        commands.spawn(headcount.track("lobby", "alice", "level 7")?);
        commands.spawn(Pending::new(call!(headcount.node().lock("boss"))));
        Ok(())
    }

    fn greet(mut joins: MessageReader<PlayerJoined>) {
        for join in joins.read() {
            println!("{} joined", String::from_utf8_lossy(&join.key));
        }
    }

    fn spawn_boss(headcount: Res<Headcount>, _lock: Single<(), Added<Output<Lock>>>) -> Result {
        headcount.publish("chat", "the boss is on game-1")?;
        Ok(())
    }

    fn chat(mut messages: MessageReader<TopicMessage>, mut exit: MessageWriter<AppExit>) {
        for message in messages.read() {
            println!("{}", String::from_utf8_lossy(&message.payload));
            exit.write(AppExit::Success); // ends this example
        }
    }

    #[test]
    fn still_runs() {
        assert_eq!(main().unwrap(), AppExit::Success);
    }
}
