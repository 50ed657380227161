//! A Socket.IO chat server in Rust that runs on several machines.
//!
//! This is an ordinary `socketioxide` server with rooms. The line with `HeadcountAdapter` lets it
//! reach the clients of the other servers. Without arguments, this starts three servers and prints
//! instructions. `--port` starts a single server.

use std::error::Error;
use std::process::{ExitCode, Stdio};

use axum::Router;
use axum::response::Html;
use axum::routing::get;
use clap::Parser;
use headcount::{HeadcountAdapter, Node, Presence as _};
use serde::{Deserialize, Serialize};
use socketioxide::SocketIo;
use socketioxide::adapter::Emitter;
use socketioxide::extract::{Data, SocketRef};
use socketioxide::handler::ConnectHandler as _;
use tokio::net::TcpListener;
use tokio::process::Command;
use tokio::task::JoinSet;
use tracing_subscriber::EnvFilter;

/// Any error.
type BoxError = Box<dyn Error + Send + Sync>;

/// A client's socket, through which the server can also reach the clients of other servers.
type Socket = SocketRef<HeadcountAdapter<Emitter>>;

/// The HTTP port and the node port of each server.
const SERVERS: [(u16, u16); 3] = [(8011, 9011), (8012, 9012), (8013, 9013)];

/// The packet queue length for each client. Further packets are dropped, and one burst can fill the
/// default of 128.
const CLIENT_QUEUE_PACKETS: usize = 16 * 1024;

/// The maximum length of a chat message, in bytes.
const MAX_MESSAGE_BYTES: usize = 2048;

/// A chat with rooms, on several servers.
#[derive(Parser)]
struct Arguments {
    /// Starts one server, with its page at this port; without it three are started
    #[arg(long)]
    port: Option<u16>,
    /// Where its node meets the others
    #[arg(long, default_value = "127.0.0.1:9011")]
    listen: String,
    /// Where to find the others: the same list for all
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "127.0.0.1:9011,127.0.0.1:9012,127.0.0.1:9013"
    )]
    seeds: Vec<String>,
}

/// The data that a browser sends when it connects.
#[derive(Clone, Deserialize)]
struct Guest {
    name: String,
    room: String,
}

#[derive(Serialize)]
struct ChatMessage<'a> {
    name: &'a str,
    text: &'a str,
}

#[tokio::main]
async fn main() -> ExitCode {
    let Arguments {
        port,
        listen,
        seeds,
    } = Arguments::parse();
    // Set `RUST_LOG=info` to see the nodes' logs.
    let log = tracing_subscriber::fmt().with_env_filter(EnvFilter::from_default_env());
    log.with_writer(std::io::stderr).init();
    let outcome = match port {
        Some(port) => serve(port, listen, seeds).await,
        None => start_cluster().await,
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Runs one server until it receives a shutdown signal.
async fn serve(port: u16, listen: String, seeds: Vec<String>) -> Result<(), BoxError> {
    let address = format!("127.0.0.1:{port}");
    let listener = TcpListener::bind(&address)
        .await
        .map_err(|error| format!("cannot serve the page at {address}: {error}"))?;
    let node = Node::builder(format!("chat-{port}"))
        .cluster("chat")
        .save_on_leave(false) // each run starts empty
        .listen(listen)
        .seeds(seeds)
        .start()
        .await?;
    node.ready().await?;
    node.presence().owned().sadd("servers", &address).await?; // so that browsers can fail over to this server

    let (layer, io) = SocketIo::builder()
        .max_buffer_size(CLIENT_QUEUE_PACKETS)
        .with_adapter::<HeadcountAdapter<_>>(node.socketio()) // the only change needed for several servers
        .build_layer();
    let presence = node.presence();
    let on_connect = async move |socket: Socket, Data(guest): Data<Guest>| {
        if let Ok(servers) = presence.smembers("servers").await {
            let servers: Vec<_> = servers
                .iter()
                .map(|server| String::from_utf8_lossy(server))
                .collect();
            let _ = socket.emit("servers", &[servers]); // the browser may have disconnected
        }
        join_room(&socket, guest).await;
    };
    io.ns("/", on_connect.with(validate));

    let page = Html(include_str!("page.html"));
    let routes = Router::new().route("/", get(page)).layer(layer);
    let serving = tokio::spawn(async { axum::serve(listener, routes).await });
    println!(
        "chat-{port} is open at http://{address}  (process {})",
        std::process::id()
    );

    tokio::select! {
        stopped = shutdown_signal() => stopped?,
        reason = node.stopped() => return Err(reason.to_string().into()),
    }
    io.close().await; // browsers reconnect to another server
    node.leave().await;
    serving.abort();
    Ok(())
}

/// Validates a guest before the connection is accepted.
async fn validate(_: Socket, Data(guest): Data<Guest>) -> Result<(), &'static str> {
    let is_valid = |text: &str| !text.trim().is_empty() && text.chars().count() <= 24;
    if is_valid(&guest.name) && is_valid(&guest.room) {
        Ok(())
    } else {
        Err("a name and a room must each have 1 to 24 characters")
    }
}

/// Adds a guest to a room, and relays the guest's messages to its members on all servers.
async fn join_room(socket: &Socket, Guest { name, room }: Guest) {
    socket.join(room.clone());
    notify(socket, &room, &name, "joined").await;
    let (speaker, target_room) = (name.clone(), room.clone());
    socket.on(
        "say",
        async move |socket: Socket, Data(text): Data<String>| {
            if text.len() <= MAX_MESSAGE_BYTES {
                let line = ChatMessage {
                    name: &speaker,
                    text: &text,
                };
                let _ = socket.within(target_room).emit("line", &line).await;
            }
        },
    );
    socket.on_disconnect(async move |socket: Socket| notify(&socket, &room, &name, "left").await);
}

/// Notifies the other members of a room that a guest has joined or left.
async fn notify(socket: &Socket, room: &str, name: &str, action: &str) {
    let _ = socket
        .to(room.to_owned())
        .emit("notice", &format!("{name} {action}"))
        .await; // some may be gone
}

/// Starts three servers as separate processes, so that any of them can be killed, and waits for all
/// to exit.
async fn start_cluster() -> Result<(), BoxError> {
    println!("Starting three servers. Open the pages of two, and join the same room.");
    println!(
        "Then `kill -9` a process: its users reconnect to another server. Ctrl-C stops all \
         servers.\n"
    );
    let mut servers = JoinSet::new();
    for (port, node) in SERVERS {
        let mut server = Command::new(std::env::current_exe()?);
        server.args([
            "--port",
            &port.to_string(),
            "--listen",
            &format!("127.0.0.1:{node}"),
        ]);
        let mut server = server.stdin(Stdio::null()).kill_on_drop(true).spawn()?;
        servers.spawn(async move { server.wait().await });
    }
    while let Some(ended) = servers.join_next().await {
        println!("a server exited ({})", ended??);
    }
    Ok(())
}

/// Waits for Ctrl-C or SIGTERM.
async fn shutdown_signal() -> std::io::Result<()> {
    #[cfg(unix)]
    {
        let mut terminate =
            tokio::signal::unix::signal(tokio::signal::unix::SignalKind::terminate())?;
        tokio::select! {
            interrupted = tokio::signal::ctrl_c() => interrupted,
            _ = terminate.recv() => Ok(()),
        }
    }
    #[cfg(not(unix))]
    tokio::signal::ctrl_c().await
}
