//! Transactions: `MULTI`, `EXEC` and `DISCARD`.
//!
//! Commands that run on the local replica execute under one acquisition of the state lock. An
//! atomic command may have to wait for its home node, so it must be alone in the transaction, or be
//! an increment followed by `EXPIRE` of the same key. `EXEC` rejects any other combination before
//! anything runs.

use std::sync::Arc;

use headcount_presence::integer::parse_integer;
use headcount_presence::internal::AtomicCommand;
use headcount_presence::{Error, Presence as _};

use super::commands::{CommandHandler, CommandSpec, check_database, counters};
use super::context::Args;
use super::error::{ErrorReply, RespResult};
use super::parser::Argv;
use super::replies::SimpleString;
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
        .take()
        .ok_or("ERR DISCARD without MULTI")?;
    session.is_watch_refused = false;
    session.out.put(())
}

pub(super) fn unwatch(session: &mut Session, _: Args<'_>) -> RespResult {
    session.is_watch_refused = false;
    session.out.put(())
}

pub(super) fn queue(
    session: &mut Session,
    command: &'static CommandSpec,
    args: Args<'_>,
) -> RespResult {
    // Check now. At `EXEC` it would be too late, and the following commands would run in database 0.
    if command.name == "select"
        && let Err(rejection) = check_database(session, args[0])
    {
        session.transaction.iter_mut().for_each(Transaction::abort);
        return Err(rejection);
    }
    let command = command.in_transaction();
    let max_bytes = session.parse_limits().bytes;
    let transaction = session.transaction.get_or_insert_default();
    transaction.bytes += args
        .iter()
        .map(|arg| size_of::<Box<[u8]>>() + arg.len())
        .sum::<usize>();
    let rejection = if let CommandHandler::Standalone(_) = command.handler {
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
    let is_watch_refused = std::mem::take(&mut session.is_watch_refused);
    if is_aborted {
        return Err("EXECABORT Transaction discarded because of previous errors.".into());
    }
    if is_watch_refused {
        // Do not send the null reply that signals a changed key, because clients would retry
        // forever.
        return Err(
            "EXECABORT Transaction discarded because its WATCH was refused. Use SET key new IFEQ \
             old"
            .into(),
        );
    }
    let atomic = queued
        .iter()
        .find(|queued| queued.command.is_atomic(&queued.args()));
    match (atomic, &queued[..]) {
        (None, _) | (Some(_), [_]) => run_queued(session, &queued),
        (Some(atomic), all) => {
            let increment =
                increment_with_expiry(all).ok_or_else(|| mixed_atomic_error(atomic.command))?;
            run_increment(session, increment);
        }
    }
    Ok(())
}

fn run_queued(session: &mut Session, all: &[QueuedCommand]) {
    let (mark, shared) = (session.out.mark(), Arc::clone(&session.server.node.shared));
    session.out.array(all.len());
    shared.write_and_send(|state, now| {
        for queued in all {
            session.run(queued.command, &queued.args(), state, now);
        }
    });
    if let Some(deferred) = &mut session.deferred {
        // Messages may be sent while the command waits, and must not end up inside the array.
        session.out.output.tail.truncate(mark);
        deferred.is_in_array = true;
    }
}

/// Combines an increment and an `EXPIRE` of the same key into one atomic command.
fn increment_with_expiry(all: &[QueuedCommand]) -> Option<AtomicCommand> {
    let [increment, expire] = all else {
        return None;
    };
    let (args, [key, seconds]) = (increment.args(), &expire.args[..]) else {
        return None;
    };
    let seconds = parse_integer(seconds)
        .ok()
        .filter(|_| expire.command.name == "expire" && args.first() == Some(&&**key))?;
    counters::build_increment(increment.command.name, &args, Some(seconds)).ok()
}

fn run_increment(session: &mut Session, increment: AtomicCommand) {
    let AtomicCommand::Increment {
        key,
        seconds: Some(seconds),
        ..
    } = increment.clone()
    else {
        unreachable!("the caller passes an increment with an expiry")
    };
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
}

fn mixed_atomic_error(atomic: &CommandSpec) -> ErrorReply {
    format!(
        "EXECABORT Transaction discarded because headcount executes this '{}' on its key's home \
         node. It must be the only command inside MULTI, or an increment that is followed by \
         EXPIRE key seconds, without NX or another option. Use a pipeline without MULTI",
        atomic.name
    )
    .into()
}
