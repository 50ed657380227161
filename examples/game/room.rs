//! A player's connection to a room: requests from the browser, and updates to it.
//!
//! Each player has a task that sends updates in order. A browser that stops reading blocks only its own task, because
//! its updates wait in bounded queues that no other player shares. An atomic command can take seconds during failover,
//! so it runs in a separate task.

use std::time::Duration;

use axum::body::Bytes;
use axum::extract::ws::{Message, WebSocket};
use headcount::{ClusterPresence, Diff, Error, Event, Presence as _, Presences, Tracking as _, Watching as _};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::{Instant, interval, sleep, timeout};

use crate::Trouble;
use crate::stars::{self, text};

/// A browser is disconnected if it stops reading, or stops responding to pings, for this long.
const SILENCE: Duration = Duration::from_secs(20);

/// The rate limit: the minimum time between one browser's requests. It does not delay other players.
const PAUSE: Duration = Duration::from_millis(20);

/// A player and the room to join. A game with a login takes the name from the account.
#[derive(Deserialize)]
pub(crate) struct Player {
    name: String,
    room: String,
}

/// A request from the browser: `{"say": "hello"}` or `{"take": 7}`.
#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum Request {
    Say(String),
    Take(u32),
}

impl Player {
    pub(crate) fn is_welcome(&self) -> bool {
        [&self.name, &self.room].iter().all(|word| !word.trim().is_empty() && word.chars().count() <= 24)
    }
}

/// Serves a player until the connection closes.
pub(crate) async fn play(presence: ClusterPresence, player: Player, mut page: WebSocket) {
    if let Err(trouble) = stay(&presence, player, &mut page).await {
        let _ = tell(&mut page, json!({ "trouble": trouble.to_string() })).await; // the connection may be broken
    }
}

async fn stay(presence: &ClusterPresence, player: Player, page: &mut WebSocket) -> Result<(), Trouble> {
    let Player { name, room } = player;
    let topic = format!("room:{room}");
    // The player is present until this is dropped or the server dies.
    let session = presence.track(&topic, &name, "").await?;
    let me = session.reference().to_string();
    let mut players = presence.watch_presences(&topic).await?;
    let mut servers = presence.watch_presences("servers").await?;
    let mut chat = presence.subscribe(&topic).await?;
    let mut changes = presence.watch_prefix(stars::prefix(&room)).await?;
    let mut claims = JoinSet::new();
    let mut pings = interval(SILENCE / 4);
    let mut heard = Instant::now();

    tell(page, json!({ "you": me, "sky": stars::sky(presence, &room).await? })).await?;
    loop {
        let news = tokio::select! {
            Some(diff) = players.recv() => json!({ "players": changed(&diff) }),
            Some(diff) = servers.recv() => json!({ "servers": changed(&diff) }),
            Some(_) = changes.recv() => json!({ "sky": stars::sky(presence, &room).await? }),
            Some(event) = chat.recv() => match event {
                Event::Message { payload, .. } => match serde_json::from_slice::<Value>(&payload) {
                    Ok(line) if line["from"] != me => json!({ "line": line }),
                    _ => continue, // the player's own message, which is already displayed, or invalid JSON
                },
                _ => json!({ "trouble": "Some chat messages were lost." }),
            },
            Some(claim) = claims.join_next() => match claim? {
                Ok(()) => continue,
                Err(error) => json!({ "trouble": in_words(&error) }),
            },
            message = page.recv() => {
                let Some(message) = message else { return Ok(()) };
                heard = Instant::now();
                let Message::Text(request) = message? else { continue };
                match serde_json::from_str(&request)? {
                    Request::Say(text) => {
                        let line = json!({ "from": me, "name": name, "text": text });
                        presence.publish(&topic, line.to_string()).await?;
                    }
                    Request::Take(star) if claims.is_empty() => {
                        claims.spawn(stars::take(presence.clone(), room.clone(), name.clone(), star));
                    }
                    Request::Take(_) => {} // only one claim at a time
                }
                sleep(PAUSE).await;
                continue;
            }
            _ = pings.tick() => {
                if heard.elapsed() > SILENCE {
                    return Ok(());
                }
                send(page, Message::Ping(Bytes::new())).await?; // the browser replies automatically
                json!({}) // a heartbeat for the page's script
            }
        };
        tell(page, news).await?;
    }
}

/// Explains to the player why a claim failed.
fn in_words(error: &Error) -> String {
    match error {
        Error::TryAgain(_) => "Servers are joining or leaving. The star is still there: try again.".into(),
        Error::OutcomeUnknown => "A server failed while you were collecting this star. It may be lost.".into(),
        error => error.to_string(),
    }
}

fn changed(diff: &Diff) -> Value {
    json!({ "joins": sessions(&diff.joins), "leaves": sessions(&diff.leaves) })
}

fn sessions(presences: &Presences) -> Vec<Value> {
    let mut all = Vec::new();
    for (name, sessions) in presences {
        for session in sessions {
            let server = session.node.as_ref().map(ToString::to_string);
            let (id, meta) = (session.reference.to_string(), text(&session.meta));
            all.push(json!({ "id": id, "name": text(name), "server": server, "meta": meta }));
        }
    }
    all
}

async fn tell(page: &mut WebSocket, news: Value) -> Result<(), Trouble> {
    send(page, Message::text(news.to_string())).await
}

async fn send(page: &mut WebSocket, message: Message) -> Result<(), Trouble> {
    Ok(timeout(SILENCE, page.send(message)).await??)
}
