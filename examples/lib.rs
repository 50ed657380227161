//! Small stories, each a game developer's question, told with headcount.
//!
//! - `arena`: matchmaking, and a match that goes on when its server dies
//! - `chat`: a Socket.IO server in Rust, on several machines
//! - `game`: players on three servers, one of which may die
//! - `hello`: two nodes share a set and a topic
//! - `lobby`: who is online, on which node, and what becomes of them when a node dies
//! - `seats`: a server of one's own, tested against crashes and partitions; it needs `--features simulations`
//! - `who_is_here`: who joins and leaves a room, as every node hears of it
//!
//! Run one with `cargo run -p headcount-examples --example hello`. Each ends by itself, and fails when it did not show
//! what it tells; only arena, chat and game go on until Ctrl-C, and the script `play` in their folders plays them.

#![allow(clippy::disallowed_methods)] // it measures real time

use std::time::{Duration, Instant};

use headcount::Error;

/// The Rust of the README and of the manual, run as tests. Some of it needs these features.
#[cfg(all(doctest, feature = "redis", feature = "simulations"))]
mod manual {
    macro_rules! pages {
        ($($name:ident: $page:literal,)*) => {
            $(#[doc = include_str!($page)] struct $name;)*
        };
    }
    pages! {
        Readme: "../README.md",
        GettingStarted: "../docs/getting-started.md",
        Presence: "../docs/presence.md",
        Rooms: "../docs/rooms.md",
        Requests: "../docs/requests.md",
        Actors: "../docs/actors.md",
        Rankings: "../docs/rankings.md",
        Recipes: "../docs/recipes.md",
        Guarantees: "../docs/guarantees.md",
        Disk: "../docs/disk.md",
        Configuration: "../docs/configuration.md",
        Redis: "../docs/redis.md",
        SocketIo: "../docs/socketio.md",
        Testing: "../docs/testing.md",
    }
}

/// How long something that must come true may take.
const PATIENCE: Duration = Duration::from_secs(30);

/// Asks again and again until the answer is yes; returns how long that took.
///
/// # Errors
/// Those of the question.
///
/// # Panics
/// When it takes longer than half a minute.
pub async fn until(what: &str, yes: impl AsyncFn() -> Result<bool, Error>) -> Result<Duration, Error> {
    let asked = Instant::now();
    while !yes().await? {
        assert!(asked.elapsed() < PATIENCE, "timed out after {PATIENCE:?} waiting until {what}");
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    Ok(asked.elapsed())
}
