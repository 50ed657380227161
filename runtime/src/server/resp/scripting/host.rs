//! The node as a running script sees it: the commands of `redis.call`.

use headcount_cluster::WallMs;
use headcount_presence::core::State;
use mlua::{Lua, MultiValue, Value};
use smallvec::SmallVec;

use super::convert::{format_double, reply_to_lua};
use super::limits::{check_deadline, stop};
use crate::server::resp::commands::{self, CommandFlags, CommandHandler, CommandSpec};
use crate::server::resp::context::Args;
use crate::server::resp::error::{ErrorReply, RespResult, excerpt};
use crate::server::resp::parser::Argv;
use crate::server::resp::session::Session;

/// The commands that change no data and take no lock, and that a script may call.
const ALLOWED_UNLOCKED: [&str; 4] = ["echo", "ping", "select", "time"];

pub(super) struct Host<'a> {
    /// Its protocol is the script's while the script runs.
    pub(super) session: &'a mut Session,
    state: &'a mut State,
    /// Keys do not expire while a script runs.
    now: WallMs,
    is_read_only: bool,
}

/// A command's name and arguments, copied out of the Lua heap.
#[derive(Default)]
struct CommandLine {
    bytes: SmallVec<[u8; 256]>,
    lengths: SmallVec<[usize; 8]>,
}

impl<'a> Host<'a> {
    pub(super) fn new(
        session: &'a mut Session,
        state: &'a mut State,
        now: WallMs,
        is_read_only: bool,
    ) -> Self {
        Self {
            session,
            state,
            now,
            is_read_only,
        }
    }

    /// Executes a command. The inner error is the command's, which `redis.pcall` returns.
    pub(super) fn call(&mut self, lua: &Lua, argv: &MultiValue) -> mlua::Result<RespResult<Value>> {
        check_deadline()?;
        let mark = self.session.out.mark();
        let executed = self.execute(argv);
        if let Err(refusal) = &executed {
            self.session.rollback.record(refusal);
        }
        if self.session.must_roll_back(self.state) {
            return Err(stop());
        }
        if let Err(refusal) = executed {
            return Ok(Err(refusal));
        }
        let output = &mut self.session.out.output.tail;
        let reply = match &output[mark..] {
            [b'-', error @ .., _, _] => Ok(Err(String::from_utf8_lossy(error).into_owned().into())),
            reply => reply_to_lua(lua, reply).map(Ok),
        };
        output.truncate(mark);
        reply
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
        let is_write = matches!(command.handler, CommandHandler::Write(_))
            && !command.is_read_only()
            && !command.name.starts_with("wait");
        if is_write && self.is_read_only {
            return Err("ERR Write commands are not allowed from read-only scripts.".into());
        }
        let mark = self.session.out.mark();
        self.session.run(command, args, self.state, self.now);
        // As in Redis, a script that has executed a write command finishes at the memory limit.
        if is_write
            && command.uses_database()
            && !self.session.out.output.tail[mark..].starts_with(b"-OOM ")
        {
            self.state.replica.ignore_memory_limit(true);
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
    let command = command.in_transaction();
    let is_allowed = match command.handler {
        CommandHandler::Read(_) | CommandHandler::Write(_) => {
            !command.has_flag(CommandFlags::CONNECTION) && command.name != "config"
        }
        CommandHandler::Unlocked(_) => ALLOWED_UNLOCKED.contains(&command.name),
        CommandHandler::Script(_) | CommandHandler::Standalone(_) => false,
    };
    if !is_allowed {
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
        self.bytes.extend_from_slice(word);
        self.lengths.push(word.len());
    }

    fn words(&self) -> Argv<'_> {
        let mut rest = &self.bytes[..];
        let words = self.lengths.iter();
        words.map_while(|len| rest.split_off(..*len)).collect()
    }
}
