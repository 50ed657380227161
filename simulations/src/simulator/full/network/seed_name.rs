//! A host name as the nodes' only seed, as in a container platform.

use std::net::SocketAddr;

use super::fabric::Fabric;
use crate::simulator::full::context;
use crate::simulator::full::machine::{PORT, ip};

/// The seed that the nodes are configured with.
pub(crate) const SEED_NAME: &str = "headcount:7946";

/// What [`SEED_NAME`] resolves to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SeedName {
    /// All servers of the current deployment that have ever started.
    AllServers,
    /// A random one of them for each lookup.
    Balanced,
}

/// Resolves a name, if it is the seed name of this thread's simulation.
pub(super) fn resolve(host_port: &str, fabric: &Fabric) -> Option<Vec<SocketAddr>> {
    let context = context::current().filter(|_| host_port == SEED_NAME)?;
    let (mut servers, machines) = (context.servers.borrow().clone(), context.all_machines());
    servers.retain(|server| machines[*server].has_ever_started());
    let chosen = match context.seed_name.get()? {
        SeedName::AllServers => &servers[..],
        SeedName::Balanced => std::slice::from_ref(servers.get(fabric.random(servers.len()))?),
    };
    let address = |server: &usize| SocketAddr::new(ip(*server), PORT);
    Some(chosen.iter().map(address).collect())
}
