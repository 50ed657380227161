//! Service discovery: the DNS records and load balancers through which nodes find their seeds.
//!
//! Nothing here follows the machines by itself. The scenario makes every change, so a record or a
//! target can be stale for as long as it likes.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use super::fabric::Fabric;
use super::seed_name;
use crate::simulator::full::context;
use crate::simulator::full::machine::ip;
use crate::simulator::full::world::World;

/// The records and load balancers of a world. Machines are given by their indexes.
#[derive(Debug, Default)]
pub(crate) struct Discovery {
    records: BTreeMap<String, Vec<usize>>,
    search_domains: BTreeMap<usize, String>,
    /// During an outage, how long a lookup takes to fail.
    outage: Option<Duration>,
    balancers: BTreeMap<IpAddr, Vec<usize>>,
}

impl Discovery {
    fn look_up(&self, machine: usize, host_port: &str) -> Option<Vec<SocketAddr>> {
        let (host, port) = host_port.rsplit_once(':')?;
        let port = port.parse().ok()?;
        let domain = self.search_domains.get(&machine);
        let local = domain.and_then(|domain| self.records.get(&format!("{host}.{domain}")));
        let machines = local.or_else(|| self.records.get(host))?;
        let address = |machine: &usize| SocketAddr::new(ip(*machine), port);
        Some(machines.iter().map(address).collect())
    }
}

impl World {
    /// Makes a host name resolve to these machines when a node looks up its seeds. Without machines,
    /// the name no longer exists. The records stay until the next call, also if a machine stops.
    ///
    /// # Examples
    /// ```
    /// use headcount_simulations::Simulation;
    ///
    /// Simulation::of(["a", "b"]).run(|world| {
    ///     world.set_dns("game", &["a", "b"]);
    ///     for name in ["a", "b"] {
    ///         world.configure(name, |config| config.seeds = vec!["game:7946".to_owned()]);
    ///     }
    ///     world.start_all();
    ///     world.settle();
    /// });
    /// ```
    #[track_caller]
    pub fn set_dns(&mut self, host: &str, machines: &[&str]) {
        let indexes = self.indexes(machines);
        let records = &mut self.context.discovery.borrow_mut().records;
        let old = records.remove(host).unwrap_or_default();
        if old != indexes {
            self.record_action(format!("{host} resolves to {machines:?}"));
        }
        if !indexes.is_empty() {
            records.insert(host.to_owned(), indexes);
        }
    }

    /// Makes a machine try `host.domain` before `host`, like the `search` line of `resolv.conf`. In
    /// Kubernetes, that gives the same seed a different meaning in each namespace.
    #[track_caller]
    pub fn set_search_domain(&mut self, name: &str, domain: &str) {
        let index = self.index(name);
        let domains = &mut self.context.discovery.borrow_mut().search_domains;
        domains.insert(index, domain.to_owned());
    }

    /// Makes each lookup of a seed's host name fail after `delay`, until
    /// [`restore_dns`](Self::restore_dns).
    pub fn fail_dns(&mut self, delay: Duration) {
        self.record_action(format!("DNS lookups fail after {delay:?}"));
        self.context.discovery.borrow_mut().outage = Some(delay);
    }

    /// Ends the outage of [`fail_dns`](Self::fail_dns). Lookups that have already begun still fail.
    pub fn restore_dns(&mut self) {
        self.record_action("DNS works again".to_owned());
        self.context.discovery.borrow_mut().outage = None;
    }

    /// Puts a TCP load balancer at an address, or replaces its targets. Like a Service in Kubernetes,
    /// it passes each connection to the same port of a random target, which may be stopped or
    /// unreachable, and drops datagrams. Without targets, it refuses connections.
    ///
    /// # Panics
    /// If a machine has that address. Those of machines are in `10.0.0.0/16`.
    #[track_caller]
    pub fn set_balancer(&mut self, address: IpAddr, machines: &[&str]) {
        assert!(
            self.machines.iter().all(|it| it.ip() != address),
            "{address} belongs to a machine; give the load balancer an address outside 10.0.0.0/16"
        );
        let indexes = self.indexes(machines);
        let balancers = &mut self.context.discovery.borrow_mut().balancers;
        if balancers.get(&address) != Some(&indexes) {
            self.record_action(format!("{address} balances over {machines:?}"));
            balancers.insert(address, indexes);
        }
    }

    #[track_caller]
    fn indexes(&self, names: &[&str]) -> Vec<usize> {
        let mut indexes = Vec::new();
        // In a closure, an unknown name would not panic at the scenario's line.
        for name in names {
            indexes.push(self.index(name));
        }
        indexes
    }
}

/// Resolves a seed on a machine.
pub(super) async fn resolve(
    machine: usize,
    host_port: &str,
    fabric: &Fabric,
) -> io::Result<Vec<SocketAddr>> {
    if let Ok(address) = host_port.parse() {
        return Ok(vec![address]);
    }
    if let Some(delay) = with_discovery(|it| it.outage) {
        tokio::time::sleep(delay).await;
        return Err(io::Error::other("the simulated DNS server does not answer"));
    }
    seed_name::resolve(host_port, fabric)
        .or_else(|| with_discovery(|it| it.look_up(machine, host_port)))
        .ok_or_else(|| {
            io::Error::new(
                io::ErrorKind::NotFound,
                "the simulated DNS has no such name",
            )
        })
}

/// The address at which a connection to `to` ends, which differs if that is a load balancer.
pub(super) fn balance(to: SocketAddr, fabric: &Fabric) -> io::Result<SocketAddr> {
    let Some(targets) = with_discovery(|it| it.balancers.get(&to.ip()).cloned()) else {
        return Ok(to);
    };
    let target = targets.get(fabric.random(targets.len()));
    let target = target.ok_or(io::ErrorKind::ConnectionRefused)?;
    Ok(SocketAddr::new(ip(*target), to.port()))
}

fn with_discovery<T>(read: impl FnOnce(&Discovery) -> Option<T>) -> Option<T> {
    read(&context::current()?.discovery.borrow())
}
