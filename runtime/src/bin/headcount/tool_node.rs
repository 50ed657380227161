//! The temporary node through which `import`, `export`, `backup` and `restore` reach the data.
//!
//! Each command has a fixed node name, which acts as a lock: a second run waits for the name, for up
//! to the join timeout. Two concurrent imports would otherwise both find a list missing and write it.

use std::net::{SocketAddr, ToSocketAddrs as _, UdpSocket};
use std::process::ExitCode;

use headcount::config::{Config, RespConfig};
use headcount::{Node, NodeBuilder};
use headcount_cluster::ports;
use tracing::warn;

use crate::args::ToolFlags;
use crate::node::{CliError, EXIT_INTERRUPTED, failure, layers};
use crate::signals::Signals;

/// The gossip rounds to wait before comparing keys with the cluster's data. By then, writes that a
/// recently killed run had sent to only one node have been replicated.
pub(crate) const CONVERGENCE_ROUNDS: u32 = 10;

/// Loads the settings. They may be those of a node on this machine, so its ports and files are not used.
pub(crate) fn load_config(name: &str, flags: &ToolFlags) -> Result<Config, CliError> {
    let load = || {
        layers(&flags.cluster)?
            .flag("--name", Some(name))?
            .flag("--listen", flags.listen.as_deref())?
            .finish()
    };
    let mut config = load().map_err(failure)?;
    if flags.listen.is_none() {
        config.listen = SocketAddr::new(local_addr_for(&config.seeds).ip(), 0).to_string();
        config.advertise.clone_from(&flags.cluster.advertise);
    }
    (config.data_dir, config.http, config.resp) = (None, None, RespConfig::default());
    config.require_join = true;
    Ok(config)
}

/// Joins the cluster, and runs `work` once the node has all data. Returns `None` after a signal.
///
/// It always leaves gracefully. Otherwise the node would be Down for a while, and count towards a
/// majority.
pub(crate) async fn with_node<T>(
    config: Config,
    signals: &mut Signals,
    work: impl AsyncFnOnce(&Node) -> T,
) -> Result<Option<T>, CliError> {
    if config.redis.url.is_some() {
        return Err(failure(
            "this command needs a cluster, but `backend` is set to Redis; remove that setting",
        ));
    }
    if config.seeds.is_empty() {
        return Err(failure(
            "this command needs a node of the cluster: pass --seeds 127.0.0.1:7946, or a node's --config",
        ));
    }
    let Some(started) = until_signal(signals, Box::pin(NodeBuilder::from(config).start())).await
    else {
        return Ok(None);
    };
    let node = started.map_err(|error| {
        failure(format!(
            "{error}\nThis command needs the cluster's settings: pass a node's --config"
        ))
    })?;
    let result = until_signal(signals, async {
        node.ready().await.map_err(failure)?;
        if node.linked().is_empty() {
            return Err(failure(
                "the other nodes were lost before they had sent their data; try again",
            ));
        }
        headcount::doctor::adopt_memory_limit(&node).await;
        Ok(work(&node).await)
    })
    .await;
    let report = node.leave().await;
    if !report.unconfirmed.is_empty() {
        warn!("{report}");
    }
    result.transpose()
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
