//! The timers of the Redis port: idle clients, silent owners, and the wait of `SUBSCRIBE` for peers.

use std::time::Duration;

use headcount::{Config, Node};
use headcount_simulations::{Simulation, World, seeds};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::{Instant, sleep};

use super::connection::{Connection, call};

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Runs a scenario on nodes that are linked and have a Redis port.
fn with_nodes(count: usize, change: fn(&mut Config), scenario: fn(&mut World)) {
    for seed in seeds(0..1) {
        let simulation = Simulation::new(seed).nodes(count).configure(|config| {
            config.resp.listen = Some("127.0.0.1:6379".to_owned());
            config.resp.mode = headcount::config::RespMode::Local;
            change(config);
        });
        simulation.run(|world| {
            world.start_all();
            world.settle();
            scenario(world);
        });
    }
}

async fn until_reply(node: &Node, command: &str, is_expected: fn(&[String]) -> bool) {
    while !is_expected(&Connection::to(node).call(command).await.unwrap()) {
        sleep(POLL_INTERVAL).await;
    }
}

#[test]
fn only_a_connection_that_owns_entries_must_keep_sending() {
    let change = |config: &mut Config| {
        config.client_grace = Duration::ZERO;
        config.resp.liveness_timeout = Duration::from_millis(500);
    };
    with_nodes(1, change, |world| {
        let node = world.node("n0");
        world.on("n0", async move |_| {
            let [mut finished, mut silent, mut blocked] = [(); 3].map(|()| Connection::to(&node));
            let visit = ["TRACK room bob here", "UNTRACK room bob"];
            assert_eq!(finished.pipeline(&visit).await, ["1", "1"]);
            assert_eq!(silent.call("OWNED SADD free s1").await.unwrap(), ["1"]);
            blocked.send("OWNED SADD free s2").await;
            blocked.send("BLPOP jobs 0").await;
            assert_eq!(blocked.receive().await.unwrap(), ["1"]);
            assert_eq!(silent.receive().await.unwrap_err(), "closed");
            assert_eq!(blocked.receive().await.unwrap_err(), "closed");
            until_reply(&node, "SCARD free", |it| it == ["0"]).await;
            assert_eq!(finished.call("PING").await.unwrap(), ["PONG"]);

            let mut pinging = Connection::to(&node);
            assert_eq!(pinging.call("OWNED SADD free s3").await.unwrap(), ["1"]);
            for _ in 0..20 {
                sleep(POLL_INTERVAL).await;
                assert_eq!(pinging.call("PING").await.unwrap(), ["PONG"]);
            }
        });
    });
}

#[test]
fn an_idle_client_is_disconnected_unless_it_is_subscribed_or_blocked() {
    const IDLE_TIMEOUT: Duration = Duration::from_secs(2);
    let change = |config: &mut Config| config.resp.idle_timeout = IDLE_TIMEOUT;
    with_nodes(1, change, |world| {
        let node = world.node("n0");
        world.on("n0", async move |_| {
            let [mut subscriber, mut popper] = [(); 2].map(|()| Connection::to(&node));
            subscriber.call("SUBSCRIBE news").await.unwrap();
            popper.send("BLPOP jobs 0").await;
            until_reply(&node, "INFO clients", |it| {
                it[0].contains("blocked_clients:1\r")
            })
            .await;
            // The others' timeouts would end clearly before this client's.
            sleep(POLL_INTERVAL).await;

            let connected_at = Instant::now();
            let mut idle = node.connect_simulated_resp().unwrap();
            idle.write_all(b"GET half").await.unwrap();
            assert_eq!(idle.read_to_end(&mut Vec::new()).await.unwrap(), 0);
            assert!(connected_at.elapsed() >= IDLE_TIMEOUT);

            let writes = ["PUBLISH news x", "RPUSH jobs y"];
            assert_eq!(Connection::to(&node).pipeline(&writes).await, ["1", "1"]);
            assert_eq!(
                subscriber.receive().await.unwrap(),
                ["message", "news", "x"]
            );
            assert_eq!(popper.receive().await.unwrap(), ["jobs", "y"]);
        });
    });
}

#[test]
fn a_confirmed_subscription_is_counted_and_reached_from_every_node() {
    let change = |_: &mut Config| ();
    with_nodes(3, change, |world| {
        let mut subscriber = Connection::open(world, "n0");
        for n in 0..50 {
            let channel = format!("reply:{n}");
            let subscribe = format!("SUBSCRIBE {channel}");
            subscriber = world.on("n0", async move |_| {
                subscriber.call(&subscribe).await.unwrap();
                subscriber
            });
            let count = call(world, "n1", &format!("PUBSUB NUMSUB {channel}"));
            assert_eq!(count.unwrap(), [channel.as_str(), "1"]);
            let reached = call(world, "n2", &format!("PUBLISH {channel} x"));
            assert_eq!(reached.unwrap(), ["1"]);
            subscriber = world.on("n0", async move |_| {
                let message = subscriber.receive().await.unwrap();
                assert_eq!(message, ["message", channel.as_str(), "x"]);
                subscriber
            });
        }
        drop(subscriber);
        let node = world.node("n1");
        world.on("n1", async move |_| {
            until_reply(&node, "PUBSUB CHANNELS", <[String]>::is_empty).await;
        });
    });
}
