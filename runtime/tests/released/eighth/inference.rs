//! Calls that rely on type inference, and generic code with only the bounds of the release.
//!
//! The test is that this compiles. A parameter that becomes generic, a new bound or type parameter,
//! and a future that is no longer `Send` each break it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;

use futures::Stream;
use headcount::channel::{Messages, Received};
use headcount::node::{NodeBuilder, StopReason};
use headcount::presence::{Arg, Args};
use headcount::rooms::Names;
use headcount::roster::{Follower, Guard, List, Page, Session, Update, Updates};
use headcount::{AnyNode, Bytes, Channel, Node, Presence, Rooms, Roster};
use headcount_simulations::Simulation;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::Player;

type Outcome = Result<(), Box<dyn std::error::Error + Send + Sync>>;

async fn arguments_are_inferred_from_a_channel(node: AnyNode) -> Outcome {
    let chat = node.channel::<String>("chat");
    chat.publish(&"hi".into()).await?;
    chat.publish(&Default::default()).await?;
    chat.publish(&"hi".chars().collect()).await?;
    chat.publish(&Box::new(String::new())).await?;
    node.channel::<u8>("dice").publish(&"6".parse()?).await?;
    node.channel::<Option<u8>>("dice").publish(&None).await?;
    node.channel::<Vec<u8>>("dice").publish(&vec![]).await?;
    chat.subscribe().await?.recv().await;
    Ok(())
}

async fn arguments_are_inferred_from_a_roster(node: AnyNode) -> Outcome {
    let lobby = node.roster::<String>("lobby");
    let ann = lobby.track("ann", &"idle".into()).await?;
    ann.update(&"away".chars().collect()).await?;
    ann.set_meta(&Default::default())?;
    ann.end().await?;
    lobby
        .try_track("bob", &Default::default(), "6".parse()?)
        .await?;
    lobby.page(None, 10u8.into()).await?;
    lobby.page(Default::default(), "10".parse()?).await?;
    lobby.page(Some(&String::new()), 10).await?;
    lobby
        .watch()
        .await?
        .delay_leaves(Default::default())
        .recv()
        .await;
    let friends = lobby.follow(["bob"]).await?;
    friends.delay_leaves(Default::default()).recv().await;
    Ok(())
}

async fn handles_are_inferred_from_their_use(any: AnyNode, node: Node) -> Outcome {
    let player = Player::default();
    any.channel("world").publish(&player).await?;
    node.channel("world").publish(&"hi").await?;
    any.roster("lobby").track("ann", &player).await?;
    node.roster("lobby").try_track("ann", &(), 2).await?;
    let _: Messages<Player> = node.channel("world").subscribe().await?;
    let _: Vec<Session<Player>> = any.roster("lobby").get("ann").await?;
    let _: BTreeMap<String, Vec<Session<Player>>> = any.roster("lobby").list().await?;
    any.roster::<()>("lobby").count().await?;
    Ok(())
}

async fn arguments_are_inferred_from_a_presence_handle(node: AnyNode) -> Outcome {
    let presence = node.presence();
    presence.incrby("visits", "2".parse()?).await?;
    presence.hincrby("kills", "ann", 2u8.into()).await?;
    presence.expire("visits", Default::default()).await?;
    presence
        .compare_and_set("owner", None, Some(b"ann"))
        .await?;
    presence.presence_page("lobby", None, 10u8.into()).await?;
    let counts = presence.watch_presence_counts("room:").await?;
    counts.delay_leaves(Default::default()).recv().await;
    // An inherent method of this name would hide the trait's.
    presence.set("map", "castle").await?;
    Ok(())
}

async fn lifecycle() -> Outcome {
    AnyNode::start(Node::builder("a").config(Default::default())).await?;
    let node = AnyNode::from_env().await?;
    node.ready().await?;
    node.rooms("/").await?;
    node.clone().leave().await?;
    let _: StopReason = node.stopped().await;
    Ok(())
}

fn futures_can_be_spawned(any: AnyNode, node: Node) {
    tokio::spawn(arguments_are_inferred_from_a_channel(any.clone()));
    tokio::spawn(arguments_are_inferred_from_a_roster(any.clone()));
    tokio::spawn(arguments_are_inferred_from_a_presence_handle(any.clone()));
    tokio::spawn(handles_are_inferred_from_their_use(any, node));
    tokio::spawn(lifecycle());
}

fn arguments_are_inferred_from_a_simulation(name: String) -> Simulation {
    Simulation::new(Default::default()).bandwidth(&name, 125_000u32.into())
}

#[cfg(feature = "socketioxide")]
fn the_argument_of_a_callback_is_inferred(node: &Node) -> headcount::rooms::SocketIoState {
    node.socketio()
        .on_gap(|path| assert!(path.starts_with('/')))
}

async fn without_bounds<T>(any: &AnyNode, node: &Node, guard: Guard<T>) -> Outcome {
    fn handle(_: &(impl Clone + Debug + Send + Sync + Unpin)) {}
    fn movable(_: &(impl Debug + Send + Unpin)) {}

    for roster in [any.roster::<T>("lobby"), node.roster::<T>("lobby")] {
        handle(&roster);
        let _: (&str, usize) = (roster.name(), roster.count().await?);
        movable(&roster.watch().await?.delay_leaves(Default::default()));
        let mut friends = roster.follow(["ann"]).await?;
        friends.add("bob")?;
        friends.remove("ann");
        movable(&friends.delay_leaves(Default::default()));
    }
    for channel in [any.channel::<T>("chat"), node.channel::<T>("chat")] {
        handle(&channel);
        let _: &str = channel.name();
        movable(&channel.subscribe().await?);
    }
    movable(&guard);
    guard.reference();
    Ok(guard.end().await?)
}

#[cfg(feature = "redis")]
fn without_bounds_on_redis<T>(node: &headcount::RedisNode) -> (Roster<T>, Channel<T>) {
    (node.roster::<T>("lobby"), node.channel::<T>("chat"))
}

async fn only_writes<T: Serialize>(roster: Roster<T>, channel: Channel<T>, value: &T) -> Outcome {
    let guard: Guard<T> = roster.track("ann", value).await?;
    guard.update(value).await?;
    guard.set_meta(value)?;
    let _: Option<Guard<T>> = roster.try_track("ann", value, 2).await?;
    Ok(channel.publish(value).await?)
}

async fn only_reads<T: DeserializeOwned>(roster: Roster<T>, channel: Channel<T>) -> Outcome {
    fn stream<Item>(_: [Option<Item>; 2], _: impl Stream<Item = Item>) {}

    let _: Vec<Session<T>> = roster.get("ann").await?;
    let _: List<T> = roster.list().await?;
    let _: Page<T> = roster.page(None, 1).await?;
    let mut all: Updates<T> = roster.watch().await?;
    stream::<Update<T>>([all.recv().await, all.try_recv().ok()], all);
    let mut some: Follower<T> = roster.follow(["ann"]).await?;
    stream::<Update<T>>([some.recv().await, some.try_recv().ok()], some);
    let mut chat = channel.subscribe().await?;
    stream::<Received<T>>([chat.recv().await, chat.try_recv().ok()], chat);
    Ok(())
}

async fn any_text_is_a_name<K: AsRef<str>>(
    node: &AnyNode,
    name: fn() -> K,
    names: impl IntoIterator<Item = K>,
) -> Outcome {
    node.channel::<()>(name());
    node.rooms(name()).await?.connect(name(), "").await?;
    let roster = node.roster::<()>(name());
    roster.track(name(), &()).await?;
    roster.try_track(name(), &(), 2).await?;
    roster.get(name()).await?;
    roster.follow(&BTreeSet::<String>::new()).await?;
    let mut friends = roster.follow(names).await?;
    friends.add(name())?;
    friends.remove(name());
    Ok(())
}

async fn any_bytes_are_a_packet<N: Names, B: Into<Bytes>>(
    rooms: &Rooms,
    names: fn() -> N,
    bytes: fn() -> B,
) -> Outcome {
    let socket = rooms.connect("ann", bytes()).await?;
    socket.join(names()).await?;
    socket.set_data(bytes()).await?;
    Ok(rooms.to(names()).except(names()).broadcast(bytes()).await?)
}

async fn any_argument_is_data<A: Arg>(
    presence: impl Presence,
    arg: fn() -> A,
    members: impl Args,
) -> Outcome {
    presence.sadd(arg(), members).await?;
    presence.hset(arg(), arg(), arg()).await?;
    presence.publish(arg(), arg()).await?;
    // The result is not generic either.
    presence.get(arg()).await?.map(|value| value.len());
    Ok(())
}

async fn any_settings_start_a_node(settings: impl Into<NodeBuilder>) -> Outcome {
    AnyNode::start(settings).await?;
    Ok(())
}
