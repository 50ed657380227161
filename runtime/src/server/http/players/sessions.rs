//! Lists of sessions: a topic's pages, and the search for a player.

use std::time::Duration;

use bytes::Bytes;
use headcount_presence::internal::{PresenceInspector, SessionInfo};
use hyper::StatusCode;
use serde::Serialize;
use tokio::time::timeout;

use super::{LIMITS, TopicName, encode};
use crate::Node;
use crate::server::http::key_preview::preview_text;
use crate::server::http::status::{parameter, to_json};

/// How long one request builds the index. It is shorter than the lifetime of an HTTP connection, and
/// the next request continues the build.
const MAX_BUILD_TIME: Duration = Duration::from_secs(2);

/// The status and the text of a response.
type Refusal = (StatusCode, &'static str);

const NO_NAME: Refusal = (
    StatusCode::BAD_REQUEST,
    "the name is missing; use /players/topic?name=TOPIC or /players/find?name=PLAYER\n",
);
const INVALID_CURSOR: Refusal = (
    StatusCode::BAD_REQUEST,
    "the page's cursor is not valid, or no longer; start again at the first page\n",
);
const NO_ROOM: Refusal = (
    StatusCode::INSUFFICIENT_STORAGE,
    "listing players needs the presence index, which would exceed this node's max_memory_bytes; \
     raise that limit, or use another node\n",
);
const BUILDING: Refusal = (
    StatusCode::SERVICE_UNAVAILABLE,
    "the node is building its presence index; repeat the request to continue\n",
);
const STOPPED: Refusal = (
    StatusCode::INTERNAL_SERVER_ERROR,
    "the node has stopped; use another node\n",
);

#[derive(Debug, Serialize)]
struct Page {
    topic: TopicName,
    players: usize,
    sessions: usize,
    items: Vec<Session>,
    /// The parameter `from` of the next page, already encoded.
    next: Option<String>,
}

#[derive(Debug, Serialize)]
struct Matches {
    items: Vec<Match>,
    has_more: bool,
}

#[derive(Debug, Serialize)]
struct Match {
    topic: TopicName,
    #[serde(flatten)]
    session: Session,
}

#[derive(Debug, Serialize)]
struct Session {
    player: String,
    node: Option<String>,
    meta: String,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    away: bool,
}

pub(super) async fn page(node: &Node, query: &str) -> Result<Bytes, Refusal> {
    let topic = parameter(query, "name").ok_or(NO_NAME)?;
    let cursor = parameter(query, "from");
    let read = |it: PresenceInspector<'_>| (it.count(&topic), it.page(&topic, cursor.as_deref()));
    let ((players, sessions), list) = inspect(node, read).await?;
    let list = list.ok_or(INVALID_CURSOR)?;
    Ok(to_json(&Page {
        topic: TopicName::new(&topic),
        players,
        sessions,
        items: list.sessions.iter().map(Session::new).collect(),
        next: list.next.as_deref().map(encode),
    }))
}

pub(super) async fn find(node: &Node, query: &str) -> Result<Bytes, Refusal> {
    let prefix = parameter(query, "name").ok_or(NO_NAME)?;
    let list = inspect(node, |inspector| inspector.find(&prefix)).await?;
    let items = list.sessions.iter().map(|info| Match {
        topic: TopicName::new(&info.topic),
        session: Session::new(info),
    });
    Ok(to_json(&Matches {
        items: items.collect(),
        has_more: list.next.is_some(),
    }))
}

/// Reads the index, and builds it first if necessary.
async fn inspect<T>(
    node: &Node,
    read: impl FnOnce(PresenceInspector<'_>) -> T,
) -> Result<T, Refusal> {
    // An operator's click must not make the players' writes fail.
    if !(node.shared).read(|state, _| state.has_room_for_presence_index()) {
        return Err(NO_ROOM);
    }
    // Any query builds the index, and fails only if the node has stopped.
    timeout(MAX_BUILD_TIME, node.presence().count_players(b""))
        .await
        .map_err(|_| BUILDING)?
        .map_err(|_| STOPPED)?;
    (node.shared)
        .read(|state, now| state.presence_inspector(LIMITS, now).map(read))
        .ok_or(STOPPED)
}

impl Session {
    fn new(info: &SessionInfo) -> Self {
        Self {
            player: preview_text(&info.key, info.key.len() < info.key_bytes),
            node: info.node.as_ref().map(|node| node.whole().to_owned()),
            meta: preview_text(&info.meta, info.meta.len() < info.meta_bytes),
            away: info.is_away,
        }
    }
}
