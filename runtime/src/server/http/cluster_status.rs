//! Cluster-wide status queries.
//!
//! Every node serves its status reports to its peers over the cluster links, even if it has no HTTP
//! address. The request payload is the HTTP path and query.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use headcount_presence::types::reserved_keys::STATUS_REQUEST;
use serde::Serialize;
use serde_json::value::RawValue;
use tokio::task::JoinSet;

use super::status::StatusQuery;
use crate::Node;
use crate::membership::MemberState;
use crate::requests::RequestError;
use headcount_rpc::ReceiverEvent;

/// The timeout for each node's reply. It is shorter than the lifetime of an HTTP connection.
const REPLY_TIMEOUT: Duration = Duration::from_secs(2);

/// The result of querying one node.
#[derive(Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum NodeResult {
    Answer(Box<RawValue>),
    Error(String),
}

/// Serves status queries from other nodes until the returned set is dropped. They run on this
/// thread, because answering is cheaper than a thread switch.
pub(crate) fn serve_peers(node: Node) -> JoinSet<()> {
    let (mut task, dispatcher) = (JoinSet::new(), Arc::clone(&node.dispatcher));
    task.spawn_local(async move {
        let receiver = move |event| {
            let ReceiverEvent::Request(request) = event else {
                return;
            };
            // An unknown query, as from a newer node, gets an empty reply.
            let query = std::str::from_utf8(&request.value)
                .ok()
                .and_then(|target| StatusQuery::parse(target).ok()?);
            request
                .responder
                .reply(query.map_or_default(|query| query.execute(&node)));
        };
        // This fails only if the node is stopping.
        if let Ok(_serving) = dispatcher.serve(STATUS_REQUEST, Arc::new(receiver)).await {
            std::future::pending::<()>().await;
        }
    });
    task
}

/// Queries all nodes that are Up, and returns the results by node name. `target` is a path and
/// query that this node can parse.
///
/// # Errors
/// If the request could not be sent to any node.
pub(super) async fn query_all(
    node: &Node,
    target: &str,
) -> Result<BTreeMap<String, NodeResult>, RequestError> {
    let up = node
        .members()
        .current()
        .into_iter()
        .filter(|(_, state)| *state == MemberState::Up);
    let nodes = up.map(|(member, _)| member.node);
    let mut replies = node.requests().timeout(REPLY_TIMEOUT).ask_each_bytes(
        nodes,
        STATUS_REQUEST,
        Bytes::copy_from_slice(target.as_bytes()),
    )?;
    let mut results = BTreeMap::new();
    while let Some((node, reply)) = replies.recv().await {
        let reply = match reply {
            Ok(json) => serde_json::from_slice(&json)
                .map(NodeResult::Answer)
                .map_err(|_| "it does not support this request".to_owned()),
            Err(RequestError::NotServed { .. }) => Err("it was built without `http`".to_owned()),
            Err(error) => Err(error.to_string()),
        };
        results.insert(
            node.whole().to_owned(),
            reply.unwrap_or_else(NodeResult::Error),
        );
    }
    Ok(results)
}
