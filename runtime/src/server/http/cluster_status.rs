//! Cluster-wide status queries.
//!
//! Every node serves its status reports to its peers over the cluster links, even if it has no HTTP address. The
//! request payload is the HTTP path and query.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::Serialize;
use serde_json::value::RawValue;
use tokio::task::JoinSet;

use super::status::Question;
use crate::rpc::Heard;
use crate::{MemberState, Node, RequestError};

/// The name of the status request.
const FACTS: &str = "headcount:facts";

/// The timeout for each node's reply. It is shorter than the lifetime of an HTTP connection.
const WITHIN: Duration = Duration::from_secs(2);

/// The result of querying one node.
#[derive(Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Told {
    Answer(Box<RawValue>),
    Error(String),
}

/// Serves status queries from other nodes until the returned set is dropped. They run on this thread, because answering
/// is cheaper than a thread switch.
pub(crate) fn answer_others(node: Node) -> JoinSet<()> {
    let (mut task, exchange) = (JoinSet::new(), Arc::clone(&node.exchange));
    task.spawn_local(async move {
        let receiver = move |heard| {
            let Heard::Request(request) = heard else { return };
            // An unknown query, as from a newer node, gets an empty reply.
            let question = std::str::from_utf8(&request.value).ok().and_then(|target| Question::parse(target).ok()?);
            request.owed.give(question.map(|question| question.answer(&node)).unwrap_or_default());
        };
        // This fails only if the node is stopping.
        if let Ok(_serving) = exchange.serve(FACTS, Arc::new(receiver)).await {
            std::future::pending::<()>().await;
        }
    });
    task
}

/// Queries all nodes that are Up, and returns the results by node name. `target` is a path and query that this node can
/// parse.
///
/// # Errors
/// If the request could not be sent to any node.
pub(super) async fn ask(node: &Node, target: &str) -> Result<BTreeMap<String, Told>, RequestError> {
    let up = node.members().current().into_iter().filter(|(_, state)| *state == MemberState::Up);
    let nodes = up.map(|(member, _)| member.node);
    let mut answers =
        node.requests().timeout(WITHIN).ask_each_bytes(nodes, FACTS, Bytes::copy_from_slice(target.as_bytes()))?;
    let mut told = BTreeMap::new();
    while let Some((node, answer)) = answers.recv().await {
        let answer = match answer {
            Ok(json) => serde_json::from_slice(&json)
                .map(Told::Answer)
                .map_err(|_| "it does not support this request".to_owned()),
            Err(RequestError::NotServed { .. }) => {
                Err("it is older than this node, or built without `http`".to_owned())
            }
            Err(error) => Err(error.to_string()),
        };
        told.insert(node.whole().to_owned(), answer.unwrap_or_else(Told::Error));
    }
    Ok(told)
}
