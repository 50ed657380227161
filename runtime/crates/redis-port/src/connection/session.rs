//! Per-client session state and in-order command execution.
//!
//! A session does no I/O. Consecutive data commands run in a batch under one acquisition of the
//! state lock, up to the first that has to wait for another node.

use std::cell::Cell;
use std::future::poll_fn;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures::future::LocalBoxFuture;
use headcount_cluster::NodeId;
use rand::RngExt as _;
use rand::rngs::SmallRng;
use tokio::time::Instant;

use super::clients::{Client, ClientGuard};
use super::ownership::Ownership;
use crate::ServerState;
use crate::acl::Permissions;
use crate::channels::notifications::Notifier;
use crate::channels::subscriptions::Subscriptions;
use crate::commands;
use crate::commands::prelude::*;
use crate::execution::blocking::{Blocked, Waiter};
use crate::execution::context::{CommandContext, Deferred};
use crate::execution::counter_pipeline::CounterPipeline;
use crate::execution::rollback::Rollback;
use crate::execution::transaction::{self, Transaction};
use crate::execution::watch::WatchGuard;
use crate::monitoring::command_stats::{CommandMeter, Counter};
use crate::primary::Routing;
use crate::primary::batch::DeferredPublish;
use crate::protocol::output::LARGE_BYTES;
use crate::protocol::parser::{ParseLimits, RequestParser};
use crate::protocol::replies::{NullArray, ReplyWriter};
use crate::store::{Database, LiveIndex, READS_PER_SAMPLE, Reader, Writer};

/// The maximum number of commands in a batch.
const MAX_BATCH: usize = 256;

/// The size of the writes at which a batch takes no further command. A short command such as
/// `SETBIT` can write a large value.
const MAX_BATCH_BYTES: usize = 1 << 20;

/// The time after which a client yields to the others on its thread.
const TIME_SLICE: Duration = Duration::from_millis(1);

/// Input limits before authentication. Only one request is parsed at a time, so the one after
/// `AUTH` gets the new limits.
const PRE_AUTH_LIMITS: ParseLimits = ParseLimits {
    requests: 1,
    args: 10,
    bytes: 16 * 1024,
    description: "before AUTH",
};

/// The client id of the console. Those of Redis clients begin at 1.
const CONSOLE_ID: u64 = 0;

/// The client id of the sessions that execute forwarded commands.
const PEER_ID: u64 = u64::MAX;

#[allow(clippy::struct_excessive_bools)] // they are independent of each other
pub(crate) struct Session {
    pub(crate) server: Arc<ServerState>,
    pub(crate) client: Arc<Client>,
    pub(crate) out: ReplyWriter,
    pub(crate) reply_mode: ReplyMode,
    /// When the authentication timeout started. `None` if the client is authenticated or does not
    /// need to be.
    pub(crate) unauthenticated_since: Option<Instant>,
    /// `None` if everything is allowed.
    pub(crate) permissions: Option<Arc<Permissions>>,
    /// The version of the users that they are from, for a client of this node.
    pub(crate) access_version: Option<u64>,
    /// Whether the client has sent `INFO`.
    pub(crate) has_asked_info: bool,
    /// The number of the last request that was logged. A request can be attempted several times.
    logged_request: Option<u64>,
    /// How many reads are left until one is sampled for the busiest keys.
    reads_to_skip: u32,
    /// Whether the session accepts no more requests.
    pub(crate) is_closed: bool,
    /// Whether the client may believe that it uses another database. It gets no access to keys
    /// until a `SELECT` succeeds.
    pub(crate) is_select_refused: bool,
    /// Whether the client may believe that it watches keys. Its next `EXEC` executes nothing.
    pub(crate) is_watch_refused: bool,
    pub(crate) transaction: Option<Transaction>,
    /// When the primary began the `EXEC` that it is executing.
    #[cfg_attr(not(feature = "lua"), allow(dead_code))]
    pub(crate) transaction_started_at: Option<Instant>,
    pub(crate) rollback: Rollback,
    pub(crate) watch: Option<WatchGuard>,
    pub(crate) database: Database,
    pub(crate) routing: Routing,
    /// Whether this node is executing the current command as the primary.
    pub(crate) is_primary: bool,
    /// False inside transactions and scripts, and in the console.
    pub(crate) can_block: bool,
    pub(crate) subscriptions: Subscriptions,
    pub(crate) ownership: Ownership,
    pub(crate) deferred: Option<Deferred>,
    /// What the next request waits for, if its last attempt has just found nothing.
    pub(crate) blocked: Option<Blocked>,
    waiter: Option<Rc<Waiter>>,
    pending_step: Option<LocalBoxFuture<'static, Step>>,
    finished_step: Option<Step>,
    /// The size of the output at which no more commands run.
    max_output_bytes: usize,
    /// The size beyond which the replies of one batch would not reach the client.
    pub(crate) max_reply_bytes: usize,
    /// Holds back the output until all nodes know of the client's subscriptions.
    pub(crate) pending_subscribe: Option<LocalBoxFuture<'static, ()>>,
    /// The name of the most recently started command.
    command: &'static str,
    is_node_ready: bool,
    pub(crate) rng: SmallRng,
    pub(crate) meter: CommandMeter,
}

/// The result of a wait during which the next requests stay in the parser, because they may have to
/// be attempted again.
#[derive(Default)]
pub(crate) struct Step {
    /// The number of requests that are answered.
    pub(crate) consumed: usize,
    pub(crate) replies: Bytes,
    /// The requests among them that this node has yet to execute.
    pub(crate) publishes: Vec<DeferredPublish>,
    /// What the request after them waits for.
    pub(crate) blocked: Option<Blocked>,
    pub(crate) database: Option<Database>,
    /// The first command of the batch, if the wait was for the primary's reply.
    pub(crate) forwarded: Option<&'static CommandSpec>,
    /// Why the primary executed nothing, if there is a more specific reason than a failover.
    pub(crate) refusal: Option<ErrorReply>,
}

/// Which replies the client wants, as set by `CLIENT REPLY`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReplyMode {
    On,
    Off,
    /// Suppresses the replies to `CLIENT REPLY SKIP` itself and to the next command.
    SkipTwo,
    SkipOne,
}

impl Session {
    pub(crate) fn new(ClientGuard { server, client }: &ClientGuard) -> Self {
        let mut session = Self::for_client(server, client);
        session.reset_user();
        session
    }

    /// Creates an authenticated session that is not registered as a client.
    pub(crate) fn for_console(server: &Arc<ServerState>) -> Self {
        let client = Arc::new(Client::new(server, CONSOLE_ID, None, None));
        Self {
            can_block: false,
            routing: Routing::default(),
            ..Self::for_client(server, &client)
        }
    }

    /// Creates a session for the commands that another node forwards.
    pub(crate) fn for_peer(
        server: &Arc<ServerState>,
        node: &NodeId,
        max_output_bytes: usize,
    ) -> Self {
        let client = Arc::new(Client::new(server, PEER_ID, None, None));
        let mut session = Self {
            // Only a ready node can be the primary.
            is_node_ready: true,
            max_output_bytes,
            ..Self::for_client(server, &client)
        };
        session.routing = Routing::for_peer(node, *node == server.node.me().node);
        session
    }

    fn for_client(server: &Arc<ServerState>, client: &Arc<Client>) -> Self {
        let mut rng: SmallRng = rand::make_rng();
        Self {
            server: Arc::clone(server),
            client: Arc::clone(client),
            out: ReplyWriter::default(),
            reply_mode: ReplyMode::On,
            unauthenticated_since: None,
            permissions: None,
            access_version: None,
            has_asked_info: false,
            logged_request: None,
            reads_to_skip: rng.random_range(0..READS_PER_SAMPLE),
            is_closed: false,
            is_select_refused: false,
            is_watch_refused: false,
            transaction: None,
            transaction_started_at: None,
            rollback: Rollback::default(),
            watch: None,
            database: Database::default(),
            routing: Routing::for_client(server),
            is_primary: false,
            can_block: true,
            subscriptions: Subscriptions::new(server, client),
            ownership: Ownership::new(server),
            deferred: None,
            blocked: None,
            waiter: None,
            pending_step: None,
            finished_step: None,
            max_output_bytes: server.settings.max_unread_bytes,
            max_reply_bytes: usize::MAX,
            pending_subscribe: None,
            command: "",
            is_node_ready: false,
            rng,
            meter: server.command_stats.meter(),
        }
    }

    pub(crate) fn is_authenticated(&self) -> bool {
        self.unauthenticated_since.is_none()
    }

    pub(crate) fn set_database(&mut self, database: Database) {
        self.database = database;
        self.client
            .database
            .store(database.number(), Ordering::Relaxed);
    }

    pub(crate) fn parse_limits(&self) -> ParseLimits {
        let limits = &self.server.settings.limits;
        // Allow for names and length prefixes, so that a command just beyond a limit gets that
        // limit's error.
        let bytes = limits.max_message_bytes.max(limits.max_command_bytes) + 16 * 1024 * 1024;
        let after_auth = ParseLimits {
            requests: MAX_BATCH,
            args: 1 << 20,
            bytes,
            description: "can be read as one command, and its limits may be lower; split it",
        };
        if self.is_authenticated() {
            after_auth
        } else {
            PRE_AUTH_LIMITS
        }
    }

    /// Whether the output buffer is full, so that the client must read before more commands run.
    pub(crate) fn is_output_full(&self) -> bool {
        self.out.output.len()
            > if self.is_authenticated() {
                self.max_output_bytes
            } else {
                LARGE_BYTES
            }
    }

    pub(crate) fn is_subscribe_pending(&self) -> bool {
        self.pending_subscribe.is_some()
    }

    pub(super) fn is_waiting(&self) -> bool {
        self.deferred.is_some() || self.pending_step.is_some() || self.is_subscribe_pending()
    }

    /// Whether a command such as `BLPOP` waits for another client, and not for a replica or a disk.
    pub(crate) fn is_blocked_for_data(&self) -> bool {
        let awaits_copies =
            || self.deferred.is_some() && matches!(self.command, "wait" | "waitaof");
        self.client.is_blocked() && !awaits_copies()
    }

    pub(crate) fn can_execute(&self) -> bool {
        self.can_continue() && !self.is_subscribe_pending()
    }

    pub(crate) fn can_continue(&self) -> bool {
        !self.is_closed
            && self.deferred.is_none()
            && self.pending_step.is_none()
            && self.routing.awaits_round.is_none()
            && !self.is_output_full()
    }

    /// Ends the session if it is blocked, and returns whether it was. An element in flight is
    /// returned to its list.
    pub(super) fn abandon_blocked(&mut self, parser: &mut RequestParser) -> bool {
        if !self.client.is_blocked() {
            return false;
        }
        let was_waiter = self.pending_step.take().is_some();
        if was_waiter {
            self.waiter = None;
            parser.pop();
        }
        let was_blocked = was_waiter | self.deferred.take().is_some();
        self.is_closed |= was_blocked;
        was_blocked
    }

    /// Discards the transaction and releases the watched keys. The state lock must not be held.
    pub(crate) fn end_transaction(&mut self) {
        self.transaction = None;
        self.watch = None;
        self.is_watch_refused = false;
    }

    /// Executes no further request until `step` has finished.
    pub(crate) fn start_step(&mut self, step: impl Future<Output = Step> + 'static) {
        self.pending_step = Some(Box::pin(step));
    }

    /// Applies the result of a wait. Returns the number of answered requests.
    fn finish_step(&mut self, step: Step, parser: &mut RequestParser) -> u64 {
        if let Some(first) = step.forwarded {
            self.finish_forwarding(first, &step);
        }
        if step.consumed > 0 {
            let mark = self.out.mark();
            self.answer_requests(&step, parser);
            self.apply_reply_mode(Some(mark));
            self.waiter = None;
        }
        self.set_database(step.database.unwrap_or(self.database));
        if let Some(blocked) = step.blocked {
            self.block(blocked, parser);
        }
        step.consumed as u64
    }

    /// Makes the next request wait until another attempt may succeed, or until its timeout.
    pub(crate) fn block(&mut self, mut blocked: Blocked, parser: &mut RequestParser) {
        if self.routing.forwarded_by.is_some() {
            // The client's own node does the waiting.
            self.blocked = Some(blocked);
            self.is_closed = true;
            return;
        }
        parser.replace_args(std::mem::take(&mut blocked.replaced_args));
        let waiter = match &self.waiter {
            Some(waiter) => Ok(Rc::clone(waiter)),
            None => Waiter::new(&self.server, blocked).map(Rc::new),
        };
        self.waiter = waiter.clone().ok();
        let client = Arc::clone(&self.client);
        let mut out = self.out.sibling();
        client.is_blocked.store(true, Ordering::Relaxed);
        self.start_step(async move {
            let reply = match waiter {
                Ok(waiter) if waiter.wait().await => None,
                Ok(_) => Some(out.put(NullArray)),
                Err(error) => Some(Err(error)),
            };
            client.is_blocked.store(false, Ordering::Relaxed);
            reply.map_or_else(Step::default, |result| {
                out.finish(0, result);
                Step {
                    consumed: 1,
                    replies: out.output.tail.into(),
                    ..Step::default()
                }
            })
        });
    }

    /// Polls the operations that are waiting for other nodes. Returns whether any completed.
    pub(super) fn poll_pending(&mut self, context: &mut Context<'_>) -> bool {
        let is_confirmed = self
            .pending_subscribe
            .take_if(|wait| wait.as_mut().poll(context).is_ready())
            .is_some();
        if let Some(pending) = &mut self.pending_step
            && let Poll::Ready(step) = pending.as_mut().poll(context)
        {
            self.pending_step = None;
            self.finished_step = Some(step);
            return true;
        }
        let Some(deferred) = &mut self.deferred else {
            return is_confirmed;
        };
        let Poll::Ready(result) = deferred.reply.as_mut().poll(context) else {
            return is_confirmed;
        };
        let Deferred {
            is_in_array,
            is_muted,
            ..
        } = *deferred;
        self.deferred = None;
        let reply = result.unwrap_or_else(|error| {
            let mut reply = self.out.sibling();
            self.record_error(self.command.as_bytes(), &error);
            self.count_error(self.command.as_bytes(), Counter::Failed);
            reply.error(&error);
            reply
        });
        if !is_muted {
            if is_in_array {
                self.out.array(1);
            }
            self.out.append(reply);
        }
        true
    }

    /// Executes up to one batch of requests. Returns whether there were any.
    pub(crate) fn execute(&mut self, parser: &mut RequestParser) -> bool {
        if let Err(malformed) = parser.parse(self.parse_limits()) {
            self.server
                .record_dropped(&self.client.peer_addr(), &format!("got {}", malformed.0));
            self.out.error(&malformed);
            self.is_closed = true;
            return true;
        }
        let mut started_at = None;
        let mut done = self
            .finished_step
            .take()
            .map_or(0, |step| self.finish_step(step, parser));
        while self.can_continue() && parser.has_request() {
            if done > 0 && started_at.get_or_insert_with(Instant::now).elapsed() > TIME_SLICE {
                break;
            }
            let executed = self.execute_next(parser);
            done += executed;
            if executed > 0 {
                self.waiter = None;
            }
            if let Some(blocked) = self.blocked.take() {
                self.block(blocked, parser);
            }
        }
        self.count_commands(done);
        done > 0 || parser.has_request()
    }

    pub(crate) fn count_commands(&self, done: u64) {
        self.client.commands.fetch_add(done, Ordering::Relaxed);
        if self.client.id != CONSOLE_ID && !self.routing.is_for_own_node {
            (self.server.handle.commands).fetch_add(done, Ordering::Relaxed);
        }
    }

    /// Executes requests until none is left, one blocks or needs a round, or the output is full.
    pub(crate) async fn execute_all(&mut self, parser: &mut RequestParser) {
        poll_fn(|context| {
            loop {
                self.poll_pending(context);
                if self.is_waiting() {
                    return Poll::Pending;
                }
                if !self.can_execute() || !self.execute(parser) {
                    return Poll::Ready(());
                }
            }
        })
        .await;
    }

    /// Executes the next request, and any that can share its lock acquisition. Returns how many
    /// ran.
    fn execute_next(&mut self, parser: &mut RequestParser) -> u64 {
        let Some(request) = parser.front() else {
            return 0;
        };
        let (args, mark) = (&request[1..], self.out.mark());
        self.refresh_permissions();
        let resolved = self.resolve_command(request[0], args);
        let names = resolved.as_ref().map(|it| (it.name, it.subcommand(args)));
        self.client.activity.lock().command = names.ok();
        if let Ok(command) = resolved
            && let Some(index) = self.awaited_index(command, args)
        {
            // The request stays queued, and is executed after the wait.
            self.defer(async move |_, _| {
                index.wait_until_built().await;
                Ok(())
            });
            return 0;
        }
        let result = match resolved {
            Err(error) => {
                self.transaction.iter_mut().for_each(Transaction::abort);
                Err(error)
            }
            Ok(command) if self.transaction.is_some() && !command.has(UNQUEUED) => {
                transaction::queue(self, command, args)
            }
            Ok(command) => {
                drop(request);
                return self.execute_resolved(command, parser);
            }
        };
        if let Err(error) = &result {
            self.record_error(request[0], error);
            self.count_error(request[0], Counter::Rejected);
        }
        self.out.finish(mark, result);
        self.apply_reply_mode(Some(mark));
        drop(request);
        parser.pop();
        1
    }

    fn execute_resolved(
        &mut self,
        command: &'static CommandSpec,
        parser: &mut RequestParser,
    ) -> u64 {
        if command.has(LOGGED)
            && self.routing.forwarded_by.is_none()
            && self.logged_request.replace(parser.popped()) != Some(parser.popped())
        {
            let user = self.client.info.lock().user.clone();
            tracing::warn!(node = %self.server.node.me().node, "{} was sent by the Redis client {} user={user} db={}",
                command.name.to_uppercase(), self.client.label(), self.database.number());
        }
        if self.needs_primary(command) {
            return self.execute_on_primary(command, parser);
        }
        let mark = self.out.mark();
        let done = match command.handler {
            Handler::Unlocked(run) | Handler::Standalone(run) => {
                if self.server.settings.is_primary_mode
                    && matches!(command.handler, Handler::Standalone(_))
                {
                    let server = &self.server;
                    server
                        .store
                        .write_topics(|store| server.order_after_forwarded(store));
                }
                self.run_standalone(command, run, parser);
                parser.pop();
                1
            }
            Handler::Read(_) | Handler::Write(_) | Handler::Script(_) => {
                self.execute_batch(command, parser)
            }
        };
        if done > 0 {
            self.apply_reply_mode((!command.has(UNMUTED)).then_some(mark));
        }
        done
    }

    /// Runs the next request, whose command does not run under the state lock.
    pub(crate) fn run_standalone(
        &mut self,
        command: &CommandSpec,
        run: fn(&mut Self, Args<'_>) -> RespResult,
        parser: &RequestParser,
    ) {
        let Some(request) = parser.front() else {
            return;
        };
        let args = &request[1..];
        let start = self.start_command();
        self.command = command.name;
        let result = command.with_stored_keys(self.database, args, |args| run(self, args));
        self.finish_command(command, args, start, result);
    }

    /// Ends a command: discards its reply, which begins at `mark`, unless the client wants it.
    pub(crate) fn apply_reply_mode(&mut self, mark: Option<usize>) {
        self.reply_mode = match self.reply_mode {
            ReplyMode::On => return,
            ReplyMode::Off => ReplyMode::Off,
            ReplyMode::SkipTwo => ReplyMode::SkipOne,
            ReplyMode::SkipOne => ReplyMode::On,
        };
        if let Some(mark) = mark {
            self.out.truncate(mark);
        }
        if let Some(deferred) = &mut self.deferred {
            deferred.is_muted = true;
        }
    }

    fn resolve_command(&mut self, name: &[u8], args: Args<'_>) -> RespResult<&'static CommandSpec> {
        let Some(command) = commands::find(name) else {
            // A web page can make a browser send HTTP here, with commands in its body.
            self.is_closed =
                name.eq_ignore_ascii_case(b"post") || name.eq_ignore_ascii_case(b"host:");
            return Err(commands::unknown_command(name, args));
        };
        if command.has(PRIMARY_ONLY) && !self.is_in_primary_mode() {
            self.is_watch_refused |= command.is_watch();
            return Err(ErrorReply::needs_primary_mode(command.name));
        }
        if !command.accepts_arity(args) {
            return Err(ErrorReply::wrong_arity(command.name));
        }
        if !self.is_authenticated() && !command.has(BEFORE_AUTH) {
            return Err("NOAUTH Authentication required.".into());
        }
        if let Err(reason) = self.check_permissions(command, args) {
            self.is_watch_refused |= command.is_watch();
            self.is_select_refused |= matches!(command.role, Role::Select)
                && commands::parse_database(args[0]) != Ok(self.database);
            return Err(format!("NOPERM {reason}").into());
        }
        if self.is_subscriber_mode() && !command.has(WHILE_SUBSCRIBED) {
            let allowed = "only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are \
                           allowed in this context";
            return Err(format!("ERR Can't execute '{}': {allowed}", command.name).into());
        }
        if self.is_select_refused && command.uses_database() {
            return Err(
                "ERR this connection has no database, because its SELECT was refused. Configure \
                 the client for a database from 0 to 15"
                    .into(),
            );
        }
        self.is_node_ready = self.is_node_ready || self.server.node.is_ready();
        if !self.is_node_ready && !command.has(WHILE_LOADING) {
            // Some clients recognize the error by this prefix.
            let reason = self
                .server
                .store
                .read(|store| store.startup_wait())
                .map_or("has not joined its cluster yet".to_owned(), |reason| {
                    reason.to_string()
                });
            return Err(format!(
                "LOADING Redis is loading the dataset in memory: this node {reason}"
            )
            .into());
        }
        Ok(command)
    }

    /// Whether the client is in RESP2 subscriber mode, where it cannot distinguish a reply from a
    /// message.
    pub(crate) fn is_subscriber_mode(&self) -> bool {
        !self.out.is_resp3() && !self.subscriptions.is_empty()
    }

    /// Returns a sorted index that must be built before the client's next request can run.
    #[inline]
    fn awaited_index(&self, command: &CommandSpec, args: Args<'_>) -> Option<Arc<LiveIndex>> {
        let may_use_index =
            command.has(USES_INDEX) || self.transaction.is_some() && command.is_exec();
        let is_forwarded = || {
            self.needs_primary(command)
                && self
                    .server
                    .store
                    .read(|store| store.primary().is_some() && !store.is_primary())
        };
        if !may_use_index || is_forwarded() {
            return None;
        }
        match &self.transaction {
            None => self.unbuilt_index(command, args, self.database),
            Some(transaction) if command.is_exec() => {
                let mut database = self.database;
                transaction.commands().find_map(|(command, args)| {
                    if matches!(command.role, Role::Select) {
                        database = commands::parse_database(args[0]).ok()?;
                    }
                    self.unbuilt_index(command, &args, database)
                })
            }
            Some(_) => None,
        }
    }

    /// Prepares the sorted index that a command reads, and returns it if it is still being built.
    #[inline]
    fn unbuilt_index(
        &self,
        command: &CommandSpec,
        args: Args<'_>,
        database: Database,
    ) -> Option<Arc<LiveIndex>> {
        if !command.has(USES_INDEX) {
            return None;
        }
        command.with_stored_keys(database, args, |args| {
            self.server.indexes.prepare(&self.server.presence, args[0])
        })
    }

    /// Executes a batch. Readers share the lock, so a batch that begins with a read ends before the
    /// first write.
    fn execute_batch(&mut self, first: &'static CommandSpec, parser: &mut RequestParser) -> u64 {
        let server = Arc::clone(&self.server);
        let shared = &server.store;
        let is_local = |session: &Self, command: &CommandSpec| {
            !command.has(PRIMARY_ONLY) && !session.needs_primary(command)
        };
        if first.is_read() {
            let is_eligible = |session: &Self, next: &CommandSpec, _: Args<'_>| {
                next.is_read() && is_local(session, next)
            };
            return shared.read(|store| {
                self.run_batch(first, parser, is_eligible, |session, command, args| {
                    session.run_read(command, args, store);
                })
            });
        }
        let is_eligible = |session: &Self, next: &CommandSpec, _: Args<'_>| {
            next.takes_lock() && is_local(session, next)
        };
        let mut counters = CounterPipeline::default();
        let done = shared.write_and_send(|store| {
            server.order_after_forwarded(store);
            if first.is_counter() && store.may_overlap_calls() {
                return counters.begin(self, first, parser, store);
            }
            let run = |session: &mut Self, command, args: Args<'_>, store: &mut Writer<'_>| {
                session.run(command, args, store);
                // A blocked pop gets an element before the next command can take it.
                store.drive_atomic();
            };
            self.run_write_batch(first, parser, store, is_eligible, run)
        });
        counters.finish(self);
        done
    }

    /// Like [`run_batch`](Self::run_batch), but ends at [`MAX_BATCH_BYTES`].
    #[inline]
    pub(crate) fn run_write_batch(
        &mut self,
        first: &'static CommandSpec,
        parser: &mut RequestParser,
        store: &mut Writer<'_>,
        is_eligible: impl Fn(&Self, &CommandSpec, Args<'_>) -> bool,
        run: impl Fn(&mut Self, &'static CommandSpec, Args<'_>, &mut Writer<'_>),
    ) -> u64 {
        let (start, is_full) = (store.logged_bytes(), Cell::new(false));
        let done = self.run_batch(
            first,
            parser,
            |session, next, args| !is_full.get() && is_eligible(session, next, args),
            |session, command, args| {
                run(session, command, args, store);
                is_full.set(store.logged_bytes().wrapping_sub(start) >= MAX_BATCH_BYTES);
            },
        );
        // The client's node sends the rest again, so that no request takes long.
        self.is_closed |= is_full.get() && self.routing.forwarded_by.is_some();
        done
    }

    /// Runs `command` and the eligible requests after it. Returns how many were answered.
    #[inline]
    pub(crate) fn run_batch(
        &mut self,
        mut command: &'static CommandSpec,
        parser: &mut RequestParser,
        is_eligible: impl Fn(&Self, &CommandSpec, Args<'_>) -> bool,
        mut run: impl FnMut(&mut Self, &'static CommandSpec, Args<'_>),
    ) -> u64 {
        let mut done = 0;
        let mut first_script_at = None;
        loop {
            let Some(request) = parser.front() else { break };
            if done > 0 {
                let is_batchable = |next: &&CommandSpec| {
                    next.accepts_arity(&request[1..])
                        && is_eligible(self, next, &request[1..])
                        && !next.has(UNBATCHED)
                        && self.may_run(next, &request[1..])
                };
                let next = if command.is_named(request[0]) {
                    Some(command)
                } else {
                    commands::find(request[0])
                };
                let Some(next) = next.filter(is_batchable).filter(|_| self.can_continue()) else {
                    break;
                };
                command = next;
                self.meter.continue_batch();
            }

            let scripts_since = command
                .is_script()
                .then(|| *first_script_at.get_or_insert_with(Instant::now));
            run(self, command, &request[1..]);
            drop(request);
            if self.blocked.is_some() {
                break;
            }
            parser.pop();
            done += 1;
            let is_overdue = scripts_since.is_some_and(|since| since.elapsed() > TIME_SLICE);
            if is_overdue || command.has(UNBATCHED) || !self.can_batch() {
                break;
            }
        }
        done
    }

    /// Whether the next command may join the current batch, and so skip
    /// [`resolve_command`](Self::resolve_command).
    #[inline]
    pub(crate) fn can_batch(&self) -> bool {
        !self.is_select_refused && self.reply_mode == ReplyMode::On
    }

    /// Runs a command while the lock is held.
    #[inline]
    pub(crate) fn run(
        &mut self,
        command: &'static CommandSpec,
        args: Args<'_>,
        store: &mut Writer<'_>,
    ) {
        let start = self.start_command();
        let database = self.database;
        let result = match command.handler {
            Handler::Read(read) => command.with_stored_keys(database, args, |args| {
                self.count_read(command, args, store.reader());
                read(self.command_context(command, store.reader(), ()), args)
            }),
            Handler::Write(write) => command.with_stored_keys(
                database,
                args,
                #[inline(always)]
                |args| {
                    self.warn_of_reserved_keys(command, args);
                    let mut notifier = Notifier::for_command(store.reader(), command, args);
                    write(
                        self.command_context(command, store.reborrow(), &mut notifier),
                        args,
                    )
                },
            ),
            // A script's keys are translated by each command that it calls.
            Handler::Script(run) => {
                let could_block = std::mem::replace(&mut self.can_block, false);
                let result = run(self, store, args);
                self.can_block = could_block;
                // A `SELECT` in a script ends with the script.
                self.set_database(database);
                result
            }
            Handler::Unlocked(run) => run(self, args),
            Handler::Standalone(_) => {
                unreachable!("a command that runs alone is never part of a batch or a transaction")
            }
        };
        self.finish_command(command, args, start, result);
    }

    /// Logs the first write to a key that belongs to no database. `args` has the stored names.
    #[inline]
    pub(crate) fn warn_of_reserved_keys(&self, command: &CommandSpec, args: Args<'_>) {
        if !command.has_only_first_key() || Database::of(args[0]).is_none() {
            self.warn_if_any_is_reserved(command, args);
        }
    }

    #[inline(never)]
    fn warn_if_any_is_reserved(&self, command: &CommandSpec, args: Args<'_>) {
        let is_reserved = |index: usize| Database::of(args[index]).is_none();
        if command.key_indexes(args).any(is_reserved)
            && !self.server.has_reserved_write.swap(true, Ordering::Relaxed)
        {
            tracing::warn!(node = %self.server.node.me().node, "{} from the Redis client {} names a reserved key, which \
                KEYS, SCAN and FLUSHALL skip; do not begin keys with `headcount:`", command.name.to_uppercase(), self.client.label());
        }
    }

    #[inline]
    pub(crate) fn run_read(
        &mut self,
        command: &'static CommandSpec,
        args: Args<'_>,
        store: Reader<'_>,
    ) {
        let Handler::Read(read) = command.handler else {
            unreachable!("the caller checked that this is a read command")
        };
        let start = self.start_command();
        let result = command.with_stored_keys(self.database, args, |args| {
            self.count_read(command, args, store);
            read(self.command_context(command, store, ()), args)
        });
        self.finish_command(command, args, start, result);
    }

    #[inline]
    fn count_read(&mut self, command: &CommandSpec, args: Args<'_>, store: Reader<'_>) {
        self.reads_to_skip = self.reads_to_skip.checked_sub(1).unwrap_or_else(|| {
            command
                .key_indexes(args)
                .for_each(|index| store.record_read_sample(args[index]));
            self.rng.random_range(0..2 * READS_PER_SAMPLE - 1)
        });
    }

    /// Returns where a command's reply will begin, and when it started.
    #[inline]
    pub(crate) fn start_command(&mut self) -> (usize, Instant) {
        (self.out.mark(), self.meter.start())
    }

    /// Counts a command. If it failed, replaces everything that it wrote with its error.
    #[inline]
    pub(crate) fn finish_command(
        &mut self,
        command: &CommandSpec,
        args: Args<'_>,
        (mark, started_at): (usize, Instant),
        mut result: RespResult,
    ) {
        if self.out.output.len() > self.max_reply_bytes {
            result = result.and_then(|()| self.check_reply_is_deliverable());
        }
        // A blocked command is counted by its last attempt.
        if self.blocked.is_none() {
            let elapsed = self.meter.stop(command, started_at);
            let log = &self.server.slowlog;
            if log.is_slow(elapsed) {
                let now = self.server.store.now();
                log.record(command, args, &self.client, elapsed, now);
            }
        }
        if let Err(error) = result {
            self.fail_command(command, mark, error);
        }
    }

    #[cold]
    fn fail_command(&mut self, command: &CommandSpec, mark: usize, error: ErrorReply) {
        self.record_error(command.name.as_bytes(), &error);
        self.meter.add(command, Counter::Failed, 1);
        self.rollback.record(&error);
        self.out.finish(mark, Err(error));
    }

    #[cold]
    fn count_error(&self, name: &[u8], counter: Counter) {
        if let Some(command) = commands::find(name) {
            self.meter.add(command, counter, 1);
        }
    }

    /// Counts and logs an error reply. Errors of unauthenticated clients are not logged, so that
    /// they cannot fill the log.
    #[cold]
    pub(crate) fn record_error(&self, command: &[u8], error: &ErrorReply) {
        if self.is_authenticated() {
            self.server.record_error(&self.client, command, error);
        } else {
            self.server.handle.refused.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[inline]
    fn command_context<S, N>(
        &mut self,
        command: &'static CommandSpec,
        store: S,
        notifier: N,
    ) -> CommandContext<'_, S, N> {
        self.command = command.name;
        let Self {
            server,
            out,
            rng,
            deferred,
            blocked,
            ..
        } = self;
        CommandContext {
            command,
            store,
            notifier,
            out,
            rng,
            server,
            database: self.database,
            is_primary: self.is_primary,
            max_reply_bytes: self.max_reply_bytes,
            deferred,
            blocked: self.can_block.then_some(blocked),
        }
    }

    /// Defers the rest of a command.
    pub(crate) fn defer(
        &mut self,
        continuation: impl AsyncFnOnce(&ServerState, &mut ReplyWriter) -> RespResult + 'static,
    ) {
        self.deferred = Some(Deferred::new(&self.server, &self.out, continuation));
    }
}

impl ServerState {
    /// Counts and logs an error reply to an authenticated client. `LOADING` is normal at startup,
    /// and so is not logged.
    #[cold]
    pub(crate) fn record_error(&self, client: &Client, command: &[u8], error: &ErrorReply) {
        if client.id == CONSOLE_ID || error.is_probe() {
            return;
        }
        self.handle.refused.fetch_add(1, Ordering::Relaxed);
        if !error.0.starts_with("LOADING") {
            self.error_log.record(client, command, error);
        }
    }
}
