//! Presence commands.
//!
//! Any command can be run from its argument list. The most common ones also have fast paths.

use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt as _;
use headcount::{Command, Error, Presence as _, Reply};
use napi::Env;
use napi::bindgen_prelude::Object;
use napi_derive::napi;

use crate::data::{Data, Failure, Piece, failure};
use crate::handles::{Handle, with};
use crate::mail::{Address, News};
use crate::plain::{Plain, function};

/// Runs a command. An immediate result is returned; otherwise the result is delivered to `call`.
#[napi]
pub fn run(number: u32, words: Vec<Data>, call: Address) -> Result<Piece, Failure> {
    execute(number, words, call, piece)
}

/// Runs an increment command. The result is a string, because a JavaScript number cannot hold every 64-bit integer.
#[napi]
pub fn count(number: u32, words: Vec<Data>, call: Address) -> Result<Piece, Failure> {
    execute(number, words, call, |reply, is_raw| match reply {
        Reply::Integer(sum) => Piece::Text(sum.to_string()),
        other => piece(other, is_raw),
    })
}

fn execute(
    number: u32,
    words: Vec<Data>,
    call: Address,
    told: impl FnOnce(&Reply, bool) -> Piece + Send + 'static,
) -> Result<Piece, Failure> {
    let words: Vec<Bytes> = words.into_iter().map(Bytes::from).collect();
    let command = Command::parse(&words).map_err(|error| failure(&error))?;
    with(number, |handle| {
        let (presence, is_raw) = (handle.presence.clone(), handle.is_raw);
        let answer = async move { command.execute(&presence).await.map(|reply| told(&reply, is_raw)) };
        now_or_later(handle, call, answer)
    })
}

/// Sets a key to `new` if it holds `expected`, where null means no value. The result is 1 if it did, otherwise 0.
#[napi]
pub fn compare_and_set(
    number: u32,
    key: Data,
    expected: Option<Data>,
    new: Option<Data>,
    call: Address,
) -> Result<Piece, Failure> {
    let key = Bytes::from(key);
    let [expected, new] = [expected, new].map(|value| value.map(Bytes::from));
    with(number, |handle| {
        let presence = handle.presence.clone();
        let answer = async move { presence.compare_and_set(key, expected.as_deref(), new.as_deref()).await };
        now_or_later(handle, call, answer.map(|answer| answer.map(|done| Piece::Number(f64::from(u8::from(done))))))
    })
}

/// Returns the result if it is immediately available. Otherwise delivers it to `call`.
fn now_or_later(
    handle: &Handle,
    call: Address,
    answer: impl Future<Output = Result<Piece, Error>> + Send + 'static,
) -> Result<Piece, Failure> {
    // A command that has to wait needs the runtime for its timers.
    let _runtime = handle.thread.enter();
    let mut answer = answer.boxed();
    if let Some(answer) = (&mut answer).now_or_never() {
        return match answer.map_err(|error| error_event(&error)) {
            Ok(value) => Ok(value),
            Err(News::Failure(error)) => Err(error),
            // A thrown error has only a code and a message, so one with an outcome goes through the queue.
            Err(event) => {
                handle.mail.put(call, event);
                Ok(Piece::Later)
            }
        };
    }
    let mail = Arc::clone(&handle.mail);
    handle.thread.spawn(async move {
        let event = answer.await.map_or_else(|error| error_event(&error), News::Answer);
        mail.put(call, event);
    });
    Ok(Piece::Later)
}

/// The event for a failed command. Errors after which it has or may have taken effect share the code `ERR` with many
/// others, so they also carry an outcome.
fn error_event(error: &Error) -> News {
    match error {
        Error::NotConfirmed { .. } => News::FailureWithOutcome(failure(error), "unconfirmed"),
        Error::OutcomeUnknown => News::FailureWithOutcome(failure(error), "unknown"),
        _ => News::Failure(failure(error)),
    }
}

fn piece(reply: &Reply, is_raw: bool) -> Piece {
    let stored = |bytes: &[u8]| Piece::stored(bytes, is_raw);
    match reply {
        Reply::Ok => Piece::Text("OK".to_owned()),
        Reply::Integer(number) => Piece::Number(*number as f64),
        Reply::Bulk(bytes) => stored(bytes),
        Reply::Nil => Piece::Nothing,
        Reply::Array(values) => Piece::List(values.iter().map(|value| stored(value)).collect()),
        Reply::Map(pairs) => {
            Piece::List(pairs.iter().flat_map(|(field, value)| [stored(field), stored(value)]).collect())
        }
    }
}

/// Returns the result of a command that never waits.
#[inline]
fn now<R>(answer: impl Future<Output = Result<R, Error>>) -> Result<R, Failure> {
    let answer = answer.now_or_never().unwrap_or(Err(Error::Closed));
    answer.map_err(|error| failure(&error))
}

fn text(value: Option<Bytes>) -> Piece {
    value.map_or(Piece::Nothing, |value| Piece::stored(&value, false))
}

fn number(count: usize) -> Piece {
    Piece::Number(count as f64)
}

fn sum(sum: i64) -> Piece {
    Piece::Number(sum as f64)
}

/// The fast paths. Only the last two support handles that may wait; their last argument is the result's address.
static COMMONEST: [(&str, Plain); 10] = [
    ("get", |of, with| with.lend(|[key]| now(of.presence.get(key))).map(text)),
    ("set", |of, with| with.lend(|[key, value]| now(of.presence.set(key, value))).map(|()| Piece::Later)),
    ("incrby", |of, with| with.lend(|[key]| now(of.presence.incrby(key, with.whole(2)?))).map(sum)),
    ("hget", |of, with| with.lend(|[key, field]| now(of.presence.hget(key, field))).map(text)),
    ("hset", |of, with| with.lend(|[key, field, to]| now(of.presence.hset(key, field, to))).map(Piece::Truth)),
    ("sadd", |of, with| with.lend(|[key, member]| now(of.presence.sadd(key, member))).map(number)),
    ("sismember", |of, with| with.lend(|[key, it]| now(of.presence.sismember(key, it))).map(Piece::Truth)),
    ("publish", |of, with| with.lend(|[topic, message]| now(of.presence.publish(topic, message))).map(number)),
    ("countKey", |of, with| {
        let (presence, key, by) = (of.presence.clone(), with.data(1)?, with.whole(2)?);
        now_or_later(of, with.whole(3)?, async move { presence.incrby(&*key, by).await.map(sum) })
    }),
    ("countField", |of, with| {
        let (presence, key, field, by) = (of.presence.clone(), with.data(1)?, with.data(2)?, with.whole(3)?);
        now_or_later(of, with.whole(4)?, async move { presence.hincrby(&*key, &*field, by).await.map(sum) })
    }),
];

/// Returns an object with the fast-path functions.
#[napi]
pub fn commonest(env: &Env) -> napi::Result<Object<'_>> {
    let mut functions = Object::new(env)?;
    for (name, plain) in &COMMONEST {
        functions.set(name, function(env, plain)?)?;
    }
    Ok(functions)
}
