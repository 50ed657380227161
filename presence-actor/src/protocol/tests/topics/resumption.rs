//! Messages across broken links: they arrive once and in order, or their loss is reported.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use headcount_cluster::{ClusterEvent, GoneReason};
use proptest::prelude::*;

use crate::format::dot::Owner;
use crate::internal::{ListenerMessage, MessageListener};
use crate::protocol::tests::world::{ROUND_MS, World, drain, member};
use crate::pubsub::listener::GAP_CHANNEL;
use crate::pubsub::{Delivery, Event, Mailbox, Reader, SubscriptionKind};
use crate::types::batch_sizes::BatchSizes;
use crate::types::limits::{Limits, MAX_INTERRUPTION};

pub(super) const ROUNDS_OF_30_S: usize = (30_000 / ROUND_MS) as usize;
pub(super) const ROUNDS_UNTIL_DISCARDED: usize =
    (MAX_INTERRUPTION.as_millis() as u64 / ROUND_MS) as usize + 2;

/// The queued events: a payload, `gap N`, or `gap`.
pub(crate) fn texts(mailbox: &Mailbox<Event>) -> Vec<String> {
    let text = |event| match event {
        Event::Message { payload, .. } => String::from_utf8(payload.to_vec()).unwrap(),
        Event::Gap { missed: Some(n) } => format!("gap {n}"),
        Event::Gap { missed: None } => "gap".to_owned(),
    };
    drain(mailbox).into_iter().map(text).collect()
}

/// Publishes on node 0.
pub(super) fn publish(world: &mut World, topic: &str, payload: &str) -> usize {
    let node = &mut world.nodes[0];
    node.publish(topic.as_bytes(), payload.as_bytes()).unwrap()
}

/// Two nodes, of which node 1 subscribes to `t`.
pub(super) fn subscribed() -> (World, Arc<Mailbox<Event>>) {
    let mut world = World::new(2);
    let mailbox = world.subscribe(1, "t");
    world.settle();
    (world, mailbox)
}

pub(super) fn relink(world: &mut World, a: usize, b: usize) {
    world.link(a, b);
    world.run_rounds(6);
}

pub(super) fn report_crash(world: &mut World, at: usize, node: usize) {
    let crash = ClusterEvent::MemberCrashed(world.origin(node));
    world.nodes[at].handle_cluster(&crash, world.now);
}

#[derive(Debug, Default)]
pub(super) struct RedisClient {
    messages: AtomicUsize,
    disconnects: AtomicUsize,
}

impl RedisClient {
    /// Subscribes on node 1, without waiting for the peers.
    pub(super) fn listen(world: &mut World, kind: SubscriptionKind, name: &[u8]) -> Arc<Self> {
        let client = Arc::new(Self::default());
        let listener: Arc<dyn MessageListener> = client.clone();
        let node = &mut world.nodes[1];
        node.listen(kind, &[name], &listener).unwrap();
        (node.pubsub).end_wait(&node.peers, kind, [name].into_iter(), world.now);
        client
    }

    pub(super) fn subscribe(world: &mut World, topic: &[u8]) -> Arc<Self> {
        let client = Self::listen(world, SubscriptionKind::Topic, topic);
        world.flush();
        client
    }

    /// Its number of messages, and whether it was disconnected.
    pub(super) fn state(&self) -> (usize, bool) {
        let disconnects = self.disconnects.load(Ordering::Relaxed);
        (self.messages.load(Ordering::Relaxed), disconnects > 0)
    }
}

impl MessageListener for RedisClient {
    fn on_message(&self, _: &mut ListenerMessage<'_>) {
        self.messages.fetch_add(1, Ordering::Relaxed);
    }

    fn on_gap(&self) {
        self.disconnects.fetch_add(1, Ordering::Relaxed);
    }
}

#[test]
fn a_gap_precedes_a_shorter_message_that_still_fits_into_the_backlog() {
    let limits = Limits {
        peer_queue_bytes: 2000,
        ..Limits::default()
    };
    let mut world = World::with_limits(2, &limits);
    let mailbox = world.subscribe(1, "a");
    world.settle();
    world.cut(0, 1);
    world.link(0, 1);
    for payload in ["first", &"x".repeat(2000), "last"] {
        world.nodes[0]
            .publish_as(b"a", payload.as_bytes(), Delivery::Resumable)
            .unwrap();
    }
    world.settle();
    assert_eq!(texts(&mailbox), ["first", "gap 1", "last"]);
}

#[test]
fn messages_survive_an_outage_of_30_seconds() {
    let (mut world, mailbox) = subscribed();
    let client = RedisClient::subscribe(&mut world, b"t");
    publish(&mut world, "t", "unacknowledged");
    world.flush();
    publish(&mut world, "t", "in flight");
    world.transmit(0, usize::MAX);
    publish(&mut world, "t", "queued");
    world.mark_down(1);
    assert_eq!(publish(&mut world, "t", "held"), 2);
    assert_eq!(world.nodes[0].subscribers(b"t"), 0);
    assert_eq!(world.nodes[0].channels(None).unwrap().len(), 0);
    world.run_rounds(ROUNDS_OF_30_S);
    world.introduce(0, 1);
    publish(&mut world, "t", "before the handshake");
    world.settle();
    let expected = [
        "unacknowledged",
        "in flight",
        "queued",
        "held",
        "before the handshake",
    ];
    assert_eq!(texts(&mailbox), expected);
    assert_eq!(client.state(), (5, false));
    let stats = world.nodes[0].stats();
    assert_eq!((stats.backlog_bytes, stats.messages_dropped), (0, 0));
}

#[test]
fn a_resent_message_follows_the_writes_before_it() {
    let (mut world, mailbox) = subscribed();
    world.cut(0, 1);
    world.set(0, "k", "v");
    publish(&mut world, "t", "written");
    world.link(0, 1);
    while drain(&mailbox).is_empty() {
        world.transmit(0, 1);
        world.transmit(1, 1);
        assert!(world.deliver(0, 1, false) | world.deliver(1, 0, false));
    }
    assert_eq!(world.get(1, "k").as_deref(), Some("v"));
}

#[test]
fn transient_messages_are_never_resent() {
    let (mut world, mailbox) = subscribed();
    let send = |world: &mut World| world.nodes[0].publish_as(b"t", b"x", Delivery::Transient);
    assert_eq!(send(&mut world), Ok(1));
    publish(&mut world, "t", "first");
    world.transmit(0, usize::MAX);
    assert_eq!(send(&mut world), Ok(1));
    world.cut(0, 1);
    assert_eq!(send(&mut world), Ok(0));
    world.link(0, 1);
    assert_eq!(send(&mut world), Ok(1));
    world.cut(0, 1);
    publish(&mut world, "t", "second");
    relink(&mut world, 0, 1);
    assert_eq!(texts(&mailbox), ["first", "second"]);
}

#[test]
fn subscribers_of_transient_messages_get_a_gap_as_soon_as_a_link_breaks() {
    let (mut world, resumable) = subscribed();
    let handle_id = world.nodes[1].pubsub.new_handle_id();
    let (kind, reader) = (
        SubscriptionKind::Topic,
        Reader::Internal(Delivery::Transient),
    );
    let subscribed = world.nodes[1].subscribe(kind, b"t", handle_id, Owner::SHARED, reader);
    let (_, transient, _) = subscribed.unwrap();
    let broken = ClusterEvent::LinkDown {
        peer: world.members[0].clone(),
        reason: "cut".to_owned(),
        is_graceful: false,
    };
    world.nodes[1].handle_cluster(&broken, world.now);
    assert_eq!(texts(&transient), ["gap"]);
    world.cut(0, 1);
    relink(&mut world, 0, 1);
    assert_eq!(texts(&transient), ["gap"]);
    assert_eq!(drain(&resumable), []);
}

#[test]
fn a_node_that_has_published_before_its_first_link_causes_a_gap() {
    for has_published in [true, false] {
        let (mut world, mailbox) = subscribed();
        let client = RedisClient::subscribe(&mut world, b"t");
        world.isolate(1);
        world.mark_down(1);
        let late = world.add_with_peers(member(2, 1), Limits::default(), &[0]);
        world.run_rounds(30);
        assert!(world.nodes[late].ready().is_some());
        if has_published {
            assert_eq!(world.nodes[late].publish(b"t", b"unwanted"), Ok(0));
        }
        for other in [0, late] {
            world.introduce(other, 1);
        }
        world.run_rounds(6);
        assert_eq!(texts(&mailbox), ["gap"][..usize::from(has_published)]);
        assert_eq!(client.state(), (0, has_published));
    }
}

#[test]
fn joining_the_nodes_that_a_seed_lists_causes_no_gap() {
    let mut world = World::new(3);
    world.settle();
    let late = world.add_with_peers(member(3, 1), Limits::default(), &[0]);
    world.settle();
    for other in [1, 2] {
        world.introduce(other, late);
    }
    world.run_rounds(2);
    assert!(world.nodes[late].ready().is_some());
    let mailbox = world.subscribe(late, "t");
    world.run_rounds(10);
    assert_eq!(drain(&mailbox), []);
}

#[test]
fn after_a_longer_outage_only_the_topics_with_losses_get_their_count() {
    let (mut world, mailbox) = subscribed();
    let quiet = world.subscribe(1, "quiet");
    let clients = [&b"t"[..], b"quiet"].map(|topic| RedisClient::subscribe(&mut world, topic));
    world.cut(0, 1);
    publish(&mut world, "t", "discarded");
    world.run_rounds(ROUNDS_UNTIL_DISCARDED);
    assert_eq!([texts(&mailbox), texts(&quiet)], [["gap"], ["gap"]]);
    assert_eq!(world.nodes[0].stats().backlog_bytes, 0);
    assert_eq!(publish(&mut world, "t", "not held"), 0);
    world.link(0, 1);
    publish(&mut world, "t", "next");
    world.settle();
    assert_eq!(texts(&mailbox), ["gap 2", "next"]);
    assert_eq!(drain(&quiet), []);
    assert_eq!(clients.map(|it| it.state()), [(1, true), (0, false)]);
}

#[test]
fn a_discarded_message_is_a_gap_only_if_it_had_not_arrived() {
    for has_arrived in [true, false] {
        let (mut world, mailbox) = subscribed();
        publish(&mut world, "t", "m");
        world.transmit(0, usize::MAX);
        while has_arrived && world.deliver(0, 1, false) {}
        world.cut(0, 1);
        world.run_rounds(ROUNDS_UNTIL_DISCARDED);
        drain(&mailbox);
        relink(&mut world, 0, 1);
        assert_eq!(texts(&mailbox).is_empty(), has_arrived);
    }
}

#[test]
fn unlinked_peers_share_one_limit_and_the_largest_backlog_is_discarded() {
    let limits = Limits {
        peer_queue_bytes: 10_000,
        ..Limits::default()
    };
    let mut world = World::with_limits(3, &limits);
    let (busy, calm) = (world.subscribe(1, "busy"), world.subscribe(2, "calm"));
    world.settle();
    world.isolate(0);
    publish(&mut world, "calm", "first");
    for _ in 0..1000 {
        publish(&mut world, "busy", "");
        assert!(world.nodes[0].stats().backlog_bytes <= limits.peer_queue_bytes);
    }
    publish(&mut world, "calm", "second");
    relink(&mut world, 0, 1);
    relink(&mut world, 0, 2);
    assert_eq!(texts(&busy), ["gap 1000"]);
    assert_eq!(texts(&calm), ["first", "second"]);
}

#[test]
fn a_publisher_that_restarts_during_an_outage_leaves_a_gap() {
    let (mut world, mailbox) = subscribed();
    let client = RedisClient::subscribe(&mut world, GAP_CHANNEL);
    world.cut(0, 1);
    publish(&mut world, "t", "lost");
    world.run_rounds(25);
    world.restart(0);
    world.settle();
    assert_eq!(texts(&mailbox), ["gap"]);
    assert_eq!(client.state(), (1, false));
}

#[test]
fn a_crash_disconnects_redis_clients_only_if_their_own_node_was_paused() {
    for was_paused in [false, true] {
        let (mut world, mailbox) = subscribed();
        let clients = [b"t", GAP_CHANNEL].map(|topic| RedisClient::subscribe(&mut world, topic));
        world.advance(if was_paused { 8000 } else { 0 });
        world.cut(0, 1);
        report_crash(&mut world, 1, 0);
        assert_eq!(texts(&mailbox), ["gap"]);
        world.run_rounds(ROUNDS_UNTIL_DISCARDED);
        world.restart(0);
        world.settle();
        assert_eq!(drain(&mailbox), [], "the crash is reported once");
        let expected = [(0, was_paused), (1, was_paused)];
        assert_eq!(clients.map(|it| it.state()), expected);
    }
}

#[test]
fn a_lost_machine_causes_two_gaps_and_disconnects_no_redis_client() {
    let (mut world, mailbox) = subscribed();
    let clients = [b"t", GAP_CHANNEL].map(|topic| RedisClient::subscribe(&mut world, topic));
    world.mark_down(0);
    world.run_rounds(3 * ROUNDS_UNTIL_DISCARDED);
    assert_eq!(texts(&mailbox), ["gap"]);
    world.mark_gone_at(1, 0);
    assert_eq!(texts(&mailbox), ["gap"]);
    assert_eq!(clients.map(|it| it.state()), [(0, false), (2, false)]);
}

#[test]
fn a_peer_that_is_up_but_has_no_link_causes_a_gap_every_40_seconds() {
    for was_linked in [true, false] {
        let (mut world, mailbox) = subscribed();
        if was_linked {
            world.cut(0, 1);
        } else {
            world.nodes[1].handle_member_up(&member(2, 1), world.now);
        }
        for _ in 0..3 {
            assert_eq!(drain(&mailbox), []);
            world.run_rounds(ROUNDS_UNTIL_DISCARDED + 1);
            assert_eq!(texts(&mailbox), ["gap"], "{was_linked}");
        }
    }
}

#[test]
fn a_short_job_that_the_subscriber_never_met_leaves_a_gap() {
    for has_written in [true, false] {
        let (mut world, mailbox) = subscribed();
        world.mark_down(1);
        let job = world.add_with_peers(member(2, 1), Limits::default(), &[0]);
        world.run_rounds(30);
        if has_written {
            world.set(job, "k", "v");
        }
        assert_eq!(world.nodes[job].publish(b"t", b"lost"), Ok(0));
        world.flush();
        let gone = world.members[job].clone();
        world.cut(0, job);
        world.nodes[0].handle_member_gone(&gone, GoneReason::Left, world.now);
        world.introduce(0, 1);
        world.run_rounds(6);
        // The gap is repeated after the job's write.
        assert_eq!(texts(&mailbox), vec!["gap"; 1 + usize::from(has_written)]);
    }
}

#[test]
fn nodes_that_ended_before_a_join_leave_no_gap() {
    let mut world = World::new(1);
    let old = world.add(member(2, 1), Limits::default());
    world.set(old, "k", "v");
    world.settle();
    world.cut(0, old);
    world.mark_gone_at(0, old);
    let new = world.add_with_peers(member(1, 1), Limits::default(), &[0]);
    let mailbox = world.subscribe(new, "t");
    world.run_rounds(30);
    assert!(world.nodes[new].ready().is_some());
    assert_eq!(drain(&mailbox), []);
}

#[test]
fn a_leaving_node_waits_for_a_peer_only_if_it_holds_messages_for_it() {
    for has_published in [true, false] {
        let mut world = World::new(3);
        let mailbox = world.subscribe(1, "t");
        world.settle();
        world.mark_down(1);
        if has_published {
            publish(&mut world, "t", "last");
        }
        world.nodes[0].close();
        world.run_rounds(10);
        assert_eq!(world.nodes[0].is_flushed(), !has_published);
        world.introduce(0, 1);
        world.flush();
        assert!(world.nodes[0].is_flushed());
        assert_eq!(texts(&mailbox), ["last"][..usize::from(has_published)]);
    }
}

#[test]
fn nothing_is_held_for_a_crashed_subscriber() {
    let (mut world, mailbox) = subscribed();
    world.cut(0, 1);
    assert_eq!(publish(&mut world, "t", "discarded"), 1);
    report_crash(&mut world, 0, 1);
    assert_eq!(publish(&mut world, "t", "not held"), 0);
    // A firewall that rejects connections looks like a crash.
    relink(&mut world, 0, 1);
    assert_eq!(texts(&mailbox), ["gap 2"]);
}

#[test]
fn a_graceful_leave_is_a_gap_only_if_messages_stayed_behind() {
    for (is_flushed, expected) in [(true, "last"), (false, "gap")] {
        let (mut world, mailbox) = subscribed();
        publish(&mut world, "t", "last");
        world.nodes[0].close();
        world.transmit(0, usize::MAX);
        assert!(!world.nodes[0].is_flushed());
        if is_flushed {
            world.flush();
            assert!(world.nodes[0].is_flushed());
        }
        world.cut(0, 1);
        let member = world.members[0].clone();
        world.nodes[1].handle_member_gone(&member, GoneReason::Left, world.now);
        assert_eq!(texts(&mailbox), [expected]);
    }
}

#[test]
fn both_sides_get_a_gap_when_a_node_returns_after_it_was_declared_gone() {
    let (mut world, mailbox) = subscribed();
    let own = world.subscribe(0, "t");
    world.settle();
    world.mark_down(0);
    world.mark_gone_at(1, 0);
    world.reincarnate(0);
    world.run_rounds(6);
    publish(&mut world, "t", "lost");
    drain(&mailbox);
    drain(&own);
    world.introduce(0, 1);
    world.settle();
    assert_ne!(drain(&mailbox), []);
    assert_eq!(texts(&own), ["gap"]);
    publish(&mut world, "t", "counted from zero");
    world.transmit(0, usize::MAX);
    world.cut(0, 1);
    relink(&mut world, 0, 1);
    assert_eq!(texts(&mailbox), ["counted from zero"]);
}

#[test]
fn only_a_topic_that_was_subscribed_during_the_outage_gets_a_gap() {
    let (mut world, old) = subscribed();
    world.cut(0, 1);
    let (same, new) = (world.subscribe(1, "t"), world.subscribe(1, "new"));
    publish(&mut world, "t", "held");
    publish(&mut world, "new", "lost");
    relink(&mut world, 0, 1);
    assert_eq!([texts(&old), texts(&same)], [["held"], ["held"]]);
    assert_eq!(texts(&new), ["gap"]);
}

#[test]
fn a_subscription_that_stops_waiting_for_a_silent_peer_gets_a_gap() {
    let (mut world, old) = subscribed();
    let (kind, names) = (SubscriptionKind::Topic, || [&b"new"[..]].into_iter());
    let (new, waiting) = (world.subscribe(1, "new"), world.subscribe(1, "waiting"));
    let node = &mut world.nodes[1];
    node.pubsub.end_wait(&node.peers, kind, names(), world.now);
    assert_eq!(node.pubsub.pending_version(kind, names()), None);
    world.settle();
    assert_eq!(texts(&new), ["gap"]);
    assert_eq!([drain(&old), drain(&waiting)], [[], []]);
}

#[test]
fn a_message_between_the_frames_of_a_large_interest_is_not_lost() {
    let sizes = BatchSizes {
        frame_bytes: 1,
        ..BatchSizes::default()
    };
    let mut world = World::with_batch_sizes(2, &Limits::default(), sizes);
    let topics = ["a", "b", "c"];
    let mailboxes = topics.map(|topic| world.subscribe(1, topic));
    world.settle();
    world.cut(0, 1);
    world.link(0, 1);
    world.transmit(1, usize::MAX);
    let mut count = 0;
    while world.deliver(1, 0, false) {
        assert_eq!(topics.map(|topic| publish(&mut world, topic, "m")), [1; 3]);
        count += 1;
    }
    world.settle();
    assert_eq!(mailboxes.map(|it| drain(&it).len()), [count; 3]);
}

#[test]
fn messages_that_overflow_the_causal_buffer_leave_a_gap_in_their_place() {
    let limits = Limits {
        peer_queue_bytes: 10,
        ..Limits::default()
    };
    let mut world = World::with_limits(3, &limits);
    let mailbox = world.subscribe(1, "t");
    world.settle();
    world.cut(2, 1);
    world.sadd(2, "set", "m");
    world.flush();
    world.srem(0, "set", "m");
    for payload in ["first", "second", "third"] {
        publish(&mut world, "t", payload);
        world.flush_one_way(0, 1);
    }
    assert_eq!(drain(&mailbox), []);
    world.link(2, 1);
    world.settle();
    assert_eq!(texts(&mailbox), ["first", "gap 2"]);
}

#[test]
fn one_message_causes_no_frame_in_reply() {
    let (mut world, _mailbox) = subscribed();
    publish(&mut world, "t", "m");
    world.transmit(0, usize::MAX);
    while world.deliver(0, 1, false) {}
    assert_eq!(world.nodes[1].peers_with_output(), []);
}

#[test]
fn a_stream_of_messages_is_acknowledged_without_a_gossip_round() {
    let (mut world, _mailbox) = subscribed();
    for _ in 0..1000 {
        publish(&mut world, "t", &"x".repeat(1000));
        world.flush();
        assert!(world.nodes[0].stats().backlog_bytes < 300_000);
    }
}

#[derive(Debug, Clone)]
enum Step {
    Publish {
        topic: usize,
        padding: usize,
        delivery: Delivery,
    },
    Transmit(usize),
    Deliver(usize),
    Gossip,
    Cut,
    Link,
    Expire,
}

fn step() -> impl Strategy<Value = Step> {
    let delivery = prop_oneof![3 => Just(Delivery::Resumable), 1 => Just(Delivery::Transient)];
    let padding = prop_oneof![4 => 0..20_usize, 1 => 60..300_usize];
    prop_oneof![
        30 => (0..2_usize, padding, delivery)
            .prop_map(|(topic, padding, delivery)| Step::Publish { topic, padding, delivery }),
        40 => (0..2_usize).prop_map(Step::Transmit),
        40 => (0..2_usize).prop_map(Step::Deliver),
        4 => Just(Step::Gossip),
        3 => Just(Step::Cut),
        12 => Just(Step::Link),
        1 => Just(Step::Expire),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(10 * ProptestConfig::default().cases))]

    #[test]
    fn each_message_arrives_once_and_in_order_or_a_gap_takes_its_place(
        steps in prop::collection::vec(step(), 0..400),
        may_lose: bool,
    ) {
        let limits = Limits {
            peer_queue_bytes: if may_lose { 2000 } else { 1 << 20 },
            ..Limits::default()
        };
        let sizes = BatchSizes { frame_bytes: 64, part_bytes: 50, ..BatchSizes::default() };
        let mut world = World::with_batch_sizes(2, &limits, sizes);
        let topics = ["a", "b"];
        let mailboxes = topics.map(|topic| world.subscribe(1, topic));
        world.settle();
        // For each topic: the payloads, and whether each must arrive.
        let mut published = [Vec::new(), Vec::new()];
        for (number, step) in steps.into_iter().enumerate() {
            match step {
                Step::Publish { topic, padding, delivery } => {
                    let payload = format!("{number}{}", " ".repeat(padding));
                    let name = topics[topic].as_bytes();
                    world.nodes[0].publish_as(name, payload.as_bytes(), delivery).unwrap();
                    published[topic].push((payload, delivery == Delivery::Resumable));
                }
                Step::Transmit(from) => world.transmit(from, 3),
                Step::Deliver(from) => (0..3).for_each(|_| _ = world.deliver(from, 1 - from, false)),
                Step::Gossip => (0..2).for_each(|node| world.gossip(node)),
                Step::Cut => world.cut(0, 1),
                Step::Link => world.link(0, 1),
                Step::Expire if may_lose => report_crash(&mut world, 0, 1),
                Step::Expire => {}
            }
        }
        world.link(0, 1);
        world.settle();
        for (mailbox, published) in mailboxes.iter().zip(published) {
            let (mut unmatched, mut has_gap) = (&published[..], false);
            for text in texts(mailbox) {
                if text.starts_with("gap") {
                    prop_assert!(may_lose);
                    has_gap = true;
                    continue;
                }
                let position = unmatched.iter().position(|(payload, _)| *payload == text);
                prop_assert!(position.is_some(), "{text} is repeated or out of order");
                let (skipped, rest) = unmatched.split_at(position.unwrap());
                prop_assert!(has_gap || skipped.iter().all(|(_, is_due)| !is_due), "{skipped:?}");
                unmatched = &rest[1..];
            }
            prop_assert!(has_gap || unmatched.iter().all(|(_, is_due)| !is_due), "{unmatched:?}");
        }
        prop_assert_eq!(world.nodes[0].stats().backlog_bytes, 0);
    }
}
