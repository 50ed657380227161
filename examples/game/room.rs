//! A player in a room: what the page asks for, and what it is told.
//!
//! Each player has a task, which tells the page one thing after the other. A page that does not read holds up only its
//! own task: its news waits in queues of limited length that no other player shares. A call to a key's home can take
//! seconds, so it gets a task beside.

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

/// A page that takes nothing for so long is gone, and so is one with a browser that answers no ping.
const SILENCE: Duration = Duration::from_secs(20);

/// A page that asks for more than one thing in this time waits, and nobody else does.
const PAUSE: Duration = Duration::from_millis(20);

/// A player and the room to join. A game with a login takes the name from the account.
#[derive(Deserialize)]
pub(crate) struct Player {
    name: String,
    room: String,
}

/// What a page asks for: `{"say": "hello"}` or `{"take": 7}`.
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

/// Lets a player play until the page closes.
pub(crate) async fn play(presence: ClusterPresence, player: Player, mut page: WebSocket) {
    if let Err(trouble) = stay(&presence, player, &mut page).await {
        let _ = tell(&mut page, json!({ "trouble": trouble.to_string() })).await; // the page may be what failed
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
                    _ => continue, // the player's own, which the page has shown already, or no line at all
                },
                _ => json!({ "trouble": "Some lines of the chat are missing." }),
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
                    Request::Take(_) => {} // one after the other
                }
                sleep(PAUSE).await;
                continue;
            }
            _ = pings.tick() => {
                if heard.elapsed() > SILENCE {
                    return Ok(());
                }
                send(page, Message::Ping(Bytes::new())).await?; // the browser answers, without the page
                json!({}) // the page hears that its server lives
            }
        };
        tell(page, news).await?;
    }
}

/// Why nobody got a point.
fn in_words(error: &Error) -> String {
    match error {
        Error::TryAgain(_) => "Servers are coming or going. The star is still there: try again.".into(),
        Error::OutcomeUnknown => "A server died over this star. It may be lost.".into(),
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
