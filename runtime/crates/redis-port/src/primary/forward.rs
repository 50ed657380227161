//! Forwarding of a client's commands to the primary.
//!
//! A connection has at most one batch in flight, of bounded size, so a slow primary slows the client
//! down instead of filling a queue. A batch is sent again only if it was certainly not executed, or
//! if it only reads.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use headcount_cluster::NodeId;
use headcount_cluster::primitives::codec;
use serde::{Deserialize, Serialize};

use super::batch::Batch;
use super::{OUTCOME_UNKNOWN, encode_errors};
use crate::ServerState;
use crate::commands::prelude::CommandSpec;
use crate::connection::clients::ClientLabel;
use crate::connection::session::{Session, Step};
use crate::execution::blocking::Blocked;
use crate::execution::watch::{self, WatchHolder, WatchTicket};
use crate::protocol::error::ErrorReply;
use crate::protocol::parser::RequestParser;
use crate::store::Database;
use crate::store::reserved_keys::RESP_REQUEST;
use headcount_rpc::RequestError;
use headcount_rpc::transport::Recipients;

/// The size at which a batch, or the reply to one, takes no further command.
const BATCH_BYTES: usize = 256 * 1024;

/// The loss of the primary ends a request much earlier. This covers a reply that was dropped.
const REPLY_TIMEOUT: Duration = Duration::from_mins(1);

pub(super) const READ_INTERRUPTED: ErrorReply = ErrorReply::new(
    "TRYAGAIN the primary crashed or lost contact with this node before it replied; this command \
     changes nothing, so send it again",
);

/// The header of a request to the primary.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Request {
    /// Commands follow, in the Redis protocol.
    Execute {
        is_resp3: bool,
        database: Database,
        watch: Option<WatchTicket>,
        /// Whether they are `MULTI` and its queue, and only the reply to `EXEC` is wanted.
        is_transaction: bool,
        /// For the primary's logs.
        client: ClientLabel,
    },
    Unwatch {
        token: u64,
    },
    /// An `Execute` follows, whose scripts must obey these ACL rules.
    Restrict {
        user: String,
        rules: String,
    },
}

/// The header of the primary's reply. The replies to the executed commands follow.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Reply {
    /// How many commands were executed, from the first on. With `is_transaction`, only `EXEC` counts.
    pub(super) executed: usize,
    /// What the next command waits for.
    pub(super) blocked: Option<Blocked>,
    pub(super) database: Database,
}

pub(super) fn batch_bytes(server: &ServerState) -> usize {
    BATCH_BYTES.min(server.settings.limits.max_message_bytes / 4)
}

impl Session {
    /// Sends the next requests to the primary.
    pub(super) fn forward(
        &mut self,
        primary: NodeId,
        first: &'static CommandSpec,
        parser: &RequestParser,
    ) {
        let server = Arc::clone(&self.server);
        let is_own_node = server.store.read(|store| store.is_own_name(&primary));
        if first.is_watch() {
            let guard = watch::guard(self);
            if !is_own_node {
                guard.holder = WatchHolder::Peer(primary.clone());
            }
        }
        let (mut request, batch) = self.encode_batch(first, parser);
        if let Some(permissions) = &self.permissions
            && self.has_script(first)
        {
            let header = Request::Restrict {
                user: permissions.user().to_owned(),
                rules: permissions.rules().to_owned(),
            };
            request = [codec::encode(&header), request].concat();
        }
        self.start_step(async move {
            let reply = if is_own_node {
                Ok(server.leader_inbox.execute(request.into()).await)
            } else {
                let requests = server.requests.clone().timeout(REPLY_TIMEOUT);
                requests.ask_bytes(&primary, RESP_REQUEST, request).await
            };
            server.has_forwarded.store(true, Ordering::Release);
            let step = match reply {
                Ok(reply) => {
                    decode_reply(&reply, &batch).unwrap_or_else(|| fail_batch(&server, &batch))
                }
                Err(error) => handle_failure(&server, &batch, &error),
            };
            Step {
                forwarded: Some(first),
                ..step
            }
        });
    }

    /// Updates the session after the primary has answered a batch that began with `first`.
    pub(crate) fn finish_forwarding(&mut self, first: &'static CommandSpec, step: &Step) {
        if step.consumed == 0 && step.blocked.is_none() {
            return self.await_primary(first, step.refusal.as_ref());
        }
        self.routing.outage = None;
        if first.is_exec() {
            self.end_transaction();
        } else if first.is_watch() {
            watch::guard(self).ticket.commands += 1;
        }
    }
}

fn decode_reply(reply: &Bytes, batch: &Batch) -> Option<Step> {
    let mut replies = &reply[..];
    let header: Reply = codec::decode_next_versioned(&mut replies).ok()?;
    if header.executed > batch.sent() - usize::from(header.blocked.is_some()) {
        return None;
    }
    Some(Step {
        blocked: header.blocked,
        database: Some(header.database),
        ..batch.answer(header.executed, reply.slice_ref(replies))?
    })
}

fn handle_failure(server: &ServerState, batch: &Batch, error: &RequestError) -> Step {
    if let RequestError::TooLarge { bytes, limit } = error {
        let message = format!(
            "ERR the command was not executed: it has {bytes} bytes, and at most {limit} can be \
             forwarded to the primary (max_message_bytes)"
        );
        return Step {
            consumed: 1,
            replies: encode_errors([&message.into()]),
            ..Step::default()
        };
    }
    if let RequestError::NotServed { node, .. } = error {
        let message = format!(
            "TRYAGAIN the command was not executed, because the primary {node} does not serve Redis \
             clients; unless it is starting or stopping, build it with the feature `resp`, or list a \
             node in primary mode in `voters`"
        );
        return Step {
            refusal: Some(message.into()),
            ..Step::default()
        };
    }
    let is_repeatable = matches!(error, RequestError::Lost { .. })
        && batch.0.iter().all(|item| item.is_read_only());
    if is_repeatable || !error.may_have_been_executed() {
        Step::default()
    } else {
        fail_batch(server, batch)
    }
}

/// Answers the commands of a batch that may have been executed.
fn fail_batch(server: &ServerState, batch: &Batch) -> Step {
    let errors = [OUTCOME_UNKNOWN, READ_INTERRUPTED].map(|error| encode_errors([&error]));
    batch.answer_with(|item| {
        server.handle.refused.fetch_add(1, Ordering::Relaxed);
        if !item.is_read_only() {
            server.handle.in_doubt.fetch_add(1, Ordering::Relaxed);
        }
        Some(&errors[usize::from(item.is_read_only())])
    })
}

/// Tells the primary that a client no longer watches its keys.
pub(crate) fn send_unwatch(server: &ServerState, primary: &NodeId, token: u64) {
    let to = Recipients::Nodes(vec![primary.clone()]);
    let request = codec::encode(&Request::Unwatch { token });
    server
        .requests
        .dispatcher
        .send_one_way(&to, RESP_REQUEST, &[&request]);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands;
    use crate::primary::batch::Item;
    use crate::tests::node::server_state;
    use headcount::{Config, Node};

    fn batch_of(names: &[&str]) -> Batch {
        let item = |name: &&str| Item::Command(commands::find(name.as_bytes()).unwrap());
        Batch(names.iter().map(item).collect())
    }

    #[tokio::test]
    async fn a_batch_whose_reply_timed_out_fails_and_is_not_sent_again() {
        let node = Node::builder("a").listen("127.0.0.1:0").start();
        let server = server_state(&node.await.unwrap(), &Config::default());
        let batch = batch_of(&["incr", "get"]);
        let timeout = RequestError::DeadlineOver {
            node: NodeId::new("b").unwrap(),
            within: REPLY_TIMEOUT,
        };
        let step = handle_failure(&server, &batch, &timeout);
        let errors = encode_errors(&[OUTCOME_UNKNOWN, READ_INTERRUPTED]);
        assert_eq!((step.consumed, step.replies), (2, errors));
        assert_eq!(server.handle.in_doubt.load(Ordering::Relaxed), 1);
    }

    #[tokio::test]
    async fn a_primary_that_was_built_without_the_server_is_named() {
        let node = Node::builder("a").listen("127.0.0.1:0").start();
        let server = server_state(&node.await.unwrap(), &Config::default());
        let error = RequestError::NotServed {
            node: NodeId::new("b").unwrap(),
            name: RESP_REQUEST.into(),
        };
        let step = handle_failure(&server, &batch_of(&["incr"]), &error);
        assert_eq!(step.consumed, 0, "it is retried until `home_wait` is over");
        let reply = encode_errors(&step.refusal);
        assert!(String::from_utf8_lossy(&reply).contains("the primary b does not serve"));
    }
}
