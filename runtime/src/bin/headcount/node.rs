//! `headcount node`: runs one node from startup to shutdown.
//!
//! Standard output has only the `ready ..` line and the console's replies, so that scripts can parse it. The node runs
//! until a signal, `QUIT` or Ctrl-D, or until it stops by itself.

use std::fmt::Display;
use std::process::ExitCode;
use std::time::Duration;

use headcount::config::{Config, ConfigError, Layers};
use headcount::{NodeBuilder, NodeError};
use tokio::sync::watch;
use tracing::{info, warn};

use crate::args::{ClusterFlags, NodeTask};
use crate::console::{Console, End, Input, Output};
use crate::served::{Clustered, Served};
use crate::signals::{Reloads, Signals};

/// The timeout for flushing the last replies to standard output.
const LAST_WORDS: Duration = Duration::from_secs(1);

/// The exit code after an interruption, following the shell convention for Ctrl-C.
pub(crate) const STOPPED: u8 = 130;

/// The error if Redis is needed but the feature was not compiled in.
#[cfg(not(feature = "redis"))]
pub(crate) const WITHOUT_REDIS: &str = "this binary was built without the cargo feature `redis`, so it cannot use \
    Redis; rebuild it with the default features: cargo install --path runtime";

/// A fatal error, printed as an `error:` line.
pub(crate) type Failure = Box<dyn Display>;

/// Runs a node until it is asked to leave.
///
/// # Errors
/// If the node cannot start, or stops by itself.
pub(crate) async fn run(task: &NodeTask) -> Result<ExitCode, Failure> {
    let no_signals = |e| failure(format!("cannot listen for signals: {e}"));
    let mut signals = Signals::new().map_err(no_signals)?;
    let reloads = Reloads::new().map_err(no_signals)?;
    let config = load(task).map_err(failure)?;
    warn_of_idle_redis_settings(&config);
    if config.redis.url.is_some() {
        return Box::pin(over_redis(task, config, &mut signals, reloads)).await;
    }
    let (cluster, has_file) = (config.cluster.clone(), config.data_dir.is_some());
    let Some(node) = start(NodeBuilder::from(config).start(), &mut signals).await? else {
        return Ok(ExitCode::from(STOPPED));
    };
    let code = live(Clustered { node: node.clone(), cluster }, task, &mut signals, reloads).await?;
    if has_file && code == ExitCode::SUCCESS {
        node.save(1, LAST_WORDS).await.map_err(failure)?;
    }
    Ok(code)
}

fn warn_of_idle_redis_settings(config: &Config) {
    let idle = config.idle_of_redis();
    if idle.is_empty() {
        return;
    }
    let has_port = config.redis.url.is_none() && (config.resp.listen.is_some() || config.resp.unix_socket.is_some());
    let hint = if has_port {
        ". They do not protect or configure this node's own Redis port: for that, set `resp.password` and the other `resp.*` settings"
    } else {
        ""
    };
    warn!(
        "these settings have no effect, because they apply only with `backend = \"redis\"`: {}{hint}",
        idle.join(", ")
    );
}

#[cfg(feature = "redis")]
async fn over_redis(
    task: &NodeTask,
    config: Config,
    signals: &mut Signals,
    reloads: Reloads,
) -> Result<ExitCode, Failure> {
    let idle = config.idle_over_redis();
    if !idle.is_empty() {
        warn!(
            "nodes on the Redis backend discover each other through Redis, so these settings have no effect: {}",
            idle.join(", ")
        );
    }
    let Some(options) = config.redis_options().map_err(failure)? else {
        unreachable!("this function is only called when a Redis address is configured");
    };
    match start(Box::pin(NodeBuilder::from(config).redis(options).start()), signals).await? {
        Some(node) => live(node, task, signals, reloads).await,
        None => Ok(ExitCode::from(STOPPED)),
    }
}

#[cfg(not(feature = "redis"))]
fn over_redis(_: &NodeTask, _: Config, _: &mut Signals, _: Reloads) -> std::future::Ready<Result<ExitCode, Failure>> {
    std::future::ready(Err(failure(WITHOUT_REDIS)))
}

/// Starts a node. Returns `None` if a signal arrives first.
async fn start<N>(
    starting: impl Future<Output = Result<N, NodeError>>,
    signals: &mut Signals,
) -> Result<Option<N>, Failure> {
    tokio::select! {
        biased;
        signal = signals.next() => {
            info!("{signal}: exiting before the node has started");
            Ok(None)
        }
        started = starting => started.map(Some).map_err(failure),
    }
}

/// Runs a started node until it leaves.
async fn live(
    node: impl Served,
    task: &NodeTask,
    signals: &mut Signals,
    mut reloads: Reloads,
) -> Result<ExitCode, Failure> {
    let output = Output::start();
    let told = tokio::select! {
        biased;
        signal = signals.next() => Told::Signal(signal),
        reason = node.stopped() => Told::Stopped(reason),
        never = reloads.for_each(|| reload(&node)) => match never {},
        told = serve(&node, !task.no_console, &output) => told,
    };
    let end = match told {
        Told::Signal(signal) => Ok(leave(node, signal, signals).await),
        Told::Console(words) => Ok(leave(node, words, signals).await),
        Told::Stopped(reason) => Err(failure(reason)),
    };
    output.finish(LAST_WORDS).await;
    end
}

fn reload(node: &impl Served) {
    match node.reload_tls() {
        Ok(true) => info!("SIGHUP: the TLS certificate was reloaded, and new Redis connections use it"),
        Ok(false) => info!("SIGHUP: this node has no TLS certificate to reload; send SIGTERM to stop it"),
        Err(error) => warn!("SIGHUP: the node keeps its current TLS certificate: {error}"),
    }
}

/// What triggered the shutdown.
enum Told {
    Signal(&'static str),
    Console(&'static str),
    Stopped(String),
}

/// Loads the file, the environment and the flags, in increasing order of precedence.
fn load(task: &NodeTask) -> Result<Config, ConfigError> {
    layers(&task.cluster)?
        .flag("--name", task.name.as_deref())?
        .flag("--listen", task.listen.as_deref())?
        .flag("--http", task.http.as_deref())?
        .flag("--resp-listen", task.resp_listen.as_deref())?
        .flag("--require-join", task.require_join.as_deref())?
        .flag("--fleet-size", task.fleet_size.as_deref())?
        .flag("--data-dir", task.data_dir.as_deref())?
        .flag("--backend", task.backend.as_deref())?
        .finish()
}

/// Layers the file, the environment and the common cluster flags, in increasing order of precedence.
pub(crate) fn layers(flags: &ClusterFlags) -> Result<Layers, ConfigError> {
    let mut layers = Layers::new();
    if let Some(file) = &flags.config {
        layers = layers.file(file)?;
    }
    layers
        .environment(std::env::vars_os())?
        .flag("--advertise", flags.advertise.as_deref())?
        .flag("--seeds", flags.seeds.as_deref())?
        .flag("--cluster", flags.cluster.as_deref())?
        .flag("--join-timeout", flags.join_timeout.as_deref())?
        .flag("--home-requires", flags.home_requires.as_deref())?
        .flag("--voters", flags.voters.as_deref())
}

/// Prints the `ready` line and runs the console until it ends. Data commands wait until the node is ready, because they
/// could otherwise read incomplete data. `MEMBERS`, `STATS` and `QUIT` do not wait, so that an operator can investigate
/// a slow start.
async fn serve(node: &impl Served, with_console: bool, output: &Output) -> Told {
    // Start reading first, so that input typed during startup is not lost in the terminal's line buffer.
    let input = with_console.then(Input::start);
    let (told, ready) = watch::channel(false);
    let announce = async {
        match node.ready().await {
            Ok(words) => output.print(format!("ready {words}\n")).await,
            Err(reason) => return Told::Stopped(reason),
        }
        told.send_replace(true);
        std::future::pending().await
    };
    let answer = async {
        if let Some(input) = input {
            if input.is_terminal() {
                info!("type HELP for the commands, Ctrl-D to leave");
            }
            match Console::new(node, output, ready).run(input).await {
                End::Quit => return Told::Console("QUIT"),
                End::TerminalClosed => return Told::Console("Ctrl-D"),
                End::InputClosed => {
                    info!("the console's input has ended; the node keeps running until it receives a signal")
                }
            }
        }
        std::future::pending().await
    };
    tokio::select! {
        biased;
        failed = announce => failed,
        ended = answer => ended,
    }
}

/// Leaves gracefully. A second signal aborts the leave immediately.
async fn leave(node: impl Served, told: &str, signals: &mut Signals) -> ExitCode {
    info!("{told}: leaving");
    tokio::select! {
        biased;
        signal = signals.next_again() => {
            warn!("{signal} again: exiting without waiting for peers");
            ExitCode::from(STOPPED)
        }
        undone = node.leave() => {
            if let Some(undone) = undone {
                warn!("{undone}");
            }
            ExitCode::SUCCESS
        }
    }
}

pub(crate) fn failure(reason: impl Display + 'static) -> Failure {
    Box::new(reason)
}
