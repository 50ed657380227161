//! Sharing a lobby and a chat between two game servers.
//!
//! Two local nodes form a cluster. One sees the other's players, and receives its messages.

use std::error::Error;

use headcount::Node;
use headcount::channel::Received;
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
struct Player {
    level: u32,
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    // Every node has the same seeds, so that each rejoins after a restart.
    let seeds = ["127.0.0.1:7815", "127.0.0.1:7816"];
    let start = |name, address| Node::builder(name).listen(address).seeds(seeds).start();
    let first = start("game-1", seeds[0]).await?;
    let second = start("game-2", seeds[1]).await?;
    first.ready().await?;
    second.ready().await?;
    println!("game-1 and game-2 have found each other");

    let mut messages = second.channel::<String>("chat").subscribe().await?;
    let lobby = first.roster::<Player>("lobby");
    // Each is in the lobby until the guard is dropped, or game-1 leaves or crashes.
    let _alice = lobby.track("alice", &Player { level: 7 }).await?;
    let _bob = lobby.track("bob", &Player { level: 3 }).await?;
    println!("alice and bob have joined the lobby on game-1");
    let chat = first.channel::<String>("chat");
    chat.publish(&"hello all".into()).await?;
    while let Some(received) = messages.recv().await {
        // A gap means that messages may be missing. The subscription continues after it.
        if let Received::Message(text) = received {
            assert_eq!(text, "hello all");
            println!("game-2 received: {text}");
            break;
        }
    }
    // A message arrives after the writes that its publisher made before it.
    let players = second.roster::<Player>("lobby").list().await?;
    assert!(players.keys().eq(["alice", "bob"]));
    for (name, sessions) in players {
        if let Some(Player { level }) = sessions[0].meta {
            println!("game-2 sees {name}, at level {level}");
        }
    }

    second.leave().await;
    first.leave().await;
    println!("both nodes have left");
    Ok(())
}
