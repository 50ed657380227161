//! One player's connection.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;
use std::time::Duration;

use actix_ws::{Message as Frame, MessageStream, Session};
use futures::StreamExt as _;
use headcount_examples::launcher::BoxError;
use redis::{AsyncCommands as _, RedisResult, Script};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::sync::mpsc;
use tokio::time::{interval, sleep, timeout};

use crate::hub::{Hub, Inbox};

const ROOMS: [&str; 4] = ["arena", "duel", "harbour", "tavern"];
const DUEL_SEATS: usize = 2;
const MAX_FRIENDS: usize = 100;
const MAX_QUEUED_MESSAGES: usize = 1024;
const PING_INTERVAL: Duration = Duration::from_secs(15);
const LEAVE_DELAY: Duration = Duration::from_secs(5);

/// The hash and the channel of the listed rooms' counts.
const COUNTS: &str = "counts";
const STATUSES: &str = "statuses";

static SESSIONS: LazyLock<Script> = LazyLock::new(|| Script::new(include_str!("sessions.lua")));

#[derive(Deserialize)]
pub(crate) struct Join {
    pub(crate) room: String,
    pub(crate) name: String,
}

#[derive(Serialize)]
#[serde(rename_all = "lowercase")]
enum Output<'a> {
    Chat { name: &'a str, text: &'a str },
}

struct Player<'a> {
    hub: &'a Hub,
    name: &'a str,
    /// The room's hash and channel.
    room: String,
    socket: Session,
    inbox: Inbox,
    channels: BTreeSet<String>,
}

pub(crate) fn is_name(text: &str) -> bool {
    (1..=24).contains(&text.chars().count())
}

pub(crate) async fn serve(
    hub: &Hub,
    Join { room, name }: &Join,
    socket: Session,
    frames: MessageStream,
) -> Result<(), BoxError> {
    let is_listed = ROOMS.contains(&&**room);
    let (inbox, messages) = mpsc::channel(MAX_QUEUED_MESSAGES);
    let mut player = Player {
        hub,
        name,
        room: format!("{}:{room}", if is_listed { "room" } else { "private" }),
        socket,
        inbox,
        channels: BTreeSet::new(),
    };
    player.subscribe(player.room.clone()).await?;
    player.subscribe(COUNTS.to_owned()).await?;
    let seats = if room == "duel" { DUEL_SEATS } else { 0 };
    let here = player.enter(seats, &format!("in {room}")).await?;
    let outcome = match &here {
        Some(here) => player.play(here, messages, frames).await,
        None => player.send(json!({ "full": true }).to_string()).await,
    };
    let _ = player.socket.clone().close(None).await;
    for channel in &player.channels {
        hub.unsubscribe(channel, &player.inbox).await?;
    }
    if here.is_some() {
        sleep(LEAVE_DELAY).await;
        player.leave().await?;
    }
    outcome
}

impl Player<'_> {
    async fn play(
        &mut self,
        here: &[String],
        mut messages: mpsc::Receiver<String>,
        mut frames: MessageStream,
    ) -> Result<(), BoxError> {
        let presence = json!({ "presence": { "snapshot": true, "arrived": here, "gone": [] } });
        self.send(presence.to_string()).await?;
        let counts: BTreeMap<String, usize> = self.hub.redis().hgetall(COUNTS).await?;
        let counts = (counts.iter()).map(|(topic, n)| json!({ "topic": topic, "players": n }));
        let rooms = json!({ "rooms": { "snapshot": true, "counts": counts.collect::<Vec<_>>() } });
        self.send(rooms.to_string()).await?;
        let (mut pings, mut is_silent) = (interval(PING_INTERVAL), false);
        loop {
            tokio::select! {
                Some(message) = messages.recv() => self.send(message).await?,
                frame = frames.next() => {
                    is_silent = false;
                    match frame.transpose()? {
                        Some(Frame::Text(line)) => self.handle(&line).await?,
                        Some(Frame::Close(_)) | None => return Ok(()),
                        Some(_) => {}
                    }
                }
                _ = pings.tick() => {
                    if std::mem::replace(&mut is_silent, true) {
                        return Ok(());
                    }
                    timeout(PING_INTERVAL, self.socket.ping(b"")).await??;
                }
            }
        }
    }

    async fn handle(&mut self, line: &str) -> Result<(), BoxError> {
        let (mut redis, name) = (self.hub.redis(), self.name);
        match line.split_once(' ') {
            Some(("/status", text)) => {
                let status = online(name, text);
                let mut pipeline = redis::pipe();
                pipeline.hset(STATUSES, name, &status);
                pipeline.publish(format!("status:{name}"), &status);
                pipeline.exec_async(&mut redis).await?;
            }
            Some(("/follow", friend)) if is_name(friend) && self.channels.len() < MAX_FRIENDS => {
                self.subscribe(format!("status:{friend}")).await?;
                if let Some(status) = redis.hget(STATUSES, friend).await? {
                    self.send(status).await?;
                }
            }
            Some(("/unfollow", friend)) => {
                let channel = format!("status:{friend}");
                self.channels.remove(&channel);
                self.hub.unsubscribe(&channel, &self.inbox).await?;
                self.send(offline(friend)).await?;
            }
            _ => {
                let chat = serde_json::to_string(&Output::Chat { name, text: line })?;
                let () = redis.publish(&self.room, chat).await?;
            }
        }
        Ok(())
    }

    async fn subscribe(&mut self, channel: String) -> RedisResult<()> {
        if !self.channels.contains(&channel) {
            self.hub.subscribe(&channel, &self.inbox).await?;
            self.channels.insert(channel);
        }
        Ok(())
    }

    /// Returns the room's players, unless it is full. Zero seats means any number.
    async fn enter(&self, seats: usize, status: &str) -> RedisResult<Option<Vec<String>>> {
        let presence = json!({ "presence": { "arrived": [self.name], "gone": [] } });
        let status = online(self.name, status);
        self.count(1, seats, presence.to_string(), status).await
    }

    async fn leave(&self) -> RedisResult<()> {
        let presence = json!({ "presence": { "arrived": [], "gone": [self.name] } });
        let left = self.count(-1, 0, presence.to_string(), offline(self.name));
        left.await.map(drop)
    }

    async fn count(
        &self,
        step: i8,
        seats: usize,
        presence: String,
        status: String,
    ) -> RedisResult<Option<Vec<String>>> {
        let mut script = SESSIONS.key(&[&self.room, COUNTS, "sessions", STATUSES]);
        script.arg((self.name, step, seats, presence, status));
        script.invoke_async(&mut self.hub.redis()).await
    }

    async fn send(&mut self, text: String) -> Result<(), BoxError> {
        Ok(timeout(PING_INTERVAL, self.socket.text(text)).await??)
    }
}

fn online(name: &str, text: &str) -> String {
    let players = json!({ name: [{ "meta": { "text": text } }] });
    json!({ "friends": { "players": players, "gone": [] } }).to_string()
}

fn offline(name: &str) -> String {
    json!({ "friends": { "players": {}, "gone": [name] } }).to_string()
}
