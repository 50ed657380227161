//! Processes of an earlier release and of this build host actors together. There are five, so that
//! the new ones use backup nodes once the last old one has left.

mod host;

use std::process::Command;
use std::time::Duration;

use headcount::HomeRequires;

use self::host::{HOST_ENV, MAJORITY_ENV};
use crate::process::{Node, Plan, free_address};
use crate::wait::blocking_until;

/// A crash may lose the periodic snapshots of this period.
const SNAPSHOT_LAG: Duration = Duration::from_secs(3);

#[derive(Clone, Copy)]
enum Build {
    Released,
    Current,
}

struct Hosts {
    mode: HomeRequires,
    addresses: [String; 5],
    nodes: Vec<Node>,
    total: u64,
}

impl Hosts {
    /// Starts hosts of the release, and upgrades them one by one.
    fn upgraded(mode: HomeRequires) -> Self {
        let mut hosts = Self {
            mode,
            addresses: [(); 5].map(|()| free_address()),
            nodes: Vec::new(),
            total: 0,
        };
        hosts.nodes = (0..5).map(|it| hosts.start(it, Build::Released)).collect();
        for index in 0..5 {
            hosts.count_through(index);
            hosts.replace(index, Build::Current);
        }
        hosts
    }

    fn start(&self, index: usize, build: Build) -> Node {
        let mut command = Command::new(match build {
            Build::Released => std::env::var_os("HEADCOUNT_RELEASED_HOST").unwrap().into(),
            Build::Current => std::env::current_exe().unwrap(),
        });
        let (name, seeds) = (format!("n{index}"), self.addresses.join(" "));
        command.args(["mixed_hosts::no_count_is_lost", "--ignored", "--nocapture"]);
        command.env(
            HOST_ENV,
            format!("{name} {} {seeds}", self.addresses[index]),
        );
        if self.mode == HomeRequires::Majority {
            command.env(MAJORITY_ENV, "1");
        }
        let node = Node::spawn(Plan::new(&name), command);
        node.logs("it hosts");
        node
    }

    fn count_through(&mut self, index: usize) {
        self.total += 1;
        let node = &mut self.nodes[index];
        let replies = node.log_lines("totals").len();
        node.send("1\n");
        blocking_until("it replies", || node.log_lines("totals").len() > replies);
        let reply = &node.log_lines("totals")[replies];
        assert!(reply.ends_with(&format!("{{{}}}", self.total)), "{reply}");
    }

    fn replace(&mut self, index: usize, build: Build) {
        self.nodes[index].close_stdin();
        assert!(self.nodes[index].exit().success());
        self.nodes[index] = self.start(index, build);
    }

    fn crash(&mut self, index: usize, successor: Build) {
        self.nodes.remove(index).kill();
        self.nodes.insert(index, self.start(index, successor));
    }
}

#[test]
#[ignore = "needs HEADCOUNT_RELEASED_HOST, host.rs built against 0.1.5"]
fn no_count_is_lost_in_an_upgrade_two_crashes_and_a_downgrade() {
    if std::env::var_os(HOST_ENV).is_some() {
        return host::main();
    }
    let mut hosts = Hosts::upgraded(HomeRequires::Any);
    for (index, successor) in [(4, Build::Released), (3, Build::Current)] {
        hosts.count_through(0);
        std::thread::sleep(SNAPSHOT_LAG);
        hosts.crash(index, successor);
    }
    for index in 0..4 {
        hosts.replace(index, Build::Released);
        hosts.count_through(4);
    }
}

#[test]
#[ignore = "needs HEADCOUNT_RELEASED_HOST, host.rs built against 0.1.5"]
fn with_a_majority_no_awaited_save_is_lost_in_an_upgrade_and_a_crash() {
    let mut hosts = Hosts::upgraded(HomeRequires::Majority);
    hosts.count_through(0);
    hosts.crash(4, Build::Released);
    hosts.count_through(4);
}
