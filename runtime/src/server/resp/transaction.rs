//! Transactions: `MULTI`, `EXEC` and `DISCARD`.
//!
//! Commands that run on the local replica execute under one acquisition of the lock. An atomic command may have to wait
//! for its home node, so it must be alone in the transaction, or be an increment followed by `EXPIRE` of the same key.
//! `EXEC` rejects any other combination before anything runs.

use std::sync::Arc;

use headcount_presence::door::HomedCommand;
use headcount_presence::integer::integer;
use headcount_presence::{Error, Presence as _};

use super::commands::{Command, Run, check_database, counters};
use super::context::Args;
use super::error::{Outcome, Refusal};
use super::parser::Words;
use super::replies::Status;
use super::session::Session;

/// The maximum number of commands in a transaction. They block the node while they run.
const MAX_QUEUED: usize = 100_000;

#[derive(Default)]
pub(super) struct Transaction {
    queued: Vec<Queued>,
    bytes: usize,
    /// Whether a command was rejected while queueing.
    is_spoilt: bool,
}

struct Queued {
    command: &'static Command,
    args: Vec<Box<[u8]>>,
}

impl Transaction {
    pub(super) fn spoil(&mut self) {
        *self = Self { is_spoilt: true, ..Self::default() };
    }
}

impl Queued {
    fn args(&self) -> Words<'_> {
        self.args.iter().map(|arg| &**arg).collect()
    }
}

pub(super) fn multi(session: &mut Session, _: Args<'_>) -> Outcome {
    if session.transaction.is_some() {
        return Err("ERR MULTI calls can not be nested".into());
    }
    session.transaction = Some(Transaction::default());
    session.out.put(())
}

pub(super) fn discard(session: &mut Session, _: Args<'_>) -> Outcome {
    session.transaction.take().ok_or("ERR DISCARD without MULTI")?;
    session.is_watch_refused = false;
    session.out.put(())
}

pub(super) fn unwatch(session: &mut Session, _: Args<'_>) -> Outcome {
    session.is_watch_refused = false;
    session.out.put(())
}

pub(super) fn queue(session: &mut Session, command: &'static Command, args: Args<'_>) -> Outcome {
    // Check now. At `EXEC` it would be too late, and the following commands would run in database 0.
    if command.name == "select"
        && let Err(refusal) = check_database(session, args[0])
    {
        session.transaction.iter_mut().for_each(Transaction::spoil);
        return Err(refusal);
    }
    let command = command.in_transaction();
    let most_bytes = session.bounds().bytes;
    let transaction = session.transaction.get_or_insert_default();
    transaction.bytes += args.iter().map(|arg| size_of::<Box<[u8]>>() + arg.len()).sum::<usize>();
    let refusal = if let Run::Alone(_) = command.run {
        format!("ERR headcount does not support '{}' inside MULTI; send it separately", command.name)
    } else if transaction.queued.len() >= MAX_QUEUED || transaction.bytes > most_bytes {
        format!(
            "ERR a transaction is limited to {MAX_QUEUED} commands and {most_bytes} bytes; use a pipeline without MULTI"
        )
    } else {
        if !transaction.is_spoilt {
            transaction.queued.push(Queued { command, args: args.iter().map(|arg| (*arg).into()).collect() });
        }
        return session.out.put(Status("QUEUED"));
    };
    transaction.spoil();
    Err(refusal.into())
}

pub(super) fn exec(session: &mut Session, _: Args<'_>) -> Outcome {
    let Transaction { queued, is_spoilt, .. } = session.transaction.take().ok_or("ERR EXEC without MULTI")?;
    let is_watch_refused = std::mem::take(&mut session.is_watch_refused);
    if is_spoilt {
        return Err("EXECABORT Transaction discarded because of previous errors.".into());
    }
    if is_watch_refused {
        // Do not send the null reply that signals a changed key, because clients would retry forever.
        return Err("EXECABORT Transaction discarded because its WATCH was refused. Use SET key new IFEQ old".into());
    }
    let homed = queued.iter().find(|queued| queued.command.is_homed(&queued.args()));
    match (homed, &queued[..]) {
        (None, _) | (Some(_), [_]) => run_together(session, &queued),
        (Some(homed), all) => {
            let count = count_with_expiry(all).ok_or_else(|| mixed(homed.command))?;
            run_count(session, count);
        }
    }
    Ok(())
}

fn run_together(session: &mut Session, all: &[Queued]) {
    for queued in all {
        session.prepare(queued.command, &queued.args());
    }
    let (mark, shared) = (session.out.mark(), Arc::clone(&session.door.node.shared));
    session.out.array(all.len());
    shared.write_and_send(|state, now| {
        for queued in all {
            session.run(queued.command, &queued.args(), state, now);
        }
    });
    if let Some(later) = &mut session.later {
        // Messages may be sent while the command waits, and must not end up inside the array.
        session.out.output.tail.truncate(mark);
        later.is_in_array = true;
    }
}

/// Combines an increment and an `EXPIRE` of the same key into one atomic command.
fn count_with_expiry(all: &[Queued]) -> Option<HomedCommand> {
    let [count, expire] = all else { return None };
    let (args, [key, seconds]) = (count.args(), &expire.args[..]) else { return None };
    let seconds = integer(seconds).ok().filter(|_| expire.command.name == "expire" && args.first() == Some(&&**key))?;
    counters::command(count.command.name, &args, Some(seconds)).ok()
}

fn run_count(session: &mut Session, count: HomedCommand) {
    let HomedCommand::Count { key, seconds: Some(seconds), .. } = count.clone() else {
        unreachable!("the caller passes an increment with an expiry")
    };
    session.wait_for(async move |door, out| match door.presence.at_home(count).await {
        Ok(sum) => out.put((sum, true)),
        // As in Redis, an error caused by the key's value fails only the increment.
        Err(
            error @ (Error::WrongType { .. } | Error::NotAnInteger | Error::HashValueNotAnInteger | Error::Overflow),
        ) => {
            out.array(2).error(&error.into());
            out.put(door.presence.expire(&*key, seconds).await?)
        }
        Err(error) => Err(error.into()),
    });
}

fn mixed(homed: &Command) -> Refusal {
    format!(
        "EXECABORT Transaction discarded because headcount executes this '{}' on its key's home node. It must be the \
         only command inside MULTI, or an increment that is followed by EXPIRE key seconds, without NX or another \
         option. Use a pipeline without MULTI",
        homed.name
    )
    .into()
}
