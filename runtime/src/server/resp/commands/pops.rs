//! Pops from lists, sets and sorted sets. The key's home node gives each element to one client.
//!
//! A pop with a count is a sequence of single pops, so another client may take elements in between. The client receives
//! what was popped even if a later pop fails. The exception is a pop with an unknown outcome: the client must learn
//! that members may be lost, so it gets the error, and the members that this node holds are put back. List elements are
//! requeued automatically.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use headcount_presence::door::{Answer, Blob, Edit, End, HomedCommand, Only};
use headcount_presence::{Error, Presence as _, TryAgain};
use rand::RngExt as _;
use tokio::time::{Instant, sleep};

use super::arguments::{Lower, at_least, float};
use crate::game::leaderboard::Order;
use crate::game::lease::RETRY_BACKOFF;
use crate::server::resp::Door;
use crate::server::resp::context::{Args, Write};
use crate::server::resp::error::{Outcome, Refusal};
use crate::server::resp::replies::{NoArray, Replies, Score};
use crate::server::resp::session::Session;

/// The maximum number of pops that one command has in flight.
const TOGETHER: usize = 64;

/// The size at which a pop with a count stops, so that its reply stays within the limit.
const ENOUGH_BYTES: usize = 128 * 1024 * 1024;

/// A longer timeout is treated as infinite, because timers cannot represent much more.
const LONGEST_WAIT: Duration = Duration::from_hours(24 * 365);

const NOT_POSITIVE: &str = "ERR value is out of range, must be positive";

pub(super) fn pop(call: Write<'_>, args: Args<'_>, end: End) -> Outcome {
    let command = of_list(args[0], end);
    let count = match args {
        [_] => return call.at_home(command, Replies::put),
        [_, count] => at_least(0, count, NOT_POSITIVE)?,
        _ => return Err(Refusal::arity(call.name)),
    };
    let is_there = count == 0 && call.state.llen(args[0], call.now)? > 0;
    call.later(async move |door, out| {
        let popped = several(door, count, || command.clone()).await?;
        if popped.is_empty() && !is_there { out.put(NoArray) } else { out.put(popped) }
    })
}

pub(super) fn spop(call: Write<'_>, args: Args<'_>) -> Outcome {
    let (key, mut seed): (Blob, u64) = (args[0].into(), call.rng.random());
    let mut command = move || {
        seed = seed.wrapping_add(1);
        HomedCommand::Edit { key: key.clone(), edit: Edit::TakeMember { seed } }
    };
    let count = match args {
        [_] => return call.at_home(command(), Replies::put),
        [_, count] => at_least(0, count, NOT_POSITIVE)?,
        _ => return Err(Refusal::SYNTAX),
    };
    call.state.scard(args[0], call.now)?;
    call.later(async move |door, out| {
        let popped = several(door, count, command).await?;
        out.set(popped.len()).each(popped)
    })
}

pub(super) fn lmpop(call: Write<'_>, args: Args<'_>) -> Outcome {
    let (keys, end, count) = of_several_lists(args)?;
    call.later(async move |door, out| {
        for key in keys {
            let popped = several(door, count, || of_list(&key, end)).await?;
            if !popped.is_empty() {
                return out.put((key, popped));
            }
        }
        out.put(NoArray)
    })
}

pub(super) fn blocking(session: &mut Session, args: Args<'_>, end: End) -> Outcome {
    let (keys, timeout) = args.split_at(args.len() - 1);
    block(session, owned(keys), end, wait_of(timeout[0])?, None);
    Ok(())
}

pub(super) fn blmpop(session: &mut Session, args: Args<'_>) -> Outcome {
    let (keys, end, count) = of_several_lists(&args[1..])?;
    block(session, keys, end, wait_of(args[0])?, Some(count));
    Ok(())
}

fn block(session: &mut Session, keys: Vec<Bytes>, end: End, timeout: Duration, count: Option<usize>) {
    let client = Arc::clone(&session.client);
    client.is_blocked.store(true, Ordering::Relaxed);
    session.wait_for(async move |door, out| {
        let popped = match end {
            End::Left => door.presence.blpop(keys, timeout).await,
            End::Right => door.presence.brpop(keys, timeout).await,
        };
        client.is_blocked.store(false, Ordering::Relaxed);
        let Some((key, first)) = popped? else { return out.put(NoArray) };
        let Some(count) = count else { return out.put((key, first)) };
        // The client must get the first element even if the other pops fail.
        let mut popped = several(door, count - 1, || of_list(&key, end)).await.unwrap_or_default();
        popped.insert(0, (*first).into());
        out.put((key, popped))
    });
}

/// The home node has no sorted index, so this node chooses the member, and the home node pops it if its score is
/// unchanged.
pub(super) fn zpop(call: Write<'_>, args: Args<'_>, is_highest: bool) -> Outcome {
    let count = match args {
        [_] => None,
        [_, count] => Some(at_least(0, count, NOT_POSITIVE)?),
        _ => return Err(Refusal::SYNTAX),
    };
    call.state.hlen(args[0], call.now)?;
    let key = Blob::from(args[0]);
    call.later(async move |door, out| {
        let (mut popped, mut bytes): (Vec<(Bytes, Score)>, _) = (Vec::new(), 0);
        while popped.len() < count.unwrap_or(1) && (popped.is_empty() || may_pop_more(door, bytes).await) {
            let taken = take_outermost(door, &key, is_highest).await;
            match taken.or_else(|refusal| if popped.is_empty() { Err(refusal) } else { Ok(Ok(None)) })? {
                Ok(Some(member)) => {
                    bytes += member.0.len();
                    popped.push(member);
                }
                Err(error) if popped.is_empty() || may_have_popped(&error) => {
                    for (member, Score(score)) in popped {
                        door.presence.hset(&*key, member, score).await?;
                    }
                    return Err(error.into());
                }
                Ok(None) | Err(_) => break,
            }
        }
        if count.is_some() { out.pairs(popped.into_iter()) } else { out.array(2 * popped.len()).flat(popped) }
    })
}

/// Pops the highest or lowest member. The outer error comes from the sorted index, the inner one from the home node.
async fn take_outermost(door: &Door, key: &Blob, is_highest: bool) -> Outcome<Result<Option<(Bytes, Score)>, Error>> {
    let (deadline, mut backoff) = (Instant::now() + door.limits.home_wait, RETRY_BACKOFF);
    let outermost = |order: &Order| order.upwards(if is_highest { order.len().checked_sub(1)? } else { 0 });
    while Instant::now() < deadline {
        let found = door.node.shared.read(|state, now| door.orders.read(state, key, now, outermost))?;
        let Some((score, member)) = found else { return Ok(Ok(None)) };
        let only = Only::if_equal(score.to_string().as_bytes());
        let edit = Edit::SetField { field: (*member).into(), value: None, only: only.clone() };
        match door.presence.at_home(HomedCommand::Edit { key: key.clone(), edit }).await {
            Ok(former) if only.admits(former.value().map(|former| &**former)) => {
                return Ok(Ok(Some((member, Score(score)))));
            }
            Ok(_) => sleep(backoff.next_span()).await,
            Err(error) => return Ok(Err(error)),
        }
    }
    Ok(Err(Error::TryAgain(TryAgain::Overloaded)))
}

/// Pops up to `count` elements from a list or a set.
async fn several(door: &Door, count: usize, mut pop: impl FnMut() -> HomedCommand) -> Outcome<Vec<Blob>> {
    let (mut popped, mut asked, mut bytes): (Vec<Blob>, _, _) = (Vec::new(), 0, 0);
    let is_of_set = matches!(pop(), HomedCommand::Edit { .. });
    while popped.len() == asked && asked < count && (asked == 0 || may_pop_more(door, bytes).await) {
        let more = (count - asked).min(TOGETHER).min(4 * asked + 1);
        asked += more;
        let answers = join_all((0..more).map(|_| door.presence.at_home(pop()))).await;
        popped
            .extend(answers.iter().flatten().filter_map(Answer::value).inspect(|value| bytes += value.len()).cloned());
        let mut errors = answers.into_iter().filter_map(Result::err);
        if let Some(error) = errors.find(|error| popped.is_empty() || is_of_set && may_have_popped(error)) {
            for member in popped {
                door.presence.sadd(&**pop().key(), &*member).await?;
            }
            return Err(error.into());
        }
    }
    Ok(popped)
}

/// Yields to other clients, then checks whether to continue. A leaving node stops, as it has little time to reply.
async fn may_pop_more(door: &Door, bytes: usize) -> bool {
    tokio::task::coop::consume_budget().await;
    bytes < ENOUGH_BYTES && !door.is_parting.load(Ordering::Relaxed)
}

/// Whether a member may have been popped despite this error.
fn may_have_popped(error: &Error) -> bool {
    matches!(error, Error::OutcomeUnknown | Error::NotConfirmed { .. })
}

fn of_list(key: &[u8], end: End) -> HomedCommand {
    HomedCommand::Pop { end, key: key.into(), wait: None }
}

/// `numkeys key.. LEFT|RIGHT [COUNT count]`
fn of_several_lists(args: Args<'_>) -> Outcome<(Vec<Bytes>, End, usize)> {
    let keys = at_least(1, args[0], "ERR numkeys should be greater than 0")?;
    let Some((keys, [end, rest @ ..])) = args[1..].split_at_checked(keys) else { return Err(Refusal::SYNTAX) };
    let end = match Lower::of(end).as_str() {
        "left" => End::Left,
        "right" => End::Right,
        _ => return Err(Refusal::SYNTAX),
    };
    let count = match rest {
        [] => 1,
        [option, count] if option.eq_ignore_ascii_case(b"count") => {
            at_least(1, count, "ERR count should be greater than 0")?
        }
        _ => return Err(Refusal::SYNTAX),
    };
    Ok((owned(keys), end, count))
}

fn owned(keys: Args<'_>) -> Vec<Bytes> {
    keys.iter().map(|key| Bytes::copy_from_slice(key)).collect()
}

/// Parses a timeout in seconds. Zero means no timeout.
fn wait_of(word: &[u8]) -> Outcome<Duration> {
    let ms = (float(word).ok_or("ERR timeout is not a float or out of range")? * 1000.0).ceil();
    if ms < 0.0 {
        return Err("ERR timeout is negative".into());
    }
    if ms >= i64::MAX as f64 {
        return Err("ERR timeout is out of range".into());
    }
    Ok(Some(Duration::from_millis(ms as u64)).filter(|wait| *wait <= LONGEST_WAIT).unwrap_or_default())
}
