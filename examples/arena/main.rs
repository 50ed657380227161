//! A Pong game with matchmaking across servers, whose matches survive a server crash.
//!
//! Without arguments, this starts three servers and prints instructions. `--port` starts a single
//! server.
//!
//! - `main`: one server: its node, its web page and its shutdown
//! - `player`: a player's connection, from the matchmaking queue to the end of the match
//! - `pong`: the match, a hosted actor; `court`: the rules
//! - `chat`: a chat that keeps its last messages
//! - `../launcher.rs`: the launcher for three local servers

mod chat;
mod court;
mod player;
mod pong;

use std::process::ExitCode;
use std::time::Duration;

use axum::Router;
use axum::response::Html;
use axum::routing::{any, get};
use headcount::{Node, Presence as _};
use headcount_examples::launcher::{self, BoxError, shutdown_signal};
use tokio::net::TcpListener;

use crate::player::Arena;

#[tokio::main]
async fn main() -> ExitCode {
    let hint = "Open two of these pages, and press Play on both.\nThen `kill -9` the process that \
                runs the match: the match fails over to another server.";
    launcher::run("arena", hint, serve).await
}

/// Runs one server until it receives a shutdown signal.
async fn serve(listener: TcpListener, listen: String, seeds: Vec<String>) -> Result<(), BoxError> {
    let address = listener.local_addr()?;
    let name = format!("arena-{}", address.port());
    let node = Node::builder(&name)
        .cluster("arena")
        .save_on_leave(false) // each run starts empty
        .listen(listen)
        .seeds(seeds);
    let node = node.join_timeout(Duration::from_secs(1)).start().await?;

    let arena = Arena {
        matches: node.actors("pong"),
        wins: node.leaderboard("wins").await?,
        presence: node.presence(),
    };
    let _hosting = arena.matches.host().await?;
    // List this server, so that browsers can fail over to it.
    node.presence()
        .owned()
        .sadd("servers", address.to_string())
        .await?;

    let page = Html(include_str!("page.html"));
    let routes = Router::new()
        .route("/", get(page))
        .route("/chat", chat::route(&node))
        .route("/play", any(player::connect))
        .with_state(arena);
    println!("{name} is open at http://{address}");
    tokio::select! {
        served = axum::serve(listener, routes) => served?,
        stopped = shutdown_signal() => stopped?,
        reason = node.stopped() => return Err(reason.to_string().into()),
    }
    node.leave().await; // its matches move to other servers immediately
    Ok(())
}
