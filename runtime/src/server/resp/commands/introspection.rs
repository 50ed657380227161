//! `COMMAND`: introspection of the command table, used by clients and `redis-cli`.

use super::arguments::Lower;
use super::table::COMMANDS;
use super::{Command, Keys, Run, Traits, find};
use crate::server::resp::context::Args;
use crate::server::resp::error::{Outcome, Refusal};
use crate::server::resp::replies::{Replies, Reply, Status};
use crate::server::resp::session::Session;

pub(super) fn command(session: &mut Session, args: Args<'_>) -> Outcome {
    let (out, all) = (&mut session.out, COMMANDS.iter());
    let Some((what, rest)) = args.split_first() else { return out.array(all.len()).each(all) };
    match (Lower::of(what).as_str(), rest) {
        ("count", []) => out.put(all.len()),
        ("list", []) => out.array(all.len()).each(all.map(|command| command.name)),
        ("info", []) => out.array(all.len()).each(all),
        ("info", names) => out.array(names.len()).each(names.iter().map(|name| find(name))),
        // redis-cli then falls back to its built-in help.
        _ => Err(Refusal::subcommand("COMMAND", what, "COUNT, LIST and INFO")),
    }
}

impl Reply for &Command {
    fn write(self, out: &mut Replies) -> Outcome {
        let flags = [
            ("readonly", matches!(self.run, Run::Read(_))),
            ("write", matches!(self.run, Run::Write(_)) || self.is_homed(&[])),
            ("homed", self.is_homed(&[])),
            ("loading", self.is(Traits::WHILE_LOADING)),
            ("no_auth", self.is(Traits::BEFORE_AUTH)),
        ];
        let flags: Vec<Status> = flags.into_iter().filter(|(_, is)| *is).map(|(flag, _)| Status(flag)).collect();
        let Keys(keys) = self.keys;
        out.array(10).flat([(self.name, i64::from(self.arity))])?;
        out.set(flags.len()).each(flags)?;
        out.each(keys.map(i64::from))?;
        // ACL categories, tips, key specifications and subcommands.
        out.set(0).set(0).set(0).set(0);
        Ok(())
    }
}
