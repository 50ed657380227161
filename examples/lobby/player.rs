//! One player's connection. Everything that it starts ends when it returns.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

use actix_ws::{Message as Frame, MessageStream, Session};
use futures::StreamExt as _;
use headcount::channel::Received;
use headcount::data::Hash;
use headcount::roster::JsonUpdate;
use headcount::tracking::CountUpdate;
use headcount::{AnyNode, Channel, DisconnectReason};
use headcount_examples::launcher::BoxError;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use tokio::time::{interval, timeout};

/// The listed rooms. Any other name is a private room.
const ROOMS: [&str; 4] = ["arena", "duel", "harbour", "tavern"];
const DUEL_SEATS: usize = 2;
const MAX_FRIENDS: usize = 100;
/// A silent browser is pinged after this time, and disconnected after twice that.
const PING_INTERVAL: Duration = Duration::from_secs(15);

#[derive(Deserialize)]
pub(crate) struct Join {
    pub(crate) room: String,
    pub(crate) name: String,
}

#[derive(Serialize, Deserialize)]
struct Status {
    text: String,
}

#[derive(Serialize, Deserialize)]
struct Chat {
    name: String,
    text: String,
}

#[derive(Serialize)]
#[serde(rename_all = "lowercase")]
enum Output {
    Rooms(CountUpdate),
    Presence(JsonUpdate),
    Friends(JsonUpdate),
    Chat(Box<RawValue>),
    Notice(String),
    Full(bool),
    Kicked(bool),
}

pub(crate) fn is_name(text: &str) -> bool {
    (1..=24).contains(&text.chars().count())
}

fn notice(text: impl Into<String>) -> Output {
    Output::Notice(text.into())
}

fn inbox_of(node: &AnyNode, name: &str) -> Channel<Chat> {
    node.channel(format!("player:{name}"))
}

/// When each player went offline.
fn last_seen(node: &AnyNode) -> Hash<String, SystemTime> {
    node.hash("last-seen")
}

/// Every server runs this, and one of them gets each event.
pub(crate) async fn record_logouts(node: &AnyNode, after: Duration) -> Result<(), BoxError> {
    let mut events = node.roster::<Status>("online").offline(after).await?;
    while let Some(event) = events.recv().await {
        // After an error, the dropped event returns.
        if last_seen(node)
            .insert(event.key(), &event.since())
            .await
            .is_ok()
        {
            event.ack().await?;
        }
    }
    Ok(())
}

pub(crate) async fn serve(
    node: &AnyNode,
    window: Duration,
    Join { room, name }: &Join,
    socket: &mut Session,
    mut frames: MessageStream,
) -> Result<(), BoxError> {
    let prefix = if ROOMS.contains(&&**room) {
        "room"
    } else {
        "private"
    };
    let players = node
        .roster::<()>(format!("{prefix}:{room}"))
        .reconnect_window(window);
    let chat = node.channel::<Chat>(players.name());
    let mut messages = chat.subscribe().await?;
    let seat = match &**room {
        "duel" => players.try_track(name, &(), DUEL_SEATS).await?,
        _ => Some(players.track(name, &()).await?),
    };
    let Some(seat) = seat else {
        return send(socket, &Output::Full(true)).await;
    };
    // Subscribe first, so that a player who is connected is listening.
    let mut inbox = inbox_of(node, name).subscribe().await?;
    let online = node
        .roster::<Status>("online")
        .reconnect_window(window)
        .report_offline();
    let text = format!("in {room}");
    let me = online.track(name, &Status { text }).await?;

    let mut followed = BTreeSet::<String>::new();
    let mut friends = online.follow(&followed).await?;
    let mut here = players.watch().await?;
    let mut rooms = node.presence().watch_presence_counts("room:").await?;
    let (mut pings, mut is_silent) = (interval(PING_INTERVAL), false);
    loop {
        let output = tokio::select! {
            Some(update) = rooms.recv() => Output::Rooms(update),
            Some(update) = here.recv_json() => Output::Presence(update),
            Some(update) = friends.recv_json() => Output::Friends(update),
            Some(received) = messages.recv_json() => match received {
                Received::Message(message) => Output::Chat(message),
                _ => notice("Some messages may be missing."),
            },
            Some(received) = inbox.recv_json() => match received {
                Received::Message(message) => Output::Chat(message),
                _ => continue, // the chat reports a gap too
            },
            reason = me.ended() => {
                if reason == DisconnectReason::NodeStopped {
                    return Ok(());
                }
                seat.end().await?;
                return send(socket, &Output::Kicked(true)).await;
            }
            DisconnectReason::SeatLost = seat.ended() => {
                return send(socket, &Output::Full(true)).await;
            }
            frame = frames.next() => {
                is_silent = false;
                match frame.transpose()? {
                    Some(Frame::Text(line)) => match line.split_once(' ') {
                        Some(("/status", text)) => me.set_meta(&Status { text: text.into() })?,
                        Some(("/follow", friend)) if !is_name(friend) || followed.len() == MAX_FRIENDS => {
                            send(socket, &notice("Follow up to 100 names of 1 to 24 characters.")).await?;
                        }
                        Some(("/follow", friend)) => {
                            friends.add(friend)?;
                            followed.insert(friend.into());
                        }
                        Some(("/unfollow", friend)) => {
                            friends.remove(friend);
                            followed.remove(friend);
                        }
                        Some((command @ ("/tell" | "/kick" | "/seen"), rest)) => {
                            let outcome = about_player(node, name, command, rest).await;
                            let reply = notice(outcome.unwrap_or_else(|it| it.to_string()));
                            send(socket, &reply).await?;
                        }
                        _ => if chat.publish(&Chat { name: name.clone(), text: line.into() }).await.is_err() {
                            send(socket, &notice("Your message may not have been sent.")).await?;
                        },
                    },
                    Some(Frame::Close(_)) | None => return Ok(()),
                    Some(_) => {}
                }
                continue;
            }
            _ = pings.tick() => {
                if std::mem::replace(&mut is_silent, true) {
                    return Ok(());
                }
                timeout(PING_INTERVAL, socket.ping(b"")).await??;
                continue;
            }
        };
        send(socket, &output).await?;
    }
}

/// Executes a command whose first word is a player, and returns the reply. A real game would let only
/// moderators kick.
async fn about_player(
    node: &AnyNode,
    from: &str,
    command: &str,
    rest: &str,
) -> Result<String, BoxError> {
    let (name, text) = rest.split_once(' ').unwrap_or((rest, ""));
    let online = node.roster::<Status>("online");
    let Some(session) = online.get(name).await?.into_iter().next() else {
        return Ok(match last_seen(node).get(name).await? {
            Some(at) => format!(
                "{name} left {} s ago.",
                at.elapsed().unwrap_or_default().as_secs()
            ),
            None => format!("{name} is not online."),
        });
    };
    match command {
        "/kick" => _ = online.kick(name).await?,
        _ if session.away => return Ok(format!("{name} is reconnecting.")),
        "/tell" => {
            let (from, text) = (format!("{from} (whispers)"), text.into());
            inbox_of(node, name)
                .publish(&Chat { name: from, text })
                .await?;
        }
        _ => return Ok(format!("{name} is online.")),
    }
    Ok(format!("Sent to {name}."))
}

/// The caller waits, so a slow browser gets merged updates and gaps, not a growing queue.
async fn send(socket: &mut Session, output: &Output) -> Result<(), BoxError> {
    let text = serde_json::to_string(output)?;
    Ok(timeout(PING_INTERVAL, socket.text(text)).await??)
}
