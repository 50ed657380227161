//! A player's connection to a room: requests from the browser, and updates to it.
//!
//! Each player has a task that sends updates in order. A browser that stops reading blocks only its
//! own task, because its updates wait in bounded queues that no other player shares. An atomic
//! command can take seconds during failover, so it runs in a separate task.

use std::time::Duration;

use axum::body::Bytes;
use axum::extract::ws::{Message, WebSocket};
use headcount::tracking::Presences;
use headcount::{Diff, Error, Event, Node, Presence as _, Tracking as _, Watching as _};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::{Instant, interval, sleep, timeout};

use crate::BoxError;
use crate::stars;

/// A browser is disconnected if it stops reading, or stops responding to pings, for this long.
const IDLE_TIMEOUT: Duration = Duration::from_secs(20);

/// A player who reloads the page within this time has not left.
const RECONNECT_WINDOW: Duration = Duration::from_secs(2);

/// The rate limit: the minimum time between one browser's requests. It does not delay other
/// players.
const MIN_REQUEST_INTERVAL: Duration = Duration::from_millis(20);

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
    pub(crate) fn is_valid(&self) -> bool {
        [&self.name, &self.room]
            .iter()
            .all(|text| !text.trim().is_empty() && text.chars().count() <= 24)
    }
}

/// Serves a player until the connection closes.
pub(crate) async fn play(node: Node, player: Player, mut socket: WebSocket) {
    if let Err(error) = run_session(&node, player, &mut socket).await {
        let _ = send_json(&mut socket, json!({ "trouble": error.to_string() })).await; // the connection may be broken
    }
}

async fn run_session(node: &Node, player: Player, socket: &mut WebSocket) -> Result<(), BoxError> {
    let Player { name, room } = player;
    let topic = format!("room:{room}");
    let presence = node.presence();
    // The player stays for the reconnect window after this is dropped or the server dies.
    let session = node
        .roster(&topic)
        .reconnect_window(RECONNECT_WINDOW)
        .track(&name, &())
        .await?;
    let me = session.reference().to_string();
    let mut players = presence.watch_presences(&topic).await?;
    let mut servers = presence.watch_presences("servers").await?;
    let mut chat = presence.subscribe(&topic).await?;
    let mut changes = presence.watch_prefix(stars::prefix(&room)).await?;
    let mut claims = JoinSet::new();
    let mut pings = interval(IDLE_TIMEOUT / 4);
    let mut last_received = Instant::now();

    send_json(
        socket,
        json!({ "you": me, "sky": stars::game_state(node, &room).await? }),
    )
    .await?;
    loop {
        let update = tokio::select! {
            Some(diff) = players.recv() => json!({ "players": diff_to_json(&diff) }),
            Some(diff) = servers.recv() => json!({ "servers": diff_to_json(&diff) }),
            Some(_) = changes.recv() => json!({ "sky": stars::game_state(node, &room).await? }),
            Some(event) = chat.recv() => match event {
                Event::Message { payload, .. } => match serde_json::from_slice::<Value>(&payload) {
                    Ok(line) if line["from"] != me => json!({ "line": line }),
                    _ => continue, // the player's own message, which is already displayed, or invalid JSON
                },
                _ => json!({ "trouble": "Some chat messages were lost." }),
            },
            Some(claim) = claims.join_next() => match claim? {
                Ok(()) => continue,
                Err(error) => json!({ "trouble": describe_error(&error) }),
            },
            message = socket.recv() => {
                let Some(message) = message else { return Ok(()) };
                last_received = Instant::now();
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
                sleep(MIN_REQUEST_INTERVAL).await;
                continue;
            }
            _ = pings.tick() => {
                if last_received.elapsed() > IDLE_TIMEOUT {
                    return Ok(());
                }
                send(socket, Message::Ping(Bytes::new())).await?; // the browser replies automatically
                json!({}) // a heartbeat for the page's script
            }
        };
        send_json(socket, update).await?;
    }
}

/// Explains to the player why a claim failed.
fn describe_error(error: &Error) -> String {
    match error {
        Error::TryAgain(_) => {
            "Servers are joining or leaving. The star is still there: try again.".into()
        }
        Error::OutcomeUnknown => {
            "A server failed while you were collecting this star. It may be lost.".into()
        }
        error => error.to_string(),
    }
}

fn diff_to_json(diff: &Diff) -> Value {
    json!({ "joins": sessions_to_json(&diff.joins), "leaves": sessions_to_json(&diff.leaves) })
}

fn sessions_to_json(presences: &Presences) -> Vec<Value> {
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

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

async fn send_json(socket: &mut WebSocket, update: Value) -> Result<(), BoxError> {
    send(socket, Message::text(update.to_string())).await
}

async fn send(socket: &mut WebSocket, message: Message) -> Result<(), BoxError> {
    Ok(timeout(IDLE_TIMEOUT, socket.send(message)).await??)
}
