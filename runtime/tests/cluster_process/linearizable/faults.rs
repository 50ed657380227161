//! The faults. Each names its victims by their position in a random order of the machines.

use std::thread::sleep;
use std::time::Duration;

use rustix::process::Signal;

use super::cluster::{Cluster, MACHINES};
use crate::namespaces::ip;

/// What a firewall does with a packet.
#[derive(Debug, Clone, Copy)]
pub(super) enum Action {
    Drop,
    /// Answers with "port unreachable", as a machine does after the process has ended.
    Reject,
    /// The same, but resets TCP connections.
    Reset,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Fault {
    /// A firewall between the first machine and the others, which must continue.
    Isolate(Action),
    /// Firewalls between all machines.
    IsolateAll(Action),
    /// The first machine is isolated, and then the second one's node is killed.
    IsolateAndKill(Action),
    BlockOutgoing(Action),
    BlockIncoming(Action),
    /// A firewall between the first two machines.
    BlockPair(Action),
    Flap,
    /// The proxy closes the connections of the first machine. The others must continue.
    CutAtProxy,
    /// The proxy closes all connections, so each node seems to be the only survivor.
    StopProxy,
    /// The others must continue.
    Kill,
    /// Two nodes are killed in turn, and the survivors must continue each time.
    KillInTurn,
    /// Two nodes are killed at once, and the third must continue.
    KillMost,
    KillAll,
    Pause,
    /// The other nodes are killed during the pause.
    PauseAndKillMost,
    Starve,
    Leave,
}

impl Cluster<'_> {
    /// Applies a fault for at least `span`, and repairs it.
    pub(super) fn run_fault(&mut self, fault: Fault, order: [usize; 3], span: Duration) {
        self.inject(fault, order, span);
        sleep(span);
        for host in self.hosts {
            host.run("nft flush ruleset");
        }
        self.proxy.iter().for_each(super::proxy::Proxy::heal);
        self.start_stopped();
    }

    fn inject(&mut self, fault: Fault, order: [usize; 3], span: Duration) {
        let [first, second, third] = order;
        let others = [second, third];
        match fault {
            Fault::Isolate(action) => {
                self.separate(first, &others, action);
                self.await_service(&others);
            }
            Fault::IsolateAll(action) => {
                self.separate(first, &others, action);
                self.separate(second, &[third], action);
            }
            Fault::IsolateAndKill(action) => {
                self.separate(first, &others, action);
                self.kill(&[second]);
            }
            Fault::BlockOutgoing(action) => self.block(&[first], &others, action),
            Fault::BlockIncoming(action) => self.block(&others, &[first], action),
            Fault::BlockPair(action) => self.separate(first, &[second], action),
            Fault::Flap => (0..4).for_each(|_| self.flap(first, &others)),
            Fault::CutAtProxy => {
                self.cut_at_proxy(&[first]);
                self.await_service(&others);
            }
            Fault::StopProxy => self.cut_at_proxy(&MACHINES),
            Fault::Kill => {
                self.kill(&[first]);
                self.await_service(&others);
            }
            Fault::KillInTurn => {
                self.inject(Fault::Kill, order, span);
                self.kill(&[second]);
                self.await_service(&[third]);
            }
            Fault::KillMost => {
                self.kill(&[first, second]);
                self.await_service(&[third]);
            }
            Fault::KillAll => self.kill(&order),
            Fault::Pause => self.pause_and_kill(first, span, &[]),
            Fault::PauseAndKillMost => self.pause_and_kill(first, span, &others),
            Fault::Starve => {
                for _ in 0..30 {
                    self.pause_and_kill(first, Duration::from_millis(450), &[]);
                    sleep(Duration::from_millis(20));
                }
            }
            Fault::Leave => self.stop(first),
        }
    }

    fn separate(&self, machine: usize, others: &[usize], action: Action) {
        self.block(&[machine], others, action);
        self.block(others, &[machine], action);
    }

    fn block(&self, from: &[usize], to: &[usize], action: Action) {
        let sources = from.iter().copied().map(ip).collect::<Vec<_>>().join(", ");
        let verdicts: &[&str] = match action {
            Action::Drop => &["drop"],
            Action::Reject => &["reject"],
            Action::Reset => &["meta l4proto tcp reject with tcp reset", "reject"],
        };
        for machine in to {
            for verdict in verdicts {
                self.hosts[*machine].filter(&format!("ip saddr {{ {sources} }} {verdict}"));
            }
        }
    }

    fn flap(&self, machine: usize, others: &[usize]) {
        self.block(others, &[machine], Action::Drop);
        sleep(Duration::from_millis(1500));
        self.hosts[machine].run("nft flush ruleset");
        sleep(Duration::from_millis(1500));
    }

    fn cut_at_proxy(&self, machines: &[usize]) {
        for machine in machines {
            self.proxy.as_ref().unwrap().cut(*machine);
        }
    }

    fn pause_and_kill(&mut self, paused: usize, span: Duration, killed: &[usize]) {
        self.node(paused).pause();
        sleep(span);
        self.kill(killed);
        self.node(paused).signal(Signal::CONT);
    }
}
