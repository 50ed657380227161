//! The server side of a remote console.
//!
//! Replies are sent immediately. Subscription messages are buffered until the client polls for them. While the buffer
//! is full, each subscription drops messages according to its own policy and reports the gap.

use bytes::Bytes;
use tokio::sync::{Mutex, mpsc};

use super::request::Request;
use super::subscriptions::{Output, Subscriptions};
use super::{execute, line, reply};
use crate::{ClusterPresence, Error, Node};

/// The maximum number of subscription lines buffered between polls.
const MAX_WAITING_LINES: usize = 256;

/// The size at which no more lines are added to a reply.
const FULL_BYTES: usize = 64 * 1024;

pub(crate) struct Session {
    node: Node,
    subscriptions: Mutex<Subscriptions<ClusterPresence, Waiting>>,
    brought: Mutex<mpsc::Receiver<String>>,
}

#[derive(Debug, Clone)]
struct Waiting(mpsc::Sender<String>);

impl Output for Waiting {
    async fn take(&self, text: String) {
        // This fails only if the session has ended.
        let _ = self.0.send(text).await;
    }
}

impl Session {
    pub(crate) fn new(node: Node) -> Self {
        let (bring, brought) = mpsc::channel(MAX_WAITING_LINES);
        let subscriptions = Subscriptions::new(node.presence(), Waiting(bring));
        Self { node, subscriptions: Mutex::new(subscriptions), brought: Mutex::new(brought) }
    }

    /// Executes a command line and returns the reply.
    pub(crate) async fn answer(&self, line: &[u8]) -> String {
        let words = match line::split(line) {
            Ok(words) if words.is_empty() => return String::new(),
            Ok(words) => words,
            Err(unbalanced) => return reply::error(&unbalanced.to_string()),
        };
        let answer = match Request::parse(&words) {
            Ok(request) if request.needs_ready() && !self.node.is_ready() => {
                let why = self.node.shortfall().map_or_else(|| "is still joining".to_owned(), |it| it.to_string());
                return reply::error(&format!("LOADING this node {why}; use a node that is ready"));
            }
            Ok(request) => self.execute(request).await,
            Err(error) => Err(error),
        };
        answer.unwrap_or_else(|error| reply::error(&error.to_string()))
    }

    async fn execute(&self, request: Request) -> Result<String, Error> {
        match request {
            Request::Subscribe(kind, topics) => self.subscriptions.lock().await.add(kind, topics).await,
            Request::Unsubscribe(kind, topics) => Ok(self.subscriptions.lock().await.remove(kind, topics).await),
            request => execute(&self.node, &self.node.presence(), request).await,
        }
    }

    /// Waits for subscription lines, each of which is returned once. Returns `None` if nothing is buffered and there
    /// are no subscriptions.
    pub(crate) async fn messages(&self) -> Option<Bytes> {
        let mut brought = self.brought.lock().await;
        if brought.is_empty() && self.subscriptions.lock().await.is_empty() {
            return None;
        }
        let mut text = brought.recv().await?;
        while text.len() < FULL_BYTES
            && let Ok(more) = brought.try_recv()
        {
            text += &more;
        }
        Some(text.into())
    }
}
