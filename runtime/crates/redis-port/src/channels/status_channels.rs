//! Status channels, on which a subscriber receives a player's matchmaking status and its changes.
//!
//! `presence_channels` delivers them.

use futures::stream::BoxStream;

use crate::ServerState;
use crate::acl::Permissions;
use crate::commands;
use crate::execution::context::Args;
use crate::protocol::error::RespResult;
use crate::store::reserved_keys::STATUS_CHANNEL_PREFIX;

/// Opens the stream of a status channel. Its first item is the current status.
pub(crate) fn open(server: &ServerState, channel: &[u8]) -> RespResult<BoxStream<'static, String>> {
    let (kind, player) = parse(channel)?;
    Ok(server.node.follow(&kind, player)?)
}

/// A status has the player's join token, so a channel also needs the permission to read it.
pub(crate) fn check_permissions(permissions: &Permissions, channels: Args<'_>) -> RespResult {
    for channel in channels {
        if channel.starts_with(STATUS_CHANNEL_PREFIX) {
            let (kind, player) = parse(channel)?;
            let command = commands::find(b"match").expect("it is in the table");
            permissions
                .check(command, &[b"status", kind.as_bytes(), player.as_bytes()])
                .map_err(|reason| format!("NOPERM {reason}"))?;
        }
    }
    Ok(())
}

fn parse(channel: &[u8]) -> RespResult<(String, &str)> {
    let name = str::from_utf8(&channel[STATUS_CHANNEL_PREFIX.len()..]).ok();
    let (kind, player) = name
        .and_then(|it| it.split_once(':'))
        .ok_or("ERR a status channel must be headcount:match-status:KIND:PLAYER, in UTF-8")?;
    Ok((kind.replace("%3A", ":").replace("%25", "%"), player))
}
