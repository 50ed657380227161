//! The server side of a remote console.
//!
//! Replies are sent immediately. Subscription messages are buffered until the client polls for
//! them. While the buffer is full, each subscription drops messages according to its own policy and
//! reports the gap.

use std::sync::Arc;

use bytes::Bytes;
use headcount_rpc::client::budget::{Allocation, Usage};
use tokio::sync::{Mutex, mpsc};

use super::request::ConsoleRequest;
use super::subscriptions::{ConsoleSubscriptions, LineSink};
use super::{execute, reply, tokenizer};
use crate::{ClusterPresence, Error, Node};

/// The maximum number of subscription lines buffered between polls.
const MAX_BUFFERED_LINES: usize = 256;

/// The size at which no more lines are added to a reply.
const MAX_REPLY_BYTES: usize = 64 * 1024;

pub(crate) struct AdminSession {
    pub(crate) node: Node,
    subscriptions: Mutex<ConsoleSubscriptions<ClusterPresence, ChannelSink>>,
    buffered: Mutex<mpsc::Receiver<(String, Allocation)>>,
}

#[derive(Debug, Clone)]
struct ChannelSink {
    sender: mpsc::Sender<(String, Allocation)>,
    usage: Arc<Usage>,
}

impl LineSink for ChannelSink {
    async fn write_lines(&self, text: String) {
        // Waiting lets an evicted console close before more lines are formatted for it.
        let allocation = self.usage.allocate(text.capacity());
        self.usage.budget().wait_for_room().await;
        // This fails only if the session has ended.
        let _ = self.sender.send((text, allocation)).await;
    }
}

impl AdminSession {
    pub(crate) fn new(node: Node, usage: Arc<Usage>) -> Self {
        let (sender, buffered) = mpsc::channel(MAX_BUFFERED_LINES);
        let subscriptions =
            ConsoleSubscriptions::new(node.presence(), ChannelSink { sender, usage });
        Self {
            node,
            subscriptions: Mutex::new(subscriptions),
            buffered: Mutex::new(buffered),
        }
    }

    /// Executes a command line and returns the reply.
    pub(crate) async fn execute_line(&self, line: &[u8]) -> String {
        let args = match tokenizer::split(line) {
            Ok(args) if args.is_empty() => return String::new(),
            Ok(args) => args,
            Err(unbalanced) => return reply::error(&unbalanced.to_string()),
        };
        let result = match ConsoleRequest::parse(&args) {
            Ok(request) if request.needs_ready() && !self.node.is_ready() => {
                let reason = self
                    .node
                    .startup_wait()
                    .map_or_else(|| "is still joining".to_owned(), |wait| wait.to_string());
                return reply::error(&format!(
                    "LOADING this node {reason}; use a node that is ready"
                ));
            }
            Ok(request) => self.execute(request).await,
            Err(error) => Err(error),
        };
        result.unwrap_or_else(|error| reply::error(&error.to_string()))
    }

    async fn execute(&self, request: ConsoleRequest) -> Result<String, Error> {
        match request {
            ConsoleRequest::Subscribe(kind, topics) => {
                self.subscriptions.lock().await.add(kind, topics).await
            }
            ConsoleRequest::Unsubscribe(kind, topics) => {
                Ok(self.subscriptions.lock().await.remove(kind, topics).await)
            }
            request => execute(&self.node, &self.node.presence(), request).await,
        }
    }

    /// Waits for subscription lines, each of which is returned once. Returns `None` if nothing is
    /// buffered and there are no subscriptions.
    pub(crate) async fn messages(&self) -> Option<Bytes> {
        let mut buffered = self.buffered.lock().await;
        if buffered.is_empty() && self.subscriptions.lock().await.is_empty() {
            return None;
        }
        let (mut text, _) = buffered.recv().await?;
        while text.len() < MAX_REPLY_BYTES
            && let Ok((more, _)) = buffered.try_recv()
        {
            text += &more;
        }
        Some(text.into())
    }
}
