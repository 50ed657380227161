//! Primary mode: one node executes the data commands of all Redis clients.
//!
//! The primary is the leader. Every session sends its commands there (`batch`, `forward`), also on the
//! leader itself. Temporary sessions prepare them (`service`), and those of all clients are executed
//! together (`rounds`). A command stays in the client's parser until it is known to have been executed
//! or to have failed, so one that meets a failover is simply routed again.

pub(super) mod batch;
pub(super) mod forward;
pub(super) mod rounds;
pub(super) mod service;

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use headcount_cluster::NodeId;
use headcount_cluster::primitives::backoff::Backoff;
use tokio::time::{Instant, sleep};

use self::forward::READ_INTERRUPTED;
use self::rounds::ROUND_TIME;
use super::commands::prelude::*;
use super::{ServerState, commands};
use crate::connection::session::{Session, Step};
use crate::execution::transaction;
use crate::execution::watch::WatchGuard;
use crate::protocol::parser::RequestParser;
use crate::protocol::replies::ReplyWriter;
use crate::store::{Confirmation, Writer};
use headcount_cluster::primitives::backoff::RETRY_BACKOFF;

/// The error for commands that were executed, or may have been, by a primary that has failed.
pub(super) const OUTCOME_UNKNOWN: ErrorReply = ErrorReply::new(
    "ERR the outcome is unknown: the primary crashed or lost contact with other nodes before it \
     confirmed the command, which may have been executed and is not retried",
);

const NO_PRIMARY: ErrorReply = ErrorReply::new(
    "TRYAGAIN the command was not executed, because no primary could serve within \
     limits.home_wait; nodes are joining or leaving, or some cannot reach each other",
);

const PRIMARY_CHANGED: ErrorReply =
    ErrorReply::new("ERR the primary changed before the command was complete; send it again");

/// A session whose last failed attempt is older than this starts a new wait for the primary.
const OUTAGE_GAP: Duration = Duration::from_secs(1);

/// The state that decides where a session's commands are executed.
#[derive(Default)]
pub(super) struct Routing {
    /// False in local mode, and for the console.
    uses_primary: bool,
    /// Whether the client has sent `READONLY`, and so reads this node's replica.
    pub(super) is_read_only: bool,
    /// The client's node, if this session executes forwarded commands.
    pub(super) forwarded_by: Option<NodeId>,
    /// Whether that is this node.
    pub(super) is_for_own_node: bool,
    /// The first command of the batch that waits for the leader's next round.
    pub(super) awaits_round: Option<&'static CommandSpec>,
    outage: Option<Outage>,
}

impl Routing {
    pub(super) fn for_client(server: &ServerState) -> Self {
        Self {
            uses_primary: server.settings.is_primary_mode,
            ..Self::default()
        }
    }

    pub(super) fn for_peer(node: &NodeId, is_for_own_node: bool) -> Self {
        Self {
            uses_primary: true,
            forwarded_by: Some(node.clone()),
            is_for_own_node,
            ..Self::default()
        }
    }
}

/// A period in which no primary has served this session. Its commands share one deadline, so that a
/// pipeline does not wait once for each.
struct Outage {
    deadline: Instant,
    last_attempt: Instant,
    backoff: Backoff,
}

/// A batch that was executed in a round, whose replies are not valid yet.
pub(super) struct StagedBatch {
    done: u64,
    /// Where its replies begin.
    mark: usize,
    has_written: bool,
    confirmation: Confirmation,
    /// It is dropped only after the state lock.
    _watch: Option<WatchGuard>,
}

impl Session {
    pub(super) fn is_in_primary_mode(&self) -> bool {
        self.server.settings.is_primary_mode || self.routing.uses_primary
    }

    /// Whether a command must be executed by the primary.
    #[inline]
    pub(super) fn needs_primary(&self, command: &CommandSpec) -> bool {
        self.routing.uses_primary
            && match command.handler {
                Handler::Read(_) => !self.routing.is_read_only && command.uses_database(),
                Handler::Write(_) if command.has(READ_ONLY) => !self.routing.is_read_only,
                Handler::Write(_) => command.uses_database(),
                Handler::Script(_) => true,
                Handler::Unlocked(_) => false,
                Handler::Standalone(_) => match &self.transaction {
                    Some(transaction) => {
                        command.is_exec() && transaction.can_execute() && !self.is_watch_refused
                    }
                    None => command.has(ON_PRIMARY),
                },
            }
    }

    /// Executes the next requests on the primary, or starts to. Returns how many have finished.
    pub(super) fn execute_on_primary(
        &mut self,
        first: &'static CommandSpec,
        parser: &mut RequestParser,
    ) -> u64 {
        if self.routing.forwarded_by.is_some() {
            return self.execute_forwarded(first, parser);
        }
        self.client.uses_primary.store(true, Ordering::Relaxed);
        let primary = (self.server.store).read(|store| {
            store
                .state()
                .check_majority()
                .map(|()| store.primary().cloned())
        });
        match primary {
            Ok(Some(node)) => self.forward(node, first, parser),
            Ok(None) => self.await_primary(first, None),
            Err(error) => self.fail_unavailable(first, &error.into()),
        }
        0
    }

    /// Runs a command that takes the lock itself, or else leaves a batch for the next round.
    fn execute_forwarded(
        &mut self,
        first: &'static CommandSpec,
        parser: &mut RequestParser,
    ) -> u64 {
        let (Handler::Standalone(run), None) = (first.handler, &self.transaction) else {
            self.routing.awaits_round = Some(first);
            return 0;
        };
        if !self.server.store.read(|store| store.is_primary()) {
            // The client's own node knows best how to continue.
            self.is_closed = true;
            return 0;
        }
        self.is_primary = true;
        self.run_standalone(first, run, parser);
        self.is_primary = false;
        parser.pop();
        1
    }

    /// Runs a transaction or a batch of commands. Returns a guard that must be dropped after the state
    /// lock.
    fn run_as_primary(
        &mut self,
        first: &'static CommandSpec,
        parser: &mut RequestParser,
        store: &mut Writer<'_>,
    ) -> Option<WatchGuard> {
        self.is_primary = true;
        let watch = if self.transaction.is_some() {
            let started_at = self.meter.start();
            let watch = transaction::exec_on_primary(self, store);
            self.meter.stop(first, started_at);
            parser.pop();
            watch
        } else {
            let is_eligible = |_: &Self, next: &CommandSpec, _: Args<'_>| next.takes_lock();
            self.run_write_batch(first, parser, store, is_eligible, Self::run_atomically);
            None
        };
        self.is_primary = false;
        watch
    }

    /// Runs the batch that [awaits a round](Routing::awaits_round), and as many further requests as
    /// the round can take.
    pub(super) fn stage_batch(
        &mut self,
        parser: &mut RequestParser,
        store: &mut Writer<'_>,
    ) -> Option<StagedBatch> {
        let first = self.routing.awaits_round.take()?;
        let (mark, last_seq) = (self.out.mark(), store.last_seq());
        let (popped, started_at) = (parser.popped(), Instant::now());
        let watch = self.run_as_primary(first, parser, store);
        while parser.has_request()
            && self.can_continue()
            && self.blocked.is_none()
            && !store.is_round_full()
            && started_at.elapsed() < ROUND_TIME
            && self.run_next_in_round(parser, store).is_some()
        {}
        Some(StagedBatch {
            done: parser.popped() - popped,
            mark,
            has_written: store.last_seq() > last_seq,
            confirmation: store.confirm_round(),
            _watch: watch,
        })
    }

    /// Runs or queues the next request, unless it must be prepared without the state lock.
    fn run_next_in_round(
        &mut self,
        parser: &mut RequestParser,
        store: &mut Writer<'_>,
    ) -> Option<()> {
        let request = parser.front()?;
        let args = &request[1..];
        let command = commands::find(request[0])
            .filter(|it| it.accepts_arity(args) && self.may_run(it, args))?;
        let is_readable = |args: Args<'_>| self.server.indexes.is_ready(store.reader(), args[0]);
        if command.has(USES_INDEX) && !command.with_stored_keys(self.database, args, is_readable) {
            return None;
        }
        match &self.transaction {
            None if command.is_multi() && self.watch.is_none() => self.run(command, args, store),
            Some(_) if command.takes_lock() => {
                let mark = self.out.mark();
                let result = transaction::queue(self, command, args);
                self.out.finish(mark, result);
            }
            _ if (command.takes_lock() || command.is_exec()) && self.needs_primary(command) => {
                drop(request);
                self.run_as_primary(command, parser, store);
                return Some(());
            }
            _ => return None,
        }
        drop(request);
        parser.pop();
        Some(())
    }

    /// Waits for the commit of a batch, and replaces its replies with errors if that fails.
    pub(super) async fn finish_batch(&mut self, batch: StagedBatch, parser: &mut RequestParser) {
        self.count_commands(batch.done);
        let blocked = self.blocked.take();
        if batch.confirmation.await.is_ok() {
            return blocked.into_iter().for_each(|it| self.block(it, parser));
        }
        let error = if batch.has_written {
            (self.server.handle.in_doubt).fetch_add(batch.done, Ordering::Relaxed);
            OUTCOME_UNKNOWN
        } else {
            READ_INTERRUPTED
        };
        (self.server.handle.refused).fetch_add(batch.done, Ordering::Relaxed);
        self.out.truncate(batch.mark);
        (0..batch.done).for_each(|_| self.out.error(&error));
        self.is_closed = true;
    }

    /// Runs a command so that other replicas and the data file get all of its writes or none.
    #[inline]
    fn run_atomically(
        &mut self,
        command: &'static CommandSpec,
        args: Args<'_>,
        store: &mut Writer<'_>,
    ) {
        if !command.has(ONE_WRITE) {
            store.begin_transaction();
        }
        self.run(command, args, store);
        store.commit_transaction();
        debug_assert!(self.deferred.is_none(), "{} must not wait", command.name);
    }

    /// Delays the next attempt, or fails the next request if it has waited long enough.
    pub(super) fn await_primary(
        &mut self,
        command: &'static CommandSpec,
        refusal: Option<&ErrorReply>,
    ) {
        let now = Instant::now();
        let known = self.routing.outage.take();
        let outage = known
            .filter(|outage| now < outage.last_attempt + OUTAGE_GAP)
            .unwrap_or(Outage {
                deadline: now + self.server.settings.limits.home_wait,
                last_attempt: now,
                backoff: RETRY_BACKOFF,
            });
        let outage = self.routing.outage.insert(outage);
        outage.last_attempt = now;
        if now >= outage.deadline {
            return self.fail_unavailable(command, refusal.unwrap_or(&NO_PRIMARY));
        }
        let delay = outage.backoff.next_delay(&mut self.rng);
        self.start_step(async move {
            sleep(delay).await;
            Step::default()
        });
    }

    fn fail_unavailable(&mut self, command: &'static CommandSpec, error: &ErrorReply) {
        self.server
            .handle
            .unavailable
            .fetch_add(1, Ordering::Relaxed);
        self.redirect_during_outage();
        self.fail_next(command, error);
    }

    /// Answers the next request with an error, without executing it.
    fn fail_next(&mut self, command: &'static CommandSpec, error: &ErrorReply) {
        self.record_error(command.name.as_bytes(), error);
        let step = Step {
            consumed: 1,
            replies: encode_errors([error]),
            ..Step::default()
        };
        if command.is_exec() {
            self.end_transaction();
        }
        self.is_watch_refused |= command.is_watch();
        self.start_step(async { step });
    }
}

impl ServerState {
    /// Performs one step of a long write, such as `FLUSHALL`. With `as_primary`, waits for a round.
    pub(super) async fn write_slice<T: Send + 'static>(
        &self,
        as_primary: bool,
        write: impl FnOnce(&mut Writer<'_>) -> T + Send + 'static,
    ) -> RespResult<T> {
        if !as_primary {
            return Ok(self.store.write_fair(write));
        }
        let (result, confirmation) = self.leader_inbox.run(write).await.ok_or(PRIMARY_CHANGED)?;
        confirmation.await.map(|()| result).or(Err(OUTCOME_UNKNOWN))
    }

    /// Orders what this node writes and publishes next after the commands that it has forwarded.
    #[inline]
    pub(super) fn order_after_forwarded(&self, store: &mut Writer<'_>) {
        if self.settings.is_primary_mode && self.has_forwarded.swap(false, Ordering::AcqRel) {
            store.order_after_primary();
        }
    }
}

fn encode_errors<'a>(errors: impl IntoIterator<Item = &'a ErrorReply>) -> Bytes {
    let mut out = ReplyWriter::default();
    errors.into_iter().for_each(|error| out.error(error));
    out.output.tail.into()
}
