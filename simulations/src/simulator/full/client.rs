//! Clients: your code on machines that have no node, and reach the servers through
//! [sockets](crate::simulator::net).

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};

use super::{context, machine};
use crate::shared::entropy;

/// A simulated client's identity, and its view of the test.
#[derive(Debug)]
pub struct Client {
    pub(super) name: String,
    pub(super) index: usize,
    pub(super) start: u64,
    pub(super) seed: u64,
    pub(super) picks: AtomicU64,
}

// A client can exist only inside its simulation, whose context these methods read.
#[allow(clippy::unused_self)]
impl Client {
    /// The name of its machine: `c0`, `c1` and so on.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Its number, from 0.
    pub fn index(&self) -> usize {
        self.index
    }

    /// How many times its machine has started the client, including this time.
    pub fn start(&self) -> u64 {
        self.start
    }

    /// The addresses of the current servers with this port, as service discovery would list them.
    /// The list follows deploys, and includes servers that have failed.
    pub fn servers(&self, port: u16) -> Vec<SocketAddr> {
        let context = context::current().expect("a client works only on its simulation's thread");
        let servers = context.servers.borrow();
        servers
            .iter()
            .map(|index| SocketAddr::new(machine::ip(*index), port))
            .collect()
    }

    /// A random one of the [`servers`](Self::servers).
    pub fn any_server(&self, port: u16) -> SocketAddr {
        let servers = self.servers(port);
        let pick = entropy::derive(self.seed, self.picks.fetch_add(1, Ordering::Relaxed));
        servers[(pick % servers.len() as u64) as usize]
    }

    /// Whether the client should begin more work. This becomes false when an exploration has healed
    /// the cluster, or a scenario calls [`stop_clients`](super::World::stop_clients).
    pub fn is_running(&self) -> bool {
        context::current().is_some_and(|context| !context.are_clients_stopping.get())
    }
}
