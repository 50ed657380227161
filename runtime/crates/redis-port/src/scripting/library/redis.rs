//! The library `redis`.

use mlua::{Error, Lua, LuaString, MultiValue, Result, Table, Value};

use super::super::failure::CommandFailed;
use super::super::store::Digest;
use super::super::{current, limits};
use super::Library;
use crate::REDIS_VERSION;
use crate::protocol::replies::Protocol;

/// The length at which a log message is cut.
const MAX_LOG_BYTES: usize = 1024;

const CONSTANTS: [(&str, u8); 9] = [
    ("LOG_DEBUG", 0),
    ("LOG_VERBOSE", 1),
    ("LOG_NOTICE", 2),
    ("LOG_WARNING", 3),
    ("REPL_NONE", 0),
    ("REPL_AOF", 1),
    ("REPL_SLAVE", 2),
    ("REPL_REPLICA", 2),
    ("REPL_ALL", 3),
];

pub(super) fn library(lua: &Lua) -> Result<Table> {
    let table = Library::new(lua)?
        .function("call", |lua, argv: MultiValue| {
            current::with(|host| host.call(lua, &argv))?
                .map_err(|error| Error::external(CommandFailed(error)))
        })?
        .function("pcall", |lua, argv: MultiValue| {
            current::with(|host| host.call(lua, &argv))?
                .or_else(|error| error_table(lua, error.0.as_bytes()))
        })?
        .function("error_reply", error_reply)?
        .function("status_reply", status_reply)?
        .function("sha1hex", sha1hex)?
        .function("log", log)?
        .function("setresp", |_, version| setresp(version))?
        .function("set_repl", |_, flags| set_repl(flags))?
        .function("acl_check_cmd", |_, argv: MultiValue| {
            current::with(|host| Ok(host.may_call(&argv)))?
                .map_err(|error| Error::external(CommandFailed(error)))
        })?
        .function("replicate_commands", |_, ()| Ok(true))?
        // What they do in Redis outside its debugger.
        .function("breakpoint", |_, ()| Ok(false))?
        .function("debug", |_, ()| Ok(()))?
        .table;
    for (name, value) in CONSTANTS {
        table.raw_set(name, value)?;
    }
    let parts = REDIS_VERSION.split('.').flat_map(str::parse::<u32>);
    table.raw_set("REDIS_VERSION", REDIS_VERSION)?;
    table.raw_set("REDIS_VERSION_NUM", parts.fold(0, |all, it| all << 8 | it))?;
    Ok(table)
}

fn error_table(lua: &Lua, message: &[u8]) -> Result<Value> {
    lua.create_table_from([("err", LuaString::wrap(message))])
        .map(Value::Table)
}

/// The first word of the message is its error code. A single word gets the code `ERR`.
fn error_reply(lua: &Lua, args: MultiValue) -> Result<Value> {
    let [Value::String(message)] = &args.into_vec()[..] else {
        return error_table(lua, b"ERR wrong number or type of arguments");
    };
    let message = message.as_bytes();
    let message = message.strip_prefix(b"-").unwrap_or(&message);
    if message.contains(&b' ') {
        error_table(lua, message)
    } else {
        error_table(lua, &[b"ERR ", message].concat())
    }
}

fn status_reply(lua: &Lua, args: MultiValue) -> Result<Value> {
    let [Value::String(status)] = &args.into_vec()[..] else {
        return error_table(lua, b"ERR wrong number or type of arguments");
    };
    lua.create_table_from([("ok", status)]).map(Value::Table)
}

fn sha1hex(lua: &Lua, args: MultiValue) -> Result<LuaString> {
    let Ok([text]) = <[Value; 1]>::try_from(args.into_vec()) else {
        return Err(Error::runtime("wrong number of arguments"));
    };
    limits::check_deadline()?;
    let digest = match lua.coerce_string(text)? {
        Some(text) => Digest::of(&text.as_bytes()),
        None => Digest::of(b""),
    };
    lua.create_string(digest.as_bytes())
}

fn log(lua: &Lua, (level, words): (Value, MultiValue)) -> Result<()> {
    if words.is_empty() {
        return Err(Error::runtime(
            "redis.log() requires two arguments or more.",
        ));
    }
    let level = lua
        .coerce_number(level)?
        .ok_or_else(|| Error::runtime("First argument must be a number"))?;
    let mut line = Vec::new();
    for word in words {
        if let Some(word) = lua.coerce_string(word)? {
            let room = MAX_LOG_BYTES.saturating_sub(line.len());
            line.extend(word.as_bytes().iter().chain(b" ").take(room));
        }
    }
    let line = String::from_utf8_lossy(line.trim_ascii_end()).replace(char::is_control, " ");
    let node = current::with(|host| Ok(host.session.server.node.me().node))?;
    match level as i64 {
        0 | 1 => tracing::debug!(%node, "a Lua script logged: {line}"),
        2 => tracing::info!(%node, "a Lua script logged: {line}"),
        3 => tracing::warn!(%node, "a Lua script logged: {line}"),
        _ => return Err(Error::runtime("Invalid debug level.")),
    }
    Ok(())
}

fn setresp(version: Option<i64>) -> Result<()> {
    let protocol = match version {
        Some(2) => Protocol::Resp2,
        Some(3) => Protocol::Resp3,
        Some(_) => return Err(Error::runtime("RESP version must be 2 or 3.")),
        None => return Err(Error::runtime("redis.setresp() requires one argument.")),
    };
    current::with(|host| {
        host.session.out.protocol = protocol;
        Ok(())
    })
}

/// It has no effect: a node whose writes did not replicate would differ from the others for good.
fn set_repl(flags: Option<i64>) -> Result<()> {
    match flags {
        Some(0..=3) => Ok(()),
        Some(_) => Err(Error::runtime(
            "Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.",
        )),
        None => Err(Error::runtime("redis.set_repl() requires one argument.")),
    }
}
