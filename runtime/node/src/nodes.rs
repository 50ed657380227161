//! Node lifecycle. JavaScript refers to nodes by number.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use headcount::backend::redis::RedisNode;
use headcount::config::{ConfigError, Interface, Layers};
use headcount::node::{ForgetError, SaveError};
use headcount::{AnyNode, Config, Error, Node, RedisCallKind};
use napi_derive::napi;
use serde_json::json;
use tokio::task::AbortHandle;

use crate::bridge::event_queue::{CallId, EventQueue, Wake};
use crate::bridge::js_values::{
    CodedError, ReturnValue, closed_error, command_error, timeout_from_millis, unsupported_error,
};
use crate::bridge::thread_tables::{Table, clear};
use crate::presence_handles::{self, Handle, Owner};
use crate::{REDIS_RUNTIME, RUNTIME, members, tracking};

pub(crate) const LEFT_MESSAGE: &str = "this node has left the cluster";

/// Variables from `process.env`. In worker threads and test runners, that is not the environment of
/// the process.
type Variables = BTreeMap<String, String>;

struct OpenNode {
    queue: Arc<EventQueue>,
    /// Set once the node has started.
    node: Arc<OnceLock<AnyNode>>,
    /// The task that starts the node and forwards its events.
    task: AbortHandle,
}

pub(crate) enum Backend<'a> {
    Cluster(&'a Node),
    Redis(&'a RedisNode),
}

thread_local! {
    static NODES: Table<Vec<Option<OpenNode>>> = Table::default();
}

pub(crate) fn with_node<R>(
    node_index: u32,
    action: impl FnOnce(&AnyNode) -> R,
) -> Result<R, CodedError> {
    NODES.with_borrow(|nodes| {
        let open = nodes.get(node_index as usize).and_then(Option::as_ref);
        let node = open.and_then(|open| open.node.get()).map(action);
        node.ok_or_else(|| closed_error(LEFT_MESSAGE))
    })
}

fn with_cluster<R>(node_index: u32, action: impl FnOnce(&Node) -> R) -> Result<R, CodedError> {
    with_node(node_index, |node| node.cluster().map(action))?.ok_or_else(unsupported_error)
}

pub(crate) fn backend_of(node: &AnyNode) -> Backend<'_> {
    match (node.cluster(), node.redis()) {
        (Some(node), _) => Backend::Cluster(node),
        (_, Some(node)) => Backend::Redis(node),
        (None, None) => unreachable!("a node has one of the two backends"),
    }
}

/// Starts a node and returns its number. `options` holds settings in TOML, which `variables`
/// override if `from_env` is true. `call` completes once the node is listening.
#[napi]
pub fn start(
    options: String,
    wake: Wake,
    call: CallId,
    variables: Variables,
    from_env: Option<bool>,
) -> Result<u32, CodedError> {
    let variables = (variables.into_iter()).map(|(name, value)| (name.into(), value.into()));
    let config = Layers::new()
        .text("options", &options)
        .and_then(|layers| match from_env {
            Some(true) => layers.environment(variables),
            Some(false) => layers.environment([]),
            None => layers.unread_environment(variables, Interface::NodeJs),
        })
        .and_then(|layers| layers.finish_for_start(Interface::NodeJs))
        .map_err(option_error)?;
    let (queue, node) = (EventQueue::new(wake), Arc::new(OnceLock::new()));
    let runtime = match config.redis.url {
        Some(_) => &REDIS_RUNTIME,
        None => RUNTIME.handle(),
    };
    let task = runtime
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

fn option_error(error: ConfigError) -> CodedError {
    CodedError::new("BADOPTION".to_owned(), error.to_string())
}

async fn run_node(
    config: Config,
    queue: Arc<EventQueue>,
    node: Arc<OnceLock<AnyNode>>,
    call: CallId,
) {
    match AnyNode::start(config).await {
        Ok(started) => {
            let held = Arc::downgrade(&queue);
            let release = move || held.upgrade().iter().for_each(|it| it.release_held());
            match backend_of(&started) {
                Backend::Cluster(node) => node.presence().shared().call_after_messages(release),
                Backend::Redis(node) => node.presence().call_after_messages(release),
            }
            let forwarding = members::forward(&started, Arc::clone(&queue));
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

/// A handle to the node's data.
#[napi]
pub fn presence(node_index: u32) -> Result<u32, CodedError> {
    let (node, queue) = lookup_any(node_index)?;
    Ok(presence_handles::add(Handle {
        presence: node.presence(),
        queue,
        runtime: runtime_of(&node),
        is_raw: false,
        owner: Owner::Shared,
    }))
}

pub(crate) fn runtime_of(node: &AnyNode) -> tokio::runtime::Handle {
    match backend_of(node) {
        Backend::Cluster(node) => node.runtime().clone(),
        Backend::Redis(_) => REDIS_RUNTIME.clone(),
    }
}

/// Whether the node's backend is Redis.
#[napi]
pub fn is_on_redis(node_index: u32) -> Result<bool, CodedError> {
    with_node(node_index, |node| node.redis().is_some())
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
    with_cluster(node_index, |node| node.presence().shared().now().0 as f64)
}

/// The short names of the nodes that are down or have no link, and for which messages are still held.
#[napi]
pub fn held_nodes(node_index: u32) -> Result<Vec<String>, CodedError> {
    with_cluster(node_index, |node| {
        node.presence().shared().read(|state, _| {
            let held = state.held_nodes();
            held.map(|node| node.as_str().to_owned()).collect()
        })
    })
}

/// How many milliseconds a call that does not need a peer may wait for its reply, if that is limited.
#[napi]
pub fn patience_for(node_index: u32, peer: String) -> Result<Option<f64>, CodedError> {
    with_cluster(node_index, |node| {
        let peer = headcount::membership::NodeId::new(&peer).ok()?;
        let patience = (node.presence().shared()).read(|state, _| state.patience_for(&peer))?;
        Some(patience.as_secs_f64() * 1000.0)
    })
}

/// The address on which the node serves Redis clients.
#[napi]
pub fn resp_address(node_index: u32) -> Result<Option<String>, CodedError> {
    with_node(node_index, |node| {
        Some(node.cluster()?.resp_address()?.to_string())
    })
}

/// Counters and gauges, as JSON.
#[napi]
pub fn stats(node_index: u32) -> Result<String, CodedError> {
    with_node(node_index, |node| match backend_of(node) {
        // Serializing plain numbers cannot fail.
        Backend::Cluster(node) => serde_json::to_string(&node.stats()).unwrap_or_default(),
        Backend::Redis(node) => {
            let it = node.stats();
            let presence = json!({ "owned_rows": it.owned_rows, "topics": it.topics, "blocked_pops": it.blocked_pops });
            let cluster = json!({ "connected": it.connected, "lease_held": it.lease_held, "members_up": it.members_up });
            json!({ "presence": presence, "cluster": cluster }).to_string()
        }
    })
}

/// Completes `call` once the node has loaded the cluster's data, or holds its lease in Redis.
#[napi]
pub fn ready(node_index: u32, call: CallId) -> Result<(), CodedError> {
    let (node, queue) = lookup_any(node_index)?;
    RUNTIME.spawn(async move {
        let source = match backend_of(&node) {
            Backend::Cluster(node) => (node.ready().await)
                .map(|it| it.to_string())
                .map_err(closed_error),
            Backend::Redis(node) => (node.ready().await)
                .map(|()| format!("Redis at {}", node.redis()))
                .map_err(closed_error),
        };
        drop(node);
        queue.complete(call, source.map(ReturnValue::Text));
    });
    Ok(())
}

/// Removes a node that will not return.
#[napi]
pub fn forget(node_index: u32, name: String) -> Result<(), CodedError> {
    with_cluster(node_index, |node| node.forget(&name))?.map_err(|error| {
        let code = match error {
            ForgetError::Up => "NODEUP",
            ForgetError::Voter => "VOTER",
            ForgetError::Unknown => "NOSUCHNODE",
        };
        CodedError::new(code.to_owned(), format!("cannot forget {name}: {error}"))
    })
}

/// Makes a waiting node continue without the missing ones. Returns whether it was waiting.
#[napi]
pub fn proceed(node_index: u32) -> Result<bool, CodedError> {
    with_cluster(node_index, Node::proceed)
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

/// A cluster node and its queue.
pub(crate) fn lookup(node_index: u32) -> Result<(Node, Arc<EventQueue>), CodedError> {
    Ok((
        with_cluster(node_index, Node::clone)?,
        queue_of(node_index)?,
    ))
}

pub(crate) fn lookup_any(node_index: u32) -> Result<(AnyNode, Arc<EventQueue>), CodedError> {
    Ok((
        with_node(node_index, AnyNode::clone)?,
        queue_of(node_index)?,
    ))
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
    let (node, queue) = lookup_any(node_index)?;
    let leaving = leave_in_turn(node);
    RUNTIME.spawn(async move {
        queue.complete(call, leaving.await.map(ReturnValue::Text));
        queue.close();
    });
    Ok(())
}

/// Like [`leave`], but blocks JavaScript, for a process that a signal is about to end.
#[napi]
pub fn leave_blocking(node_index: u32) -> Result<(), CodedError> {
    let leaving = leave_in_turn(with_node(node_index, AnyNode::clone)?);
    RUNTIME.block_on(leaving).map(drop)
}

fn leave_in_turn(node: AnyNode) -> impl Future<Output = Result<String, CodedError>> {
    let turn = turn_of(&node);
    async move {
        // The earlier calls have been sent or have failed.
        drop(turn.await);
        let report = match backend_of(&node) {
            Backend::Cluster(node) => {
                let report = node.clone().leave().await;
                report.check().map(|()| report.to_string())
            }
            Backend::Redis(node) => (node.clone().leave().await)
                .map(|()| "Redis has removed its ephemeral entries".to_owned()),
        };
        report.map_err(|error| command_error(&error))
    }
}

/// Blocks until a cluster node has passed on its writes and stopped, for a process that is exiting.
/// Redis already has every write that was awaited.
#[napi]
pub fn flush_and_stop(node_index: u32) -> Result<(), CodedError> {
    with_node(node_index, |node| node.cluster().map(Node::flush_and_stop)).map(drop)
}

/// On Redis, waits until the calls so far have been sent.
pub(crate) fn turn_of(node: &AnyNode) -> impl Future<Output = Result<(), Error>> + use<> {
    let (presence, kind) = (node.presence(), RedisCallKind::Conversation);
    presence_handles::in_order(presence.redis(), kind, std::future::ready(Ok(())))
}

/// Stops the node immediately, as if it had crashed.
#[napi]
pub fn kill(node_index: u32) {
    let open =
        NODES.with_borrow_mut(|nodes| nodes.get_mut(node_index as usize).and_then(Option::take));
    if let Some(open) = open {
        open.queue.close();
        open.task.abort();
        match open.node.get().map(backend_of) {
            Some(Backend::Cluster(node)) => node.clone().kill(),
            Some(Backend::Redis(node)) => {
                node.clone().kill();
                presence_handles::drop_handles_of(&open.queue);
            }
            None => {}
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
