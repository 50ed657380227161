//! What presences are asked.
//!
//! Any command is asked by its words. The commonest have functions of their own.

use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt as _;
use headcount::{Command, Error, Presence as _, Reply};
use napi::Env;
use napi::bindgen_prelude::Object;
use napi_derive::napi;

use crate::data::{Data, Failure, Piece, failure};
use crate::handles::{Handle, with};
use crate::mail::Address;
use crate::plain::{Plain, function};

/// Asks a command. What is known at once is returned; otherwise the answer comes for `call`.
#[napi]
pub fn run(number: u32, words: Vec<Data>, call: Address) -> Result<Piece, Failure> {
    execute(number, words, call, piece)
}

/// The same of a command that counts. The answer is text, because not every whole number is a number of JavaScript.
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

/// Sets a key to `new` if it holds `expected`; null stands for no value. The answer is whether it did.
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

/// The answer, if it is known at once. Otherwise it comes for `call`.
fn now_or_later(
    handle: &Handle,
    call: Address,
    answer: impl Future<Output = Result<Piece, Error>> + Send + 'static,
) -> Result<Piece, Failure> {
    // Deadlines of what has to wait need it.
    let _runtime = handle.thread.enter();
    let mut answer = answer.boxed();
    if let Some(answer) = (&mut answer).now_or_never() {
        return answer.map_err(|error| failure(&error));
    }
    let mail = Arc::clone(&handle.mail);
    handle.thread.spawn(async move { mail.answer(call, answer.await.map_err(|error| failure(&error))) });
    Ok(Piece::Later)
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

/// The answer of a command that never waits.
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

/// Only the last two are for handles that may wait. Their last argument is the address of the answer.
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

/// An object with the functions of the commonest commands.
#[napi]
pub fn commonest(env: &Env) -> napi::Result<Object<'_>> {
    let mut functions = Object::new(env)?;
    for (name, plain) in &COMMONEST {
        functions.set(name, function(env, plain)?)?;
    }
    Ok(functions)
}
