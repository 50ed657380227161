//! Pops from lists, sets and sorted sets. The leader gives each element to one client.
//!
//! The primary executes each command in one step: see `primary_pops`. Otherwise a pop with a count
//! is a sequence of single pops, so another client may take elements in between. The client
//! receives what was popped even if a later pop fails. The exception is a pop with an unknown
//! outcome: the client must learn that members may have been lost, so it gets the error, and the
//! members that the command had already popped are put back. List elements are requeued
//! automatically.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use rand::RngExt as _;
use tokio::time::{Instant, sleep};

use super::lists::pop_event;
use super::primary_pops;
use crate::ServerState;
use crate::commands::arguments::{Lowercase, parse_at_least, parse_float};
use crate::commands::prelude::*;
use crate::connection::session::Session;
use crate::protocol::replies::NullArray;
use crate::store::{
    AtomicCommand, AtomicReply, Blob, Edit, End, Error, Presence as _, Score, SortedScores,
    TryAgain, WriteCondition,
};
use headcount_cluster::primitives::backoff::RETRY_BACKOFF;

#[rustfmt::skip]
pub(in crate::commands) const COMMANDS: &[CommandSpec] = &[
    atomic("lpop", -2, Keys::FIRST, &[LIST, FAST], |call, args| pop(call, args, End::Left)),
    atomic("rpop", -2, Keys::FIRST, &[LIST, FAST], |call, args| pop(call, args, End::Right)),
    atomic("lmpop", -4, Keys::counted(1), &[LIST], lmpop),
    atomic("spop", -2, Keys::FIRST, &[SET, FAST], spop),
    atomic("zpopmin", -2, Keys::FIRST, &[SORTEDSET, FAST], |call, args| zpop(call, args, false)).with(&[USES_INDEX]),
    atomic("zpopmax", -2, Keys::FIRST, &[SORTEDSET, FAST], |call, args| zpop(call, args, true)).with(&[USES_INDEX]),
    standalone("blpop", -3, Keys::ALL_BUT_LAST, &[LIST, BLOCKING], |it, args| blocking_pop(it, args, End::Left))
        .atomic_if(|_| true)
        .in_transaction(Handler::Write(|call, args| primary_pops::pop_first(call, args, End::Left))),
    standalone("brpop", -3, Keys::ALL_BUT_LAST, &[LIST, BLOCKING], |it, args| blocking_pop(it, args, End::Right))
        .atomic_if(|_| true)
        .in_transaction(Handler::Write(|call, args| primary_pops::pop_first(call, args, End::Right))),
    standalone("blmpop", -5, Keys::counted(2), &[LIST, BLOCKING], blmpop)
        .atomic_if(|_| true)
        .in_transaction(Handler::Write(primary_pops::blmpop_in_transaction)),
];

pub(super) const SPOP: Events = &[Event::removal(Class::SET, "spop")];

pub(super) fn zpop_event(is_highest: bool) -> Events {
    if is_highest {
        const { &[Event::removal(Class::SORTED_SET, "zpopmax")] }
    } else {
        const { &[Event::removal(Class::SORTED_SET, "zpopmin")] }
    }
}

/// The maximum number of pops that one command has in flight.
const MAX_POPS_IN_FLIGHT: usize = 64;

/// The size at which a pop with a count stops, so that its reply stays within the limit.
pub(super) const MAX_POPPED_BYTES: usize = 128 * 1024 * 1024;

/// A longer timeout is treated as infinite, because timers cannot represent much more.
const MAX_BLOCK_TIMEOUT: Duration = Duration::from_hours(24 * 365);

const NOT_POSITIVE: &str = "ERR value is out of range, must be positive";

fn pop(call: WriteContext<'_>, args: Args<'_>, end: End) -> RespResult {
    let command = list_pop(args[0], end);
    let count = match args {
        [_] => return call.execute_atomic(command, pop_event(end)),
        [_, count] => parse_at_least(0, count, NOT_POSITIVE)?,
        _ => return Err(ErrorReply::wrong_arity(call.name())),
    };
    if call.is_primary {
        return primary_pops::pop_count(call, args[0], end, count);
    }
    let key_exists = count == 0 && call.store.llen(args[0])? > 0;
    call.deferred(async move |server, out| {
        let popped = pop_many(server, count, || command.clone(), pop_event(end)).await?;
        if popped.is_empty() && !key_exists {
            out.put(NullArray)
        } else {
            out.put(popped)
        }
    })
}

fn spop(call: WriteContext<'_>, args: Args<'_>) -> RespResult {
    let (key, mut seed): (Blob, u64) = (args[0].into(), call.rng.random());
    let mut command = move || {
        seed = seed.wrapping_add(1);
        AtomicCommand::Edit {
            key: key.clone(),
            edit: Edit::PopMember { seed },
        }
    };
    let count = match args {
        [_] => return call.execute_atomic(command(), SPOP),
        [_, count] => parse_at_least(0, count, NOT_POSITIVE)?,
        _ => return Err(ErrorReply::SYNTAX),
    };
    if call.is_primary {
        return primary_pops::spop_count(call, args[0], count);
    }
    call.store.scard(args[0])?;
    call.deferred(async move |server, out| {
        let popped = pop_many(server, count, command, SPOP).await?;
        out.set(popped.len()).put_all(popped)
    })
}

fn lmpop(call: WriteContext<'_>, args: Args<'_>) -> RespResult {
    let (keys, end, count) = parse_mpop_args(args, parse_end)?;
    if call.is_primary {
        return primary_pops::lmpop(call, keys, end, count);
    }
    let keys = copy_keys(keys);
    let database = call.database;
    call.deferred(async move |server, out| {
        for key in keys {
            let popped = pop_many(server, count, || list_pop(&key, end), pop_event(end)).await?;
            if !popped.is_empty() {
                return out.put((database.client_key(&key), popped));
            }
        }
        out.put(NullArray)
    })
}

fn blocking_pop(session: &mut Session, args: Args<'_>, end: End) -> RespResult {
    let (keys, timeout) = args.split_at(args.len() - 1);
    block(
        session,
        copy_keys(keys),
        end,
        parse_timeout(timeout[0])?,
        None,
    );
    Ok(())
}

fn blmpop(session: &mut Session, args: Args<'_>) -> RespResult {
    let (keys, end, count) = parse_mpop_args(&args[1..], parse_end)?;
    block(
        session,
        copy_keys(keys),
        end,
        parse_timeout(args[0])?,
        Some(count),
    );
    Ok(())
}

fn block(
    session: &mut Session,
    keys: Vec<Bytes>,
    end: End,
    timeout: Duration,
    count: Option<usize>,
) {
    let database = session.database;
    let client = Arc::clone(&session.client);
    client.is_blocked.store(true, Ordering::Relaxed);
    session.defer(async move |server, out| {
        let popped = match end {
            End::Left => server.presence.blpop(keys, timeout).await,
            End::Right => server.presence.brpop(keys, timeout).await,
        };
        client.is_blocked.store(false, Ordering::Relaxed);
        let Some((key, first)) = popped? else {
            return out.put(NullArray);
        };
        // The client must get the first element even if the other pops fail.
        let more = pop_many(server, count.unwrap_or(1) - 1, || list_pop(&key, end), &[]);
        let mut popped = more.await.unwrap_or_default();
        server.notify(pop_event(end), &key);
        if count.is_none() {
            return out.put((database.client_key(&key), first));
        }
        popped.insert(0, (*first).into());
        out.put((database.client_key(&key), popped))
    });
}

/// The leader has no sorted index, so this node chooses the member, and the leader pops it if
/// its score is unchanged.
fn zpop(call: WriteContext<'_>, args: Args<'_>, is_highest: bool) -> RespResult {
    let count = match args {
        [_] => None,
        [_, count] => Some(parse_at_least(0, count, NOT_POSITIVE)?),
        _ => return Err(ErrorReply::SYNTAX),
    };
    if call.is_primary {
        return primary_pops::zpop(call, args[0], is_highest, count);
    }
    call.store.hlen(args[0])?;
    let key = Blob::from(args[0]);
    call.deferred(async move |server, out| {
        let (mut popped, mut bytes): (Vec<(Bytes, Score)>, _) = (Vec::new(), 0);
        while popped.len() < count.unwrap_or(1)
            && (popped.is_empty() || can_pop_more(server, bytes).await)
        {
            let result = pop_min_or_max(server, &key, is_highest).await;
            match result.or_else(|rejection| {
                if popped.is_empty() {
                    Err(rejection)
                } else {
                    Ok(Ok(None))
                }
            })? {
                Ok(Some(member)) => {
                    bytes += member.0.len();
                    popped.push(member);
                }
                Err(error) if popped.is_empty() || may_have_popped(&error) => {
                    for (member, score) in popped {
                        server
                            .presence
                            .hset(&*key, member, score.to_string())
                            .await?;
                    }
                    return Err(error.into());
                }
                Ok(None) | Err(_) => break,
            }
        }
        if !popped.is_empty() {
            server.notify(zpop_event(is_highest), &key);
        }
        if count.is_some() {
            out.put_pairs(popped.into_iter())
        } else {
            out.array(2 * popped.len()).put_flat(popped)
        }
    })
}

/// Pops the highest or lowest member. The outer error comes from the sorted index, the inner one
/// from the leader.
async fn pop_min_or_max(
    server: &ServerState,
    key: &Blob,
    is_highest: bool,
) -> RespResult<Result<Option<(Bytes, Score)>, Error>> {
    let (deadline, mut backoff) = (
        Instant::now() + server.settings.limits.home_wait,
        RETRY_BACKOFF,
    );
    let min_or_max = |index: &SortedScores| {
        let rank = if is_highest {
            index.len().checked_sub(1)?
        } else {
            0
        };
        let (score, member) = index.get(rank)?;
        Some((*score, Bytes::copy_from_slice(member)))
    };
    while Instant::now() < deadline {
        server.indexes.wait_until_built(&server.presence, key).await;
        let found = server.store.read(|store| {
            let Some((score, member)) = server.indexes.read(store, key, min_or_max)? else {
                return RespResult::Ok(None);
            };
            // A hash command may have written the score in another notation.
            let stored = store.hget(key, &member)?.unwrap_or_default();
            Ok(Some((score, member, stored)))
        })?;
        let Some((score, member, stored)) = found else {
            return Ok(Ok(None));
        };
        let condition = WriteCondition::if_equal(&stored);
        let edit = Edit::SetField {
            field: (*member).into(),
            value: None,
            condition: condition.clone(),
        };
        match server
            .presence
            .execute_atomic(AtomicCommand::Edit {
                key: key.clone(),
                edit,
            })
            .await
        {
            Ok(previous) if condition.allows(previous.value().map(|previous| &**previous)) => {
                return Ok(Ok(Some((member, score))));
            }
            Ok(_) => sleep(backoff.next_span()).await,
            Err(error) => return Ok(Err(error)),
        }
    }
    Ok(Err(Error::TryAgain(TryAgain::Overloaded)))
}

/// Pops up to `count` elements from a list or a set.
async fn pop_many(
    server: &ServerState,
    count: usize,
    mut pop: impl FnMut() -> AtomicCommand,
    events: Events,
) -> RespResult<Vec<Blob>> {
    let (mut popped, mut requested, mut bytes): (Vec<Blob>, _, _) = (Vec::new(), 0, 0);
    let is_set = matches!(pop(), AtomicCommand::Edit { .. });
    while popped.len() == requested
        && requested < count
        && (requested == 0 || can_pop_more(server, bytes).await)
    {
        let more = (count - requested)
            .min(MAX_POPS_IN_FLIGHT)
            .min(4 * requested + 1);
        requested += more;
        let results = join_all((0..more).map(|_| server.presence.execute_atomic(pop()))).await;
        popped.extend(
            results
                .iter()
                .flatten()
                .filter_map(AtomicReply::value)
                .inspect(|value| bytes += value.len())
                .cloned(),
        );
        let mut errors = results.into_iter().filter_map(Result::err);
        if let Some(error) =
            errors.find(|error| popped.is_empty() || is_set && may_have_popped(error))
        {
            for member in popped {
                server.presence.sadd(&**pop().key(), &*member).await?;
            }
            return Err(error.into());
        }
    }
    if !popped.is_empty() {
        server.notify(events, pop().key());
    }
    Ok(popped)
}

/// Yields to other clients, then checks whether to continue. A leaving node stops, as it has little
/// time to reply.
async fn can_pop_more(server: &ServerState, bytes: usize) -> bool {
    tokio::task::coop::consume_budget().await;
    bytes < MAX_POPPED_BYTES && !server.is_leaving.load(Ordering::Relaxed)
}

/// Whether a member may have been popped despite this error.
fn may_have_popped(error: &Error) -> bool {
    matches!(error, Error::OutcomeUnknown | Error::NotConfirmed { .. })
}

fn list_pop(key: &[u8], end: End) -> AtomicCommand {
    AtomicCommand::Pop {
        end,
        key: key.into(),
        wait: None,
    }
}

/// Parses `numkeys key.. end [COUNT count]`.
pub(super) fn parse_mpop_args<E>(
    args: Args<'_>,
    parse_end: fn(&[u8]) -> RespResult<E>,
) -> RespResult<(Args<'_>, E, usize)> {
    let keys = parse_at_least(1, args[0], "ERR numkeys should be greater than 0")?;
    let Some((keys, [end, rest @ ..])) = args[1..].split_at_checked(keys) else {
        return Err(ErrorReply::SYNTAX);
    };
    let end = parse_end(end)?;
    let count = match rest {
        [] => 1,
        [option, count] if option.eq_ignore_ascii_case(b"count") => {
            parse_at_least(1, count, "ERR count should be greater than 0")?
        }
        _ => return Err(ErrorReply::SYNTAX),
    };
    Ok((keys, end, count))
}

pub(super) fn parse_end(arg: &[u8]) -> RespResult<End> {
    match Lowercase::new(arg).as_str() {
        "left" => Ok(End::Left),
        "right" => Ok(End::Right),
        _ => Err(ErrorReply::SYNTAX),
    }
}

fn copy_keys(keys: Args<'_>) -> Vec<Bytes> {
    keys.iter().map(|key| Bytes::copy_from_slice(key)).collect()
}

/// Parses a timeout in seconds. Zero means no timeout.
pub(in crate::commands) fn parse_timeout(arg: &[u8]) -> RespResult<Duration> {
    let ms =
        (parse_float(arg).ok_or("ERR timeout is not a float or out of range")? * 1000.0).ceil();
    if ms < 0.0 {
        return Err("ERR timeout is negative".into());
    }
    if ms >= i64::MAX as f64 {
        return Err("ERR timeout is out of range".into());
    }
    Ok(Some(Duration::from_millis(ms as u64))
        .filter(|wait| *wait <= MAX_BLOCK_TIMEOUT)
        .unwrap_or_default())
}
