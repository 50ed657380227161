//! Execution of the commands that other nodes forward to the primary.
//!
//! It runs on the node's thread, which receives the requests, so that a batch costs no thread
//! switch. A request never waits for the lease: a node that cannot serve says so at once, and the
//! client's node retries. Commands that were delayed by a pause of this node are therefore not
//! executed after their client has been told that they failed.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use headcount_cluster::{NodeId, codec};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::forward::{REQUEST_NAME, Reply, Request, batch_bytes};
use crate::ServerState;
use crate::acl::Permissions;
use crate::parser::RequestParser;
use crate::replies::Protocol;
use crate::session::Session;
use crate::watch::{WatchGuard, WatchHolder};
use headcount_cluster::backoff::RETRY_BACKOFF;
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

/// Serves forwarded commands until the node stops. The queue needs no limit of its own, because each
/// client connection has at most one request in flight.
pub(crate) async fn serve(server: Arc<ServerState>) {
    let (queue, mut queued) = mpsc::unbounded_channel();
    let receiver = Arc::new(move |event| {
        if let ReceiverEvent::Request(request) = event {
            drop(queue.send(request));
        }
    });
    let Ok(_serving) = server
        .requests
        .dispatcher
        .serve(REQUEST_NAME, receiver)
        .await
    else {
        return;
    };
    let idle = Rc::new(RefCell::new(Vec::new()));
    let mut running = JoinSet::new();
    while let Some(request) = queued.recv().await {
        while running.try_join_next().is_some() {}
        running.spawn_local(handle(Arc::clone(&server), Rc::clone(&idle), request));
    }
}

async fn handle(
    server: Arc<ServerState>,
    idle: Rc<RefCell<Vec<Executor>>>,
    request: IncomingRequest,
) {
    let mut commands = &request.value[..];
    let mut header = codec::decode_next_versioned(&mut commands);
    let mut permissions = None;
    if let Ok(Request::Restrict { user, rules }) = &header {
        permissions = Some(Arc::new(Permissions::from_rules(user, rules)));
        header = codec::decode_next_versioned(&mut commands);
    }
    let (is_resp3, database, watch, is_transaction) = match header {
        Ok(Request::Execute {
            is_resp3,
            database,
            watch,
            is_transaction,
        }) => (is_resp3, database, watch, is_transaction),
        Ok(Request::Unwatch { token }) => return server.watched.release(token),
        // Dropping the responder reports the failure.
        Ok(Request::Restrict { .. }) | Err(_) => return,
    };
    let mut executor = Executor::take(&server, &mut idle.borrow_mut(), &request.from);
    let session = &mut executor.session;
    session.out.protocol = if is_resp3 {
        Protocol::Resp3
    } else {
        Protocol::Resp2
    };
    session.database = database;
    session.permissions = permissions;
    session.watch = watch.map(|ticket| WatchGuard::new(&server, ticket, WatchHolder::None));
    if is_transaction {
        executor.queue_transaction(commands);
        commands = b"EXEC\r\n";
    }
    let executed = executor.run(commands).await;
    let reply = executor.take_reply(executed);
    // A reply that found the queue full would be dropped.
    let shared = &server.store;
    let mut backoff = RETRY_BACKOFF;
    while shared.read(|store| store.is_congested(&request.from, reply.len())) {
        sleep(backoff.next_span()).await;
    }
    request.responder.reply(reply.into());
    let mut idle = idle.borrow_mut();
    if executor.is_reusable() && idle.len() < MAX_IDLE_SESSIONS {
        idle.push(executor);
    }
}

impl Executor {
    fn take(server: &Arc<ServerState>, idle: &mut Vec<Self>, from: &NodeId) -> Self {
        let is_for_node =
            |executor: &Self| executor.session.routing.forwarded_by.as_ref() == Some(from);
        if let Some(index) = idle.iter().rposition(is_for_node) {
            return idle.swap_remove(index);
        }
        let mut session = Session::for_peer(server, from, batch_bytes(server));
        session.max_reply_bytes = server
            .settings
            .limits
            .max_message_bytes
            .saturating_sub(HEADER_BYTES);
        let parser = RequestParser::default();
        Self { session, parser }
    }

    /// Queues the commands of a transaction. The client's node has already acknowledged them.
    fn queue_transaction(&mut self, commands: &[u8]) {
        self.parser.read_buffer().extend_from_slice(commands);
        while !self.session.is_closed && self.session.execute(&mut self.parser) {
            self.session.out.output.tail.clear();
        }
    }

    /// Executes commands until one blocks, the reply is full, or this node cannot serve. Returns how
    /// many were executed.
    async fn run(&mut self, commands: &[u8]) -> usize {
        let Self { session, parser } = self;
        let before = parser.popped();
        parser.read_buffer().extend_from_slice(commands);
        session.execute_all(parser).await;
        (parser.popped() - before) as usize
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
