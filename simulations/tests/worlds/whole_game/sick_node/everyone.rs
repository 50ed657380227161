//! Calls that ask every node. They may wait or fail, but never pass over a node that is Up.

use headcount::membership::MemberState;
use headcount::requests::RequestError;
use headcount::{Ack, Presence as _};

use super::bounds::Needs::SickNode;
use super::host::{Host, spawn_on};
use super::run::Round;
use crate::inspect::secs;

pub(super) fn start(round: Round) {
    let caller = round.caller();
    spawn_on(caller, async move |host| write_to_all(host, round).await);
    spawn_on(caller, async move |host| wait(host, round).await);
    spawn_on(caller, ask_all);
    spawn_on(caller, async |host| {
        let mut redis = host.redis();
        redis.call("SELECT 1").await.unwrap();
        host.call("FLUSHDB", SickNode, redis.call("FLUSHDB")).await
    });
}

async fn write_to_all(host: &Host, round: Round) -> Option<()> {
    let (key, up_before) = (round.name("everywhere"), nodes_up(host));
    let presence = host.node.presence().acknowledged(Ack::All, secs(2));
    host.call("Ack::All", SickNode, presence.set(&key, ""))
        .await?;
    let is_everywhere = copies(round, &key).await >= up_before.min(nodes_up(host));
    host.check(is_everywhere, "Ack::All skips a node", &key);
    Some(())
}

async fn wait(host: &Host, round: Round) -> Option<()> {
    let (mut redis, key) = (host.redis(), round.name("awaited"));
    redis.call(&format!("SET {key} 1")).await.unwrap();
    let (peers, began) = (round.case.nodes - 1, host.now());
    let reply = host
        .call("WAIT", SickNode, redis.call(&format!("WAIT {peers} 2000")))
        .await?;
    let confirmed: usize = reply[0].parse().unwrap();
    host.check(
        confirmed < copies(round, &key).await,
        "WAIT counts too many nodes",
        &key,
    );
    let has_waited = confirmed + 1 >= nodes_up(host) || host.now() > began + secs(1);
    host.check(has_waited, "WAIT skips a node", &key);
    Some(())
}

async fn ask_all(host: &Host) -> Option<()> {
    let requests = host.node.requests().timeout(secs(2));
    let servers = requests.nodes("ping").len();
    let outcomes = host.call("ask_all", SickNode, async {
        let mut replies = requests.ask_all::<()>("ping", &())?;
        let mut outcomes = Vec::new();
        while let Some((_, outcome)) = replies.recv().await {
            outcomes.push(outcome);
        }
        Ok::<_, RequestError>(outcomes)
    });
    let outcomes = outcomes.await?;
    let is_complete =
        outcomes.len() >= servers && outcomes.iter().filter(|it| it.is_err()).count() <= 1;
    host.check(
        is_complete,
        "ask_all skips a node",
        &format!("{outcomes:?}"),
    );
    Some(())
}

fn nodes_up(host: &Host) -> usize {
    let members = host.node.members().current();
    members
        .iter()
        .filter(|(_, state)| *state == MemberState::Up)
        .count()
}

async fn copies(round: Round, key: &str) -> usize {
    let mut copies = 0;
    for node in 0..round.case.nodes {
        let value = Host::of(node).node.presence().get(key).await.unwrap();
        copies += usize::from(value.is_some());
    }
    copies
}
