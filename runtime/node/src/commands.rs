//! Presence commands.
//!
//! One generic function runs any command, given as a list of arguments. The most common ones also
//! have a function of their own, which is faster.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::{Either, select};
use futures::{FutureExt as _, TryFutureExt as _};
use headcount::{Command, Error, Presence as _, RedisCallKind, Reply};
use napi::Env;
use napi::bindgen_prelude::Object;
use napi_derive::napi;
use tokio::sync::oneshot;

use crate::bridge::event_queue::{CallId, QueuedEvent};
use crate::bridge::fast_path::{FastPath, create_function};
use crate::bridge::js_values::{CodedError, Data, ReturnValue, command_error};
use crate::presence_handles::{Handle, Owner, with_handle};
use crate::streams::spawn_stream_on;

/// Runs a command. An immediate result is returned; otherwise the result is delivered to `call`.
#[napi]
pub fn run(handle_id: u32, args: Vec<Data>, call: CallId) -> Result<ReturnValue, CodedError> {
    execute(handle_id, args, call, None, reply_to_value)
}

/// Like [`run`], for a blocking pop. Ending the stream `call` ends its wait as a timeout does, so
/// an element that it has already received is still delivered.
#[napi]
pub fn run_cancellable(
    handle_id: u32,
    args: Vec<Data>,
    call: CallId,
) -> Result<ReturnValue, CodedError> {
    let (alive, cancelled) = oneshot::channel();
    with_handle(handle_id, |handle| {
        spawn_stream_on(call, &handle.queue, &handle.runtime, async move {
            let _alive = alive;
            std::future::pending().await
        });
        Ok(())
    })?;
    execute(handle_id, args, call, Some(cancelled), reply_to_value)
}

/// Runs an increment command. The result is a string, because a JavaScript number cannot hold every
/// 64-bit integer.
#[napi]
pub fn count(handle_id: u32, args: Vec<Data>, call: CallId) -> Result<ReturnValue, CodedError> {
    execute(handle_id, args, call, None, |reply, is_raw| match reply {
        Reply::Integer(sum) => ReturnValue::Text(sum.to_string()),
        other => reply_to_value(other, is_raw),
    })
}

fn execute(
    handle_id: u32,
    args: Vec<Data>,
    call: CallId,
    cancelled: Option<oneshot::Receiver<()>>,
    convert: impl FnOnce(&Reply, bool) -> ReturnValue + Send + 'static,
) -> Result<ReturnValue, CodedError> {
    let args: Vec<Bytes> = args.into_iter().map(Bytes::from).collect();
    let command = Command::parse(&args).map_err(|error| command_error(&error))?;
    with_handle(handle_id, |handle| {
        let is_push = matches!(command, Command::Lpush { .. } | Command::Rpush { .. });
        if is_push && handle.owner != Owner::Shared && handle.presence.redis().is_some() {
            let message = "on Redis, a node or a session cannot own the elements of a list; use a \
                           set or a hash, or push through `node.presence`";
            return Err(CodedError::new(
                "UNSUPPORTED".to_owned(),
                message.to_owned(),
            ));
        }
        let (presence, awaited_keys) = match &command {
            Command::Blpop { keys, .. } | Command::Brpop { keys, .. } => {
                (handle.without_session(), Some(keys.clone()))
            }
            _ => (handle.presence.clone(), None),
        };
        let is_raw = handle.is_raw;
        let result = async move {
            let reply = match cancelled {
                None => command.execute(&presence).await,
                // Boxed, so that the futures of all other commands have no room for a second one.
                Some(cancelled) => {
                    match select(Box::pin(command.execute(&presence)), cancelled).await {
                        Either::Left((reply, _)) => reply,
                        Either::Right(_) => Ok(Reply::Nil),
                    }
                }
            };
            reply.map(|reply| convert(&reply, is_raw))
        };
        match awaited_keys.filter(|_| handle.presence.redis().is_some()) {
            None => run_command(handle, call, result),
            Some(keys) => {
                // A blocking pop has a connection of its own, so it follows the reply to an ordered command.
                let presence = handle.without_session();
                let reading = async move { presence.exists(keys).await };
                let earlier = handle.in_order(RedisCallKind::Command, reading);
                return_or_queue(handle, call, earlier.and_then(|_| result))
            }
        }
    })
}

fn run_command(
    handle: &Handle,
    call: CallId,
    command: impl Future<Output = Result<ReturnValue, Error>> + Send + 'static,
) -> Result<ReturnValue, CodedError> {
    return_or_queue(
        handle,
        call,
        handle.in_order(RedisCallKind::Command, command),
    )
}

/// Sets a key to `new` if it holds `expected`, where null means no value. The result is 1 if it
/// did, otherwise 0.
#[napi]
pub fn compare_and_set(
    handle_id: u32,
    key: Data,
    expected: Option<Data>,
    new: Option<Data>,
    call: CallId,
) -> Result<ReturnValue, CodedError> {
    let key = Bytes::from(key);
    let [expected, new] = [expected, new].map(|value| value.map(Bytes::from));
    with_handle(handle_id, |handle| {
        let presence = handle.presence.clone();
        let result = async move {
            presence
                .compare_and_set(key, expected.as_deref(), new.as_deref())
                .await
        };
        run_command(
            handle,
            call,
            result.map(|result| result.map(|done| ReturnValue::Number(f64::from(u8::from(done))))),
        )
    })
}

/// Increments a counter, and sets its expiry unless it has one.
#[napi]
pub fn incrby_expire_nx(
    handle_id: u32,
    key: Data,
    by: i64,
    seconds: i64,
    call: CallId,
) -> Result<ReturnValue, CodedError> {
    let key = Bytes::from(key);
    with_handle(handle_id, |handle| {
        let presence = handle.presence.clone();
        run_command(handle, call, async move {
            let sum = presence.incrby_expire_nx(key, by, seconds).await?;
            Ok(ReturnValue::Number(sum as f64))
        })
    })
}

/// Returns the result if it is immediately available. Otherwise delivers it to `call`.
pub(crate) fn return_or_queue(
    handle: &Handle,
    call: CallId,
    result: impl Future<Output = Result<ReturnValue, Error>> + Send + 'static,
) -> Result<ReturnValue, CodedError> {
    // A command that has to wait needs the runtime for its timers.
    let _runtime = handle.runtime.enter();
    let mut result = result.boxed();
    if let Some(result) = (&mut result).now_or_never() {
        return match result.map_err(|error| error_event(&error)) {
            Ok(value) => Ok(value),
            Err(QueuedEvent::Failure(error)) => Err(error),
            // A thrown error has only a code and a message, so one with an outcome goes through the
            // queue.
            Err(event) => {
                handle.queue.push(call, event);
                Ok(ReturnValue::Undefined)
            }
        };
    }
    let queue = Arc::clone(&handle.queue);
    handle.runtime.spawn(async move {
        let event = result
            .await
            .map_or_else(|error| error_event(&error), QueuedEvent::Reply);
        queue.push(call, event);
    });
    Ok(ReturnValue::Undefined)
}

/// The event for a failed command. Errors after which it has or may have taken effect share the
/// code `ERR` with many others, so they also carry an outcome.
pub(crate) fn error_event(error: &Error) -> QueuedEvent {
    match error {
        Error::NotConfirmed { .. } => {
            QueuedEvent::FailureWithOutcome(command_error(error), "unconfirmed")
        }
        _ if error.may_have_been_executed() => {
            QueuedEvent::FailureWithOutcome(command_error(error), "unknown")
        }
        _ => QueuedEvent::Failure(command_error(error)),
    }
}

fn reply_to_value(reply: &Reply, is_raw: bool) -> ReturnValue {
    let stored = |bytes: &[u8]| ReturnValue::from_bytes(bytes, is_raw);
    match reply {
        Reply::Ok => ReturnValue::Text("OK".to_owned()),
        Reply::Integer(number) => ReturnValue::Number(*number as f64),
        Reply::Bulk(bytes) => stored(bytes),
        Reply::Nil => ReturnValue::Null,
        Reply::Array(values) => {
            ReturnValue::List(values.iter().map(|value| stored(value)).collect())
        }
        Reply::Map(pairs) => ReturnValue::List(
            pairs
                .iter()
                .flat_map(|(field, value)| [stored(field), stored(value)])
                .collect(),
        ),
    }
}

/// Returns the result of a command that never waits once the node is ready, before which JavaScript uses
/// no fast path for data.
#[inline]
fn expect_ready<R>(result: impl Future<Output = Result<R, Error>>) -> Result<R, CodedError> {
    let result = result.now_or_never().unwrap_or(Err(Error::Closed));
    result.map_err(|error| command_error(&error))
}

fn text_value(value: Option<Bytes>) -> ReturnValue {
    value.map_or(ReturnValue::Null, ReturnValue::LossyText)
}

fn count_value(count: usize) -> ReturnValue {
    ReturnValue::Number(count as f64)
}

fn integer_value(sum: i64) -> ReturnValue {
    ReturnValue::Number(sum as f64)
}

/// The fast paths. Only the last two support Redis and other handles that may wait; their last argument is
/// the result's address.
static FAST_PATHS: [(&str, FastPath); 13] = [
    ("get", |handle, args| {
        args.with_bytes(|[key]| expect_ready(handle.cluster()?.get(key)))
            .map(text_value)
    }),
    ("set", |handle, args| {
        args.with_bytes(|[key, value]| expect_ready(handle.never_waiting()?.set(key, value)))
            .map(|()| ReturnValue::Undefined)
    }),
    ("incrby", |handle, args| {
        args.with_bytes(|[key]| expect_ready(handle.never_waiting()?.incrby(key, args.integer(2)?)))
            .map(integer_value)
    }),
    ("hget", |handle, args| {
        args.with_bytes(|[key, field]| expect_ready(handle.cluster()?.hget(key, field)))
            .map(text_value)
    }),
    ("hset", |handle, args| {
        args.with_bytes(|[key, field, value]| {
            expect_ready(handle.never_waiting()?.hset(key, field, value))
        })
        .map(ReturnValue::Bool)
    }),
    ("hsetBeyondMemoryLimit", |handle, args| {
        args.with_bytes(|[key, field, value]| {
            let written = handle.cluster()?.batch(|writer, owner| {
                writer.beyond_memory_limit(|it| it.hset(owner, key, &[field, value]))
            });
            written.map_err(|error| command_error(&error))
        })
        .map(|added| ReturnValue::Bool(added > 0))
    }),
    ("sadd", |handle, args| {
        args.with_bytes(|[key, member]| expect_ready(handle.never_waiting()?.sadd(key, member)))
            .map(count_value)
    }),
    ("sismember", |handle, args| {
        args.with_bytes(|[key, member]| expect_ready(handle.cluster()?.sismember(key, member)))
            .map(ReturnValue::Bool)
    }),
    ("publish", |handle, args| {
        let publish =
            |[topic, message]: [&[u8]; 2]| expect_ready(handle.cluster()?.publish(topic, message));
        let subscribers = args.with_bytes(publish)?;
        if subscribers > 0 {
            handle.queue.release_held();
        }
        Ok(count_value(subscribers))
    }),
    ("publishTransient", |handle, args| {
        args.with_bytes(|[topic, message]| {
            let published = handle.cluster()?.publish_transient(topic, message);
            published.map_err(|error| command_error(&error))
        })
        .map(count_value)
    }),
    ("heldSubscribers", |handle, args| {
        let shared = handle.cluster()?.shared();
        args.with_bytes(|[topic]| Ok(shared.read(|state, _| state.held_subscribers(topic))))
            .map(count_value)
    }),
    ("countKey", |handle, args| {
        let (presence, key, by) = (handle.presence.clone(), args.data(1)?, args.integer(2)?);
        run_command(handle, args.integer(3)?, async move {
            presence.incrby(&*key, by).await.map(integer_value)
        })
    }),
    ("countField", |handle, args| {
        let (presence, key, field, by) = (
            handle.presence.clone(),
            args.data(1)?,
            args.data(2)?,
            args.integer(3)?,
        );
        run_command(handle, args.integer(4)?, async move {
            presence
                .hincrby(&*key, &*field, by)
                .await
                .map(integer_value)
        })
    }),
];

/// Returns an object with the fast-path functions.
#[napi]
pub fn commonest(env: &Env) -> napi::Result<Object<'_>> {
    let mut functions = Object::new(env)?;
    for (name, fast_path) in &FAST_PATHS {
        functions.set(name, create_function(env, fast_path)?)?;
    }
    Ok(functions)
}
