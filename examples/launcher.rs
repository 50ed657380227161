//! Launches three local servers as separate processes, so that any of them can be killed.

use std::error::Error;
use std::net::{Ipv4Addr, SocketAddr};
use std::process::{ExitCode, ExitStatus, Stdio};
use std::time::Duration;

use clap::Parser;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::net::{TcpListener, TcpSocket};
use tokio::process::Command;
use tokio::task::JoinSet;
use tracing_subscriber::EnvFilter;

/// Any error.
pub type BoxError = Box<dyn Error + Send + Sync>;

/// The HTTP port and the node port of each server.
const SERVERS: [(u16, u16); 3] = [(8001, 9001), (8002, 9002), (8003, 9003)];

/// When a server stops, all of its players reconnect at once. The default of 128 would delay most by seconds.
const BACKLOG: u32 = 4096;

/// How long the servers may take to leave before they are killed.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(10);

/// A small game in the browser, on three servers.
#[derive(Parser)]
struct Arguments {
    /// Starts one server, with its page at this port; without it three are started
    #[arg(long)]
    port: Option<u16>,
    /// Where its node meets the others
    #[arg(long, default_value = "127.0.0.1:9001")]
    listen: String,
    /// Where to find the others: the same list for all
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "127.0.0.1:9001,127.0.0.1:9002,127.0.0.1:9003"
    )]
    seeds: Vec<String>,
}

/// Runs one server by passing `serve` its HTTP listener, node address and seeds. Without `--port`,
/// starts three, and prints `hint`. `example` is the name for `cargo run --example`.
pub async fn run(
    example: &str,
    hint: &str,
    serve: impl AsyncFnOnce(TcpListener, String, Vec<String>) -> Result<(), BoxError>,
) -> ExitCode {
    let Arguments {
        port,
        listen,
        seeds,
    } = Arguments::parse();
    // Set `RUST_LOG=info` to see the nodes' logs.
    let log = tracing_subscriber::fmt().with_env_filter(EnvFilter::from_default_env());
    log.with_writer(std::io::stderr).init();
    let outcome = match port {
        Some(port) => async { serve(bind(port)?, listen, seeds).await }.await,
        None => start_cluster(example, hint).await,
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

fn bind(port: u16) -> Result<TcpListener, String> {
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let listening = TcpSocket::new_v4().and_then(|socket| {
        // As `TcpListener::bind` does. On Windows, it would let two servers share a port.
        socket.set_reuseaddr(cfg!(unix))?;
        socket.bind(address)?;
        socket.listen(BACKLOG)
    });
    listening.map_err(|error| {
        format!(
            "cannot serve the page at {address}: {error}; stop the program that uses the port, or \
             choose another with --port"
        )
    })
}

/// Starts the servers, prints instructions, and waits for all to exit.
async fn start_cluster(example: &str, hint: &str) -> Result<(), BoxError> {
    let mut servers = JoinSet::new();
    for (port, node) in SERVERS {
        let arguments = format!("--port {port} --listen 127.0.0.1:{node}");
        let mut server = Command::new(std::env::current_exe()?);
        server
            .args(arguments.split(' '))
            .stdout(Stdio::piped())
            .kill_on_drop(true);
        let mut server = server.spawn()?;
        let process = server.id().ok_or("a server exited immediately")?;
        let stdout = BufReader::new(
            server
                .stdout
                .take()
                .ok_or("cannot read a server's output")?,
        );
        let ready_line = stdout
            .lines()
            .next_line()
            .await?
            .ok_or("a server failed to start; see the error above")?;
        println!("{ready_line}  (process {process})");
        servers.spawn(async move { (arguments, server.wait().await) });
    }
    println!("\n{hint} Ctrl-C stops all servers.\n");
    tokio::select! {
        ended = wait_for_exit(example, &mut servers) => ended,
        stopped = async { shutdown_signal().await?; tokio::time::sleep(SHUTDOWN_TIMEOUT).await; Ok(()) } => stopped,
    }
}

/// Waits for all servers to exit, and prints how to restart one that was killed.
async fn wait_for_exit(
    example: &str,
    servers: &mut JoinSet<(String, std::io::Result<ExitStatus>)>,
) -> Result<(), BoxError> {
    while let Some(ended) = servers.join_next().await {
        let (arguments, status) = ended?;
        let status = status?;
        if !status.success() {
            println!("A server exited ({status}). To restart it, run in another terminal:");
            println!("  cargo run -p headcount-examples --example {example} -- {arguments}");
        }
    }
    Ok(())
}

/// Waits for Ctrl-C or SIGTERM.
pub async fn shutdown_signal() -> std::io::Result<()> {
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
