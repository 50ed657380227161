//! The routes under `/players`: who is tracked in the cluster, according to this node's replica.
//!
//! Peers do not answer these queries, so that one request cannot make every node build an index.
//!
//! - `history`: the number of sessions over time
//! - `fullest`: the topics with the most sessions
//! - `sessions`: a topic's pages and the search for a player, which alone build the index

mod fullest;
mod history;
mod sessions;

use bytes::Bytes;
use headcount_presence::InspectLimits;
use http_body_util::Full;
use hyper::{Response, Uri};
use percent_encoding::{NON_ALPHANUMERIC, percent_encode};
use serde::Serialize;

use self::fullest::FullestTopics;
use self::history::History;
use super::key_preview::{PREVIEW_LIMITS, preview_text};
use super::status::to_json;
use super::{JSON, text_response, typed_response};
use crate::Node;

/// Sessions for each result, and bytes for each name and metadata. They equal those of `/key`.
const LIMITS: InspectLimits = PREVIEW_LIMITS;

pub(super) struct Players {
    node: Node,
    history: History,
    fullest: FullestTopics,
}

#[derive(Debug, Serialize)]
struct Summary {
    sessions: usize,
    /// How many of them are away. `nodes` has the others.
    away: usize,
    nodes: Vec<NodeSessions>,
    /// Pairs of an age in seconds and the number of sessions then, oldest first.
    history: Vec<(u64, usize)>,
    /// `None` until the first scan has finished.
    topics: Option<Topics>,
}

#[derive(Debug, Serialize)]
struct NodeSessions {
    /// `None` for nodes that have left, whose Redis clients are in their grace period.
    name: Option<String>,
    sessions: usize,
}

#[derive(Debug, Serialize)]
struct Topics {
    occupied: usize,
    fullest: Vec<TopicSessions>,
    seconds_ago: u64,
}

#[derive(Debug, Serialize)]
struct TopicSessions {
    topic: TopicName,
    sessions: usize,
}

#[derive(Debug, Serialize)]
struct TopicName {
    /// For display: truncated, and quoted unless it is UTF-8.
    text: String,
    /// The exact bytes, for a query string.
    encoded: String,
}

impl Players {
    /// Starts its tasks in the current `LocalSet`. They end when it is dropped.
    pub(super) fn start(node: &Node) -> Self {
        Self {
            node: node.clone(),
            history: History::start(node.clone()),
            fullest: FullestTopics::start(node.clone()),
        }
    }

    /// Returns `None` for an unknown path. The caller has authorized the request.
    pub(super) async fn handle(&self, uri: &Uri) -> Option<Response<Full<Bytes>>> {
        let query = uri.query().unwrap_or_default();
        let result = match uri.path() {
            "/players" => Ok(to_json(&self.summary().await)),
            "/players/topic" => sessions::page(&self.node, query).await,
            "/players/find" => sessions::find(&self.node, query).await,
            _ => return None,
        };
        Some(match result {
            Ok(json) => typed_response(JSON, json),
            Err((status, reason)) => text_response(status, reason),
        })
    }

    async fn summary(&self) -> Summary {
        let topics = self.fullest.latest().await.map(|result| Topics {
            occupied: result.scan.occupied,
            fullest: (result.scan.fullest.iter())
                .map(|(topic, sessions)| TopicSessions {
                    topic: TopicName::new(topic),
                    sessions: *sessions,
                })
                .collect(),
            seconds_ago: result.finished_at.elapsed().as_secs(),
        });
        let totals = self.node.shared.read(|state, _| state.presence_totals());
        let nodes = (totals.by_node.into_iter()).map(|(node, sessions)| NodeSessions {
            name: node.map(|it| it.whole().to_owned()),
            sessions,
        });
        Summary {
            sessions: totals.sessions,
            away: totals.away_sessions,
            nodes: nodes.collect(),
            history: self.history.samples(),
            topics,
        }
    }
}

impl TopicName {
    fn new(topic: &[u8]) -> Self {
        let shown = &topic[..topic.len().min(LIMITS.bytes)];
        Self {
            text: preview_text(shown, shown.len() < topic.len()),
            encoded: encode(topic),
        }
    }
}

fn encode(bytes: &[u8]) -> String {
    percent_encode(bytes, NON_ALPHANUMERIC).to_string()
}
