//! Sharing data and messages between two game servers.
//!
//! Two local nodes form a cluster. One reads what the other writes, and receives what the other
//! publishes.

use std::error::Error;

use headcount::{Event, Node, Presence as _};

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    // Every node has the same seeds, so that each rejoins after a restart.
    let seeds = ["127.0.0.1:7815", "127.0.0.1:7816"];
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
    println!("game-1 and game-2 have found each other");

    let (presence_one, presence_two) = (first.presence(), second.presence());
    let mut chat = presence_two.subscribe("chat").await?;
    presence_one.sadd("lobby", ["alice", "bob"]).await?;
    println!("game-1 added alice and bob to the lobby");
    let receivers = presence_one.publish("chat", "hello all").await?;
    assert_eq!(receivers, 1);
    while let Some(event) = chat.recv().await {
        // A gap means that messages may be missing. The subscription continues after it.
        if let Event::Message { payload, .. } = event {
            assert_eq!(payload, "hello all");
            println!("game-2 received: {}", String::from_utf8_lossy(&payload));
            break;
        }
    }
    // A message arrives after the writes that its publisher made before it.
    let players = presence_two.scard("lobby").await?;
    assert_eq!(players, 2);
    println!("game-2 sees {players} players in the lobby");

    second.leave().await;
    first.leave().await;
    println!("both nodes have left");
    Ok(())
}
