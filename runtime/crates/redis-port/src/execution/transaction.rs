//! Transactions: `MULTI`, `EXEC` and `DISCARD`.
//!
//! A transaction executes under one acquisition of the state lock. The primary can execute any mix
//! of commands that way. In local mode an atomic command may have to wait for the leader, so it
//! must be alone in the transaction, or be an increment followed by `EXPIRE` of the same key. `EXEC`
//! rejects any other combination before anything runs.
//!
//! A command's own error leaves the others in effect, as in Redis. A limit or full memory rolls the
//! whole transaction back.

use tokio::time::Instant;

use super::rollback::Scope;
use super::watch::WatchGuard;
use crate::channels::notifications::Notifier;
use crate::commands::data::counters;
use crate::commands::prelude::*;
use crate::commands::{self, SETUP};
use crate::connection::session::Session;
use crate::monitoring::command_stats::Counter;
use crate::protocol::parser::Argv;
use crate::protocol::replies::{NullArray, SimpleString};
use crate::store::{AtomicCommand, Blob, Error, Presence as _, Writer, parse_integer};

#[rustfmt::skip]
pub(crate) const COMMANDS: &[CommandSpec] = &[
    unlocked("multi", 1, &[TRANSACTION, FAST], multi).with(SETUP).with(&[UNQUEUED]).role(Role::Multi).in_console(|_| Some(
        "needs a connection of its own, which the console does not have, so the following commands \
         run immediately; use the Redis port for a transaction",
    )),
    standalone("exec", 1, Keys::NONE, &[TRANSACTION], exec).with(SETUP).with(&[UNQUEUED]).role(Role::Exec),
    unlocked("discard", 1, &[TRANSACTION, FAST], discard).with(SETUP).with(&[UNQUEUED]),
];

/// The maximum number of commands in a transaction. They block the node while they run.
const MAX_QUEUED: usize = 100_000;

#[derive(Default)]
pub(crate) struct Transaction {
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
    pub(crate) fn len(&self) -> usize {
        self.queued.len()
    }

    pub(crate) fn commands(&self) -> impl Iterator<Item = (&'static CommandSpec, Argv<'_>)> {
        let queued = self.queued.iter();
        queued.map(|queued| (queued.command, queued.args()))
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        if self.is_aborted {
            return 0;
        }
        self.bytes + self.queued.capacity() * size_of::<QueuedCommand>()
    }

    pub(crate) fn can_execute(&self) -> bool {
        !self.is_aborted
    }

    pub(crate) fn abort(&mut self) {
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

fn multi(session: &mut Session, _: Args<'_>) -> RespResult {
    if session.transaction.is_some() {
        return Err("ERR MULTI calls can not be nested".into());
    }
    session.transaction = Some(Transaction::default());
    session.out.put(())
}

fn discard(session: &mut Session, _: Args<'_>) -> RespResult {
    session
        .transaction
        .as_ref()
        .ok_or("ERR DISCARD without MULTI")?;
    session.end_transaction();
    session.out.put(())
}

pub(crate) fn queue(
    session: &mut Session,
    command: &'static CommandSpec,
    args: Args<'_>,
) -> RespResult {
    if let Err(rejection) = (command.check_queued)(session, args) {
        session.transaction.iter_mut().for_each(Transaction::abort);
        return Err(rejection);
    }
    let command = commands::in_transaction(command);
    let max_bytes = session.parse_limits().bytes;
    let is_primary_mode = session.is_in_primary_mode();
    // The primary cannot change a connection that another node has.
    let needs_connection =
        is_primary_mode && command.has(NEEDS_CONNECTION) && !command.has(FORWARDABLE);
    let transaction = session.transaction.get_or_insert_default();
    transaction.bytes += args
        .iter()
        .map(|arg| size_of::<Box<[u8]>>() + arg.len())
        .sum::<usize>();
    let rejection = if command.has(PRIMARY_ONLY) && !is_primary_mode {
        format!(
            "ERR '{}' inside MULTI needs primary mode (resp.mode); send it separately",
            command.name
        )
    } else if needs_connection || matches!(command.handler, Handler::Standalone(_)) {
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

fn exec(session: &mut Session, _: Args<'_>) -> RespResult {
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
        .find(|queued| (queued.command.is_atomic)(&queued.args()));
    match (atomic, &queued[..]) {
        (None, all) => {
            let shared = session.server.store.clone();
            shared.write_and_send(|store| run_all_or_none(session, all, store));
        }
        (Some(_), alone @ [_]) => run_alone(session, alone),
        (Some(atomic), all) => {
            let increment = ExpiringIncrement::parse(session, all)
                .ok_or_else(|| mixed_atomic_error(atomic.command))?;
            increment.run(session);
            for queued in all {
                session.meter.add(queued.command, Counter::Calls, 1);
            }
        }
    }
    Ok(())
}

/// Executes the session's transaction as the primary. Returns the guard of its watched keys, which
/// must be dropped after the state lock.
pub(crate) fn exec_on_primary(session: &mut Session, store: &mut Writer<'_>) -> Option<WatchGuard> {
    let queued = session.transaction.take().unwrap_or_default().queued;
    let (watch, watched) = (session.watch.take(), &session.server.watched);
    if watch
        .as_ref()
        .is_some_and(|it| !watched.is_unchanged(it.ticket))
    {
        let mark = session.out.mark();
        let result = session.out.put(NullArray);
        session.out.finish(mark, result);
    } else {
        session.transaction_started_at = Some(Instant::now());
        run_all_or_none(session, &queued, store);
        session.transaction_started_at = None;
    }
    watch
}

fn run_all_or_none(session: &mut Session, all: &[QueuedCommand], store: &mut Writer<'_>) {
    let mark = session.out.mark();
    let database = session.database;
    let outcome = session.run_staged(Scope::Transaction, store, |session, store| {
        run_all(session, all, store);
    });
    let result = outcome.map_err(|cause| {
        session.set_database(database);
        format!("EXECABORT Transaction discarded because of: {}", cause.0).into()
    });
    session.out.finish(mark, result);
}

fn run_all(session: &mut Session, all: &[QueuedCommand], store: &mut Writer<'_>) {
    session.out.array(all.len());
    session.can_block = false;
    for queued in all {
        session.run(queued.command, &queued.args(), store);
        if session.must_roll_back(store.reader()) {
            break;
        }
    }
    session.can_block = true;
}

/// Runs an atomic command that is alone in its transaction.
fn run_alone(session: &mut Session, all: &[QueuedCommand]) {
    let mark = session.out.mark();
    let shared = session.server.store.clone();
    shared.write_and_send(|store| run_all(session, all, store));
    if let Some(deferred) = &mut session.deferred {
        // Messages may be sent while the command waits, and must not end up inside the array.
        session.out.truncate(mark);
        deferred.is_in_array = true;
    }
}

/// An increment and an `EXPIRE` of the same key, which are executed as one atomic command.
struct ExpiringIncrement {
    key: Blob,
    field: Option<Blob>,
    by: i64,
    seconds: i64,
}

impl ExpiringIncrement {
    fn parse(session: &Session, all: &[QueuedCommand]) -> Option<Self> {
        let [increment, expire] = all else {
            return None;
        };
        let (Role::Increment(parse), Role::Expire, [key, seconds]) = (
            increment.command.role,
            expire.command.role,
            &expire.args[..],
        ) else {
            return None;
        };
        let (field, by) = parse(&increment.args()).ok()?;
        (increment.args[0] == *key).then_some(Self {
            key: [session.database.prefix(), key].concat()[..].into(),
            field,
            by,
            seconds: parse_integer(seconds).ok()?,
        })
    }

    fn run(self, session: &mut Session) {
        let Self {
            key,
            field,
            by,
            seconds,
        } = self;
        let mut notifier = Notifier::default();
        (session.server.store).read(|store| notifier.track(store, &key));
        let events = counters::events(field.is_some());
        let command = AtomicCommand::Increment {
            key: key.clone(),
            field,
            by,
            seconds: Some(seconds),
        };
        session.defer(async move |server, out| {
            let has_expiry = match server.presence.execute_atomic(command).await {
                Ok(sum) => {
                    notifier.notify_unlocked(server, events, &key);
                    out.array(2).put(sum)?;
                    true
                }
                // As in Redis, an error caused by the key's value fails only the increment.
                Err(
                    error @ (Error::WrongType { .. }
                    | Error::NotAnInteger
                    | Error::HashValueNotAnInteger
                    | Error::Overflow),
                ) => {
                    out.array(2).error(&error.into());
                    server.presence.expire(&*key, seconds).await?
                }
                Err(error) => return Err(error.into()),
            };
            if has_expiry {
                server.notify(&[Event::EXPIRE], &key);
            }
            out.put(has_expiry)
        });
    }
}

fn mixed_atomic_error(atomic: &CommandSpec) -> ErrorReply {
    format!(
        "EXECABORT Transaction discarded because headcount executes this '{}' on the \
         leader. It must be the only command inside MULTI, or an increment that is followed by \
         EXPIRE key seconds, without NX or another option. Use a pipeline without MULTI, or \
         primary mode (resp.mode)",
        atomic.name
    )
    .into()
}
