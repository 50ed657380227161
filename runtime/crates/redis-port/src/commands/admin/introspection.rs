//! `COMMAND`: introspection of the command table, used by clients and `redis-cli`.

use crate::commands::arguments::Lowercase;

use crate::commands::find;
use crate::commands::prelude::*;
use crate::connection::session::Session;
use crate::protocol::replies::{ReplyWriter, SimpleString, ToResp};

#[rustfmt::skip]
pub(in crate::commands) const COMMANDS: &[CommandSpec] = &[
    unlocked("command", -1, &[CONNECTION], command).with(&[WHILE_LOADING, NO_SCRIPT])
        .subcommands("count list info getkeys", ""),
];

fn command(session: &mut Session, args: Args<'_>) -> RespResult {
    let (out, all) = (&mut session.out, crate::commands::all().iter());
    let Some((subcommand, rest)) = args.split_first() else {
        return out.array(all.len()).put_all(all);
    };
    match (Lowercase::new(subcommand).as_str(), rest) {
        ("count", []) => out.put(all.len()),
        ("list", []) => out
            .array(all.len())
            .put_all(all.map(|command| command.name)),
        ("info", []) => out.array(all.len()).put_all(all),
        ("info", names) => out
            .array(names.len())
            .put_all(names.iter().map(|name| find(name))),
        ("getkeys", [name, args @ ..]) => {
            let command = find(name).ok_or("ERR Invalid command specified")?;
            if !command.accepts_arity(args) {
                return Err("ERR Invalid number of arguments specified for command".into());
            }
            let keys: Vec<&[u8]> = command.key_indexes(args).map(|index| args[index]).collect();
            if keys.is_empty() {
                return Err("ERR The command has no key arguments".into());
            }
            out.put(keys)
        }
        // redis-cli sends this when it starts, and then falls back to its built-in help.
        ("docs", _) => Err(unknown_subcommand(subcommand).into_probe()),
        _ => Err(unknown_subcommand(subcommand)),
    }
}

fn unknown_subcommand(name: &[u8]) -> ErrorReply {
    ErrorReply::unknown_subcommand("COMMAND", name, "COUNT, LIST, INFO and GETKEYS")
}

impl ToResp for &CommandSpec {
    fn write(self, out: &mut ReplyWriter) -> RespResult {
        let categories = self.categories();
        let is_write = matches!(self.handler, Handler::Write(_)) && !self.is_read_only();
        let flags = [
            ("readonly", self.is_read_only() && self.takes_lock()),
            ("write", is_write || (self.is_atomic)(&[])),
            ("atomic", (self.is_atomic)(&[])),
            ("loading", self.has(WHILE_LOADING)),
            ("no_auth", self.has(BEFORE_AUTH)),
        ];
        let flags: Vec<SimpleString> = flags
            .into_iter()
            .filter(|(_, is_set)| *is_set)
            .map(|(flag, _)| SimpleString(flag))
            .collect();

        out.array(10)
            .put_flat([(self.name, i64::from(self.arity))])?;
        out.set(flags.len()).put_all(flags)?;
        out.put_all(self.keys.fixed.map(i64::from))?;
        out.set(categories.names().count())
            .put_all(categories.names().map(SimpleString))?;
        // Tips, key specifications and subcommands.
        out.set(0).set(0).set(0);
        Ok(())
    }
}
