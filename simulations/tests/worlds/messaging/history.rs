//! Topic history under crashes, partitions and restarts.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use headcount::pubsub::{History, HistoryMessage};
use headcount::{Error, HistoryEvent, HomeRequires, MessageId};
use headcount_simulations::{Server, ServerResult, Simulation, World, seeds};
use parking_lot::Mutex;
use tokio::time::sleep;

use crate::inspect::secs;

const NODES: [&str; 3] = ["n0", "n1", "n2"];
const PUBLISH_INTERVAL: Duration = Duration::from_millis(100);

/// With `any`, a side without a leader elects its own after 30 s.
const UNTIL_BOTH_SIDES_LEAD: Duration = Duration::from_secs(38);

/// What the clients of all servers have seen. It outlives crashes.
#[derive(Default)]
struct Clients {
    is_publishing: bool,
    attempts: u64,
    /// Each acknowledged message, and the greatest id acknowledged before its call began.
    acknowledged: Vec<(MessageId, Bytes, Option<MessageId>)>,
    /// The messages of each server's subscriber, which resumes after a restart.
    received: BTreeMap<String, Vec<HistoryMessage>>,
    gaps: BTreeMap<String, usize>,
}

type SharedClients = Arc<Mutex<Clients>>;

fn chat(presence: &headcount::ClusterPresence) -> History {
    presence.history("chat").max_len(10_000)
}

async fn publish(chat: &History, clients: &SharedClients) -> ServerResult {
    loop {
        sleep(PUBLISH_INTERVAL).await;
        let (payload, earlier) = {
            let mut clients = clients.lock();
            if !clients.is_publishing {
                continue;
            }
            clients.attempts += 1;
            let earlier = clients.acknowledged.iter().map(|(id, ..)| *id).max();
            (Bytes::from(clients.attempts.to_string()), earlier)
        };
        match chat.publish(payload.clone()).await {
            Ok(id) => clients.lock().acknowledged.push((id, payload, earlier)),
            Err(Error::Closed) => return Ok(()),
            Err(Error::TryAgain(_) | Error::OutcomeUnknown | Error::NotConfirmed { .. }) => {}
            Err(error) => return Err(error.into()),
        }
    }
}

async fn serve(server: Server, clients: SharedClients) -> ServerResult {
    server.node().ready().await?;
    let name = server.name().to_owned();
    let chat = chat(&server.presence());
    let last = |messages: &Vec<HistoryMessage>| Some(messages.last()?.id);
    let after = clients.lock().received.get(&name).and_then(last);
    let mut subscription = chat.subscribe(after).await?;
    let receive = async {
        while let Some(event) = subscription.recv().await {
            let mut clients = clients.lock();
            if let HistoryEvent::Message(message) = event {
                let received = clients.received.entry(name.clone()).or_default();
                received.push(message);
            } else {
                *clients.gaps.entry(name.clone()).or_default() += 1;
            }
        }
    };
    tokio::join!(publish(&chat, &clients), receive).0
}

/// Runs faults while all servers publish. Checks that every node stores every acknowledged
/// message, and returns what the clients saw and the stored messages.
fn run(
    seed: u64,
    requires: HomeRequires,
    faults: impl FnOnce(&mut World) + Send,
) -> (Clients, Vec<HistoryMessage>) {
    let clients = SharedClients::default();
    let shared = Arc::clone(&clients);
    let mut stored = Vec::new();
    Simulation::new(seed)
        .tick(Duration::from_millis(5))
        .configure(|config| config.home_requires = requires)
        .node(move |server| serve(server, Arc::clone(&shared)))
        .run(|world| {
            world.start_all();
            world.run_for(secs(2));
            clients.lock().is_publishing = true;
            world.run_for(secs(1));
            faults(world);
            world.run_for(secs(2));
            clients.lock().is_publishing = false;
            world.run_for(secs(3));
            world.settle();
            let recent = |node| chat(&world.presence(node)).recent(usize::MAX).unwrap();
            stored = recent("n0");
            assert!(NODES.iter().all(|node| recent(node) == stored));
        });
    let clients = std::mem::take(&mut *clients.lock());
    assert!(clients.acknowledged.len() > 100, "seed {seed}");
    for (id, payload, _) in &clients.acknowledged {
        let is_it = |it: &HistoryMessage| it.id == *id && it.payload == payload;
        assert!(stored.iter().any(is_it), "seed {seed}: {id} is lost");
    }
    (clients, stored)
}

/// Ids grow in real time, and each subscriber got each acknowledged message once and in order.
fn assert_one_order(clients: &Clients, stored: &[HistoryMessage]) {
    assert!(stored.is_sorted_by(|a, b| a.id < b.id));
    let payloads: BTreeSet<_> = stored.iter().map(|it| &it.payload).collect();
    assert_eq!(payloads.len(), stored.len(), "a message is stored twice");
    let mut acknowledged = BTreeMap::new();
    for (id, payload, earlier) in &clients.acknowledged {
        assert!(Some(*id) > *earlier, "{id} follows {earlier:?}");
        assert!(acknowledged.insert(*id, payload).is_none(), "{id} twice");
    }
    assert_eq!(clients.gaps, BTreeMap::new());
    for node in NODES {
        let received = &clients.received[node];
        assert!(received.is_sorted_by(|a, b| a.id < b.id), "{node}");
        let payloads: BTreeSet<_> = received.iter().map(|it| &it.payload).collect();
        assert_eq!(payloads.len(), received.len(), "{node} got a message twice");
        let received = received.iter().map(|it| (&it.id, &it.payload));
        let received = received.filter(|(id, _)| acknowledged.contains_key(id));
        let expected = acknowledged.iter().map(|(id, payload)| (id, *payload));
        assert!(received.eq(expected), "{node}");
    }
}

fn partition_each_node(world: &mut World) {
    for node in NODES {
        let others: Vec<&str> = NODES.into_iter().filter(|it| *it != node).collect();
        world.partition(&[node], &others);
        world.run_for(secs(7));
        world.heal();
        world.run_for(secs(4));
    }
}

#[test]
#[ignore = "slow"]
fn no_id_is_used_twice_across_partitions_and_wrong_clocks() {
    for seed in seeds(0..3) {
        let (clients, stored) = run(seed, HomeRequires::Majority, |world| {
            world.set_clock(NODES[seed as usize % 3], 20_000);
            partition_each_node(world);
        });
        assert_one_order(&clients, &stored);
    }
}

#[test]
fn with_any_both_sides_of_a_long_partition_keep_their_messages_and_subscribers_get_a_gap() {
    for seed in seeds(0..1) {
        let (clients, _) = run(seed, HomeRequires::Any, |world| {
            world.partition(&["n0"], &["n1", "n2"]);
            world.run_for(UNTIL_BOTH_SIDES_LEAD);
            world.heal();
            world.run_for(secs(4));
        });
        for node in NODES {
            assert!(clients.received[node].is_sorted_by_key(|it| it.id));
            assert!(clients.gaps.contains_key(node), "{node}");
        }
    }
}

#[test]
fn a_message_survives_the_crash_of_its_publisher_right_after_the_reply() {
    // One of the publishers is the leader.
    for node in NODES {
        Simulation::new(1).run(|world| {
            world.start_all();
            world.settle();
            let id = world.on(node, async |presence| {
                chat(&presence).publish("warm-up").await.unwrap();
                chat(&presence).publish("last words").await.unwrap()
            });
            let others: Vec<&str> = NODES.into_iter().filter(|it| *it != node).collect();
            world.partition(&[node], &others);
            world.power_off(node);
            // They may have it only in their logs, until they have elected a leader.
            world.until("the others have the message", secs(10), |world| {
                let last = |other| chat(&world.presence(other)).recent(1).unwrap().pop();
                (others.iter()).all(|other| last(other).is_some_and(|it| it.id == id))
            });
        });
    }
}

#[test]
fn a_history_resumes_after_all_nodes_restart_from_disk_with_earlier_clocks() {
    let simulation = Simulation::new(1).configure(|config| config.data_dir = Some("data".into()));
    simulation.run(|world| {
        let publish = |world: &mut World, text| publish_on(world, "n1", text);
        world.start_all();
        let ids = [publish(world, "a"), publish(world, "b")];
        world.run_for(secs(2));
        for node in NODES {
            world.power_off(node);
            world.set_clock(node, -3_600_000);
        }
        world.start_all();
        assert!(publish(world, "c") > ids[1]);
        world.on("n2", async move |presence| {
            let mut resumed = chat(&presence).subscribe(Some(ids[0])).await.unwrap();
            for expected in ["b", "c"] {
                let event = resumed.recv().await.unwrap();
                assert!(matches!(event, HistoryEvent::Message(it) if it.payload == expected));
            }
        });
    });
}

fn publish_on(world: &mut World, node: &str, text: &'static str) -> MessageId {
    world.on(node, async move |it| chat(&it).publish(text).await.unwrap())
}

/// What a subscriber receives until three seconds of silence.
fn resume(world: &mut World, node: &str, after: MessageId) -> Vec<Bytes> {
    world.on(node, async move |presence| {
        let mut subscription = chat(&presence).subscribe(Some(after)).await.unwrap();
        let mut events = Vec::new();
        while let Ok(Some(event)) = tokio::time::timeout(secs(3), subscription.recv()).await {
            events.push(match event {
                HistoryEvent::Message(message) => message.payload,
                _ => "gap".into(),
            });
        }
        events
    })
}

#[test]
fn no_subscriber_gets_a_message_that_only_the_leader_has() {
    Simulation::new(1).run(|world| {
        world.start_all();
        world.settle();
        for node in NODES {
            let last = publish_on(world, node, "warm-up");
            world.on(node, async move |presence| {
                let chat = chat(&presence);
                let mut subscription = chat.subscribe(Some(last)).await.unwrap();
                let mut publishing = Box::pin(chat.publish("new"));
                assert!(futures::poll!(&mut publishing).is_pending());
                assert!(subscription.try_recv().is_err());
                let id = publishing.await.unwrap();
                assert!(matches!(subscription.recv().await, Some(HistoryEvent::Message(it)) if it.id == id));
            });
        }
    });
}

#[test]
fn with_any_resuming_past_the_other_side_of_a_partition_is_a_gap_once() {
    Simulation::new(1)
        .configure(|config| config.home_requires = HomeRequires::Any)
        .tick(Duration::from_millis(5))
        .run(|world| {
            world.start_all();
            world.settle();
            let before = publish_on(world, "n0", "before");
            world.partition(&["n0"], &["n1", "n2"]);
            world.run_for(UNTIL_BOTH_SIDES_LEAD);
            publish_on(world, "n0", "minority");
            world.run_for(secs(3));
            let seen = publish_on(world, "n1", "majority");
            // This node cannot know whether the id has successors.
            assert_eq!(resume(world, "n0", seen), ["gap"]);
            world.heal();
            world.settle();
            assert_eq!(resume(world, "n2", seen), ["gap"]);
            assert_eq!(resume(world, "n2", before), ["minority", "gap", "majority"]);
            let later = publish_on(world, "n1", "later");
            publish_on(world, "n1", "last");
            assert_eq!(resume(world, "n2", later), ["last"]);
        });
}
