//! Helpers that read a node's state as plain values.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::FutureExt;
use headcount::console::request::ConsoleRequest;
use headcount::membership::Origin;
use headcount::pubsub::Subscription;
use headcount::{Bytes, Event, Presence, console};
use headcount_simulations::World;

/// A timeout in virtual time that only a failing test reaches.
pub const TIMEOUT: Duration = Duration::from_mins(1);

/// A number of seconds.
pub fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

/// The members of a set on a node.
pub fn members(world: &World, node: &str, key: &str) -> BTreeSet<String> {
    let members = world.read(node, async |presence| presence.smembers(key).await.unwrap());
    members
        .iter()
        .map(|member| String::from_utf8_lossy(member).into_owned())
        .collect()
}

/// A set of names, to compare with.
pub fn set(names: &[&str]) -> BTreeSet<String> {
    names.iter().map(|name| (*name).to_owned()).collect()
}

/// A string or a counter on a node.
pub fn value(world: &World, node: &str, key: &str) -> Option<String> {
    let value = world.read(node, async |presence| presence.get(key).await.unwrap());
    value.map(|value| String::from_utf8_lossy(&value).into_owned())
}

/// A field of a hash on a node.
pub fn field(world: &World, node: &str, key: &str, field: &str) -> Option<String> {
    let value = world.read(node, async |presence| {
        presence.hget(key, field).await.unwrap()
    });
    value.map(|value| String::from_utf8_lossy(&value).into_owned())
}

/// How many ephemeral entries of `owner` a node stores, including hidden ones.
pub fn owned_entries(world: &World, node: &str, owner: Origin) -> usize {
    let by_origin = world.node(node).stats().presence.owned_rows;
    by_origin
        .into_iter()
        .find(|(origin, _)| *origin == owner)
        .map_or(0, |(_, entries)| entries)
}

/// Takes the queued messages of a subscription. A gap is returned as a message.
pub fn drain_messages(subscription: &mut Subscription) -> Vec<String> {
    let mut messages = Vec::new();
    while let Some(Some(event)) = subscription.recv().now_or_never() {
        messages.push(match event {
            Event::Message { payload, .. } => String::from_utf8_lossy(&payload).into_owned(),
            other => format!("{other:?}"),
        });
    }
    messages
}

/// Runs a console command, and returns its lines with single spaces between the columns.
pub fn run_command(world: &mut World, node: &str, line: &str) -> Vec<String> {
    let handle = world.node(node);
    let args: Vec<Bytes> = line.split(' ').map(|it| it.to_owned().into()).collect();
    let reply = world.on(node, async move |presence| {
        let request = ConsoleRequest::parse(&args).unwrap();
        console::execute(&handle, &presence, request).await.unwrap()
    });
    let compact = |line: &str| line.split_whitespace().collect::<Vec<_>>().join(" ");
    reply.lines().map(compact).collect()
}
