//! `AWARD`: idempotent leaderboard awards.
//!
//! It shares its records with the awards of Rust and Node.js. In primary mode it runs on the
//! primary, so that it continues from every acknowledged write to the leaderboard.

use crate::commands::prelude::*;
use crate::connection::session::Session;
use crate::store::{Error, parse_integer};

#[rustfmt::skip]
pub(in crate::commands) const COMMANDS: &[CommandSpec] = &[
    standalone("award", 5, Keys::FIRST, &[SORTEDSET], award).with(&[ON_PRIMARY]),
];

/// `key player match-id points`
fn award(session: &mut Session, args: Args<'_>) -> RespResult {
    let points = parse_integer(args[3])?;
    let names = [args[0], args[1], args[2]].map(|it| String::from_utf8(it.to_vec()));
    let [Ok(key), Ok(player), Ok(for_match)] = names else {
        return Err("ERR the arguments of AWARD must be valid UTF-8".into());
    };
    session.defer(async move |server, out| {
        match server.node.award(&key, &player, &for_match, points).await {
            // The node may have stopped after the commit. The client can ask another.
            Err(Error::Closed) => Err(Error::OutcomeUnknown.into()),
            total => out.put(total?),
        }
    });
    Ok(())
}
