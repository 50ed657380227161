//! A player: a task that stands for a connection.
//!
//! It is tracked in a room of six, and subscribes to a topic of its own. One in ten is also in the
//! roster `online`, where it follows 100 others. After ten minutes it disconnects and connects again.
//! Halfway through a session it changes its status, and sends a message to the next player.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use headcount::pubsub::Subscription;
use headcount::roster::{Follower, Guard, Update};
use headcount::{Error, Event, Node, Presence as _};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::lag::{Lags, Stamp};

/// Players move between servers in this many groups. Neighbours are in different groups, so a room
/// spans the servers.
pub(super) const GROUPS: u64 = 61;
pub(super) const ROOM_SIZE: u64 = 6;
pub(super) const PLAYERS_PER_FOLLOWER: u64 = 10;
const FRIENDS: u64 = 100;
pub(super) const SESSION: Duration = Duration::from_mins(10);

/// How many players of a server connect at once, as its listener's backlog would allow.
const CONCURRENT_JOINS: usize = 256;

/// What the players of a server share.
pub(super) struct Host {
    pub(super) node: Node,
    /// In the whole cluster.
    pub(super) players: u64,
    joins: Semaphore,
    /// The players who are not connected at the moment.
    pub(super) connecting: Cell<usize>,
    /// The followed players who are missing from their followers' lists.
    pub(super) missing_friends: Cell<u64>,
    /// How many messages of the final check have arrived.
    pub(super) received: Cell<u64>,
    pub(super) status_lags: Lags,
    pub(super) message_lags: Lags,
    pub(super) is_chatting: Cell<bool>,
    pub(super) ends_sessions: Cell<bool>,
    pub(super) is_leaving: Cell<bool>,
}

#[derive(Serialize, Deserialize)]
enum Status {
    Online,
    Playing(Stamp),
}

struct Connection {
    seat: Guard<Status>,
    inbox: Subscription,
    friends: Option<Box<Friends>>,
}

struct Friends {
    me: Guard<Status>,
    follower: Follower<Status>,
    missing: u64,
}

impl Host {
    pub(super) fn new(node: Node, players: u64) -> Rc<Self> {
        Rc::new(Self {
            node,
            players,
            joins: Semaphore::new(CONCURRENT_JOINS),
            connecting: Cell::new(0),
            missing_friends: Cell::new(0),
            received: Cell::new(0),
            status_lags: Lags::default(),
            message_lags: Lags::default(),
            is_chatting: Cell::new(false),
            ends_sessions: Cell::new(true),
            is_leaving: Cell::new(false),
        })
    }

    /// Connects the players of a group. A call that fails ends the process.
    pub(super) fn connect(self: &Rc<Self>, group: u64) {
        for player in (group..self.players).step_by(GROUPS as usize) {
            let host = Rc::clone(self);
            host.connecting.update(|it| it + 1);
            tokio::task::spawn_local(async move {
                if let Err(error) = host.play(player).await
                    && !host.is_leaving.get()
                {
                    eprintln!("a call of player {player} has failed: {error}");
                    std::process::exit(1);
                }
            });
        }
    }

    /// Whether only those players are connecting whose sessions have just ended.
    pub(super) fn has_connected(&self) -> bool {
        self.connecting.get() < CONCURRENT_JOINS
    }

    async fn play(&self, player: u64) -> Result<(), Error> {
        let phase = SmallRng::seed_from_u64(player).random();
        let mut session = SESSION.mul_f64(phase);
        loop {
            // Boxed, so that a connected player does not keep its memory.
            let mut connection = Box::pin(self.join(player)).await?;
            self.connecting.update(|it| it - 1);
            let mut remaining = std::mem::replace(&mut session, SESSION);
            if let Some(until_halfway) = remaining.checked_sub(SESSION / 2) {
                self.receive_for(until_halfway, &mut connection).await?;
                if self.is_chatting.get() {
                    Box::pin(self.chat(player, &connection)).await?;
                }
                remaining = SESSION / 2;
            }
            self.receive_for(remaining, &mut connection).await?;
            while !self.ends_sessions.get() {
                self.receive_for(SESSION, &mut connection).await?;
            }
            self.connecting.update(|it| it + 1);
            let missing = connection.friends.map_or(0, |it| it.missing);
            self.missing_friends.update(|it| it - missing);
        }
    }

    async fn join(&self, player: u64) -> Result<Connection, Error> {
        let _permit = self.joins.acquire().await;
        let (name, status) = (name_of(player), Status::Online);
        let inbox = self.node.presence().subscribe(topic_of(player)).await?;
        let room = self.node.roster(format!("room:{}", player / ROOM_SIZE));
        let seat = room.track(&name, &status).await?;
        let mut friends = None;
        if player.is_multiple_of(PLAYERS_PER_FOLLOWER) {
            let online = self.node.roster("online");
            friends = Some(Box::new(Friends {
                me: online.track(&name, &status).await?,
                follower: online.follow(self.friends_of(player)).await?,
                missing: FRIENDS,
            }));
            self.missing_friends.update(|it| it + FRIENDS);
        }
        Ok(Connection {
            seat,
            inbox,
            friends,
        })
    }

    async fn chat(&self, player: u64, connection: &Connection) -> Result<(), Error> {
        let status = Status::Playing(Stamp::now());
        connection.seat.update(&status).await?;
        if let Some(friends) = &connection.friends {
            friends.me.update(&status).await?;
        }
        let inbox = self.node.channel(topic_of((player + 1) % self.players));
        inbox.publish(&Stamp::now()).await
    }

    fn friends_of(&self, player: u64) -> Vec<String> {
        let followers = self.players.div_ceil(PLAYERS_PER_FOLLOWER) as usize;
        let mut random = SmallRng::seed_from_u64(player);
        let friends = rand::seq::index::sample(&mut random, followers, FRIENDS as usize);
        let name = |friend| name_of(friend as u64 * PLAYERS_PER_FOLLOWER);
        friends.into_iter().map(name).collect()
    }

    async fn receive_for(&self, time: Duration, connection: &mut Connection) -> Result<(), Error> {
        let receiving = async { while self.receive(connection).await.is_some() {} };
        let ended = timeout(time, receiving).await;
        ended.map_or(Ok(()), |()| Err(Error::Closed))
    }

    /// Handles one event. Returns `None` if a stream has ended.
    async fn receive(&self, Connection { inbox, friends, .. }: &mut Connection) -> Option<()> {
        let update_friends = async {
            let Some(friends) = friends else {
                return std::future::pending().await;
            };
            let update = friends.follower.recv().await?;
            self.record_statuses(&update);
            let missing = FRIENDS - update.count as u64;
            let before = std::mem::replace(&mut friends.missing, missing);
            self.missing_friends.update(|it| it + missing - before);
            Some(())
        };
        tokio::select! {
            updated = update_friends => updated,
            event = inbox.recv() => {
                if let Event::Message { payload, .. } = event? {
                    match serde_json::from_slice(&payload) {
                        Ok(sent) => self.message_lags.record(sent),
                        Err(_) => self.received.update(|it| it + 1),
                    }
                }
                Some(())
            }
        }
    }

    fn record_statuses(&self, update: &Update<Status>) {
        // A snapshot has old statuses, and so has a player whose earlier session is still listed.
        for sessions in update.players.values().filter(|_| !update.snapshot) {
            if let [session] = &sessions[..]
                && let Some(Status::Playing(since)) = session.meta
            {
                self.status_lags.record(since);
            }
        }
    }
}

fn name_of(player: u64) -> String {
    format!("player-{player:07}")
}

pub(super) fn topic_of(player: u64) -> String {
    format!("user:{}", name_of(player))
}
