//! A player: a task that stands for a connection.
//!
//! It is tracked in a room of six, and subscribes to a topic of its own. One in ten is also in the
//! roster `online`, where it follows 100 others. After ten minutes it disconnects and connects again.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use headcount::roster::{Follower, Guard};
use headcount::{Error, Event, Node, Presence as _, Subscription};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::sync::Semaphore;
use tokio::time::timeout;

/// Players move between servers in this many groups. Neighbours are in different groups, so a room
/// spans the servers.
pub(super) const GROUPS: u64 = 61;
pub(super) const ROOM_SIZE: u64 = 6;
pub(super) const PLAYERS_PER_FOLLOWER: u64 = 10;
const FRIENDS: u64 = 100;
const SESSION: Duration = Duration::from_mins(10);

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
    pub(super) received: Cell<u64>,
    pub(super) ends_sessions: Cell<bool>,
    pub(super) is_leaving: Cell<bool>,
}

struct Connection {
    _seat: Guard<String>,
    inbox: Subscription,
    friends: Option<Box<Friends>>,
}

struct Friends {
    _me: Guard<String>,
    follower: Follower<String>,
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
            let mut duration = std::mem::replace(&mut session, SESSION);
            loop {
                let receiving = async { while self.receive(&mut connection).await.is_some() {} };
                if timeout(duration, receiving).await.is_ok() {
                    return Err(Error::Closed);
                } else if self.ends_sessions.get() {
                    break;
                }
                duration = SESSION;
            }
            self.connecting.update(|it| it + 1);
            let missing = connection.friends.map_or(0, |it| it.missing);
            self.missing_friends.update(|it| it - missing);
        }
    }

    async fn join(&self, player: u64) -> Result<Connection, Error> {
        let _permit = self.joins.acquire().await;
        let (name, status) = (name_of(player), "online".to_owned());
        let inbox = self.node.presence().subscribe(topic_of(player)).await?;
        let room = self.node.roster(format!("room:{}", player / ROOM_SIZE));
        let seat = room.track(&name, &status).await?;
        let mut friends = None;
        if player.is_multiple_of(PLAYERS_PER_FOLLOWER) {
            let online = self.node.roster("online");
            friends = Some(Box::new(Friends {
                _me: online.track(&name, &status).await?,
                follower: online.follow(self.friends_of(player)).await?,
                missing: FRIENDS,
            }));
            self.missing_friends.update(|it| it + FRIENDS);
        }
        Ok(Connection {
            _seat: seat,
            inbox,
            friends,
        })
    }

    fn friends_of(&self, player: u64) -> Vec<String> {
        let followers = self.players.div_ceil(PLAYERS_PER_FOLLOWER) as usize;
        let mut random = SmallRng::seed_from_u64(player);
        let friends = rand::seq::index::sample(&mut random, followers, FRIENDS as usize);
        let name = |friend| name_of(friend as u64 * PLAYERS_PER_FOLLOWER);
        friends.into_iter().map(name).collect()
    }

    /// Handles one event. Returns `None` if a stream has ended.
    async fn receive(&self, Connection { inbox, friends, .. }: &mut Connection) -> Option<()> {
        let update_friends = async {
            let Some(friends) = friends else {
                return std::future::pending().await;
            };
            let missing = FRIENDS - friends.follower.recv().await?.count as u64;
            let before = std::mem::replace(&mut friends.missing, missing);
            self.missing_friends.update(|it| it + missing - before);
            Some(())
        };
        tokio::select! {
            updated = update_friends => updated,
            event = inbox.recv() => {
                let is_message = matches!(event?, Event::Message { .. });
                self.received.update(|it| it + u64::from(is_message));
                Some(())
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
