//! The benchmarked operations, and the task that calls them.

use std::hint::black_box;

use headcount::Presence;
use headcount::pubsub::Subscription;

/// The number of player names, which are used round-robin; a power of two.
const PLAYERS: usize = 1024;
/// Members of the set that is listed.
const LISTED_MEMBERS: usize = 100;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Operation {
    Set,
    Get,
    Hset,
    Hget,
    Sadd,
    Smembers,
    Incr,
    OwnedHset,
    AtomicIncr,
    SetNx,
    PushAndPop,
    Publish,
}

impl Operation {
    pub(crate) const ALL: [Self; 12] = [
        Self::Set,
        Self::Get,
        Self::Hset,
        Self::Hget,
        Self::Sadd,
        Self::Smembers,
        Self::Incr,
        Self::OwnedHset,
        Self::AtomicIncr,
        Self::SetNx,
        Self::PushAndPop,
        Self::Publish,
    ];

    pub(crate) fn label(self) -> &'static str {
        match self {
            Self::Set => "set",
            Self::Get => "get",
            Self::Hset => "hset",
            Self::Hget => "hget",
            Self::Sadd => "sadd",
            Self::Smembers => "smembers of 100",
            Self::Incr => "incr",
            Self::OwnedHset => "owned().hset",
            Self::AtomicIncr => "atomic().incr",
            Self::SetNx => "set_nx, key already set",
            Self::PushAndPop => "rpush, then lpop",
            Self::Publish => "publish, until received",
        }
    }
}

/// Calls one operation repeatedly.
pub(crate) struct Caller<P> {
    call: Operation,
    presences: Vec<P>,
    key: String,
    players: Vec<String>,
    next: usize,
    /// A subscription on the node after the caller's.
    subscription: Subscription,
}

impl<P: Presence> Caller<P> {
    /// Creates the data that the operation needs.
    pub(crate) async fn new(call: Operation, task: usize, presences: &[P]) -> Self {
        let players: Vec<String> = (0..PLAYERS)
            .map(|player| format!("player-{player}"))
            .collect();
        let key = format!("{call:?}-{task}");
        let presence = &presences[task % presences.len()];
        match call {
            Operation::Get => set_all(presence, &players).await,
            Operation::Hget => {
                let pairs: Vec<(&String, &str)> =
                    players.iter().map(|player| (player, "lobby")).collect();
                presence.hset_multiple(&key, &pairs).await.expect("a write");
            }
            Operation::Smembers => drop(
                presence
                    .sadd(&key, &players[..LISTED_MEMBERS])
                    .await
                    .expect("a write"),
            ),
            Operation::SetNx => presence.set(&key, "taken").await.expect("a write"),
            Operation::Set
            | Operation::Hset
            | Operation::Sadd
            | Operation::Incr
            | Operation::OwnedHset
            | Operation::AtomicIncr
            | Operation::PushAndPop
            | Operation::Publish => {}
        }
        let subscription = presences[(task + 1) % presences.len()]
            .subscribe(&key)
            .await
            .expect("a subscription");
        let mut presences = presences.to_vec();
        if call == Operation::OwnedHset {
            presences = presences.iter().map(Presence::owned).collect();
        }
        if call == Operation::AtomicIncr {
            presences = presences.iter().map(Presence::atomic).collect();
        }
        Self {
            call,
            presences,
            key,
            players,
            next: task,
            subscription,
        }
    }

    /// Calls once.
    pub(crate) async fn call(&mut self) {
        self.next += 1;
        let presence = &self.presences[self.next % self.presences.len()];
        let (key, player) = (&self.key, &self.players[self.next % PLAYERS]);
        match self.call {
            Operation::Set => presence.set(player, "lobby").await.expect("a write"),
            Operation::Get => drop(black_box(presence.get(player).await.expect("a read"))),
            Operation::Hset | Operation::OwnedHset => {
                presence.hset(key, player, "lobby").await.expect("a write");
            }
            Operation::Hget => drop(black_box(presence.hget(key, player).await.expect("a read"))),
            Operation::Sadd => {
                presence.sadd(key, player).await.expect("a write");
            }
            Operation::Smembers => drop(black_box(presence.smembers(key).await.expect("a read"))),
            Operation::Incr | Operation::AtomicIncr => {
                presence.incr(key).await.expect("a write");
            }
            Operation::SetNx => assert!(!presence.set_nx(key, "mine").await.expect("a reply")),
            Operation::PushAndPop => {
                presence.rpush(key, player).await.expect("a write");
                drop(presence.lpop(key).await.expect("a reply"));
            }
            Operation::Publish => {
                presence.publish(key, player).await.expect("a publish");
                drop(black_box(self.subscription.recv().await));
            }
        }
    }
}

async fn set_all(presence: &impl Presence, players: &[String]) {
    for player in players {
        presence.set(player, "lobby").await.expect("a write");
    }
}
