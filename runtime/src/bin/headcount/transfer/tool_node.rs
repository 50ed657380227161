//! The temporary node through which `import`, `export`, `backup` and `restore` reach the data.
//!
//! `restore` and `import` share one node name, which acts as a lock: a second run waits for the name,
//! for up to the join timeout. Two of them would otherwise both find a list missing and write it.

use std::net::{SocketAddr, ToSocketAddrs as _, UdpSocket};
use std::process::ExitCode;

use headcount::config::{Config, RedisConfig, RespConfig};
use headcount::membership::NodeId;
use headcount::{Node, NodeBuilder, NodeError};
use headcount_cluster::StartError;
use headcount_cluster::primitives::id::TOOL_PREFIX;
use headcount_cluster::primitives::ports;
use headcount_presence::protocol::Outage;
use tokio::time::{Instant, sleep};
use tracing::warn;

use crate::args::ToolFlags;
use crate::node::{CliError, EXIT_INTERRUPTED, client_layers, failure, layers};
use crate::signals::Signals;

/// The gossip rounds to wait before comparing keys with the cluster's data. By then, writes that a
/// recently killed run had sent to only one node have been replicated.
const CONVERGENCE_ROUNDS: u32 = 10;

const OTHER_WRITER: &str = "another restore or import is running; try again when it has ended";

/// What a tool does with the cluster's data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Access {
    /// `backup` and `export`.
    Read,
    /// `restore` and `import`.
    Write,
}

/// Loads the settings. They may be those of a node on this machine, so its ports and files are not used.
pub(crate) fn load_config(access: Access, flags: &ToolFlags) -> Result<Config, CliError> {
    // Even with a port appended, these are not shortened on the wire.
    let name = match access {
        #[allow(clippy::disallowed_methods)] // the CLI is not simulated
        Access::Read => format!("{TOOL_PREFIX}reader-{:04x}", rand::random::<u16>()),
        Access::Write => writer_name(),
    };
    let load = || {
        let layers = match flags.listen {
            Some(_) => layers(&flags.cluster),
            None => client_layers(&flags.cluster),
        };
        layers?
            .flag("--name", Some(&name))?
            .flag("--listen", flags.listen.as_deref())?
            .finish()
    };
    let mut config = load().map_err(failure)?;
    if flags.listen.is_none() {
        config.listen = SocketAddr::new(local_addr_for(&config.seeds).ip(), 0).to_string();
        config.advertise.clone_from(&flags.cluster.advertise);
    }
    (config.data_dir, config.http, config.resp) = (None, None, RespConfig::default());
    config.http_token = None;
    config.require_join = true;
    // The cluster decides: without a key, a tool can join only nodes that admit any process.
    config.require_key = false;
    Ok(config)
}

fn writer_name() -> String {
    format!("{TOOL_PREFIX}writer")
}

/// Like [`with_node`], for a command that writes. During an outage it needs `force`, and `risk`
/// says why.
pub(crate) async fn with_writer<T>(
    config: Config,
    force: bool,
    risk: &str,
    signals: &mut Signals,
    work: impl AsyncFnOnce(&Node) -> T,
) -> Result<Option<T>, CliError> {
    let checked = async |node: &Node, outage| {
        // The name is no lock against a tool with a port range.
        let is_writer = |name: &NodeId| name.as_str().starts_with(&writer_name());
        if (node.presence().shared()).read(|state, _| state.running_tools().any(is_writer)) {
            return Err(failure(OTHER_WRITER));
        }
        match outage {
            None => {}
            Some(outage) if force => warn!("writing although {outage}: {risk}"),
            Some(outage) => {
                return Err(failure(format!(
                    "nothing was changed, because {outage}. Start the missing nodes, or follow \
                     the advice of `headcount doctor`. --force writes anyway, but {risk}"
                )));
            }
        }
        Ok(work(node).await)
    };
    let result = with_node(config, Access::Write, signals, checked).await?;
    result.transpose()
}

/// Joins the cluster, and runs `work` once the node has its peers' data. `work` gets an outage that
/// has outlasted the join timeout. Returns `None` after a signal.
///
/// It always leaves gracefully. Otherwise the node would be Down for a while.
pub(crate) async fn with_node<T>(
    mut config: Config,
    access: Access,
    signals: &mut Signals,
    work: impl AsyncFnOnce(&Node, Option<Outage>) -> T,
) -> Result<Option<T>, CliError> {
    if config.redis.url.is_some() {
        return Err(failure(
            "this command needs a cluster, but `backend` is set to Redis; remove that setting",
        ));
    }
    // These settings are for the Redis of an import or export.
    config.redis = RedisConfig::default();
    if config.seeds.is_empty() {
        return Err(failure(
            "this command needs a node of the cluster: pass --seeds 127.0.0.1:7946, or a node's --config",
        ));
    }
    let starting = Box::pin(NodeBuilder::from(config.clone()).start());
    let Some(started) = until_signal(signals, starting).await else {
        return Ok(None);
    };
    let node = started.map_err(|error| {
        let is_taken = matches!(error, NodeError::Start(StartError::NameInUse { .. }));
        if is_taken && access == Access::Write {
            return failure(OTHER_WRITER);
        }
        if let NodeError::Start(StartError::Incompatible(node)) = error {
            return failure(format!(
                "the node at {} runs an incompatible release; run this command with that release's CLI",
                node.addr
            ));
        }
        failure(format!(
            "{error}\nThis command needs the cluster's settings: pass a node's --config"
        ))
    })?;
    let result = until_signal(signals, async {
        let outage = load(&node, &config, access).await?;
        Ok(work(&node, outage).await)
    })
    .await;
    let report = node.leave().await;
    if !report.unconfirmed.is_empty() {
        warn!("{report}");
    }
    result.transpose()
}

/// Waits for the data, and for up to the join timeout for the end of an outage, such as an election.
async fn load(node: &Node, config: &Config, access: Access) -> Result<Option<Outage>, CliError> {
    let presence = node.presence();
    let outage = || presence.shared().read(|state, _| state.outage());
    let is_loading = || presence.shared().read(|state, _| state.is_loading());
    node.ready().await.map_err(failure)?;
    let deadline = Instant::now() + config.join_timeout;
    while outage().is_some() && (Instant::now() < deadline || is_loading()) {
        sleep(config.gossip_interval).await;
    }
    if access == Access::Write {
        sleep(config.gossip_interval * CONVERGENCE_ROUNDS).await;
    }
    if outage() == Some(Outage::NoNode) {
        return Err(failure(format!(
            "{}. Try again when a node is ready; a copy of a node's data file is a backup too",
            Outage::NoNode
        )));
    }
    headcount::doctor::adopt_memory_limit(node).await;
    Ok(outage())
}

pub(crate) fn listen_for_signals() -> Result<Signals, CliError> {
    Signals::new().map_err(|error| failure(format!("cannot listen for signals: {error}")))
}

pub(crate) async fn until_signal<T>(
    signals: &mut Signals,
    work: impl Future<Output = T>,
) -> Option<T> {
    tokio::select! {
        biased;
        _ = signals.next() => None,
        result = work => Some(result),
    }
}

pub(crate) fn interrupted(message: &str) -> ExitCode {
    warn!("interrupted: {message}");
    ExitCode::from(EXIT_INTERRUPTED)
}

/// The local address that routes to the first usable seed. No packet is sent.
fn local_addr_for(seeds: &[String]) -> SocketAddr {
    let local = |seed: SocketAddr| {
        let any: SocketAddr = if seed.is_ipv4() {
            ([0; 4], 0).into()
        } else {
            ([0_u16; 8], 0).into()
        };
        let socket = UdpSocket::bind(any)?;
        socket.connect(seed)?;
        socket.local_addr()
    };
    let first_ports = seeds.iter().filter_map(|seed| Some(ports::split(seed)?.0));
    let mut addresses = first_ports
        .filter_map(|seed| seed.to_socket_addrs().ok())
        .flatten();
    addresses
        .find_map(|seed| local(seed).ok())
        .unwrap_or_else(|| ([127, 0, 0, 1], 0).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_node_listens_on_loopback_for_local_or_unresolvable_seeds() {
        assert!(
            local_addr_for(&["127.0.0.1:7946".into()])
                .ip()
                .is_loopback()
        );
        assert!(
            local_addr_for(&["no such host:1".into()])
                .ip()
                .is_loopback()
        );
    }
}
