//! Provisioning: the settings, disks and addresses that an orchestrator gives to nodes.
//!
//! A machine never changes its address. A node gets another address by starting on another machine,
//! with its name and its disk, and an address is reused when its machine runs another node.

use std::net::SocketAddr;

use headcount::Config;

use super::{PORT, Role};
use crate::simulator::full::world::World;

impl World {
    /// The address of a machine's node, as a seed would name it.
    #[track_caller]
    pub fn address(&self, name: &str) -> SocketAddr {
        SocketAddr::new(self.machine(name).ip(), PORT)
    }

    /// Changes the configuration with which one machine starts its node from now on, such as its
    /// `seeds`. The machine supplies `listen` and `advertise`. If you set `name`, the methods of the
    /// world still take the name of the machine. The seeds then count as yours: the node waits for
    /// most of their machines, also for those that have never started.
    ///
    /// # Panics
    /// If the machine is a client or a service, or if `listen` or `advertise` is changed.
    ///
    /// # Examples
    /// ```
    /// use headcount_simulations::Simulation;
    ///
    /// let simulation = Simulation::of(["old", "new"]);
    /// simulation.configure(|config| config.data_dir = Some("data".into())).run(|world| {
    ///     for machine in ["old", "new"] {
    ///         let seeds = vec![world.address(machine).to_string()];
    ///         world.configure(machine, |config| {
    ///             (config.name, config.seeds) = (Some("game".to_owned()), seeds);
    ///         });
    ///     }
    ///     world.start("old");
    ///     world.leave("old");
    ///     world.swap_disks("old", "new");
    ///     world.start("new"); // the same node, at another address
    /// });
    /// ```
    #[track_caller]
    pub fn configure(&mut self, name: &str, change: impl FnOnce(&mut Config)) {
        let Role::Server { config, .. } = &self.machine(name).inner.params.role else {
            panic!("{name} is a client or a service, so it has no node to configure")
        };
        self.machine(name).set_has_default_seeds(false);
        let config = &mut *config.borrow_mut();
        let addresses = |config: &Config| (config.listen.clone(), config.advertise.clone());
        let before = addresses(config);
        change(config);
        assert!(
            addresses(config) == before,
            "the address of {name} is fixed; start the node on another machine instead of changing \
             `listen` or `advertise`"
        );
    }

    /// Exchanges the disks of two stopped machines, as when a volume follows its node.
    ///
    /// # Panics
    /// If one of them is not stopped.
    #[track_caller]
    pub fn swap_disks(&mut self, one: &str, other: &str) {
        for name in [one, other] {
            assert!(self.is_stopped(name), "stop {name} before moving its disk");
        }
        self.record_action(format!("{one} and {other} swap their disks"));
        let (one, other) = (self.machine(one), self.machine(other));
        one.inner.disk.swap(&other.inner.disk);
    }

    /// Takes a stopped machine off the network until its next start, as when a cloud releases the
    /// address of a server. Connection attempts then hang instead of being refused.
    ///
    /// # Panics
    /// If the machine is not stopped.
    #[track_caller]
    pub fn release_address(&mut self, name: &str) {
        assert!(
            self.is_stopped(name),
            "stop {name} before releasing its address"
        );
        let index = self.index(name);
        self.record_action_of(index, "releases its address");
        self.fabric.set_powered_off(index, true);
    }
}
