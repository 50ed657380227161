//! Node lifecycle and membership. JavaScript refers to nodes by number.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use headcount::config::{ConfigError, Layers};
use headcount::{Config, Member, MemberState, Node, NodeBuilder, SaveError};
use napi_derive::napi;
use serde_json::{Value, json};
use tokio::task::AbortHandle;

use crate::RUNTIME;
use crate::bridge::event_queue::{CallId, EventQueue, QueuedEvent, Wake};
use crate::bridge::js_values::{CodedError, ReturnValue, closed_error, timeout_from_millis};
use crate::bridge::thread_tables::{Table, clear};
use crate::presence_handles::{self, Handle};
use crate::tracking;

/// The address for the node's own events: membership changes, and the node stopping.
const NODE_EVENTS: CallId = 0;

pub(crate) const LEFT_MESSAGE: &str = "this node has left the cluster";

/// Variables from `process.env`. In worker threads and test runners, that is not the environment of
/// the process.
type Variables = BTreeMap<String, String>;

struct OpenNode {
    queue: Arc<EventQueue>,
    /// Set once the node has started.
    node: Arc<OnceLock<Node>>,
    /// The task that starts the node and forwards its events.
    task: AbortHandle,
}

thread_local! {
    static NODES: Table<Vec<Option<OpenNode>>> = Table::default();
}

pub(crate) fn with_node<R>(
    node_index: u32,
    action: impl FnOnce(&Node) -> R,
) -> Result<R, CodedError> {
    NODES.with_borrow(|nodes| {
        let open = nodes.get(node_index as usize).and_then(Option::as_ref);
        let node = open.and_then(|open| open.node.get()).map(action);
        node.ok_or_else(|| closed_error(LEFT_MESSAGE))
    })
}

/// Starts a node and returns its number. `options` holds settings in TOML, which `variables`
/// override. `call` completes once the node is listening.
#[napi]
pub fn start(
    options: String,
    wake: Wake,
    call: CallId,
    // Optional, because upgrade tests run the JavaScript of earlier releases on this module.
    variables: Option<Variables>,
) -> Result<u32, CodedError> {
    let variables =
        (variables.into_iter().flatten()).map(|(name, value)| (name.into(), value.into()));
    let config = Layers::new()
        .text("options", &options)
        .and_then(|layers| layers.environment(variables))
        .and_then(Layers::finish)
        .map_err(option_error)?;
    let (queue, node) = (EventQueue::new(wake), Arc::new(OnceLock::new()));
    let task = RUNTIME
        .spawn(run_node(
            config,
            Arc::clone(&queue),
            Arc::clone(&node),
            call,
        ))
        .abort_handle();
    Ok(NODES.with_borrow_mut(|nodes| {
        nodes.push(Some(OpenNode { queue, node, task }));
        nodes.len() as u32 - 1
    }))
}

/// The warning for a node that ignores `variables`, if that matters.
#[napi]
pub fn unread_variables_warning(
    options: String,
    variables: Variables,
) -> Result<Option<String>, CodedError> {
    if variables.is_empty() {
        return Ok(None);
    }
    let layers = Layers::new().text("options", &options);
    let config = layers.and_then(Layers::finish).map_err(option_error)?;
    Ok(config.unread_variables_warning(|name| variables.get(name).map(Into::into)))
}

fn option_error(error: ConfigError) -> CodedError {
    CodedError::new("BADOPTION".to_owned(), error.to_string())
}

async fn run_node(config: Config, queue: Arc<EventQueue>, node: Arc<OnceLock<Node>>, call: CallId) {
    match NodeBuilder::from(config).start().await {
        Ok(started) => {
            let held = Arc::downgrade(&queue);
            let release = move || held.upgrade().iter().for_each(|it| it.release_held());
            started.presence().shared().call_after_messages(release);
            let forwarding = forward_members(started.clone(), Arc::clone(&queue));
            drop(node.set(started));
            queue.complete(call, Ok(ReturnValue::Null));
            forwarding.await;
        }
        Err(error) => {
            queue.complete(
                call,
                Err(CodedError::new("NOSTART".to_owned(), error.to_string())),
            );
            queue.close();
        }
    }
}

/// Forwards membership events until the node stops. It drops its node handle so as not to keep the
/// node alive.
fn forward_members(node: Node, queue: Arc<EventQueue>) -> impl Future<Output = ()> + Send {
    let mut members = node.members();
    async move {
        drop(node);
        while let Some(event) = members.recv().await {
            let encoded = member_to_json(&event.member, event.state).to_string();
            queue.push(NODE_EVENTS, QueuedEvent::Item(ReturnValue::Text(encoded)));
        }
        queue.push(NODE_EVENTS, QueuedEvent::End);
    }
}

fn member_to_json(member: &Member, state: MemberState) -> Value {
    json!({
        "name": member.node.whole(),
        "address": member.addr.to_string(),
        "incarnation": member.incarnation.to_string(),
        "state": format!("{state:?}").to_lowercase(),
    })
}

/// A handle to the node's data.
#[napi]
pub fn presence(node_index: u32) -> Result<u32, CodedError> {
    let (node, queue) = lookup(node_index)?;
    Ok(presence_handles::add(Handle {
        presence: node.presence(),
        queue,
        runtime: node.runtime().clone(),
        is_raw: false,
        is_session: false,
    }))
}

/// Drains the node's event queue.
#[napi]
pub fn take(node_index: u32) -> Vec<ReturnValue> {
    NODES.with_borrow(|nodes| match nodes.get(node_index as usize) {
        Some(Some(open)) => open.queue.drain(),
        _ => Vec::new(),
    })
}

/// The time on which the nodes agree, in milliseconds since 1970.
#[napi]
pub fn cluster_time(node_index: u32) -> Result<f64, CodedError> {
    with_node(node_index, |node| node.presence().shared().now().0 as f64)
}

/// The short names of the nodes that are down or have no link, and for which messages are still held.
#[napi]
pub fn held_nodes(node_index: u32) -> Result<Vec<String>, CodedError> {
    with_node(node_index, |node| {
        node.presence().shared().read(|state, _| {
            let held = state.held_nodes();
            held.map(|node| node.as_str().to_owned()).collect()
        })
    })
}

/// How many milliseconds a call that does not need a peer may wait for its reply, if that is limited.
#[napi]
pub fn patience_for(node_index: u32, peer: String) -> Result<Option<f64>, CodedError> {
    with_node(node_index, |node| {
        let peer = headcount::NodeId::new(&peer).ok()?;
        let patience = (node.presence().shared()).read(|state, _| state.patience_for(&peer))?;
        Some(patience.as_secs_f64() * 1000.0)
    })
}

/// The members that are up or down, as JSON, this node first.
#[napi]
pub fn members(node_index: u32) -> Result<String, CodedError> {
    with_node(node_index, |node| {
        let members = node.members().current().into_iter();
        Value::Array(
            members
                .map(|(member, state)| member_to_json(&member, state))
                .collect(),
        )
        .to_string()
    })
}

/// The address on which the node serves Redis clients.
#[napi]
pub fn resp_address(node_index: u32) -> Result<Option<String>, CodedError> {
    with_node(node_index, |node| {
        node.resp_address().map(|address| address.to_string())
    })
}

/// Counters and gauges, as JSON.
#[napi]
pub fn stats(node_index: u32) -> Result<String, CodedError> {
    // Serializing plain numbers cannot fail.
    with_node(node_index, |node| {
        serde_json::to_string(&node.stats()).unwrap_or_default()
    })
}

/// Completes `call` once the node has loaded the cluster's data.
#[napi]
pub fn ready(node_index: u32, call: CallId) -> Result<(), CodedError> {
    let (node, queue) = lookup(node_index)?;
    RUNTIME.spawn(async move {
        let ready = async {
            node.ready()
                .await
                .map(|ready| ReturnValue::Text(ready.to_string()))
        };
        let result = ready.await.map_err(closed_error);
        drop(node);
        queue.complete(call, result);
    });
    Ok(())
}

/// Completes `call` once `nodes` nodes have persisted everything that this node holds now.
#[napi]
pub fn save(
    node_index: u32,
    nodes: u32,
    milliseconds: f64,
    call: CallId,
) -> Result<(), CodedError> {
    let (node, queue) = lookup(node_index)?;
    RUNTIME.spawn(async move {
        let saved = node
            .save(nodes as usize, timeout_from_millis(milliseconds))
            .await;
        let convert = |error: SaveError| CodedError::new("NOTSAVED".to_owned(), error.to_string());
        queue.complete(
            call,
            saved
                .map(|()| ReturnValue::Text(String::new()))
                .map_err(convert),
        );
    });
    Ok(())
}

/// A node and its queue.
pub(crate) fn lookup(node_index: u32) -> Result<(Node, Arc<EventQueue>), CodedError> {
    Ok((with_node(node_index, Node::clone)?, queue_of(node_index)?))
}

fn queue_of(node_index: u32) -> Result<Arc<EventQueue>, CodedError> {
    let queue = NODES
        .with_borrow(|nodes| Some(Arc::clone(&nodes.get(node_index as usize)?.as_ref()?.queue)));
    queue.ok_or_else(|| closed_error(LEFT_MESSAGE))
}

/// Leaves the cluster gracefully. The result is a text report. Afterwards the node no longer keeps
/// the process running.
#[napi]
pub fn leave(node_index: u32, call: CallId) -> Result<(), CodedError> {
    let (node, queue) = lookup(node_index)?;
    RUNTIME.spawn(async move {
        let report = node.leave().await;
        queue.complete(call, Ok(ReturnValue::Text(report.to_string())));
        queue.close();
    });
    Ok(())
}

/// Stops the node immediately, as if it had crashed.
#[napi]
pub fn kill(node_index: u32) {
    let open =
        NODES.with_borrow_mut(|nodes| nodes.get_mut(node_index as usize).and_then(Option::take));
    if let Some(open) = open {
        open.queue.close();
        open.task.abort();
        if let Some(node) = open.node.get() {
            node.clone().kill();
        }
        tracking::drop_sessions_of(&open.queue);
    }
}

/// Kills all nodes when this JavaScript thread exits, including those with pending calls.
pub(crate) fn kill_all() {
    let count = NODES.with_borrow(|nodes| nodes.len() as u32);
    (0..count).for_each(kill);
    clear(&NODES);
}
