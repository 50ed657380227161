//! Small examples, each of which solves one game server problem with headcount.
//!
//! - `arena`: matchmaking, and a match that survives a server crash
//! - `chat`: a Socket.IO server in Rust, on several machines
//! - `game`: players on three servers, one of which may die
//! - `game_loop`: a lobby with chat on three processes, without `async`
//! - `lobby`: rooms, seats, friends and chat in actix-web, in a cluster or on Redis
//! - `trade`: a trade between two actors that survives faults; it needs `--features simulations`
//!
//! Run one with `cargo run -p headcount-examples --example arena`. Most exit by themselves, and
//! fail if their assertions do not hold. Arena, chat, game and lobby run until Ctrl-C; the `play`
//! script in each of their folders tests them.
//!
//! `quickstart/` has the README's examples, and `scripts/` the scripts for `cargo simulate`.
//!
//! `tutorial/` builds and tests the code of the Rust tutorials, with `--features tutorial`.

#![allow(clippy::disallowed_methods)] // it measures real time

pub mod launcher;

// Only examples use it, and cargo looks for uses of a package's dependencies only here.
#[cfg(feature = "simulations")]
use headcount_simulations as _;
pub mod processes;

/// The Rust code in the README and the manual, run as doctests. Some of it needs these features.
/// `tutorial/simulation_guide.rs` runs that of `docs/start/simulation.md`.
#[cfg(all(doctest, feature = "redis", feature = "simulations"))]
mod manual {
    macro_rules! pages {
        ($($name:ident: $page:literal,)*) => {
            $(#[doc = include_str!($page)] struct $name;)*
        };
    }
    pages! {
        Readme: "../README.md",
        Changelog: "../CHANGELOG.md",
        Embedding: "../docs/start/embedding.md",
        Online: "../docs/start/online.md",
        Data: "../docs/start/data.md",
        Topics: "../docs/start/topics.md",
        Failures: "../docs/start/failures.md",
        Deployment: "../docs/start/deployment.md",
        Actix: "../docs/guides/setup/actix.md",
        GameLoop: "../docs/guides/setup/game-loop.md",
        Presence: "../docs/guides/players/presence.md",
        PresenceQueries: "../docs/guides/players/presence-queries.md",
        PlayersParties: "../docs/guides/players/parties.md",
        Rooms: "../docs/guides/players/rooms.md",
        History: "../docs/guides/players/topic-history.md",
        SocketIo: "../docs/guides/players/socketioxide.md",
        Requests: "../docs/guides/servers/rpc.md",
        Locks: "../docs/guides/servers/locks.md",
        Explorations: "../docs/guides/simulation/explorations.md",
        Netcode: "../docs/guides/simulation/netcode.md",
        Scenarios: "../docs/guides/simulation/scenarios.md",
        Redis: "../docs/guides/backend/redis-backend.md",
        Matches: "../docs/guides/matches/README.md",
        Actors: "../docs/guides/matches/hosted-actors.md",
        ConfirmedSaves: "../docs/guides/matches/confirmed-saves.md",
        SleepAndAlarms: "../docs/guides/matches/sleep-and-alarms.md",
        Matchmaking: "../docs/guides/matches/matchmaking.md",
        Parties: "../docs/guides/matches/parties.md",
        GameServers: "../docs/guides/matches/dedicated-servers.md",
        Leaderboards: "../docs/guides/matches/leaderboards.md",
        Disk: "../docs/guides/deploy/persistence.md",
        ActorOperations: "../docs/guides/operate/operating-actors.md",
        Guarantees: "../docs/concepts/consistency.md",
        Configuration: "../docs/reference/configuration.md",
    }
}
