//! Execution of the commands that sessions forward to the primary.
//!
//! It runs on the node's thread, which receives the requests, so that a batch costs no thread
//! switch. A node that does not lead says so at once, and the client's node retries. Every node runs
//! this service, because any voter can become the leader.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use headcount_cluster::NodeId;
use headcount_cluster::primitives::codec;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use super::forward::{Reply, Request, batch_bytes};
use super::rounds::{Rounds, Submission};
use crate::ServerState;
use crate::acl::Permissions;
use crate::connection::session::Session;
use crate::execution::watch::{WatchGuard, WatchHolder};
use crate::protocol::parser::RequestParser;
use crate::protocol::replies::Protocol;
use crate::store::reserved_keys::RESP_REQUEST;
use headcount_rpc::{IncomingRequest, ReceiverEvent};

/// The number of idle sessions that are kept for reuse.
const MAX_IDLE_SESSIONS: usize = 256;

/// Bytes of a reply that are reserved for its header.
const HEADER_BYTES: usize = 1024;

/// A session for the clients of one other node, and its input.
struct Executor {
    session: Session,
    parser: RequestParser,
}

/// What the tasks of all requests share.
struct Service {
    server: Arc<ServerState>,
    rounds: Rounds,
    #[allow(clippy::vec_box)] // they are moved to each round and back
    idle: RefCell<Vec<Box<Executor>>>,
}

/// Serves forwarded commands until the node stops. The queue needs no limit of its own, because each
/// client connection has at most one request in flight.
pub(crate) async fn serve(server: Arc<ServerState>) {
    let (queue, mut queued) = mpsc::unbounded_channel();
    let receiver = Arc::new(move |event| {
        if let ReceiverEvent::Request(request) = event {
            drop(queue.send(request));
        }
    });
    let dispatcher = Arc::clone(&server.requests.dispatcher);
    let Ok(_serving) = dispatcher.serve(RESP_REQUEST, receiver).await else {
        return;
    };
    let Some(mut inbox) = server.leader_inbox.take_receiver() else {
        return;
    };
    let (rounds, executing) = Rounds::new(server.store.clone());
    let (me, idle) = (server.node.me().node, RefCell::default());
    let service = Rc::new(Service {
        server,
        rounds,
        idle,
    });
    let mut running = JoinSet::new();
    running.spawn_local(executing);
    loop {
        while running.try_join_next().is_some() {}
        let service = Rc::clone(&service);
        tokio::select! {
            biased;
            Some(request) = queued.recv() => drop(running.spawn_local(service.answer_peer(request))),
            Some(submission) = inbox.recv() => match submission {
                Submission::Job(job) => service.rounds.submit(job),
                Submission::Batch(request, sender) => {
                    let me = me.clone();
                    running.spawn_local(async move {
                        let reply = service.execute(&me, &request).await;
                        drop(sender.send(reply.unwrap_or_default().into()));
                    });
                }
            },
            else => return,
        }
    }
}

impl Service {
    async fn answer_peer(self: Rc<Self>, request: IncomingRequest) {
        self.server.budget.wait_for_room().await;
        // Dropping the responder reports the failure.
        let Some(reply) = self.execute(&request.from, &request.value).await else {
            return;
        };
        // A reply that found the queue full would be dropped.
        let held = self.server.hold_reply(&request.from, reply.len()).await;
        if held.is_ok() {
            request.responder.reply(reply.into());
        }
    }

    /// Returns the reply, unless the request needs none or has failed.
    async fn execute(&self, from: &NodeId, mut commands: &[u8]) -> Option<Vec<u8>> {
        let server = &self.server;
        let mut header = codec::decode_next_versioned(&mut commands).ok()?;
        let mut permissions = None;
        if let Request::Restrict { user, rules } = &header {
            permissions = Some(Arc::new(Permissions::from_rules(user, rules)));
            header = codec::decode_next_versioned(&mut commands).ok()?;
        }
        let (is_resp3, database, watch, is_transaction, client) = match header {
            Request::Execute {
                is_resp3,
                database,
                watch,
                is_transaction,
                client,
            } => (is_resp3, database, watch, is_transaction, client),
            Request::Unwatch { token } => {
                server.watched.release(token);
                return None;
            }
            Request::Restrict { .. } => return None,
        };
        let mut executor = Executor::take(server, &mut self.idle.borrow_mut(), from);
        let session = &mut executor.session;
        session.out.protocol = if is_resp3 {
            Protocol::Resp3
        } else {
            Protocol::Resp2
        };
        session.client.info.lock().forwarded_for = Some(client);
        session.database = database;
        session.permissions = permissions;
        session.watch = watch.map(|ticket| WatchGuard::new(server, ticket, WatchHolder::None));
        if is_transaction {
            executor.queue_transaction(commands);
            commands = b"EXEC\r\n";
        }
        let before = executor.parser.popped();
        executor.parser.read_buffer().extend_from_slice(commands);
        let mut executor = executor.run(&self.rounds).await?;
        let reply = executor.take_reply((executor.parser.popped() - before) as usize);
        let mut idle = self.idle.borrow_mut();
        if executor.is_reusable() && idle.len() < MAX_IDLE_SESSIONS {
            idle.push(executor);
        }
        Some(reply)
    }
}

impl Executor {
    #[allow(clippy::vec_box)] // a session is large, and moves between tasks
    fn take(server: &Arc<ServerState>, idle: &mut Vec<Box<Self>>, from: &NodeId) -> Box<Self> {
        let mut nodes = idle
            .iter()
            .map(|it| it.session.routing.forwarded_by.as_ref());
        if let Some(index) = nodes.rposition(|node| node == Some(from)) {
            return idle.swap_remove(index);
        }
        let mut session = Session::for_peer(server, from, batch_bytes(server));
        if !session.routing.is_for_own_node {
            let limits = &server.settings.limits;
            session.max_reply_bytes = limits.max_message_bytes.saturating_sub(HEADER_BYTES);
        }
        let parser = RequestParser::default();
        Box::new(Self { session, parser })
    }

    /// Queues the commands of a transaction. The client's node has already acknowledged them.
    fn queue_transaction(&mut self, commands: &[u8]) {
        self.parser.read_buffer().extend_from_slice(commands);
        while !self.session.is_closed && self.session.execute(&mut self.parser) {
            self.session.out.output.tail.clear();
        }
    }

    /// Executes commands until one blocks, the reply is full, or this node cannot serve. Returns
    /// `None` if one panics in a round.
    async fn run(mut self: Box<Self>, rounds: &Rounds) -> Option<Box<Self>> {
        loop {
            self.session.execute_all(&mut self.parser).await;
            if self.session.routing.awaits_round.is_none() {
                return Some(self);
            }
            let staging = rounds.run(move |store| {
                let batch = store.and_then(|it| self.session.stage_batch(&mut self.parser, it));
                (self, batch)
            });
            let batch;
            (self, batch) = staging.await?;
            let Some(batch) = batch else {
                // The client's own node knows best how to continue.
                self.session.is_closed = true;
                return Some(self);
            };
            self.session.finish_batch(batch, &mut self.parser).await;
        }
    }

    fn take_reply(&mut self, executed: usize) -> Vec<u8> {
        let session = &mut self.session;
        let mut reply = codec::encode(&Reply {
            executed,
            blocked: session.blocked.take(),
            database: session.database,
        });
        reply.extend_from_slice(&std::mem::take(&mut session.out.output).into_bytes());
        reply
    }

    fn is_reusable(&self) -> bool {
        !self.session.is_closed
            && !self.parser.has_request()
            && self.parser.backlog() == 0
            && self.session.transaction.is_none()
    }
}
