//! The API from a thread without a runtime. The conformance tests cover the presence commands.

use std::future::ready;
use std::sync::mpsc::{self, TryRecvError};
use std::time::Duration;

use actix::{Actor, Context, Handler, Message};
use futures::Stream;
use headcount::actors::{Calls, Here, Hosted, Update};
use headcount::requests::RequestError;
use headcount::rooms::RoomChange;
use headcount::{
    Asked, Call, Emitter, Error, HistoryEvent, LocalPresence, Node, Presence, RemoteConsole,
    SocketEvent, actors, block_on, call,
};

use crate::nodes::{TIMEOUT, builder};
use crate::wait::blocking_until;

struct Game(Here<Self>);

#[derive(Message, serde::Serialize, serde::Deserialize)]
#[rtype(result = "()")]
struct Emit(u32);

impl Actor for Game {
    type Context = Context<Self>;
}

impl Hosted for Game {
    type Saved = ();
    type Event = u32;

    fn calls(calls: &mut Calls<Self>) {
        calls.on::<Emit>("emit");
    }

    fn begin(here: Here<Self>, _: Option<()>) -> Self {
        Self(here)
    }

    fn save(&self) {}
}

impl Handler<Emit> for Game {
    type Result = ();

    fn handle(&mut self, Emit(event): Emit, _: &mut Context<Self>) {
        self.0.emit(&event);
    }
}

/// Runs ticks until one has a result.
fn ticks<T>(mut tick: impl FnMut() -> Option<T>) -> T {
    let mut result = None;
    blocking_until("a tick has a result", || {
        result = tick();
        result.is_some()
    });
    result.unwrap()
}

fn finish<T>(mut call: Call<T>) -> T {
    ticks(|| call.poll())
}

fn cluster() -> [Node; 3] {
    let mut seeds = Vec::<String>::new();
    let nodes = ["a", "b", "c"].map(|name| {
        let node = finish(Call::new(builder(name).seeds(&seeds).start())).unwrap();
        finish(call!(node.ready())).unwrap();
        seeds.push(node.me().addr.to_string());
        node
    });
    ticks(|| nodes.iter().all(|it| it.linked().len() == 2).then_some(()));
    nodes
}

#[test]
fn handles_are_sync_and_receivers_are_streams() {
    fn handle<T: Send + Sync + 'static>() {}
    fn receiver<T: Stream + Unpin + Send + Sync>(_: fn(&mut T) -> Result<T::Item, TryRecvError>) {}
    receiver(headcount::pubsub::Subscription::try_recv);
    receiver(headcount::presence::Watch::try_recv);
    receiver(headcount::tracking::PresenceDiffs::try_recv);
    receiver(headcount::pubsub::HistorySubscription::try_recv);
    receiver(headcount::membership::Members::try_recv);
    receiver(headcount::rooms::Socket::try_recv);
    receiver(headcount::rooms::RoomChanges::try_recv);
    receiver(headcount::rooms::Acks::try_recv);
    receiver(headcount::requests::Replies::<u32>::try_recv);
    receiver(actors::Seat::<Game>::try_recv);
    receiver(actors::Updates::<u32>::try_recv);
    handle::<(
        Node,
        Call<u32>,
        headcount::ImmediatePresence,
        Emitter,
        RemoteConsole,
    )>();
    handle::<(
        headcount::Tracked,
        headcount::pubsub::History,
        headcount::Lock,
    )>();
    handle::<(headcount::Leaderboard,)>();
    handle::<(
        headcount::Rooms,
        headcount::requests::Requests,
        headcount::requests::Serving,
    )>();
    handle::<(actors::Actors<Game>, actors::Pool<Game>, actors::Hosting)>();
    #[cfg(feature = "redis")]
    {
        receiver(headcount::backend::redis::RedisMembers::try_recv);
        handle::<(
            headcount::backend::redis::RedisNode,
            headcount::RedisPresence,
        )>();
    }
}

#[test]
fn players_chat_and_score() {
    let [a, b, _c] = cluster();
    let [here, there] = [&a, &b].map(|node| node.roster::<()>("online").exclusive());
    let mut friends = finish(call!(there.follow(["alice"]))).unwrap();
    let _session = finish(call!(here.track("alice", &()))).unwrap();
    let update = ticks(|| friends.try_recv().ok().filter(|it| it.count > 0));
    assert_eq!(update.arrived, ["alice"]);

    for topic in 0..16 {
        let mut chat = finish(call!(b.presence().history(topic).subscribe(None))).unwrap();
        let id = finish(call!(a.presence().history(topic).publish("hi"))).unwrap();
        assert!(matches!(ticks(|| chat.try_recv().ok()), HistoryEvent::Message(it) if it.id == id));
    }
    let board = finish(call!(a.leaderboard("board"))).unwrap();
    let player = String::from("alice");
    assert_eq!(finish(call!(board.award(&player, "match", 3))), Ok(3));
    assert!(board.place(&player).is_some());
}

#[test]
fn players_queue_and_receive_the_events_of_their_match() {
    let [a, b, _c] = cluster();
    let _hosting = finish(call!(a.actors::<Game>("game").host())).unwrap();
    let games = b.actors::<Game>("game").timeout(TIMEOUT);
    finish(call!(games.pool("solo", 1).queue("alice", 0))).unwrap();
    let mut seat = finish(call!(games.pool("open", 4).join("bob"))).unwrap();
    finish(call!(seat.ask(Emit(7)))).unwrap();
    ticks(|| seat.try_recv().ok().filter(|it| *it == Update::Event(7)));
    assert_eq!(seat.try_recv(), Err(TryRecvError::Empty));

    block_on(b.leave());
    assert_eq!(ticks(|| seat.try_recv().ok()), Update::Closed);
    assert_eq!(seat.try_recv(), Err(TryRecvError::Disconnected));
}

#[test]
fn a_dropped_call_gives_up_its_place_in_the_queue_of_a_lock() {
    let [a, b, c] = cluster();
    let held = finish(call!(a.try_lock("boss"))).unwrap().unwrap();
    let mut cancelled = call!(b.lock("boss"));
    let mut next = call!(c.lock("boss"));
    assert!(cancelled.poll().is_none() && next.poll().is_none());
    drop((cancelled, held));
    let lock = ticks(|| next.poll()).unwrap();
    assert!(next.poll().is_none());

    let mut lost = Call::new(async move { lock.lost().await });
    assert_eq!(lost.poll(), None);
    c.kill();
    finish(lost);
}

#[test]
fn a_dropped_call_returns_the_element_that_was_popped_for_it() {
    let presence = LocalPresence::new();
    let mut popping = call!(presence.brpop("jobs", TIMEOUT));
    assert_eq!(popping.poll(), None);
    presence.immediate().rpush("jobs", "one").unwrap();
    assert_eq!(presence.immediate().llen("jobs"), Ok(0));
    drop(popping);
    drop(call!(presence.lpop("jobs")));
    assert_eq!(presence.immediate().llen("jobs"), Ok(1));
}

#[test]
fn detached_calls_finish_without_being_polled() {
    let [a, _b, _c] = cluster();
    let owner = String::from("alice");
    for key in 0..16 {
        call!(
            a.presence()
                .compare_and_set(key, None, Some(&owner.as_bytes()))
        )
        .detach();
        ticks(|| a.immediate().get(key).unwrap());
        let release = call!(a.presence().compare_and_set(key, Some(b"alice"), None));
        assert_eq!(finish(release), Ok(true));
    }
}

#[test]
fn rooms_outlive_the_runtime_that_opened_them() {
    let [a, b, _c] = cluster();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let here = runtime.block_on(a.rooms("/")).unwrap();
    drop(runtime);
    let there = finish(call!(b.rooms("/"))).unwrap();
    let mut changes = finish(call!(there.changes())).unwrap();
    let mut socket = finish(call!(here.connect("alice", ""))).unwrap();
    let room = String::from("lobby");
    finish(Call::new(socket.join(&room))).unwrap();
    let has_joined = |it: &_| matches!(it, RoomChange::Joined { room, .. } if room == "lobby");
    ticks(|| changes.try_recv().ok().filter(has_joined));
    let mut next_packet = || {
        ticks(|| match socket.try_recv() {
            Ok(SocketEvent::Packet(packet)) => Some(packet),
            _ => None,
        })
    };

    let mut acks = finish(call!(there.to("lobby").ask("ready?", TIMEOUT))).unwrap();
    next_packet().reply("yes");
    assert_eq!(
        ticks(|| acks.try_recv().ok()),
        ("alice".into(), "yes".into())
    );

    // A stall can exceed the fixed timeout of a handshake.
    let emitter = ticks(|| finish(Call::new(Emitter::connect(b.me().addr.to_string()))).ok());
    let emitter = emitter.timeout(TIMEOUT);
    finish(call!(emitter.to("lobby").broadcast("go"))).unwrap();
    assert_eq!(next_packet().payload, "go");
}

#[test]
fn a_handler_that_blocks_delays_no_timeout_and_no_other_handler() {
    let [a, b, _c] = cluster();
    let (unblock, blocked) = mpsc::channel::<()>();
    let double = move |asked: Asked<u32>| {
        let _ = blocked.recv();
        ready(asked.value * 2)
    };
    let _serving = block_on(a.requests().serve("double", double)).unwrap();
    let impatient = b.requests().timeout(Duration::from_millis(100));
    let reply = finish(call!(impatient.ask::<u32>("a", "double", &1_u32)));
    assert!(matches!(reply, Err(RequestError::DeadlineOver { .. })));

    let presence = a.presence().atomic();
    let count = move |_: Asked<()>| ready(block_on(presence.incr("n")).unwrap());
    let _counting = finish(call!(a.requests().serve("count", count))).unwrap();
    let reply = finish(call!(b.requests().timeout(TIMEOUT).ask("a", "count", &())));
    assert_eq!(reply, Ok(1_i64));

    drop(unblock);
    let mut replies = b
        .requests()
        .timeout(TIMEOUT)
        .ask_all("double", &2_u32)
        .unwrap();
    assert_eq!(ticks(|| replies.try_recv().ok()).1, Ok(4_u32));
}

#[test]
fn calls_and_receivers_end_with_their_node() {
    let [a, _b, _c] = cluster();
    let presence = a.immediate();
    let mut members = a.members();
    let mut popping = call!(a.presence().brpop("jobs", TIMEOUT));
    assert_eq!(popping.poll(), None);
    a.kill();
    assert_eq!(finish(popping), Err(Error::Closed));
    assert_eq!(presence.get("key"), Err(Error::Closed));
    ticks(|| (members.try_recv() == Err(TryRecvError::Disconnected)).then_some(()));
    assert_eq!(members.try_recv(), Err(TryRecvError::Disconnected));
}

#[test]
fn a_watch_without_a_node_reports_an_expiry() {
    let presence = LocalPresence::new().immediate();
    let mut watch = presence.watch("key").unwrap();
    presence.setex("key", "value", 1).unwrap();
    let is_expiry = |event: &_| matches!(event, headcount::WatchEvent::Change(it) if it.kind == headcount::ChangeKind::Expired);
    ticks(|| watch.try_recv().ok().filter(is_expiry));
}

#[tokio::test]
async fn polling_is_not_limited_by_the_budget_of_a_tokio_task() {
    for n in 0..1_000 {
        let (sender, receiver) = tokio::sync::oneshot::channel();
        let mut call = Call::new(receiver);
        sender.send(n).unwrap();
        assert_eq!(call.poll(), Some(Ok(n)));
    }
}
