//! Pub/sub between nodes.

use std::time::Duration;

use headcount::Presence;
use headcount::pubsub::Subscription;
use headcount_simulations::{Simulation, World, seeds};

use crate::inspect::{TIMEOUT, drain_messages, secs};

const MESSAGES: usize = 500;

fn publish(world: &mut World, name: &'static str) {
    world.on(name, async move |presence| {
        for n in 0..MESSAGES {
            assert_eq!(
                presence
                    .publish("chat", format!("{name} {n}"))
                    .await
                    .unwrap(),
                2,
                "two subscribe"
            );
        }
    });
}

/// Receives messages until no more arrive.
fn receive_all(world: &mut World, subscription: &mut Subscription, expected: usize) -> Vec<String> {
    let mut messages = Vec::new();
    let received = &mut messages;
    world.until("the messages have come", TIMEOUT, |_| {
        received.extend(drain_messages(subscription));
        received.len() >= expected
    });
    world.run_for(secs(2));
    messages.extend(drain_messages(subscription));
    messages
}

#[test]
fn a_message_published_after_subscribing_is_received_once_and_in_order() {
    for seed in seeds(0..2) {
        Simulation::of(["a", "b", "c"]).seed(seed).run(|world| {
            world.start_all();
            world.settle();
            let mut chat = world.on("a", async |presence| {
                presence.subscribe("chat").await.unwrap()
            });
            // Publishing follows at once: the subscription has waited for every live peer.
            let mut all = world.on("c", async |presence| {
                presence.psubscribe("ch*").await.unwrap()
            });
            publish(world, "b");
            publish(world, "c");
            for subscription in [&mut chat, &mut all] {
                let messages = receive_all(world, subscription, 2 * MESSAGES);
                assert_eq!(messages.len(), 2 * MESSAGES, "none twice");
                for publisher in ["b", "c"] {
                    let from: Vec<&String> = messages
                        .iter()
                        .filter(|message| message.starts_with(publisher))
                        .collect();
                    let expected: Vec<String> =
                        (0..MESSAGES).map(|n| format!("{publisher} {n}")).collect();
                    assert_eq!(
                        from,
                        expected.iter().collect::<Vec<_>>(),
                        "in {publisher}'s order"
                    );
                }
            }
        });
    }
}

#[test]
fn an_ended_subscription_is_forgotten_everywhere() {
    for seed in seeds(0..2) {
        Simulation::of(["a", "b"]).seed(seed).run(|world| {
            world.start_all();
            world.settle();
            let chat = world.on("a", async |presence| {
                presence.subscribe("chat").await.unwrap()
            });
            let channels = |world: &World| {
                world.read("b", async |presence| {
                    presence.channels(None).await.unwrap().len()
                })
            };
            assert_eq!(channels(world), 1, "b has confirmed it");
            drop(chat);
            world.until("b knows that nobody listens", TIMEOUT, |world| {
                channels(world) == 0
            });
            assert_eq!(
                world.on("b", async |presence| presence
                    .publish("chat", "anybody?")
                    .await
                    .unwrap()),
                0
            );
        });
    }
}

#[test]
fn subscriptions_of_a_node_that_comes_back_from_a_partition_are_known_again() {
    for seed in seeds(0..2) {
        Simulation::of(["a", "b"]).seed(seed).run(|world| {
            world.start_all();
            world.settle();
            let mut chat = world.on("a", async |presence| {
                presence.subscribe("chat").await.unwrap()
            });
            world.settle();
            world.partition(&["a"], &["b"]);
            world.run_for(Duration::from_secs(10));
            world.heal();
            world.settle();
            world.until("b knows a's subscription", TIMEOUT, |world| {
                !world
                    .read("b", async |presence| presence.channels(None).await.unwrap())
                    .is_empty()
            });
            world.on("b", async |presence| {
                presence.publish("chat", "welcome back").await.unwrap()
            });
            assert_eq!(receive_all(world, &mut chat, 1), ["welcome back"]);
        });
    }
}

/// Subscribes on a node. Also returns how long that took.
fn subscribe(world: &mut World, name: &str, topic: &'static str) -> (Subscription, Duration) {
    world.on(name, async move |presence| {
        let started_at = tokio::time::Instant::now();
        let subscription = presence.subscribe(topic).await.unwrap();
        (subscription, started_at.elapsed())
    })
}

#[test]
fn messages_survive_an_outage_of_30_seconds() {
    let outages: [fn(&mut World); 4] = [
        |world| world.pause("a"),
        |world| world.partition(&["a"], &["b"]),
        |world| world.cut("a", "b"),
        |world| world.cut("b", "a"),
    ];
    for seed in seeds(0..2) {
        for (index, begin) in outages.into_iter().enumerate() {
            Simulation::of(["a", "b"]).seed(seed).run(|world| {
                world.start_all();
                world.settle();
                let (mut chat, _) = subscribe(world, "a", "chat");
                begin(world);
                let expected: Vec<String> = (0..60).map(|n| n.to_string()).collect();
                for message in expected.clone() {
                    let publish =
                        async |it: headcount::ClusterPresence| it.publish("chat", message).await;
                    assert_eq!(world.read("b", publish), Ok(1), "outage {index}");
                    world.run_for(secs(1) / 2);
                }
                if index == 0 {
                    world.resume("a");
                }
                world.heal();
                assert_eq!(
                    receive_all(world, &mut chat, 60),
                    expected,
                    "outage {index}"
                );
            });
        }
    }
}

/// A known limit: such a node looks crashed.
#[test]
fn nothing_is_held_for_a_node_behind_a_rejecting_firewall_and_both_ends_learn_that() {
    Simulation::of(["a", "b"]).run(|world| {
        world.start_all();
        world.settle();
        let (mut chat, _) = subscribe(world, "a", "chat");
        let publish = |world: &World, message: &'static str| {
            world.read("b", async |it| it.publish("chat", message).await)
        };
        world.reject("b", "a");
        world.run_for(secs(1));
        assert_eq!(publish(world, "lost"), Ok(0));
        world.heal();
        world.settle();
        assert_eq!(publish(world, "next"), Ok(1));
        assert_eq!(
            receive_all(world, &mut chat, 2),
            ["Gap { missed: Some(1) }", "next"]
        );
    });
}

#[test]
fn a_burst_of_20_000_messages_reaches_subscribers_that_read_afterwards() {
    Simulation::of(["a", "b"]).run(|world| {
        world.start_all();
        world.settle();
        let subscriptions = ["a", "b"].map(|name| subscribe(world, name, "chat").0);
        world.on("a", async |presence| {
            for n in 0..20_000 {
                presence.publish("chat", n).await.unwrap();
            }
        });
        world.run_for(secs(2));
        let expected: Vec<String> = (0..20_000).map(|n| n.to_string()).collect();
        for mut subscription in subscriptions {
            assert_eq!(drain_messages(&mut subscription), expected);
        }
    });
}

#[test]
fn a_paused_node_delays_only_the_first_new_topic_and_leaves_it_a_gap() {
    Simulation::of(["a", "b"]).run(|world| {
        world.start_all();
        world.settle();
        let _first = subscribe(world, "a", "old");
        world.pause("b");
        let mut subscribed = ["old", "new", "new", "next"].map(|it| subscribe(world, "a", it));
        let waits = subscribed.each_ref().map(|(_, wait)| wait.as_millis());
        assert!(matches!(waits, [0, 400..=500, 0, 0]), "{waits:?}");
        world.resume("b");
        world.run_for(secs(2));
        let gaps = subscribed
            .each_mut()
            .map(|(it, _)| drain_messages(it).len());
        assert_eq!(gaps, [0, 1, 1, 1]);
    });
}

#[test]
fn with_a_raised_limit_a_subscription_waits_for_a_slow_node_that_keeps_sending() {
    let simulation = Simulation::of(["a", "b"]).configure(|it| it.limits.subscribe_wait = secs(3));
    simulation.run(|world| {
        world.start_all();
        world.settle();
        world.slow_link("a", "b", secs(1)..secs(1) * 11 / 10);
        let (mut chat, wait) = subscribe(world, "a", "chat");
        assert!(wait >= secs(1), "{wait:?}");
        world.on("b", async |it| it.publish("chat", "first").await.unwrap());
        assert_eq!(receive_all(world, &mut chat, 1), ["first"]);
    });
}

#[test]
fn messages_keep_their_order_behind_their_writes_whichever_thread_sends_them() {
    // Who sends how many depends on the draws, so further runs follow until both have had a share.
    let sent_by_callers = |seed| (100..600).contains(&check_order_of_sends(seed));
    assert!((1..10).any(sent_by_callers), "one thread sends nearly all");
}

/// Returns how many frames the publisher's own thread has sent.
#[allow(clippy::disallowed_methods)] // in a world, `rand` follows the seed
fn check_order_of_sends(seed: u64) -> u64 {
    use rand::RngExt as _;

    Simulation::new(seed).nodes(2).run_twice(|world| {
        world.start_all();
        let reader = world.on("n1", async |presence| {
            let mut numbers = presence.subscribe("numbers").await.unwrap();
            [tokio::task::spawn_local(async move {
                for number in 0..600_u32 {
                    let Some(headcount::Event::Message { payload, .. }) = numbers.recv().await
                    else {
                        panic!("a gap")
                    };
                    assert_eq!(payload[..4], number.to_le_bytes());
                    assert!(presence.sismember("written", number / 3).await.unwrap());
                }
            })]
        });
        world.on("n0", async |presence| {
            for number in 0..600_u32 {
                if number % 3 == 0 {
                    presence.sadd("written", number / 3).await.unwrap();
                }
                let length = if rand::rng().random_ratio(1, 50) {
                    100_000
                } else {
                    1
                };
                presence
                    .publish("numbers", number.to_le_bytes().repeat(length))
                    .await
                    .unwrap();
                if rand::random() {
                    tokio::time::sleep(secs(1) / 500).await;
                }
            }
        });
        world.until("all have come", secs(10), |_| reader[0].is_finished());
        world.run_for(secs(3));
        world.node("n0").stats().cluster.frames_out_by_callers
    })
}
