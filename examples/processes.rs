//! Runs an example as three processes, each with one player.

use std::io;
use std::process::{Child, Command};

/// One player for each process.
pub const PLAYERS: [&str; 3] = ["alice", "bob", "carol"];

/// Each process listens on the first free port, and has all of them as its seeds.
pub const PORTS: &str = "127.0.0.1:7824-7826";

/// This process' player. The first process has no argument.
pub fn player() -> String {
    let argument = std::env::args().nth(1);
    argument.unwrap_or_else(|| PLAYERS[0].to_owned())
}

/// Starts the other processes, if this is the first.
pub fn start_others() -> io::Result<Vec<Child>> {
    let is_first = player() == PLAYERS[0];
    let others = if is_first { &PLAYERS[1..] } else { &[] };
    let start = |player| Command::new(std::env::current_exe()?).arg(player).spawn();
    others.iter().map(start).collect()
}

/// Waits for the other processes, and fails if one of them has failed.
pub fn wait_for(others: Vec<Child>) -> io::Result<()> {
    for mut other in others {
        if !other.wait()?.success() {
            return Err(io::Error::other("another process has failed"));
        }
    }
    Ok(())
}
