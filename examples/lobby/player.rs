//! One player's connection. Everything that it starts ends when it returns.

use std::collections::BTreeSet;
use std::time::Duration;

use actix_ws::{Message as Frame, MessageStream, Session};
use futures::StreamExt as _;
use headcount::channel::Received;
use headcount::roster::Update;
use headcount::{AnyNode, CountUpdate};
use headcount_examples::launcher::BoxError;
use serde::{Deserialize, Serialize};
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
    Presence(Update<()>),
    Friends(Update<Status>),
    Chat(Chat),
    Notice(&'static str),
    Full(bool),
}

pub(crate) fn is_name(text: &str) -> bool {
    (1..=24).contains(&text.chars().count())
}

pub(crate) async fn serve(
    node: &AnyNode,
    leave_delay: Duration,
    Join { room, name }: &Join,
    socket: &mut Session,
    mut frames: MessageStream,
) -> Result<(), BoxError> {
    let prefix = if ROOMS.contains(&&**room) {
        "room"
    } else {
        "private"
    };
    let players = node.roster::<()>(format!("{prefix}:{room}"));
    let chat = node.channel::<Chat>(players.name());
    let mut messages = chat.subscribe().await?;
    let seat = match &**room {
        "duel" => players.try_track(name, &(), DUEL_SEATS).await?,
        _ => Some(players.track(name, &()).await?),
    };
    let Some(_seat) = seat else {
        return send(socket, &Output::Full(true)).await;
    };
    let online = node.roster::<Status>("online");
    let text = format!("in {room}");
    let me = online.track(name, &Status { text }).await?;

    let mut followed = BTreeSet::<String>::new();
    let mut friends = online.follow(&followed).await?.delay_leaves(leave_delay);
    let mut here = players.watch().await?.delay_leaves(leave_delay);
    let rooms = node.presence().watch_presence_counts("room:").await?;
    let mut rooms = rooms.delay_leaves(leave_delay);
    let (mut pings, mut is_silent) = (interval(PING_INTERVAL), false);
    loop {
        let output = tokio::select! {
            Some(update) = rooms.recv() => Output::Rooms(update),
            Some(update) = here.recv() => Output::Presence(update),
            Some(update) = friends.recv() => Output::Friends(update),
            Some(received) = messages.recv() => match received {
                Received::Message(message) => Output::Chat(message),
                _ => Output::Notice("Some messages may be missing."),
            },
            frame = frames.next() => {
                is_silent = false;
                match frame.transpose()? {
                    Some(Frame::Text(line)) => match line.split_once(' ') {
                        Some(("/status", text)) => me.set_meta(&Status { text: text.into() })?,
                        Some(("/follow", friend)) if !is_name(friend) || followed.len() == MAX_FRIENDS => {
                            send(socket, &Output::Notice("Follow up to 100 names of 1 to 24 characters.")).await?;
                        }
                        Some(("/follow", friend)) => {
                            friends.add(friend)?;
                            followed.insert(friend.into());
                        }
                        Some(("/unfollow", friend)) => {
                            friends.remove(friend);
                            followed.remove(friend);
                        }
                        _ => if chat.publish(&Chat { name: name.clone(), text: line.into() }).await.is_err() {
                            send(socket, &Output::Notice("Your message may not have been sent.")).await?;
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

/// The caller waits, so a slow browser gets merged updates and gaps, not a growing queue.
async fn send(socket: &mut Session, output: &Output) -> Result<(), BoxError> {
    let text = serde_json::to_string(output)?;
    Ok(timeout(PING_INTERVAL, socket.text(text)).await??)
}
