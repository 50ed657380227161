//! The request server for [clients](headcount_rpc::client).
//!
//! Each client has a task on the node's thread. A request starts as soon as it is read, so one
//! client's requests start in order, and replies are sent as they complete. A client that exceeds
//! its limits gets an error, one that does not read its replies is no longer read from, and one
//! that sends malformed data is disconnected. A client can therefore delay only itself.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt as _, ready};
use futures::stream::{FuturesUnordered, StreamExt as _};
use headcount_cluster::Client;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::Node;
use crate::server::admin::console::AdminSession;
use crate::server::admin::console::remote::{CONSOLE_REQUEST, DOCTOR_REQUEST, MESSAGES_REQUEST};
use headcount_rooms::rooms::Relay;
use headcount_rpc::client::MAX_OPEN_REQUESTS;
use headcount_rpc::client::budget::{Account, EVICTION_REASON, Evicted, Usage};
use headcount_rpc::client::connection::{ClientConnection, CloseReason};
use headcount_rpc::client::envelope::{
    ClientFailure, ClientOutcome, ClientReply, ClientReplyHeader, ClientRequestHeader,
};
use headcount_rpc::envelope::{decode, encode};

/// The size of unsent replies at which the node stops reading from a client.
const MAX_UNSENT_BYTES: usize = 1 << 20;

const NOT_SUBSCRIBED: &str = "this console has no subscription on the node";

/// How long clients have to fail over to another node when this one leaves.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(1);

/// A node's clients. Dropping this disconnects them.
#[derive(Debug)]
pub(crate) struct AdminService {
    task: JoinSet<()>,
    /// Dropped when the node leaves.
    running: watch::Sender<()>,
}

impl AdminService {
    /// Serves these clients on the current thread.
    pub(crate) fn start(clients: mpsc::UnboundedReceiver<Client>, node: Node) -> Self {
        let running = watch::Sender::new(());
        let mut task = JoinSet::new();
        task.spawn_local(serve(clients, node, running.subscribe()));
        Self { task, running }
    }

    /// Stops accepting clients, and waits until the connected ones have received their replies and
    /// failed over.
    pub(crate) async fn shutdown(mut self) {
        drop(self.running);
        let _ = timeout(LEAVE_TIMEOUT, self.task.join_next()).await;
    }
}

async fn serve(
    mut clients: mpsc::UnboundedReceiver<Client>,
    node: Node,
    mut running: watch::Receiver<()>,
) {
    let mut tasks = JoinSet::new();
    loop {
        tokio::select! {
            biased;
            Some(_) = tasks.join_next() => {}
            Some(client) = clients.recv() => drop(tasks.spawn_local(serve_client(client, node.clone(), running.clone()))),
            // Checked last, because a client that was already accepted expects a response.
            _ = running.changed() => break,
        }
    }
    drop(clients);
    while tasks.join_next().await.is_some() {}
}

async fn serve_client(client: Client, node: Node, running: watch::Receiver<()>) {
    let Client {
        stream,
        addr,
        max_frame_bytes,
        slot,
        ..
    } = client;
    let usage = Usage::new(&node.client_budget);
    let connection = ClientConnection::new(stream, max_frame_bytes, MAX_UNSENT_BYTES)
        .counted_in(usage.allocate(0));
    let serving = serve_requests(connection, max_frame_bytes, &node, &usage, running);
    match Account::open(&usage).run(serving).await.flatten() {
        Err(Evicted) => {
            tracing::warn!(%addr, "this node is closing the connection to a client at {addr}: it {EVICTION_REASON}");
        }
        Ok(CloseReason::Protocol(reason)) => {
            slot.count_garbage();
            tracing::warn!(%addr, "this node is closing the connection to a client at {addr}: {reason}");
        }
        Ok(end) => tracing::debug!(%addr, "the connection to a client at {addr} ended: {end}"),
    }
}

async fn serve_requests(
    mut connection: ClientConnection,
    max_frame_bytes: usize,
    node: &Node,
    usage: &Arc<Usage>,
    mut running: watch::Receiver<()>,
) -> Result<CloseReason, Evicted> {
    let console = Arc::new(AdminSession::new(node.clone(), Arc::clone(usage)));
    let relay = Relay::new(node.me().node, node.presence(), &node.dispatcher);
    let mut pending = FuturesUnordered::new();
    let mut is_leaving = false;
    while !usage.is_evicted() {
        let message = tokio::select! {
            biased;
            Some((number, reply)) = pending.next() => {
                send_reply(&mut connection, max_frame_bytes, number, reply);
                continue;
            }
            _ = running.changed(), if !is_leaving => {
                is_leaving = true;
                connection.send_leave();
                continue;
            }
            received = connection.recv() => match received {
                Ok(Some(message)) => message,
                Ok(None) => return Ok(CloseReason::Leave),
                Err(end) => return Ok(end),
            },
        };
        let (
            ClientRequestHeader {
                number,
                timeout_ms,
                name,
            },
            value,
        ) = match decode(&message) {
            Ok(request) => request,
            Err(error) => {
                return Ok(CloseReason::Protocol(format!(
                    "it sent an invalid request: {error}"
                )));
            }
        };
        if pending.len() < MAX_OPEN_REQUESTS {
            let response = dispatch(
                &relay,
                &console,
                &name,
                &value,
                Duration::from_millis(timeout_ms),
            );
            let request = usage.allocate(message.len());
            pending.push(response.map(move |reply| {
                drop(request);
                (number, reply)
            }));
        } else {
            let reason =
                format!("this client has reached the limit of {MAX_OPEN_REQUESTS} open requests");
            send_reply(
                &mut connection,
                max_frame_bytes,
                number,
                Err(ClientFailure::refused(reason)),
            );
        }
        // Yield, because one read can contain many requests and the node's links share this thread.
        tokio::task::coop::consume_budget().await;
    }
    Err(Evicted)
}

/// Starts a client's request. Only the request names matched here are available to clients.
fn dispatch(
    relay: &Relay,
    console: &Arc<AdminSession>,
    name: &str,
    value: &Bytes,
    time_limit: Duration,
) -> BoxFuture<'static, ClientReply> {
    let (console, line) = (Arc::clone(console), value.clone());
    match name {
        Relay::COMMAND => relay.execute(value, time_limit),
        Relay::SOCKETS => relay.sockets(value),
        Relay::PUBLISH => relay.publish(value),
        Relay::ASK => relay.forward_request(value, time_limit),
        Relay::COUNT => relay.count(value),
        CONSOLE_REQUEST => async move { Ok(console.execute_line(&line).await.into()) }.boxed(),
        DOCTOR_REQUEST => {
            async move { Ok(crate::doctor::service::diagnose(&console.node).await) }.boxed()
        }
        MESSAGES_REQUEST => async move {
            console
                .messages()
                .await
                .ok_or_else(|| ClientFailure::refused(NOT_SUBSCRIBED))
        }
        .boxed(),
        _ => {
            let name: String = name.chars().take(64).collect();
            ready(Err(ClientFailure::refused(format!(
                "it does not support {name:?}; it probably runs an older release than this client"
            ))))
            .boxed()
        }
    }
}

fn send_reply(
    connection: &mut ClientConnection,
    max_frame_bytes: usize,
    number: u64,
    reply: ClientReply,
) {
    let (outcome, value) = match reply {
        Ok(value) => (ClientOutcome::Value, value),
        Err(failure) => (ClientOutcome::Failed(failure), Bytes::new()),
    };
    let header = encode(&ClientReplyHeader { number, outcome });
    // The class byte counts too.
    let bytes = 1 + header.len() + value.len();
    if bytes <= max_frame_bytes {
        connection.send(&[&header, &value]);
    } else {
        let reason = format!(
            "the reply has {bytes} bytes, over the limit of {max_frame_bytes} (max_frame_bytes)"
        );
        let outcome = ClientOutcome::Failed(ClientFailure::Unconfirmed { reason });
        connection.send(&[&encode(&ClientReplyHeader { number, outcome })]);
    }
}
