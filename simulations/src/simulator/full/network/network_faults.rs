//! The network faults of a script: partitions, firewalls, proxies, latency, loss and duplication.

use std::ops::Range;
use std::time::Duration;

use crate::simulator::full::gray_failures::Component;
use crate::simulator::full::simulation::latency_bounds;
use crate::simulator::full::world::World;

impl World {
    /// Partitions two groups of machines from each other, without affecting traffic within a group.
    /// Streams stall until the partition heals or they time out. Datagrams are lost.
    #[track_caller]
    pub fn partition(&mut self, one: &[&str], other: &[&str]) {
        self.record_action(format!(
            "{} | {} are partitioned from each other",
            one.join(" "),
            other.join(" ")
        ));
        for (from, to) in one
            .iter()
            .flat_map(|a| other.iter().flat_map(move |b| [(a, b), (b, a)]))
        {
            let (from, to) = self.direction(from, to);
            self.fabric.set_cut(from, to, true);
        }
    }

    /// Cuts one direction between two groups: nothing from `from` reaches `to`, and `from` still
    /// receives what `to` sends.
    #[track_caller]
    pub fn partition_one_way(&mut self, from: &[&str], to: &[&str]) {
        self.record_action(format!(
            "{} no longer receive from {}",
            to.join(" "),
            from.join(" ")
        ));
        for (from, to) in from
            .iter()
            .flat_map(|from| to.iter().map(move |to| (from, to)))
        {
            let (from, to) = self.direction(from, to);
            self.fabric.set_cut(from, to, true);
        }
    }

    /// Cuts one direction: nothing from `from` reaches `to`, and `from` still receives what `to`
    /// sends.
    #[track_caller]
    pub fn cut(&mut self, from: &str, to: &str) {
        self.record_action(format!("{to} no longer receives from {from}"));
        let (from, to) = self.direction(from, to);
        self.fabric.set_cut(from, to, true);
    }

    /// Cuts one direction as a firewall does that rejects packets instead of dropping them: the
    /// connections between the two machines are reset, and new ones from `from` are refused.
    /// [`mend`](Self::mend) and [`heal`](Self::heal) end it.
    #[track_caller]
    pub fn reject(&mut self, from: &str, to: &str) {
        self.record_action(format!(
            "a firewall rejects all traffic from {from} to {to}"
        ));
        let (from, to) = self.direction(from, to);
        self.fabric.set_cut(from, to, true);
        self.fabric.reject(from, to);
    }

    /// Like [`reject`](Self::reject), but datagrams still pass. [`heal`](Self::heal) ends it.
    #[track_caller]
    pub fn reject_tcp(&mut self, from: &str, to: &str) {
        self.record_action(format!("a firewall rejects TCP from {from} to {to}"));
        let (from, to) = self.direction(from, to);
        self.fabric
            .update_route(from, to, |route| route.set_bandwidth(Some(0)));
        self.fabric.reject(from, to);
    }

    /// Puts a TCP proxy in front of a machine's node, as a service mesh does. Its current connections
    /// to other nodes are reset. On new ones, the two ends see different addresses, and a reset reaches
    /// them as an orderly close.
    ///
    /// Other nodes then cannot tell a [`crash`](Self::crash) of this node from a partition, nor can it
    /// tell theirs. The proxy is not a fault, so [`heal`](Self::heal) does not remove it.
    #[track_caller]
    pub fn proxy(&mut self, machine: &str) {
        self.record_action(format!("a TCP proxy is put in front of {machine}"));
        self.fabric.add_proxy(self.index(machine));
    }

    /// Drops the packets from `from` to `to` that carry more than 1,350 bytes, as an MTU black hole
    /// does. Connections open and small datagrams pass, but a stream stalls at its first larger
    /// write. [`heal`](Self::heal) ends it.
    #[track_caller]
    pub fn drop_large_packets(&mut self, from: &str, to: &str) {
        self.record_action(format!("large packets from {from} to {to} are lost"));
        let (from, to) = self.direction(from, to);
        self.fabric
            .update_route(from, to, |route| route.set_drops_large_packets(true));
    }

    /// Restores one direction. Data that was blocked on connections is delivered, unless one side
    /// has timed out and closed its connection.
    #[track_caller]
    pub fn mend(&mut self, from: &str, to: &str) {
        self.record_action(format!("{to} receives from {from} again"));
        let (from, to) = self.direction(from, to);
        self.fabric.set_cut(from, to, false);
    }

    /// Sets the minimum and maximum latency from `from` to `to`. If they differ, datagrams can be
    /// reordered.
    ///
    /// # Panics
    /// If the minimum exceeds the maximum.
    #[track_caller]
    pub fn slow_link(&mut self, from: &str, to: &str, bounds: Range<Duration>) {
        self.record_action(format!("the latency from {from} to {to} is {bounds:?}"));
        let (from, to) = self.direction(from, to);
        let bounds = latency_bounds(&bounds);
        self.fabric
            .update_route(from, to, |route| route.set_latency(Some(bounds)));
    }

    /// Drops this percentage of the datagrams from `from` to `to`. The same percentage of stream
    /// segments arrives late, as after a retransmission, except that 100 blocks only datagrams.
    ///
    /// # Panics
    /// When `percent` is more than 100.
    #[track_caller]
    pub fn lose(&mut self, from: &str, to: &str, percent: u8) {
        assert!(
            percent <= 100,
            "a percentage must be at most 100, not {percent}"
        );
        self.record_action(format!(
            "{percent} % of the traffic from {from} to {to} is lost"
        ));
        let (from, to) = self.direction(from, to);
        self.fabric
            .update_route(from, to, |route| route.set_loss(percent));
    }

    /// Delivers this percentage of the datagrams from `from` to `to` twice.
    ///
    /// # Panics
    /// When `percent` is more than 100.
    #[track_caller]
    pub fn repeat(&mut self, from: &str, to: &str, percent: u8) {
        assert!(
            percent <= 100,
            "a percentage must be at most 100, not {percent}"
        );
        self.record_action(format!(
            "{percent} % of the traffic from {from} to {to} is duplicated"
        ));
        let (from, to) = self.direction(from, to);
        self.fabric
            .update_route(from, to, |route| route.set_duplication(percent));
    }

    /// Removes all network faults. Powered-off machines and paused processes are not affected.
    pub fn heal(&mut self) {
        self.record_action("the network heals".to_owned());
        self.end_gray_failures(|(_, component)| component == Component::Link);
        self.fabric.heal();
    }

    /// The indexes of two machines.
    #[track_caller]
    fn direction(&self, from: &str, to: &str) -> (usize, usize) {
        assert_ne!(from, to, "a machine cannot be cut off from itself");
        (self.index(from), self.index(to))
    }
}
