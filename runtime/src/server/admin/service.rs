//! The request server for [clients](crate::rpc::client).
//!
//! Each client has a task on the node's thread. A request starts as soon as it is read, so one client's requests start
//! in order, and replies are sent as they complete. A client that exceeds its limits gets an error, one that does not
//! read its replies is no longer read from, and one that sends malformed data is disconnected. A client can therefore
//! delay only itself.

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
use crate::game::rooms::Relay;
use crate::rpc::client::MAX_OPEN_REQUESTS;
use crate::rpc::client::connection::{Conversation, End};
use crate::rpc::client::envelope::{Answer, Failure, Outcome, Question, Reply};
use crate::rpc::envelope::{open, seal};
use crate::server::admin::console::Session;
use crate::server::admin::console::remote::{CONSOLE, MESSAGES};

/// The size of unsent replies at which the node stops reading from a client.
const MAX_UNSENT_BYTES: usize = 1 << 20;

const NOT_SUBSCRIBED: &str = "this console has no subscription on the node";

/// How long clients have to fail over to another node when this one leaves.
const PARTING: Duration = Duration::from_secs(1);

/// A node's clients. Dropping this disconnects them.
#[derive(Debug)]
pub(crate) struct ServedClients {
    task: JoinSet<()>,
    /// Dropped when the node leaves.
    staying: watch::Sender<()>,
}

impl ServedClients {
    /// Serves these clients on the current thread.
    pub(crate) fn serve(clients: mpsc::UnboundedReceiver<Client>, node: Node) -> Self {
        let staying = watch::Sender::new(());
        let mut task = JoinSet::new();
        task.spawn_local(serve(clients, node, staying.subscribe()));
        Self { task, staying }
    }

    /// Stops accepting clients, and waits until the connected ones have received their replies and failed over.
    pub(crate) async fn part(mut self) {
        drop(self.staying);
        let _ = timeout(PARTING, self.task.join_next()).await;
    }
}

async fn serve(mut clients: mpsc::UnboundedReceiver<Client>, node: Node, mut staying: watch::Receiver<()>) {
    let mut serving = JoinSet::new();
    loop {
        tokio::select! {
            biased;
            Some(_) = serving.join_next() => {}
            Some(client) = clients.recv() => drop(serving.spawn_local(attend(client, node.clone(), staying.clone()))),
            // Checked last, because a client that was already accepted expects a response.
            _ = staying.changed() => break,
        }
    }
    drop(clients);
    while serving.join_next().await.is_some() {}
}

async fn attend(client: Client, node: Node, staying: watch::Receiver<()>) {
    let Client { stream, addr, max_frame_bytes, place, .. } = client;
    let mut conversation = Conversation::new(stream, max_frame_bytes, MAX_UNSENT_BYTES);
    match converse(&mut conversation, max_frame_bytes, &node, staying).await {
        End::Garbage(reason) => {
            place.count_garbage();
            tracing::warn!(%addr, "this node is closing the connection to a client at {addr}: {reason}");
        }
        end => tracing::debug!(%addr, "the connection to a client at {addr} ended: {end}"),
    }
}

async fn converse(
    conversation: &mut Conversation,
    max_frame_bytes: usize,
    node: &Node,
    mut staying: watch::Receiver<()>,
) -> End {
    let console = Arc::new(Session::new(node.clone()));
    let relay = Relay::new(node.me().node, node.presence(), &node.exchange);
    let mut answers = FuturesUnordered::new();
    let mut is_leaving = false;
    loop {
        let message = tokio::select! {
            biased;
            Some((number, reply)) = answers.next() => {
                say(conversation, max_frame_bytes, number, reply);
                continue;
            }
            _ = staying.changed(), if !is_leaving => {
                is_leaving = true;
                conversation.say_goodbye();
                continue;
            }
            heard = conversation.hear() => match heard {
                Ok(Some(message)) => message,
                Ok(None) => return End::Goodbye,
                Err(end) => return end,
            },
        };
        let (Question { number, within_ms, name }, value) = match open(&message) {
            Ok(question) => question,
            Err(error) => return End::Garbage(format!("it sent an invalid request: {error}")),
        };
        if answers.len() < MAX_OPEN_REQUESTS {
            let answer = answer(&relay, &console, &name, &value, Duration::from_millis(within_ms));
            answers.push(answer.map(move |reply| (number, reply)));
        } else {
            let reason = format!("this client has reached the limit of {MAX_OPEN_REQUESTS} open requests");
            say(conversation, max_frame_bytes, number, Err(Failure::refused(reason)));
        }
        // Yield, because one read can contain many requests and the node's links share this thread.
        tokio::task::coop::consume_budget().await;
    }
}

/// Starts a client's request. Only the request names matched here are available to clients.
fn answer(
    relay: &Relay,
    console: &Arc<Session>,
    name: &str,
    value: &Bytes,
    within: Duration,
) -> BoxFuture<'static, Reply> {
    let (console, line) = (Arc::clone(console), value.clone());
    match name {
        Relay::ORDER => relay.order(value, within),
        Relay::SOCKETS => relay.sockets(value),
        Relay::PUBLISH => relay.publish(value),
        Relay::ASK => relay.ask(value, within),
        Relay::COUNT => relay.count(value),
        CONSOLE => async move { Ok(console.answer(&line).await.into()) }.boxed(),
        MESSAGES => async move { console.messages().await.ok_or_else(|| Failure::refused(NOT_SUBSCRIBED)) }.boxed(),
        _ => {
            let name: String = name.chars().take(64).collect();
            ready(Err(Failure::refused(format!(
                "it does not support {name:?}; it probably runs an older release than this client"
            ))))
            .boxed()
        }
    }
}

fn say(conversation: &mut Conversation, max_frame_bytes: usize, number: u64, reply: Reply) {
    let (outcome, value) = match reply {
        Ok(value) => (Outcome::Value, value),
        Err(failure) => (Outcome::Failed(failure), Bytes::new()),
    };
    let head = seal(&Answer { number, outcome });
    // The class byte counts too.
    let bytes = 1 + head.len() + value.len();
    if bytes <= max_frame_bytes {
        conversation.say(&[&head, &value]);
    } else {
        let reason = format!("the reply has {bytes} bytes, over the limit of {max_frame_bytes} (max_frame_bytes)");
        let outcome = Outcome::Failed(Failure::Unconfirmed { reason });
        conversation.say(&[&seal(&Answer { number, outcome })]);
    }
}
