//! Runs an example as three processes, each with one player.

use std::io;
use std::net::SocketAddr;
use std::process::{Child, Command};

pub(crate) const PLAYERS: [&str; 3] = ["alice", "bob", "carol"];

/// This process' player, and its seed. The first process has no arguments and no seed.
pub(crate) fn arguments() -> (String, Option<String>) {
    let mut arguments = std::env::args().skip(1);
    let player = arguments.next().unwrap_or_else(|| PLAYERS[0].to_owned());
    (player, arguments.next())
}

/// Starts the other processes, if this is the first.
pub(crate) fn start_others(seed: SocketAddr) -> io::Result<Vec<Child>> {
    let others = if arguments().1.is_none() {
        &PLAYERS[1..]
    } else {
        &[]
    };
    let start = |player| {
        Command::new(std::env::current_exe()?)
            .arg(player)
            .arg(seed.to_string())
            .spawn()
    };
    others.iter().map(start).collect()
}

pub(crate) fn wait_for(others: Vec<Child>) -> io::Result<()> {
    for mut other in others {
        if !other.wait()?.success() {
            return Err(io::Error::other("another process has failed"));
        }
    }
    Ok(())
}
