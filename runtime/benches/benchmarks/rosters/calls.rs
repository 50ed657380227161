//! Logins and updates on a roster without options.
//!
//! `valgrind --tool=callgrind --dump-before='*end_of_phase' EXECUTABLE --bench rosters calls` writes three
//! dumps, for the start, the logins and the updates.

use std::error::Error;

use headcount::Node;

const CALLS: usize = 20_000;

pub(super) async fn run() -> Result<(), Box<dyn Error>> {
    let node = Node::builder("alone").listen("127.0.0.1:0").start().await?;
    node.ready().await?;
    let online = node.roster::<u32>("online");
    let players: Vec<_> = (0..CALLS).map(|it| format!("player-{it}")).collect();
    let mut guards = Vec::with_capacity(CALLS);
    end_of_phase("the start");
    for player in &players {
        guards.push(online.track(player, &1).await?);
    }
    end_of_phase(&format!("{CALLS} logins"));
    for guard in &guards {
        guard.update(&2).await?;
    }
    end_of_phase(&format!("{CALLS} updates"));
    Ok(())
}

#[inline(never)]
fn end_of_phase(name: &str) {
    println!("done: {name}");
}
