//! Tracking who is in a room, across nodes.
//!
//! Each node tracks its own players, and any node can watch a room. When a node crashes, its
//! players leave the room everywhere. A player who uses two devices, or has reconnected to another
//! node, stays in the room while any of her sessions remains.

use std::error::Error;

use headcount::{Bytes, Node, PresenceDiffs, Tracking as _};

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    // Every node has the same seeds, so that each rejoins after a restart.
    let seeds = ["127.0.0.1:7817", "127.0.0.1:7818"];
    let first = Node::builder("game-1")
        .listen(seeds[0])
        .seeds(seeds)
        .start()
        .await?;
    let second = Node::builder("game-2")
        .listen(seeds[1])
        .seeds(seeds)
        .start()
        .await?;
    first.ready().await?;
    second.ready().await?;

    let mut room = first.presence().watch_presences("room:1").await?;
    let on_her_phone = first.presence().track("room:1", "alice", "phone").await?;
    println!(
        "alice connects to game-1:  {}",
        next_change(&mut room).await?
    );
    let _at_her_desk = second.presence().track("room:1", "alice", "desk").await?;
    let _bob = second.presence().track("room:1", "bob", "phone").await?;
    println!(
        "both connect to game-2:    {}",
        next_change(&mut room).await?
    );

    second.kill();
    println!(
        "game-2 crashes:            {}",
        next_change(&mut room).await?
    );
    let present = first.presence().presences("room:1").await?;
    assert!(
        present.into_keys().eq(["alice"]),
        "she is still there on her phone"
    );
    drop(on_her_phone);
    println!(
        "alice's phone disconnects: {}",
        next_change(&mut room).await?
    );
    assert!(first.presence().presences("room:1").await?.is_empty());
    first.leave().await;
    Ok(())
}

/// Waits until a player arrives in the room or leaves it, and describes the change.
async fn next_change(room: &mut PresenceDiffs) -> Result<String, Box<dyn Error>> {
    loop {
        let diff = room.recv().await.ok_or("the node has stopped")?;
        if !diff.arrived.is_empty() || !diff.gone.is_empty() {
            return Ok(format!(
                "+ {}  - {}",
                names(&diff.arrived),
                names(&diff.gone)
            ));
        }
    }
}

fn names(players: &[Bytes]) -> String {
    String::from_utf8_lossy(&players.join(&b", "[..])).into_owned()
}
