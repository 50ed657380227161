//! A console over a link.
//!
//! An answer goes back at once. The lines that subscriptions bring wait until they are asked for, and while many wait,
//! a subscription loses messages by its own policy and says so.

use bytes::Bytes;
use tokio::sync::{Mutex, mpsc};

use super::request::Request;
use super::subscriptions::{Output, Subscriptions};
use super::{execute, line, reply};
use crate::{ClusterPresence, Error, Node};

/// Lines of subscriptions that wait to be asked for.
const MAX_WAITING_LINES: usize = 256;

/// Bytes from which on no more lines go into one answer.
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
        // It fails when the session has ended.
        let _ = self.0.send(text).await;
    }
}

impl Session {
    pub(crate) fn new(node: Node) -> Self {
        let (bring, brought) = mpsc::channel(MAX_WAITING_LINES);
        let subscriptions = Subscriptions::new(node.presence(), Waiting(bring));
        Self { node, subscriptions: Mutex::new(subscriptions), brought: Mutex::new(brought) }
    }

    /// The answer to a line.
    pub(crate) async fn answer(&self, line: &[u8]) -> String {
        let words = match line::split(line) {
            Ok(words) if words.is_empty() => return String::new(),
            Ok(words) => words,
            Err(unbalanced) => return reply::error(&unbalanced.to_string()),
        };
        let answer = match Request::parse(&words) {
            Ok(request) if request.needs_ready() && !self.node.is_ready() => {
                let why = self.node.shortfall().map_or_else(|| "is still joining".to_owned(), |it| it.to_string());
                return reply::error(&format!("LOADING this node {why}; ask a node that is ready"));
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

    /// Waits for lines of subscriptions. Each is given once. `None` when there is no subscription that could bring any.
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
