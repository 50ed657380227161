//! Lua scripting: `EVAL`, `EVALSHA` and `SCRIPT`.
//!
//! A script runs on the primary while the state lock is held, so it is atomic, and it must be
//! stopped, and rolled back, if it runs too long. Each thread has one Lua state. Scripts share it, but can change
//! nothing in it that another script sees.
//!
//! - `store`: the replicated script bodies; `shebang`: a script's flags
//! - `interpreter`: the Lua state and its compiled scripts; `sandbox.lua`: the globals
//! - `library/`: the libraries that are written in Rust
//! - `host`: `redis.call`; `current`: access to the host from Lua callbacks
//! - `convert`: conversion between replies and Lua values; `failure`: errors
//! - `limits`: the timeout and the memory limit

mod convert;
mod current;
mod failure;
mod host;
mod interpreter;
mod library;
mod limits;
mod shebang;
mod store;

use std::cell::Cell;

use self::failure::{CHUNK_NAME, Failure};
use self::host::Host;
use self::interpreter::{Interpreter, Script};
use self::shebang::Declared;
use self::store::{Digest, StoredBy};
use super::commands::prelude::*;
use crate::connection::session::Session;
use crate::execution::rollback::Scope;
use crate::protocol::error::Cause;
use crate::protocol::replies::Protocol;
use crate::store::{Writer, parse_integer};

#[rustfmt::skip]
pub(crate) const COMMANDS: &[CommandSpec] = &[
    evaluating("eval", |session, store, args| run_body(session, store, args, Access::ReadWrite)),
    evaluating("eval_ro", |session, store, args| run_body(session, store, args, Access::ReadOnly))
        .resource(Resource::ReadKeys),
    evaluating("evalsha", |session, store, args| run_stored(session, store, args, Access::ReadWrite)),
    evaluating("evalsha_ro", |session, store, args| run_stored(session, store, args, Access::ReadOnly))
        .resource(Resource::ReadKeys),
    CommandSpec::new("script", -2, Keys::NONE, &[SCRIPTING], Handler::Script(script))
        .subcommands("load exists flush kill", "")
        .with(&[PRIMARY_ONLY, NO_SCRIPT])
        .when_queued(|_, args| check_subcommand("script", args, &[("exists", 1), ("load", 1)])),
];

const fn evaluating(name: &'static str, handler: ScriptHandler) -> CommandSpec {
    CommandSpec::new(
        name,
        -3,
        Keys::counted(2),
        &[SCRIPTING],
        Handler::Script(handler),
    )
    .with(&[PRIMARY_ONLY, NO_SCRIPT])
}

/// Clients recognise this error, and then send the script's body.
const UNKNOWN_SCRIPT: &str = "NOSCRIPT No matching script. Please use EVAL.";

/// The length at which the message of an uncaught error is cut.
const MAX_ERROR_BYTES: usize = 4096;

/// The scripts of a transaction together get this many times the timeout of one. They all run under
/// one acquisition of the state lock.
const TIMEOUTS_PER_TRANSACTION: u32 = 10;

thread_local! {
    /// Empty while a script runs, so a panic discards the state.
    static INTERPRETER: Cell<Option<Box<Interpreter>>> = const { Cell::new(None) };
}

/// Whether a command allows its script to write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Access {
    ReadWrite,
    ReadOnly,
}

/// A request to run a script.
struct Invocation<'a> {
    digest: Digest,
    access: Access,
    keys: Args<'a>,
    args: Args<'a>,
}

fn run_body(
    session: &mut Session,
    store: &mut Writer<'_>,
    args: Args<'_>,
    access: Access,
) -> RespResult {
    let body = args[0];
    check_length(session, body)?;
    let digest = Digest::of(body);
    let invocation = Invocation::parse(digest, access, &args[1..])?;
    with_interpreter(session, |session, interpreter| {
        compile(session, interpreter, digest, body)?;
        // At `max_memory_bytes` a large script cannot be stored, but it may be one that frees memory.
        // `EVALSHA` then reports that it is missing.
        let _ = store::insert(store, (digest, body), StoredBy::Eval, &mut session.rng);
        invocation.run(session, interpreter, store)
    })
}

fn run_stored(
    session: &mut Session,
    store: &mut Writer<'_>,
    args: Args<'_>,
    access: Access,
) -> RespResult {
    let Some(digest) = Digest::parse(args[0]) else {
        return no_script(session);
    };
    let invocation = Invocation::parse(digest, access, &args[1..])?;
    if !store::contains(store.reader(), digest)? {
        return no_script(session);
    }
    with_interpreter(session, |session, interpreter| {
        if interpreter.script(digest).is_none() {
            let Some(body) = store::body(store.reader(), digest)? else {
                return no_script(session);
            };
            compile(session, interpreter, digest, &body)?;
        }
        invocation.run(session, interpreter, store)
    })
}

/// This error is routine, so it is neither logged nor counted as a refusal.
#[allow(clippy::unnecessary_wraps)] // it ends a command
fn no_script(session: &mut Session) -> RespResult {
    session.out.error(&UNKNOWN_SCRIPT.into());
    Ok(())
}

fn script(session: &mut Session, store: &mut Writer<'_>, args: Args<'_>) -> RespResult {
    match (&args[0].to_ascii_lowercase()[..], &args[1..]) {
        (b"load", [body]) => {
            check_length(session, body)?;
            let digest = Digest::of(body);
            with_interpreter(session, |session, interpreter| {
                compile(session, interpreter, digest, body)
            })?;
            store::insert(store, (digest, body), StoredBy::Load, &mut session.rng)?;
            session.out.put(digest.as_bytes())
        }
        (b"exists", digests @ [_, ..]) => {
            let exists = |text: &&[u8]| {
                Digest::parse(text)
                    .map_or(Ok(false), |digest| store::contains(store.reader(), digest))
            };
            let found: RespResult<Vec<bool>> = digests.iter().map(exists).collect();
            session.out.put(found?)
        }
        (b"flush", modes) => {
            let is_mode = |mode: &&[u8]| {
                mode.eq_ignore_ascii_case(b"sync") || mode.eq_ignore_ascii_case(b"async")
            };
            if modes.len() > 1 || !modes.iter().all(is_mode) {
                return Err("ERR SCRIPT FLUSH only support SYNC|ASYNC option".into());
            }
            store::clear(store)?;
            session.out.put(())
        }
        // This command holds the state lock, so any script has ended or timed out.
        (b"kill", []) => Err("NOTBUSY No scripts in execution right now.".into()),
        _ => Err(ErrorReply::unknown_subcommand(
            "SCRIPT",
            args[0],
            "LOAD, EXISTS, FLUSH and KILL",
        )),
    }
}

/// A script is stored as a value.
fn check_length(session: &Session, body: &[u8]) -> RespResult {
    Ok(session.server.settings.limits.check_value(body)?)
}

/// Calls `work` with this thread's interpreter, and with the script timeout running.
fn with_interpreter(
    session: &mut Session,
    work: impl FnOnce(&mut Session, &mut Interpreter) -> RespResult,
) -> RespResult {
    let mut interpreter = match INTERPRETER.take() {
        Some(interpreter) => interpreter,
        None => Interpreter::new()
            .map(Box::new)
            .map_err(|error| format!("ERR Lua could not be started: {error}"))?,
    };
    let timeout = session.server.settings.script_timeout;
    let spent = session.transaction_started_at.map(|at| at.elapsed());
    let left = (timeout * TIMEOUTS_PER_TRANSACTION).saturating_sub(spent.unwrap_or_default());
    limits::start_timeout(timeout.min(left));
    let result = work(session, &mut interpreter);
    if result.is_err() {
        interpreter.restart_collector();
    }
    if interpreter.shrink() {
        INTERPRETER.set(Some(interpreter));
    }
    result
}

/// Compiles a script, unless this thread has already done so.
fn compile(
    session: &Session,
    interpreter: &mut Interpreter,
    digest: Digest,
    body: &[u8],
) -> RespResult {
    if interpreter.script(digest).is_some() {
        return Ok(());
    }
    let (declared, code) = shebang::split(body)?;
    let Err(failure) = interpreter.compile(digest, declared, code) else {
        return Ok(());
    };
    Err(match failure {
        Failure::Message(reason) => {
            format!("ERR Error compiling script (new function): {reason}").into()
        }
        Failure::TimedOut | Failure::OutOfMemory | Failure::Limit(_) | Failure::Reply(_) => {
            failure.into_reply(session.server.settings.script_timeout)
        }
    })
}

impl<'a> Invocation<'a> {
    /// Parses `numkeys key.. arg..`.
    fn parse(digest: Digest, access: Access, rest: Args<'a>) -> RespResult<Self> {
        let key_count = usize::try_from(parse_integer(rest[0])?)
            .map_err(|_| "ERR Number of keys can't be negative")?;
        let (keys, args) = rest[1..]
            .split_at_checked(key_count)
            .ok_or("ERR Number of keys can't be greater than number of args")?;
        Ok(Self {
            digest,
            access,
            keys,
            args,
        })
    }

    /// Runs the script, which has been compiled, and writes its reply.
    fn run(
        &self,
        session: &mut Session,
        interpreter: &Interpreter,
        store: &mut Writer<'_>,
    ) -> RespResult {
        let script = interpreter.script(self.digest).ok_or(UNKNOWN_SCRIPT)?;
        let is_read_only = match (script.declared, self.access) {
            (Declared::Writes | Declared::AllowsOom, Access::ReadOnly) => {
                return Err(
                    "ERR Can not execute a script with write flag using *_ro command.".into(),
                );
            }
            (Declared::NoWrites, _) | (Declared::Nothing, Access::ReadOnly) => true,
            (Declared::Writes | Declared::AllowsOom | Declared::Nothing, Access::ReadWrite) => {
                false
            }
        };
        if script.declared == Declared::Writes {
            store.check_memory()?;
        }
        let outcome = session.run_staged(Scope::Script, store, |session, store| {
            let ignored = store.ignore_memory_limit(true);
            store.ignore_memory_limit(ignored || script.declared == Declared::AllowsOom);
            let result = self.execute(session, interpreter, script, is_read_only, store);
            store.ignore_memory_limit(ignored);
            if let Err(error) = &result {
                session.rollback.record(error);
            }
            result
        });
        outcome.map_err(|cause| {
            let cause = cause.0.trim_end_matches('.');
            ErrorReply::limit(format!("{cause}. The script's writes were rolled back."))
        })?
    }

    fn execute(
        &self,
        session: &mut Session,
        interpreter: &Interpreter,
        script: &Script,
        is_read_only: bool,
        store: &mut Writer<'_>,
    ) -> RespResult {
        // `SELECT` and `redis.setresp` apply only to the script.
        let database = session.database;
        let is_select_refused = session.is_select_refused;
        let client_protocol = std::mem::replace(&mut session.out.protocol, Protocol::Resp2);
        let mut host = Host {
            session,
            store: store.reborrow(),
            is_read_only,
        };
        let result = current::lend(&mut host, || interpreter.run(script, self.keys, self.args));
        let script_protocol = std::mem::replace(&mut session.out.protocol, client_protocol);
        session.database = database;
        session.is_select_refused = is_select_refused;

        let written = result.and_then(|value| {
            convert::lua_to_reply(&value, script_protocol, &mut session.out).map_err(Failure::from)
        });
        written.map_err(|failure| {
            let mut reply = failure.into_reply(session.server.settings.script_timeout);
            let message = reply.0.to_mut();
            message.truncate(message.floor_char_boundary(MAX_ERROR_BYTES));
            if let Some(line) = interpreter.take_error_line() {
                let digest = String::from_utf8_lossy(self.digest.as_bytes());
                if reply.1 == Cause::Limit && !message.ends_with('.') {
                    message.push('.');
                }
                *message = format!("{message} script: {digest}, on {CHUNK_NAME}:{line}.");
            }
            reply
        })
    }
}
