//! `MATCH`: matchmaking for players' backends and for dedicated servers.
//!
//! The client's own node executes it in both modes. Nothing belongs to the connection, so pools of
//! connections and load balancers work.

use std::sync::Arc;

use serde_json::Value;

use crate::commands::admin::wait::while_blocked;
use crate::commands::arguments::Lowercase;
use crate::commands::prelude::*;
use crate::connection::session::Session;
use crate::protocol::error::excerpt;

#[rustfmt::skip]
pub(in crate::commands) const COMMANDS: &[CommandSpec] = &[
    standalone("match", -2, Keys::NONE, &[WRITE, BLOCKING], execute)
        .subcommands("queue status accept cancel stats result offer extend start reject remove end", "")
        .with(&[ANY_DATABASE])
        .resource(Resource::Name(1))
        .in_console(refuse_offer)
        .secret_after(3),
];

/// Each subcommand with its arguments. One in brackets is optional.
const SUBCOMMANDS: [(&str, &str); 12] = [
    ("queue", "kind ticket-id pool-json ticket-json"),
    ("status", "kind player"),
    ("accept", "kind player"),
    ("cancel", "kind player"),
    ("stats", "kind pool"),
    ("result", "kind match-id"),
    ("offer", "kind server-json timeout"),
    ("extend", "kind assignment-id"),
    ("start", "kind assignment-id [reservations-json]"),
    ("reject", "kind assignment-id reason"),
    ("remove", "kind match-id player"),
    ("end", "kind match-id [result-json]"),
];

fn execute(session: &mut Session, args: Args<'_>) -> RespResult {
    let usage = |(name, syntax): (&str, &str)| format!("MATCH {} {syntax}", name.to_uppercase());
    let name = Lowercase::new(args[0]);
    if name.as_str() == "help" {
        let lines = SUBCOMMANDS.map(usage);
        return session
            .out
            .put(lines.iter().map(String::as_bytes).collect::<Vec<_>>());
    }
    let Some((name, syntax)) = SUBCOMMANDS.into_iter().find(|it| it.0 == name.as_str()) else {
        return Err(format!(
            "ERR unknown subcommand '{}'. Try MATCH HELP.",
            excerpt(args[0])
        )
        .into());
    };
    let most = syntax.split(' ').count();
    if !(most - syntax.matches('[').count()..=most).contains(&(args.len() - 1)) {
        let usage = usage((name, syntax));
        return Err(
            format!("ERR wrong number of arguments for 'match|{name}' command: {usage}").into(),
        );
    }
    let args: Result<Vec<_>, _> = args[1..]
        .iter()
        .map(|it| String::from_utf8(it.to_vec()))
        .collect();
    let args = args.or(Err("ERR the arguments of MATCH must be valid UTF-8"))?;
    let client = Arc::clone(&session.client);
    session.defer(async move |server, out| {
        let executing = server.node.matchmaking(&args[0], name, &args[1..]);
        // These have no time limit, so they must end with their connection.
        let reply = if matches!(name, "offer" | "start" | "reject") {
            while_blocked(&client, executing).await
        } else {
            executing.await
        };
        match reply? {
            Value::Bool(flag) => out.put(flag),
            json => out.put(json.as_str().map(str::as_bytes)),
        }
    });
    Ok(())
}

fn refuse_offer(args: Args<'_>) -> Option<&'static str> {
    args.first()?
        .eq_ignore_ascii_case(b"offer")
        .then_some("OFFER would take players out of the queue; use the Redis port")
}
