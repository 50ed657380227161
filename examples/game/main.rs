//! A browser game that runs on several servers at once.
//!
//! Players join a room on any server, see each other, chat, and race for a star. When a server
//! dies, its players reconnect to another. Without arguments, this starts three servers and prints
//! instructions. `--port` starts a single server.
//!
//! - `main`: one server: its node, its web page and its shutdown
//! - `room`: a player in a room
//! - `stars`: the game; `simulation`: its test, under random faults
//! - `../launcher.rs`: the launcher for three local servers

mod room;
#[cfg(test)]
mod simulation;
mod stars;

use std::net::SocketAddr;
use std::process::ExitCode;
use std::time::Duration;

use axum::Router;
use axum::extract::ws::WebSocketUpgrade;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::response::{Html, IntoResponse, Response};
use axum::routing::{any, get};
use axum::serve::Listener;
use headcount::{Node, Tracking as _};
use headcount_examples::launcher::{self, BoxError, shutdown_signal};
use tokio::net::TcpListener;

use crate::room::Player;

/// The maximum size of a request from a browser.
const MAX_REQUEST_BYTES: usize = 2048;

/// How long a server that is shutting down waits for its players to move to another.
const DRAIN_TIME: Duration = Duration::from_secs(2);

#[tokio::main]
async fn main() -> ExitCode {
    let hint = "Open one of these pages and join. It links to the other servers, for a second \
                player.\nThen `kill -9` a process: its players reconnect to another server.";
    launcher::run("game", hint, start).await
}

/// Runs one server until it receives a shutdown signal.
async fn start(listener: TcpListener, listen: String, seeds: Vec<String>) -> Result<(), BoxError> {
    let name = format!("game-{}", listener.local_addr()?.port());
    let node = Node::builder(&name)
        .cluster("game")
        .save_on_leave(false) // each run starts empty
        .listen(listen)
        .seeds(seeds);
    let node = node.join_timeout(Duration::from_secs(1)).start().await?;
    serve(node, listener, shutdown_signal()).await
}

/// The server itself, which also runs in the simulator.
async fn serve(
    node: Node,
    listener: impl Listener<Addr = SocketAddr>,
    shutdown: impl Future<Output = std::io::Result<()>>,
) -> Result<(), BoxError> {
    let (name, address) = (node.me().node.to_string(), listener.local_addr()?);
    node.ready().await?;
    let presence = node.presence();
    // List this server, so that browsers can fail over to it.
    let listing = presence
        .track("servers", &name, address.to_string())
        .await?;

    let page = Html(include_str!("page.html"));
    let routes = Router::new()
        .route("/", get(page))
        .route("/play", any(play))
        .with_state(node.clone());
    let serving = tokio::spawn(async { axum::serve(listener, routes).await });
    println!("{name} is open at http://{address}");

    tokio::select! {
        stopped = shutdown => stopped?,
        reason = node.stopped() => return Err(reason.to_string().into()),
    }
    drop(listing); // browsers see this, and join another server before they leave this one
    tokio::time::sleep(DRAIN_TIME).await;
    serving.abort();
    node.leave().await;
    Ok(())
}

/// Accepts a player's connection, possibly from a page that another server served. If you identify
/// players by cookie, check the request's `Origin` here.
async fn play(
    State(node): State<Node>,
    player: Query<Player>,
    upgrade: WebSocketUpgrade,
) -> Response {
    let Query(player) = player;
    if !player.is_valid() {
        return (
            StatusCode::BAD_REQUEST,
            "a name and a room must each have 1 to 24 characters",
        )
            .into_response();
    }
    upgrade
        .max_message_size(MAX_REQUEST_BYTES)
        .on_upgrade(|socket| room::play(node, player, socket))
}
