//! Messages and leaves before a node is ready, and subscriptions that do not wait.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::LocalBoxFuture;
use headcount::pubsub::Subscription;
use headcount::{ClusterPresence, Presence as _, SocketEvent};
use headcount_simulations::{Simulation, World, seeds};
use tempfile::NamedTempFile;
use tracing::subscriber::DefaultGuard;
use tracing_subscriber::util::SubscriberInitExt as _;

use crate::inspect::{TIMEOUT, drain_messages, secs, value};

const EARLY_LEAVE: &str = "is leaving before it has joined its cluster";

/// Starts `a` and `b`, and then `job`, which is cut off from them and so cannot become ready.
pub(super) fn with_job(simulation: Simulation, test: impl FnOnce(&mut World) + Send) {
    simulation.run(|world| {
        world.boot("a");
        world.boot("b");
        world.until("they are ready", TIMEOUT, |it| {
            it.is_ready("a") && it.is_ready("b")
        });
        publish(world, "a", "long before");
        world.partition(&["job"], &["a", "b"]);
        world.boot("job");
        world.until("the job runs", TIMEOUT, |it| it.running().contains(&"job"));
        world.run_for(secs(1));
        assert!(!world.is_ready("job"));
        test(world);
    });
}

pub(super) fn simulation(seed: u64) -> Simulation {
    Simulation::of(["a", "b", "job"])
        .seed(seed)
        .configure(|config| config.join_timeout = TIMEOUT)
}

pub(super) fn subscribe(world: &mut World, node: &str) -> Subscription {
    world.on(node, async |it| it.subscribe("news").await.unwrap())
}

pub(super) fn publish(world: &World, node: &str, message: impl std::fmt::Display + Copy) {
    let presence = world.node(node).immediate();
    presence.publish("news", message.to_string()).unwrap();
}

/// Gives a call on the job its first poll, which must not complete it.
pub(super) fn begin<T: 'static>(
    world: &mut World,
    call: impl AsyncFnOnce(ClusterPresence) -> T + 'static,
) -> LocalBoxFuture<'static, T> {
    world
        .on("job", async move |presence| {
            let mut call = async move { call(presence).await }.boxed_local();
            assert!((&mut call).now_or_never().is_none(), "it has not waited");
            (call,)
        })
        .0
}

pub(super) struct Log(NamedTempFile, #[allow(dead_code)] DefaultGuard);

impl Log {
    pub(super) fn start() -> Self {
        let file = NamedTempFile::new().unwrap();
        let log = tracing_subscriber::fmt().with_writer(Arc::new(file.reopen().unwrap()));
        Self(file, log.finish().set_default())
    }

    pub(super) fn count(&self, text: &str) -> usize {
        std::fs::read_to_string(&self.0)
            .unwrap()
            .matches(text)
            .count()
    }
}

#[test]
fn messages_from_before_and_during_the_join_arrive_once_and_in_order() {
    for seed in seeds(0..2) {
        with_job(simulation(seed), |world| {
            let mut subscriptions = ["a", "b", "job"].map(|node| subscribe(world, node));
            publish(world, "job", 0);
            assert_eq!(drain_messages(&mut subscriptions[2]), ["0"]);
            world.heal();
            let mut sent = vec!["0".to_owned()];
            while !world.is_ready("job") {
                publish(world, "job", sent.len());
                sent.push(sent.len().to_string());
                world.step();
            }
            world.run_for(secs(2));
            let received = subscriptions.each_mut().map(drain_messages);
            assert_eq!(received, [&sent[..], &sent, &sent[1..]]);
        });
    }
}

#[test]
fn a_job_that_leaves_before_it_is_ready_delivers_its_messages_packets_and_writes() {
    with_job(simulation(0), |world| {
        let (mut news, log) = (subscribe(world, "a"), Log::start());
        let [here, there] = ["job", "b"].map(|name| {
            let node = world.node(name);
            world.on(name, async move |_| node.rooms("/").await.unwrap())
        });
        let mut socket = world.on("b", async move |_| there.connect("ann", "").await.unwrap());
        publish(world, "job", "hello");
        world.on("job", async move |_| {
            here.to("ann").broadcast("packet").await.unwrap();
        });
        let written = begin(world, async |it| it.set("motd", "hello").await);
        world.heal();
        world.leave("job");
        assert_eq!(drain_messages(&mut news), ["hello"]);
        assert_eq!(world.on("a", async |_| written.await), Ok(()));
        assert_eq!(value(world, "a", "motd").unwrap(), "hello");
        let event = socket.recv().now_or_never().flatten();
        assert!(matches!(event, Some(SocketEvent::Packet(it)) if it.payload == "packet"));
        assert_eq!(log.count(EARLY_LEAVE), 0);
    });
}

#[test]
fn a_leave_that_cannot_deliver_them_warns_within_its_ten_seconds() {
    for has_published in [true, false] {
        with_job(simulation(0), |world| {
            let (log, began_at) = (Log::start(), world.now());
            if has_published {
                publish(world, "job", "hello");
            }
            world.leave("job");
            assert_eq!(log.count(EARLY_LEAVE), usize::from(has_published));
            assert!(world.now().abs_diff(began_at) < secs(if has_published { 10 } else { 3 }));
        });
    }
}

#[test]
fn messages_beyond_the_limit_are_counted_and_become_a_gap() {
    let limited = simulation(0).configure(|config| config.limits.peer_queue_bytes = 1 << 20);
    with_job(limited, |world| {
        let mut news = subscribe(world, "a");
        let large = "x".repeat(300 << 10);
        for message in [&large, &large, &large, &large, "small"] {
            publish(world, "job", message);
        }
        assert_eq!(world.node("job").stats().presence.messages_dropped, 2);
        world.heal();
        world.settle();
        world.run_for(secs(2));
        let (messages, gaps): (Vec<_>, Vec<_>) =
            (drain_messages(&mut news).into_iter()).partition(|it| *it == large);
        assert_eq!(messages.len(), 3);
        assert!(
            !gaps.is_empty() && gaps.iter().all(|it| it.contains("Gap")),
            "{gaps:?}"
        );
    });
}

#[test]
fn a_subscription_from_before_ready_gets_a_gap_only_if_it_has_missed_a_message() {
    for is_missed in [true, false] {
        with_job(simulation(0), |world| {
            let mut news = subscribe(world, "job");
            if is_missed {
                publish(world, "a", "missed");
            }
            world.heal();
            world.settle();
            world.run_for(secs(2));
            assert_eq!(!drain_messages(&mut news).is_empty(), is_missed);
        });
    }
}

#[test]
fn a_subscription_that_does_not_wait_gets_a_gap_only_if_it_may_have_missed_a_message() {
    let latency = Duration::from_millis(20);
    Simulation::of(["a", "b"])
        .latency(latency..2 * latency)
        .run(|world| {
            world.start_all();
            world.settle();
            let immediate = world.node("a").immediate();
            let mut subscriptions = ["news", "quiet"].map(|it| immediate.subscribe(it).unwrap());
            publish(world, "b", "missed");
            world.run_for(secs(2));
            let [news, quiet] = subscriptions.each_mut().map(drain_messages);
            assert!(
                matches!(&news[..], [gap] if gap.contains("Gap")),
                "{news:?}"
            );
            assert_eq!(quiet, [""; 0]);
        });
}
