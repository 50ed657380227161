//! The facts of all nodes, from one of them.
//!
//! Each node answers the others as it answers HTTP, whether or not it has an address for that: over the links of the
//! cluster, and with what is asked for as the request.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::Serialize;
use serde_json::value::RawValue;
use tokio::task::JoinSet;

use super::facts::Question;
use crate::requests::Heard;
use crate::{MemberState, Node, RequestError};

/// The name of such a request.
const FACTS: &str = "headcount:facts";

/// How long a node may take. Less than a connection may.
const WITHIN: Duration = Duration::from_secs(2);

/// What came of asking a node.
#[derive(Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Told {
    Answer(Box<RawValue>),
    Error(String),
}

/// Answers other nodes until what is returned is dropped. On this thread, because an answer takes less time than to
/// hand it over.
pub(crate) fn answer_others(node: Node) -> JoinSet<()> {
    let (mut task, exchange) = (JoinSet::new(), Arc::clone(&node.exchange));
    task.spawn_local(async move {
        let receiver = move |heard| {
            let Heard::Request(request) = heard else { return };
            // What a newer node asks for and this one does not know has no answer.
            let question = std::str::from_utf8(&request.value).ok().and_then(|target| Question::parse(target).ok()?);
            request.owed.give(question.map(|question| question.answer(&node)).unwrap_or_default());
        };
        // It fails only when the node ends.
        if let Ok(_serving) = exchange.serve(FACTS, Arc::new(receiver)).await {
            std::future::pending::<()>().await;
        }
    });
    task
}

/// Asks all nodes that are Up, by name. `target` is a path with its query that this node understands.
///
/// # Errors
/// Why none was asked.
pub(super) async fn ask(node: &Node, target: &str) -> Result<BTreeMap<String, Told>, RequestError> {
    let up = node.members().current().into_iter().filter(|(_, state)| *state == MemberState::Up);
    let nodes = up.map(|(member, _)| member.node);
    let mut answers =
        node.requests().within(WITHIN).ask_each_bytes(nodes, FACTS, Bytes::copy_from_slice(target.as_bytes()))?;
    let mut told = BTreeMap::new();
    while let Some((node, answer)) = answers.recv().await {
        let answer = match answer {
            Ok(json) => {
                serde_json::from_slice(&json).map(Told::Answer).map_err(|_| "it does not know this question".to_owned())
            }
            Err(RequestError::NotServed { .. }) => {
                Err("it is older than this node, or built without `http`".to_owned())
            }
            Err(error) => Err(error.to_string()),
        };
        told.insert(node.whole().to_owned(), answer.unwrap_or_else(Told::Error));
    }
    Ok(told)
}
