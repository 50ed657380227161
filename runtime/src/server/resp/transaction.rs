//! Transactions: `MULTI`, `EXEC` and `DISCARD`.
//!
//! A transaction executes under one acquisition of the state lock. The primary can execute any mix
//! of commands that way. In local mode an atomic command may have to wait for its home node, so it
//! must be alone in the transaction, or be an increment followed by `EXPIRE` of the same key. `EXEC`
//! rejects any other combination before anything runs.
//!
//! A command's own error leaves the others in effect, as in Redis. A limit or full memory rolls the
//! whole transaction back.

use std::sync::Arc;

use headcount_cluster::WallMs;
use headcount_presence::core::State;
use headcount_presence::integer::parse_integer;
use headcount_presence::internal::{AtomicCommand, Confirmation, Database, PrimaryStatus};
use headcount_presence::{Error, Presence as _};
use tokio::time::Instant;

use super::command_stats::Counter;
use super::commands::{CommandFlags, CommandHandler, CommandSpec, check_database, counters};
use super::context::Args;
use super::error::{ErrorReply, RespResult};
use super::notifications::EventPlan;
use super::parser::Argv;
use super::replies::{NullArray, SimpleString};
use super::rollback::Scope;
use super::session::Session;

/// The maximum number of commands in a transaction. They block the node while they run.
const MAX_QUEUED: usize = 100_000;

#[derive(Default)]
pub(super) struct Transaction {
    queued: Vec<QueuedCommand>,
    bytes: usize,
    /// Whether a command was rejected while queueing.
    is_aborted: bool,
}

struct QueuedCommand {
    command: &'static CommandSpec,
    args: Vec<Box<[u8]>>,
}

impl Transaction {
    pub(super) fn commands(&self) -> impl Iterator<Item = (&'static CommandSpec, Argv<'_>)> {
        let queued = self.queued.iter();
        queued.map(|queued| (queued.command, queued.args()))
    }

    pub(super) fn can_execute(&self) -> bool {
        !self.is_aborted
    }

    pub(super) fn abort(&mut self) {
        *self = Self {
            is_aborted: true,
            ..Self::default()
        };
    }
}

impl QueuedCommand {
    fn args(&self) -> Argv<'_> {
        self.args.iter().map(|arg| &**arg).collect()
    }
}

pub(super) fn multi(session: &mut Session, _: Args<'_>) -> RespResult {
    if session.transaction.is_some() {
        return Err("ERR MULTI calls can not be nested".into());
    }
    session.transaction = Some(Transaction::default());
    session.out.put(())
}

pub(super) fn discard(session: &mut Session, _: Args<'_>) -> RespResult {
    session
        .transaction
        .as_ref()
        .ok_or("ERR DISCARD without MULTI")?;
    session.end_transaction();
    session.out.put(())
}

pub(super) fn queue(
    session: &mut Session,
    command: &'static CommandSpec,
    args: Args<'_>,
) -> RespResult {
    // Check now. At `EXEC` it would be too late, and the following commands would run in the wrong
    // database.
    let checked = match command.name {
        "select" => check_database(session, args[0]).map(drop),
        _ => command.check_subcommand_arity(args),
    };
    if let Err(rejection) = checked {
        session.transaction.iter_mut().for_each(Transaction::abort);
        return Err(rejection);
    }
    let command = command.in_transaction();
    let max_bytes = session.parse_limits().bytes;
    let is_primary_mode = session.server.is_primary_mode;
    // The primary cannot change a connection that another node has.
    let needs_connection = is_primary_mode
        && command.has_flag(CommandFlags::CONNECTION)
        && !matches!(command.name, "select" | "unwatch");
    let transaction = session.transaction.get_or_insert_default();
    transaction.bytes += args
        .iter()
        .map(|arg| size_of::<Box<[u8]>>() + arg.len())
        .sum::<usize>();
    let rejection = if command.has_flag(CommandFlags::PRIMARY_ONLY) && !is_primary_mode {
        format!(
            "ERR '{}' inside MULTI needs primary mode (resp.mode); send it separately",
            command.name
        )
    } else if needs_connection || matches!(command.handler, CommandHandler::Standalone(_)) {
        format!(
            "ERR headcount does not support '{}' inside MULTI; send it separately",
            command.name
        )
    } else if transaction.queued.len() >= MAX_QUEUED || transaction.bytes > max_bytes {
        format!(
            "ERR a transaction is limited to {MAX_QUEUED} commands and {max_bytes} bytes; use a \
             pipeline without MULTI"
        )
    } else {
        if !transaction.is_aborted {
            transaction.queued.push(QueuedCommand {
                command,
                args: args.iter().map(|arg| (*arg).into()).collect(),
            });
        }
        return session.out.put(SimpleString("QUEUED"));
    };
    transaction.abort();
    Err(rejection.into())
}

pub(super) fn exec(session: &mut Session, _: Args<'_>) -> RespResult {
    let Transaction {
        queued, is_aborted, ..
    } = session.transaction.take().ok_or("ERR EXEC without MULTI")?;
    let is_watch_refused = session.is_watch_refused;
    session.end_transaction();
    if is_aborted {
        return Err("EXECABORT Transaction discarded because of previous errors.".into());
    }
    if is_watch_refused {
        // Do not send the null reply that signals a changed key, because clients would retry
        // forever.
        return Err("EXECABORT Transaction discarded because its WATCH was refused".into());
    }
    let atomic = queued
        .iter()
        .find(|queued| queued.command.is_atomic(&queued.args()));
    match (atomic, &queued[..]) {
        (None, all) => {
            let shared = Arc::clone(&session.server.node.shared);
            shared.write_and_send(|state, now| run_all_or_none(session, all, state, now));
        }
        (Some(_), alone @ [_]) => run_alone(session, alone),
        (Some(atomic), all) => {
            let increment = increment_with_expiry(all, session.database)
                .ok_or_else(|| mixed_atomic_error(atomic.command))?;
            run_increment(session, increment);
            for queued in all {
                session.meter.add(queued.command, Counter::Calls, 1);
            }
        }
    }
    Ok(())
}

/// Executes the session's transaction if this node is the primary.
pub(super) fn exec_on_primary(
    session: &mut Session,
) -> Result<((), Option<Confirmation>), PrimaryStatus> {
    let server = Arc::clone(&session.server);
    // Releasing the keys takes the state lock, so it must happen afterwards.
    let mut watch = None;
    let attempt = server.write_as_primary(|state, now| {
        let queued = session.transaction.take().unwrap_or_default().queued;
        watch = session.watch.take();
        if watch
            .as_ref()
            .is_some_and(|watch| !server.watched.is_unchanged(watch.ticket))
        {
            let mark = session.out.mark();
            let result = session.out.put(NullArray);
            return session.out.finish(mark, result);
        }
        session.is_primary = true;
        session.transaction_started_at = Some(Instant::now());
        run_all_or_none(session, &queued, state, now);
        session.transaction_started_at = None;
        session.is_primary = false;
    });
    drop(watch);
    attempt
}

fn run_all_or_none(session: &mut Session, all: &[QueuedCommand], state: &mut State, now: WallMs) {
    let mark = session.out.mark();
    let database = session.database;
    let outcome = session.run_staged(Scope::Transaction, state, now, |session, state| {
        run_all(session, all, state, now);
    });
    let result = outcome.map_err(|cause| {
        session.set_database(database);
        format!("EXECABORT Transaction discarded because of: {}", cause.0).into()
    });
    session.out.finish(mark, result);
}

fn run_all(session: &mut Session, all: &[QueuedCommand], state: &mut State, now: WallMs) {
    session.out.array(all.len());
    session.can_block = false;
    for queued in all {
        session.run(queued.command, &queued.args(), state, now);
        if session.must_roll_back(state) {
            break;
        }
    }
    session.can_block = true;
}

/// Runs an atomic command that is alone in its transaction.
fn run_alone(session: &mut Session, all: &[QueuedCommand]) {
    let mark = session.out.mark();
    let shared = Arc::clone(&session.server.node.shared);
    shared.write_and_send(|state, now| run_all(session, all, state, now));
    if let Some(deferred) = &mut session.deferred {
        // Messages may be sent while the command waits, and must not end up inside the array.
        session.out.output.tail.truncate(mark);
        deferred.is_in_array = true;
    }
}

/// Combines an increment and an `EXPIRE` of the same key into one atomic command.
fn increment_with_expiry(all: &[QueuedCommand], database: Database) -> Option<AtomicCommand> {
    let [increment, expire] = all else {
        return None;
    };
    let (args, [key, seconds]) = (increment.args(), &expire.args[..]) else {
        return None;
    };
    let seconds = parse_integer(seconds)
        .ok()
        .filter(|_| expire.command.name == "expire" && args.first() == Some(&&**key))?;
    increment.command.with_stored_keys(database, &args, |args| {
        counters::build_increment(increment.command.name, args, Some(seconds)).ok()
    })
}

fn run_increment(session: &mut Session, increment: AtomicCommand) {
    let AtomicCommand::Increment {
        key,
        field,
        seconds: Some(seconds),
        ..
    } = increment.clone()
    else {
        unreachable!("the caller passes an increment with an expiry")
    };
    let plans = session.server.node.shared.read(|state, now| {
        (!state.notification_flags().is_empty()).then(|| {
            let is_new = state.type_of(&key, now).is_none();
            EventPlan::for_increment_with_expiry(&key, field.is_some(), is_new)
        })
    });
    session.defer(
        async move |server, out| match server.presence.execute_atomic(increment).await {
            Ok(sum) => out.put((sum, true)),
            // As in Redis, an error caused by the key's value fails only the increment.
            Err(
                error @ (Error::WrongType { .. }
                | Error::NotAnInteger
                | Error::HashValueNotAnInteger
                | Error::Overflow),
            ) => {
                out.array(2).error(&error.into());
                out.put(server.presence.expire(&*key, seconds).await?)
            }
            Err(error) => Err(error.into()),
        },
    );
    for events in plans.into_iter().flatten() {
        session.publish_after_deferred(events);
    }
}

fn mixed_atomic_error(atomic: &CommandSpec) -> ErrorReply {
    format!(
        "EXECABORT Transaction discarded because headcount executes this '{}' on its key's home \
         node. It must be the only command inside MULTI, or an increment that is followed by \
         EXPIRE key seconds, without NX or another option. Use a pipeline without MULTI, or \
         primary mode (resp.mode)",
        atomic.name
    )
    .into()
}
