//! The node as a running script sees it: the commands of `redis.call`.

use mlua::{Lua, MultiValue, Value};
use smallvec::SmallVec;

use super::convert::{format_double, reply_to_lua};
use super::limits::{check_deadline, stop};
use crate::commands::{self, prelude::*};
use crate::connection::session::Session;
use crate::protocol::error::excerpt;
use crate::protocol::parser::Argv;
use crate::protocol::replies::Kind;
use crate::store::Writer;

pub(super) struct Host<'a> {
    /// Its protocol is the script's while the script runs.
    pub(super) session: &'a mut Session,
    pub(super) store: Writer<'a>,
    pub(super) is_read_only: bool,
}

/// A command's name and arguments, copied out of the Lua heap.
#[derive(Default)]
struct CommandLine {
    bytes: SmallVec<u8, 256>,
    lengths: SmallVec<usize, 8>,
}

impl Host<'_> {
    /// Executes a command. The inner error is the command's, which `redis.pcall` returns.
    pub(super) fn call(&mut self, lua: &Lua, argv: &MultiValue) -> mlua::Result<RespResult<Value>> {
        check_deadline()?;
        let mark = self.session.out.mark();
        self.session.out.is_capturing = true;
        let executed = self.execute(argv);
        self.session.out.is_capturing = false;
        if let Err(refusal) = &executed {
            self.session.rollback.record(refusal);
        }
        let reply = if self.session.must_roll_back(self.store.reader()) {
            Err(stop())
        } else if let Some(error) = executed.err().or_else(|| self.error_reply()) {
            Ok(Err(error))
        } else {
            reply_to_lua(lua, &self.session.out).map(Ok)
        };
        self.session.out.truncate(mark);
        reply
    }

    /// Whether the script's caller has the permissions for a command.
    pub(super) fn may_call(&self, values: &MultiValue) -> RespResult<bool> {
        let mut line = CommandLine::default();
        line.extend(values, self.session.parse_limits().bytes)?;
        let words = line.words();
        let command = (words.first().and_then(|name| commands::find(name)))
            .ok_or("ERR Invalid command passed to redis.acl_check_cmd()")?;
        let args = &words[1..];
        Ok(self.session.permissions.is_none()
            || command.accepts_arity(args) && self.session.may_run(command, args))
    }

    /// The reply of the command that has just run, if it is an error.
    fn error_reply(&self) -> Option<ErrorReply> {
        let (kind, text) = self.session.out.captured().next()?;
        (kind == Kind::Error).then(|| String::from_utf8_lossy(text).into_owned().into())
    }

    /// Writes the command's reply to the session's output, unless scripts may not call it.
    fn execute(&mut self, values: &MultiValue) -> RespResult {
        let mut line = CommandLine::default();
        line.extend(values, self.session.parse_limits().bytes)?;
        let words = line.words();
        let (name, args) = words
            .split_first()
            .ok_or("ERR Please specify at least one argument for this redis lib call")?;
        let command = resolve(name, args)?;
        (self.session.check_permissions(command, args))
            .map_err(|reason| format!("ERR ACL failure in script: {reason}"))?;
        let is_write = matches!(command.handler, Handler::Write(_)) && !command.is_read_only();
        if is_write && self.is_read_only {
            return Err("ERR Write commands are not allowed from read-only scripts.".into());
        }
        self.session.run(command, args, &mut self.store);
        // As in Redis, a script that has executed a write command finishes at the memory limit.
        if is_write
            && command.uses_database()
            && !self.error_reply().is_some_and(|it| it.is_out_of_memory())
        {
            self.store.ignore_memory_limit(true);
        }
        // The deferred part has not started. Left in place, it would send a reply of its own.
        if self.session.deferred.take().is_some() {
            let name = command.name;
            return Err(
                format!("ERR this '{name}' would have to wait, which a script cannot do").into(),
            );
        }
        Ok(())
    }
}

fn resolve(name: &[u8], args: Args<'_>) -> RespResult<&'static CommandSpec> {
    let command = commands::find(name).ok_or_else(|| unknown_command(name))?;
    if !command.accepts_arity(args) {
        return Err("ERR Wrong number of args calling Redis command from script".into());
    }
    let command = commands::in_transaction(command);
    if command.has(NO_SCRIPT) || matches!(command.handler, Handler::Standalone(_)) {
        let name = command.name;
        return Err(format!("ERR This Redis command is not allowed from script: '{name}'").into());
    }
    Ok(command)
}

fn unknown_command(name: &[u8]) -> ErrorReply {
    let advice = commands::advice_for(name).map_or(String::new(), |advice| format!(": {advice}"));
    let name = excerpt(name);
    format!("ERR Unknown Redis command called from script: '{name}'{advice}").into()
}

impl CommandLine {
    fn extend(&mut self, values: &MultiValue, max_bytes: usize) -> RespResult {
        for value in values {
            match value {
                Value::String(text) => self.push(&text.as_bytes()),
                Value::Integer(number) => self.push(itoa::Buffer::new().format(*number).as_bytes()),
                Value::Number(number) => self.push(format_double(*number).as_bytes()),
                _ => {
                    return Err(
                        "ERR Lua redis lib command arguments must be strings or integers".into(),
                    );
                }
            }
            if self.bytes.len() > max_bytes {
                return Err(ErrorReply::limit(format!(
                    "ERR a command is limited to {max_bytes} bytes; send less at a time"
                )));
            }
        }
        Ok(())
    }

    fn push(&mut self, word: &[u8]) {
        self.bytes.extend_from_slice_copy(word);
        self.lengths.push(word.len());
    }

    fn words(&self) -> Argv<'_> {
        let mut rest = &self.bytes[..];
        let words = self.lengths.iter();
        words.map_while(|len| rest.split_off(..*len)).collect()
    }
}
