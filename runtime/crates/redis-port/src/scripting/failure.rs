//! Script errors: what `pcall` returns for them, and what the client receives.

use mlua::{Error, Lua, Result, Value};

use super::limits::{self, LimitExceeded, MAX_MEMORY_BYTES, MAX_RESULTS, TimedOut, check_deadline};
use crate::protocol::error::ErrorReply;

/// The chunk name of every script, as in Redis.
pub(super) const CHUNK_NAME: &str = "@user_script";

/// Lua's message for a failed allocation.
const OUT_OF_MEMORY: &str = "not enough memory";

/// The end of Lua's message if `unpack` gets too long a list.
const TOO_MANY_RESULTS: &str = "too many results to unpack";

/// The number of stack frames that are searched for the script's line.
const MAX_FRAMES: usize = 16;

/// The error reply of a command, which `redis.call` raises.
#[derive(Debug, thiserror::Error)]
#[error("{}", .0.0)]
pub(super) struct CommandFailed(pub(super) ErrorReply);

/// Why a script did not finish.
#[derive(Debug)]
pub(super) enum Failure {
    TimedOut,
    OutOfMemory,
    /// Another limit that Redis does not have. It has no error code.
    Limit(String),
    /// The error reply of a command, or a table with the field `err`. It has an error code.
    Reply(String),
    /// Any other error. It has no error code.
    Message(String),
}

impl Failure {
    /// Classifies a value that was raised as an error. It calls no metamethod.
    pub(super) fn from_value(lua: &Lua, value: Value) -> Self {
        let text = |value| {
            let text = lua.coerce_string(value).ok().flatten();
            text.map(|text| text.to_string_lossy())
        };
        match value {
            Value::Error(error) => (*error).into(),
            Value::Table(table) => {
                let message = table.raw_get("err").ok().and_then(text);
                Self::Reply(message.unwrap_or_else(|| "ERR unknown error".to_owned()))
            }
            Value::Boolean(flag) => Self::Message(flag.to_string()),
            other => {
                let type_name = other.type_name();
                match text(other) {
                    Some(message) if message == OUT_OF_MEMORY => Self::OutOfMemory,
                    Some(message) if message.ends_with(TOO_MANY_RESULTS) => Self::Limit(format!(
                        "{TOO_MANY_RESULTS}: a function takes fewer than {MAX_RESULTS} values; \
                         pass them in batches"
                    )),
                    Some(message) => Self::Message(without_sandbox_line(&message).to_owned()),
                    None => Self::Message(type_name.to_owned()),
                }
            }
        }
    }

    /// The error reply. `timeout` is the value of `resp.script_timeout`.
    pub(super) fn into_reply(self, timeout: std::time::Duration) -> ErrorReply {
        match self {
            Self::TimedOut => ErrorReply::limit(format!(
                "ERR the script was stopped after {}, the limit of `resp.script_timeout`. \
                 Do less in one script, or raise the limit",
                humantime::format_duration(timeout)
            )),
            Self::OutOfMemory => ErrorReply::limit(format!(
                "ERR the script was stopped at the limit of {} MiB of Lua memory. \
                 Process less data in one script",
                MAX_MEMORY_BYTES >> 20
            )),
            Self::Limit(message) => ErrorReply::limit(format!("ERR {message}")),
            Self::Reply(message) => message.into(),
            Self::Message(message) => format!("ERR {message}").into(),
        }
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let mut cause = &error;
        while let Error::CallbackError { cause: inner, .. } = cause {
            cause = inner;
        }
        if cause.downcast_ref::<TimedOut>().is_some() {
            return if limits::is_stopped_for_memory() {
                Self::OutOfMemory
            } else {
                Self::TimedOut
            };
        }
        if let Some(limit) = cause.downcast_ref::<LimitExceeded>() {
            return Self::Limit(limit.to_string());
        }
        if let Some(failed) = cause.downcast_ref::<CommandFailed>() {
            return Self::Reply(failed.to_string());
        }
        match cause {
            Error::MemoryError(_) => Self::OutOfMemory,
            Error::RuntimeError(message) => Self::Message(message.clone()),
            Error::StackError => Self::Limit(format!(
                "a function takes and returns fewer than {MAX_RESULTS} values; pass them in batches"
            )),
            other => Self::Message(other.to_string()),
        }
    }
}

/// A standard function reports its caller's position, which may be a wrapper in `sandbox.lua`.
fn without_sandbox_line(message: &str) -> &str {
    let split = message
        .strip_prefix("sandbox:")
        .and_then(|rest| rest.split_once(": "));
    split.map_or(message, |(_, text)| text)
}

/// Converts an error that a script has caught into what it would catch in Redis. After the deadline
/// or a failed allocation it fails instead, so no error can be caught any more.
pub(super) fn caught(lua: &Lua, error: Value) -> Result<Value> {
    check_deadline()?;
    if error.as_string().is_some_and(|text| *text == OUT_OF_MEMORY) {
        return Err(limits::stop_for_memory());
    }
    let Value::Error(error) = error else {
        return Ok(error);
    };
    match Failure::from(*error) {
        Failure::TimedOut => Err(Error::external(TimedOut)),
        Failure::OutOfMemory => Err(limits::stop_for_memory()),
        Failure::Reply(message) => lua.create_table_from([("err", message)]).map(Value::Table),
        Failure::Limit(message) | Failure::Message(message) => lua.pack(message),
    }
}

/// The line of the script that is running, or that called the running library function.
pub(super) fn current_line(lua: &Lua) -> Option<usize> {
    (0..MAX_FRAMES).find_map(|level| {
        lua.inspect_stack(level, |frame| {
            let is_script = frame.source().source.as_deref() == Some(CHUNK_NAME);
            frame.current_line().filter(|_| is_script)
        })?
    })
}
