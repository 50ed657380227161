//! How do I build a game on several servers at once?
//!
//! Players join a room on any server, see each other, chat, and race for a star. When a server dies its players go on
//! at another. Without arguments this starts three servers and says what to try; `--port` starts one.
//!
//! - `main`: one server: its node, its page, and how it ends
//! - `room`: a player in a room
//! - `stars`: the game
//! - `fleet`: three servers on this machine

mod fleet;
mod room;
mod stars;

use std::error::Error;
use std::process::ExitCode;
use std::time::Duration;

use axum::Router;
use axum::extract::ws::WebSocketUpgrade;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::response::{Html, IntoResponse, Response};
use axum::routing::{any, get};
use clap::Parser;
use headcount::{ClusterPresence, Node, Tracking as _};
use tokio::net::TcpListener;
use tracing_subscriber::EnvFilter;

use crate::room::Player;

/// Whatever went wrong, in words.
type Trouble = Box<dyn Error + Send + Sync>;

/// The longest request of a page.
const MAX_REQUEST_BYTES: usize = 2048;

/// How long a server that ends waits for its players to go to another.
const FAREWELL: Duration = Duration::from_secs(2);

/// Players who join a room on any server, chat, and race for a star.
#[derive(Parser)]
struct Arguments {
    /// Starts one server, with its page at this port; without it three are started
    #[arg(long)]
    port: Option<u16>,
    /// Where its node meets the others
    #[arg(long, default_value = "127.0.0.1:9001")]
    listen: String,
    /// Where to find the others: the same list for all
    #[arg(long, value_delimiter = ',', default_value = "127.0.0.1:9001,127.0.0.1:9002,127.0.0.1:9003")]
    seeds: Vec<String>,
}

#[tokio::main]
async fn main() -> ExitCode {
    let Arguments { port, listen, seeds } = Arguments::parse();
    // `RUST_LOG=info` shows what nodes do.
    let log = tracing_subscriber::fmt().with_env_filter(EnvFilter::from_default_env());
    log.with_writer(std::io::stderr).init();
    let outcome = match port {
        Some(port) => serve(port, listen, seeds).await,
        None => fleet::start().await,
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(trouble) => {
            eprintln!("error: {trouble}");
            ExitCode::FAILURE
        }
    }
}

/// One server, until it is told to stop.
async fn serve(port: u16, listen: String, seeds: Vec<String>) -> Result<(), Trouble> {
    let address = format!("127.0.0.1:{port}");
    let listener = TcpListener::bind(&address).await.map_err(|error| {
        format!("no page at {address}: {error}; end the program that has the port, or choose another with --port")
    })?;

    let name = format!("game-{port}");
    let node = Node::builder(&name).cluster("game").listen(listen).seeds(seeds);
    let node = node.join_timeout(Duration::from_secs(1)).start().await?;
    node.ready().await?;
    let presence = node.presence();
    // Tells every page where to go when its server is gone.
    let open = presence.track("servers", &name, &address).await?;

    let page = Html(include_str!("page.html"));
    let routes = Router::new().route("/", get(page)).route("/play", any(play)).with_state(presence);
    let serving = tokio::spawn(async { axum::serve(listener, routes).await });
    println!("{name} is open at http://{address}");

    tokio::select! {
        stopped = told_to_stop() => stopped?,
        reason = node.stopped() => return Err(reason.to_string().into()),
    }
    drop(open); // the pages see that, and join another server before they leave this one
    tokio::time::sleep(FAREWELL).await;
    serving.abort();
    node.leave().await;
    Ok(())
}

/// A page asks to play. It may be another server's; where a cookie tells who plays, check the request's `Origin` here.
async fn play(State(presence): State<ClusterPresence>, player: Query<Player>, upgrade: WebSocketUpgrade) -> Response {
    let Query(player) = player;
    if !player.is_welcome() {
        return (StatusCode::BAD_REQUEST, "a name and a room have 1 to 24 characters").into_response();
    }
    upgrade.max_message_size(MAX_REQUEST_BYTES).on_upgrade(|socket| room::play(presence, player, socket))
}

/// Waits for Ctrl-C, or for what a supervisor sends before it kills.
async fn told_to_stop() -> std::io::Result<()> {
    #[cfg(unix)]
    {
        let mut terminate = tokio::signal::unix::signal(tokio::signal::unix::SignalKind::terminate())?;
        tokio::select! {
            interrupted = tokio::signal::ctrl_c() => interrupted,
            _ = terminate.recv() => Ok(()),
        }
    }
    #[cfg(not(unix))]
    tokio::signal::ctrl_c().await
}
