//! The address of a node's presence actor.

use std::fs;
use std::pin::pin;
use std::time::Duration;

use actix::{Actor, Addr, Context, Handler, MailboxError, Message, Recipient};
use futures::StreamExt as _;
use futures::channel::mpsc;
use headcount::config::Limits;
use headcount::membership::MemberState;
use headcount::service::{PresenceActor, Subscribe, Track, WatchPresenceCounts, WatchPresences};
use headcount::{Bytes, Command, Error, Event, Node, Presence as _, Reply};
use tokio::time::timeout;

use crate::nodes::{builder, join, nodes, start};
use crate::wait::{HUNG_AFTER, until};

fn command(text: &str) -> Command {
    let tokens: Vec<Bytes> = text.split(' ').map(|it| it.to_owned().into()).collect();
    Command::parse(&tokens).unwrap()
}

async fn in_time<T>(future: impl Future<Output = T>) -> T {
    timeout(HUNG_AFTER, future).await.unwrap()
}

async fn call(actor: &Addr<PresenceActor>, text: &str) -> Reply {
    in_time(actor.send(command(text))).await.unwrap().unwrap()
}

#[tokio::test]
async fn messages_start_in_the_order_of_their_arrival() {
    let node = start(builder("a")).await;
    let actor = node.presence_actor();
    let numbers: Vec<String> = (0..2000).map(|it| it.to_string()).collect();
    for number in &numbers {
        actor.do_send(command(&format!("RPUSH list {number}")));
    }
    assert_eq!(call(&actor, "LLEN list").await, Reply::Integer(2000));
    assert_eq!(
        node.presence().lrange("list", 0, -1).await.unwrap(),
        numbers
    );
}

#[tokio::test]
async fn atomic_commands_complete_beside_a_blocked_pop() {
    let nodes = nodes::<2>(Limits::default()).await;
    // The leader is remote for one of the two.
    for node in &nodes {
        let actor = node.presence_actor();
        let pop = actor.send(command("BLPOP jobs 0"));
        assert_eq!(call(&actor, "SET sword mine NX").await, Reply::Ok);
        assert_eq!(call(&actor, "SET sword yours NX").await, Reply::Nil);
        call(&actor, "RPUSH jobs first").await;
        let popped = vec![Bytes::from("jobs"), Bytes::from("first")];
        assert_eq!(in_time(pop).await.unwrap(), Ok(Reply::Array(popped.into())));
        let presence = node.presence();
        let released = presence.compare_and_set("sword", Some(b"mine"), None);
        assert_eq!(released.await, Ok(true));
    }
}

#[tokio::test]
async fn a_cancelled_pop_takes_nothing() {
    let node = start(builder("a")).await;
    let actor = node.presence_actor();
    let open_calls = || node.stats().presence.open_calls;
    let pop = actor.send(command("BLPOP jobs 0"));
    assert_eq!(call(&actor, "LLEN jobs").await, Reply::Integer(0));
    assert_ne!(open_calls(), 0);
    drop(pop);
    until("the pop is cancelled", async || open_calls() == 0).await;
    call(&actor, "RPUSH jobs first").await;
    assert_eq!(call(&actor, "LPOP jobs").await, Reply::Bulk("first".into()));
}

struct Inbox<M>(mpsc::UnboundedSender<M>);

impl<M: 'static> Actor for Inbox<M> {
    type Context = Context<Self>;
}

impl<M: Message<Result = ()> + 'static> Handler<M> for Inbox<M> {
    type Result = ();

    fn handle(&mut self, message: M, _: &mut Context<Self>) {
        drop(self.0.unbounded_send(message));
    }
}

fn inbox<M: Message<Result = ()> + Send + 'static>() -> (Recipient<M>, mpsc::UnboundedReceiver<M>) {
    let (sender, receiver) = mpsc::unbounded();
    (Inbox(sender).start().recipient(), receiver)
}

#[actix::test]
async fn recipients_get_the_messages_and_sessions_of_another_node() {
    let nodes = nodes::<2>(Limits::default()).await;
    let [here, there] = nodes.each_ref().map(Node::presence_actor);

    let (recipient, mut events) = inbox();
    let subscribe = Subscribe::topic("chat", recipient);
    here.send(subscribe).await.unwrap().unwrap();
    assert_eq!(call(&there, "PUBLISH chat hello").await, Reply::Integer(1));
    let event = in_time(events.next()).await.unwrap();
    assert!(matches!(event, Event::Message { payload, .. } if payload == "hello"));

    let (recipient, mut diffs) = inbox();
    let watch = WatchPresences::new("room:1", recipient);
    here.send(watch).await.unwrap().unwrap();
    assert!(in_time(diffs.next()).await.unwrap().arrived.is_empty());
    let alice = there.send(Track::new("room:1", "alice", "")).await.unwrap();
    assert_eq!(in_time(diffs.next()).await.unwrap().arrived, ["alice"]);

    let (recipient, mut updates) = inbox();
    let watch = WatchPresenceCounts::new("room:", recipient);
    here.send(watch).await.unwrap().unwrap();
    assert_eq!(in_time(updates.next()).await.unwrap().counts.len(), 1);

    drop(alice);
    assert_eq!(in_time(diffs.next()).await.unwrap().gone, ["alice"]);
}

#[tokio::test]
async fn the_address_does_not_keep_its_node_running() {
    let node = start(builder("a")).await;
    let actor = node.presence_actor();
    let presence = node.presence();
    let pop = actor.send(command("BLPOP jobs 0"));
    call(&actor, "SET k v").await;
    drop(node);
    assert!(!matches!(in_time(pop).await, Ok(Ok(_))));
    until("the actor stops", async || !actor.connected()).await;
    assert_eq!(presence.set("k", "w").await, Err(Error::Closed));
}

/// Blocks the node's thread until the channel is closed.
#[derive(Message)]
#[rtype(result = "()")]
struct Pause(std::sync::mpsc::Receiver<()>);

impl Handler<Pause> for PresenceActor {
    type Result = ();

    fn handle(&mut self, pause: Pause, _: &mut Context<Self>) {
        _ = pause.0.recv();
    }
}

/// Occupies the node's thread for at least this long.
#[derive(Message)]
#[rtype(result = "()")]
struct Work(Duration);

impl Handler<Work> for PresenceActor {
    type Result = ();

    #[allow(clippy::disallowed_methods)] // it blocks the thread, and waits for nothing
    fn handle(&mut self, work: Work, _: &mut Context<Self>) {
        std::thread::sleep(work.0);
    }
}

#[tokio::test]
async fn a_leave_overtakes_a_long_backlog() {
    let node = start(builder("a")).await;
    let actor = node.presence_actor();
    // The leave begins before any of these messages has run.
    let (resume, resumed) = std::sync::mpsc::channel();
    actor.do_send(Pause(resumed));
    (0..200_000).for_each(|_| actor.do_send(Work(Duration::from_micros(100))));
    let last = actor.clone().send(command("INCR count"));
    let mut leave = pin!(node.leave());
    assert!(futures::poll!(&mut leave).is_pending());
    drop(resume);
    in_time(leave).await;
    assert!(matches!(
        in_time(last).await,
        Ok(Err(Error::Closed)) | Err(MailboxError::Closed)
    ));
}

/// A message that sends itself again, so that the mailbox is never empty on a machine of any speed.
#[derive(Message)]
#[rtype(result = "()")]
struct Repeat(Addr<PresenceActor>);

impl Handler<Repeat> for PresenceActor {
    type Result = ();

    fn handle(&mut self, repeat: Repeat, _: &mut Context<Self>) {
        repeat.0.clone().do_send(repeat);
    }
}

#[tokio::test]
async fn a_flood_stops_neither_replication_nor_a_leave() {
    const THREADS: usize = 2;
    const MESSAGES: usize = 1_000_000;
    let directory = tempfile::tempdir().unwrap();
    let peer = start(builder("peer")).await;
    let node = join(builder("flooded").data_dir(directory.path()), [&peer]).await;
    until("they are linked", async || peer.linked().len() == 1).await;
    let mut members = peer.members();

    let actor = node.presence_actor();
    actor.do_send(Repeat(actor.clone()));
    let threads = [(); THREADS].map(|()| {
        let actor = actor.clone();
        let write = command("INCR flood");
        std::thread::spawn(move || {
            (0..MESSAGES / THREADS).for_each(|_| actor.do_send(write.clone()));
        })
    });
    let has = async |node: &Node, key| node.presence().exists(key).await == Ok(1);
    until("the flood's writes arrive", async || {
        has(&peer, "flood").await
    })
    .await;
    for thread in threads {
        thread.join().unwrap();
    }
    peer.presence().set("from-peer", "v").await.unwrap();
    until("the peer's write arrives", async || {
        has(&node, "from-peer").await
    })
    .await;

    let report = in_time(node.leave()).await;
    assert_eq!((report.confirmed.len(), report.unheard_writes), (1, 0));
    assert_eq!(
        in_time(members.recv()).await.unwrap().state,
        MemberState::Gone
    );
    until("the actor stops", async || !actor.connected()).await;
    assert_eq!(
        actor.send(command("GET flood")).await,
        Err(MailboxError::Closed)
    );

    let last = peer.presence().get("flood").await.unwrap();
    peer.leave().await;
    // The stopped node may keep its folder locked until it has freed its mailbox.
    let copy = tempfile::tempdir().unwrap();
    let [from, to] = [&directory, &copy].map(|it| it.path().join("flooded"));
    fs::create_dir(&to).unwrap();
    fs::copy(from.join("data"), to.join("data")).unwrap();
    let restarted = start(builder("flooded").data_dir(copy.path())).await;
    assert_eq!(restarted.presence().get("flood").await.unwrap(), last);
}
