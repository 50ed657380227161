//! A lobby with chat on three processes, each a plain loop at 60 Hz without `async` or tokio.
//!
//!     cargo run -p headcount-examples --example game_loop
//!
//! Once the lobby is full, each player draws a unique seat number and announces it in the chat.

#![allow(clippy::disallowed_methods)] // the loop runs in real time

use std::time::Duration;

use headcount::{Event, Node, Presence, block_on, call};
use headcount_examples::processes::{self, PLAYERS, PORTS};

const TICK: Duration = Duration::from_millis(16);
const MAX_TICKS: u32 = 60 * 60;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let others = processes::start_others()?;
    let player = processes::player();
    let server = format!("server-{player}");
    let builder = Node::builder(&server).save_on_leave(false); // each run starts empty
    let node = block_on(builder.listen(PORTS).seeds([PORTS]).start())?;
    block_on(node.ready())?;

    let presence = node.immediate();
    let mut chat = presence.subscribe("chat")?;
    let mut lobby = presence.watch_presences("lobby")?;
    let _tracked = presence.track("lobby", &player, "")?;
    let mut seating = None;
    let mut messages = 0;

    for _ in 0..MAX_TICKS {
        while let Ok(diff) = lobby.try_recv() {
            for key in diff.arrived {
                println!("{server}: {} joined", String::from_utf8_lossy(&key));
            }
        }
        if seating.is_none() && presence.presences("lobby")?.len() == PLAYERS.len() {
            // An atomic command waits for another node, so its result comes in a later tick.
            seating = Some(call!(node.presence().atomic().incr("seats")));
        }
        if let Some(seat) = seating.as_mut().and_then(headcount::Call::poll) {
            presence.publish("chat", format!("<{player}> I have seat {}", seat?))?;
        }
        while let Ok(event) = chat.try_recv() {
            if let Event::Message { payload, .. } = event {
                println!("{server}: {}", String::from_utf8_lossy(&payload));
                messages += 1;
            }
        }
        if messages == PLAYERS.len() {
            block_on(node.leave());
            return Ok(processes::wait_for(others)?);
        }
        std::thread::sleep(TICK);
    }
    Err("not every player has chatted within a minute".into())
}
