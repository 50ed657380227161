//! The faults of machines that have no node. Each ends by itself after a time.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use crate::simulator::full::World;
use crate::simulator::full::network::route::Route;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Outage {
    BadNetwork,
    Pause,
    PowerOff,
    Crash,
    CutOff,
}

/// When each current outage of each machine ends.
#[derive(Default)]
pub(super) struct Outages(BTreeMap<(usize, Outage), Duration>);

impl Outages {
    /// Begins an outage, if the machine's process is running.
    pub(super) fn begin(&mut self, world: &mut World, machine: usize, outage: Outage, ms: u64) {
        if !world.machines[machine].is_started() {
            return;
        }
        match outage {
            Outage::BadNetwork => {}
            Outage::Pause => _ = world.set_paused(machine, true),
            Outage::PowerOff => _ = world.power_off_machine(machine),
            Outage::Crash => _ = world.crash_machine(machine),
            Outage::CutOff => {
                world.fabric.set_link_down(machine, true);
                world.record_action_of(machine, "is cut off");
            }
        }
        let end = world.now().saturating_add(Duration::from_millis(ms));
        self.0.insert((machine, outage), end);
    }

    /// Makes a machine's network worse for a time.
    pub(super) fn degrade(
        &mut self,
        world: &World,
        machine: usize,
        [loss, duplication]: [u8; 2],
        max_latency_ms: u64,
        ms: u64,
    ) {
        let max = Duration::from_millis(max_latency_ms);
        update_routes(world, machine, |route| {
            route.set_loss(loss);
            route.set_duplication(duplication);
            route.set_latency(Some((max / 2, max)));
        });
        world.record_action_of(
            machine,
            &format!("has {loss} % loss, {duplication} % duplication and up to {max:?} of latency"),
        );
        let end = world.now().saturating_add(Duration::from_millis(ms));
        self.0.insert((machine, Outage::BadNetwork), end);
    }

    pub(super) fn end(&mut self, world: &mut World, due_by: Duration) {
        for ((machine, outage), _) in self.0.extract_if(.., |_, at| *at <= due_by) {
            match outage {
                Outage::BadNetwork => {
                    update_routes(world, machine, |route| {
                        route.set_loss(0);
                        route.set_duplication(0);
                        route.set_latency(None);
                    });
                    world.record_action_of(machine, "has its usual network again");
                }
                Outage::Pause => _ = world.set_paused(machine, false),
                Outage::PowerOff | Outage::Crash => _ = world.boot_machine(machine),
                Outage::CutOff => {
                    world.fabric.set_link_down(machine, false);
                    world.record_action_of(machine, "is reachable again");
                }
            }
        }
    }
}

/// The machine of a plan's client.
pub(super) fn client(world: &mut World, number: usize) -> usize {
    select(world, world.client_indexes(), number, "client")
}

/// The machine of a plan's service.
pub(super) fn service(world: &mut World, number: usize) -> usize {
    select(world, world.service_indexes(), number, "service")
}

fn select(world: &mut World, machines: Range<usize>, number: usize, kind: &str) -> usize {
    if machines.is_empty() {
        world.fail(
            "plan",
            &format!("the plan has a fault of a {kind}, but the simulation has no {kind}"),
        );
    }
    machines.start + number % machines.len()
}

fn update_routes(world: &World, machine: usize, change: impl Fn(&mut Route)) {
    for other in (0..world.machines.len()).filter(|it| *it != machine) {
        world.fabric.update_route(machine, other, &change);
        world.fabric.update_route(other, machine, &change);
    }
}
