//! `KICK`: ends a player's sessions in a roster.
//!
//! It runs on the client's own node in both modes, because a kick needs no leader.

use crate::commands::prelude::*;
use crate::connection::session::Session;

#[rustfmt::skip]
pub(in crate::commands) const COMMANDS: &[CommandSpec] = &[
    standalone("kick", -3, Keys::NONE, &[WRITE], kick).with(&[ANY_DATABASE]).resource(Resource::Name(0)),
];

/// `roster player [reason]`
fn kick(session: &mut Session, args: Args<'_>) -> RespResult {
    let (roster, player, reason) = match args[..] {
        [roster, player] => (roster, player, &[][..]),
        [roster, player, reason] => (roster, player, reason),
        _ => return Err("ERR KICK takes one reason; put quotation marks around it".into()),
    };
    let limits = &session.server.settings.limits;
    limits.check_key(roster)?;
    limits.check_value(player)?;
    let texts = [roster, player, reason].map(|it| String::from_utf8(it.to_vec()));
    let [Ok(roster), Ok(player), Ok(reason)] = texts else {
        return Err("ERR the arguments of KICK must be valid UTF-8".into());
    };
    session.defer(async move |server, out| {
        out.put(server.node.kick(&roster, &player, &reason).await?)
    });
    Ok(())
}
