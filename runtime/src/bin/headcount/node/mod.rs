//! `headcount node`: runs one node from startup to shutdown.
//!
//! Standard output has only the `ready ..` line and the console's replies, so that scripts can
//! parse it. The node runs until a signal, `QUIT` or Ctrl-D, or until it stops by itself.

mod cli_node;

use std::fmt::Display;
use std::process::ExitCode;
use std::time::Duration;

use headcount::config::{ClusterKey, Config, ConfigError, Interface, Layers};
use headcount::{NodeBuilder, NodeError};
use tokio::sync::watch;
use tracing::{info, warn};

pub(crate) use cli_node::CliNode;
use cli_node::ClusterNode;

use crate::args::{ClientFlags, ClusterFlags, NodeArgs};
use crate::console::{Console, ConsoleExit, Input, Output};
use crate::signals::{ReloadSignal, Signals};

/// The timeout for flushing the last replies to standard output.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// The exit code after an interruption, following the shell convention for Ctrl-C.
pub(crate) const EXIT_INTERRUPTED: u8 = 130;

/// The error if Redis is needed but the feature was not compiled in.
#[cfg(not(feature = "redis"))]
pub(crate) const WITHOUT_REDIS: &str = "this binary was built without the cargo feature `redis`, \
                                        so it cannot use Redis; rebuild it with the default \
                                        features: cargo install --path runtime";

/// A fatal error, printed as an `error:` line.
pub(crate) type CliError = Box<dyn Display>;

/// Runs a node until it is asked to leave.
///
/// # Errors
/// If the node cannot start, stops by itself, or loses data when it leaves.
pub(crate) async fn run(args: &NodeArgs) -> Result<ExitCode, CliError> {
    let no_signals = |e| failure(format!("cannot listen for signals: {e}"));
    let mut signals = Signals::new().map_err(no_signals)?;
    let reloads = ReloadSignal::new().map_err(no_signals)?;
    let config = load_config(args).map_err(failure)?;
    if config.redis.url.is_some() {
        return Box::pin(over_redis(args, config, &mut signals, reloads)).await;
    }
    let (cluster, has_file) = (config.cluster.clone(), config.data_dir.is_some());
    let Some(node) = start(NodeBuilder::from(config).start(), &mut signals).await? else {
        return Ok(ExitCode::from(EXIT_INTERRUPTED));
    };
    let code = run_until_shutdown(
        ClusterNode {
            node: node.clone(),
            cluster,
        },
        args,
        &mut signals,
        reloads,
    )
    .await?;
    if has_file && code == ExitCode::SUCCESS {
        node.save(1, FLUSH_TIMEOUT).await.map_err(failure)?;
    }
    // After a second signal, a drop would wait for the leave.
    node.kill();
    Ok(code)
}

#[cfg(feature = "redis")]
async fn over_redis(
    args: &NodeArgs,
    config: Config,
    signals: &mut Signals,
    reloads: ReloadSignal,
) -> Result<ExitCode, CliError> {
    let Some(options) = config.redis_options().map_err(failure)? else {
        unreachable!("this function is only called when a Redis address is configured");
    };
    match start(
        Box::pin(NodeBuilder::from(config).redis(options).start()),
        signals,
    )
    .await?
    {
        Some(node) => run_until_shutdown(node, args, signals, reloads).await,
        None => Ok(ExitCode::from(EXIT_INTERRUPTED)),
    }
}

#[cfg(not(feature = "redis"))]
fn over_redis(
    _: &NodeArgs,
    _: Config,
    _: &mut Signals,
    _: ReloadSignal,
) -> std::future::Ready<Result<ExitCode, CliError>> {
    std::future::ready(Err(failure(WITHOUT_REDIS)))
}

/// Starts a node. Returns `None` if a signal arrives first.
async fn start<N>(
    starting: impl Future<Output = Result<N, NodeError>>,
    signals: &mut Signals,
) -> Result<Option<N>, CliError> {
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
async fn run_until_shutdown(
    node: impl CliNode,
    args: &NodeArgs,
    signals: &mut Signals,
    mut reloads: ReloadSignal,
) -> Result<ExitCode, CliError> {
    let output = Output::start();
    let cause = tokio::select! {
        biased;
        signal = signals.next() => ShutdownCause::Signal(signal),
        reason = node.stopped() => ShutdownCause::Stopped(reason),
        never = reloads.for_each(|| reload(&node, args)) => match never {},
        cause = Box::pin(serve(&node, args, &output)) => cause,
    };
    let end = match cause {
        ShutdownCause::Signal(signal) => leave(node, signal, signals).await,
        ShutdownCause::Console(trigger) => leave(node, trigger, signals).await,
        ShutdownCause::Stopped(reason) => Err(failure(reason)),
    };
    output.finish(FLUSH_TIMEOUT).await;
    end
}

fn reload(node: &impl CliNode, args: &NodeArgs) {
    match load_config(args)
        .map_err(NodeError::from)
        .and_then(|it| node.reload_users(&it))
    {
        Ok(()) => info!("SIGHUP: the users of the Redis port were reloaded"),
        Err(error) => warn!("SIGHUP: the node keeps its current users: {error}"),
    }
    match node.reload_tls() {
        Ok(true) => {
            info!("SIGHUP: the TLS certificate was reloaded, and new Redis connections use it");
        }
        Ok(false) => {
            info!("SIGHUP: this node has no TLS certificate to reload; send SIGTERM to stop it");
        }
        Err(error) => warn!("SIGHUP: the node keeps its current TLS certificate: {error}"),
    }
}

/// What triggered the shutdown.
enum ShutdownCause {
    Signal(&'static str),
    Console(&'static str),
    Stopped(String),
}

/// Loads the file, the environment and the flags, in increasing order of precedence.
fn load_config(args: &NodeArgs) -> Result<Config, ConfigError> {
    layers(&args.cluster)?
        .flag("--name", args.name.as_deref())?
        .flag("--listen", args.listen.as_deref())?
        .flag("--http", args.http.as_deref())?
        .flag("--resp-listen", args.resp_listen.as_deref())?
        .flag("--resp-mode", args.resp_mode.as_deref())?
        .flag("--require-key", args.require_key.as_deref())?
        .flag("--require-join", args.require_join.as_deref())?
        .flag("--save-on-leave", args.save_on_leave.as_deref())?
        .flag("--cluster-size", args.cluster_size.as_deref())?
        .flag("--zone", args.zone.as_deref())?
        .flag("--data-dir", args.data_dir.as_deref())?
        .flag("--backend", args.backend.as_deref())?
        .finish_for_start(Interface::Cli)
}

/// Layers the file, the environment and the common cluster flags, in increasing order of
/// precedence.
pub(crate) fn layers(flags: &ClusterFlags) -> Result<Layers, ConfigError> {
    let mut layers = Layers::new();
    if let Some(file) = &flags.config {
        layers = layers.file(file)?;
    }
    // It is the default of --config, so its file has been applied or replaced.
    let variables = std::env::vars_os().filter(|(name, _)| name != "HEADCOUNT_CONFIG");
    layers
        .environment(variables)?
        .flag("--advertise", flags.advertise.as_deref())?
        .flag("--seeds", flags.seeds.as_deref())?
        .flag("--cluster", flags.cluster.as_deref())?
        .flag("--join-timeout", flags.join_timeout.as_deref())?
        .flag("--home-requires", flags.home_requires.as_deref())?
        .flag("--voters", flags.voters.as_deref())
}

/// Like [`layers`], for a command that uses a node's settings but not its address. The interface or
/// host name in `advertise` need not exist on this machine.
pub(crate) fn client_layers(flags: &ClusterFlags) -> Result<Layers, ConfigError> {
    let advertise = flags.advertise.as_deref().unwrap_or("127.0.0.1");
    layers(flags)?.flag("--advertise", Some(advertise))
}

/// The cluster's name, and the key to encrypt with, for a command that only connects to a node.
pub(crate) fn credentials(flags: ClientFlags) -> Result<(String, Option<ClusterKey>), ConfigError> {
    let layers = if flags.config.is_some() {
        client_layers(&ClusterFlags {
            config: flags.config,
            ..ClusterFlags::default()
        })
    } else {
        let names = ["HEADCOUNT_CLUSTER", "HEADCOUNT_KEYS", "HEADCOUNT_KEYS_FILE"];
        let variables = std::env::vars_os().filter(|(name, _)| names.iter().any(|it| name == it));
        Layers::new().environment(variables)
    };
    let config = layers?
        .flag("--cluster", flags.cluster.as_deref())?
        .finish()?;
    let key = config.keys_in_use()?.into_iter().next();
    Ok((config.cluster, key))
}

/// Prints the `ready` line and runs the console until it ends. Data commands wait until the node is
/// ready, because they could otherwise read incomplete data. `MEMBERS`, `STATS` and `QUIT` do not
/// wait, so that an operator can investigate a slow start.
async fn serve(node: &impl CliNode, args: &NodeArgs, output: &Output) -> ShutdownCause {
    // Start reading first, so that input typed during startup is not lost in the terminal's line
    // buffer.
    let input = (!args.no_console).then(|| Input::start(&node.name()));
    let (ready_sender, ready) = watch::channel(false);
    let announce = async {
        match node.ready().await {
            Ok(details) => output.print(format!("ready {details}\n")).await,
            Err(reason) => return ShutdownCause::Stopped(reason),
        }
        ready_sender.send_replace(true);
        std::future::pending().await
    };
    let console = async {
        if let Some(input) = input {
            if input.is_terminal() {
                info!("type HELP for the commands, Ctrl-D to leave");
            }
            match Console::new(node, output, ready).run(input).await {
                ConsoleExit::Quit => return ShutdownCause::Console("QUIT"),
                ConsoleExit::TerminalClosed => return ShutdownCause::Console("Ctrl-D"),
                ConsoleExit::InputClosed if args.leave_at_eof => {
                    return ShutdownCause::Console("end of input");
                }
                ConsoleExit::InputClosed => {
                    info!(
                        "the console's input has ended; the node keeps running until it receives \
                         a signal"
                    );
                }
            }
        }
        std::future::pending().await
    };
    tokio::select! {
        biased;
        failed = announce => failed,
        ended = console => ended,
    }
}

/// Leaves gracefully. A second signal aborts the leave immediately.
async fn leave(
    node: impl CliNode,
    cause: &str,
    signals: &mut Signals,
) -> Result<ExitCode, CliError> {
    info!("{cause}: leaving");
    tokio::select! {
        biased;
        signal = signals.next_repeat() => {
            warn!("{signal} again: exiting without waiting for peers");
            Ok(ExitCode::from(EXIT_INTERRUPTED))
        }
        left = node.leave() => left.map(|()| ExitCode::SUCCESS).map_err(failure),
    }
}

pub(crate) fn failure(reason: impl Display + 'static) -> CliError {
    Box::new(reason)
}
