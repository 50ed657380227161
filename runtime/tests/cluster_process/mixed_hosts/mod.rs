//! Processes of release 0.1.3 and of this build host actors together. There are five, so that the
//! new ones use backup nodes once the last old one has left.

mod host;

use std::process::Command;
use std::time::Duration;

use self::host::HOST_ENV;
use crate::process::{Node, Plan, free_address};
use crate::wait::blocking_until;

/// A crash may lose the periodic snapshots of this period.
const SNAPSHOT_LAG: Duration = Duration::from_secs(3);

#[derive(Clone, Copy)]
enum Build {
    Released,
    Current,
}

fn start(index: usize, addresses: &[String], build: Build) -> Node {
    let mut command = Command::new(match build {
        Build::Released => std::env::var_os("HEADCOUNT_RELEASED_HOST").unwrap().into(),
        Build::Current => std::env::current_exe().unwrap(),
    });
    let (name, seeds) = (format!("n{index}"), addresses.join(" "));
    command.args(["mixed_hosts::", "--ignored", "--nocapture"]);
    command.env(HOST_ENV, format!("{name} {} {seeds}", addresses[index]));
    let node = Node::spawn(Plan::new(&name), command);
    node.logs("it hosts");
    node
}

#[test]
#[ignore = "needs HEADCOUNT_RELEASED_HOST, host.rs built against 0.1.3"]
fn no_count_is_lost_in_an_upgrade_two_crashes_and_a_downgrade() {
    if std::env::var_os(HOST_ENV).is_some() {
        return host::main();
    }
    let addresses = [(); 5].map(|()| free_address());
    let mut nodes: Vec<Node> = (0..5)
        .map(|index| start(index, &addresses, Build::Released))
        .collect();
    let mut total = 0;
    let mut count_through = |node: &mut Node| {
        total += 1;
        let replies = node.log_lines("totals").len();
        node.send("1\n");
        blocking_until("it replies", || node.log_lines("totals").len() > replies);
        let reply = &node.log_lines("totals")[replies];
        assert!(reply.ends_with(&format!("{{{total}}}")), "{reply}");
    };
    let replace = |nodes: &mut [Node], index: usize, build| {
        nodes[index].close_stdin();
        assert!(nodes[index].exit().success());
        nodes[index] = start(index, &addresses, build);
    };
    for index in 0..5 {
        count_through(&mut nodes[index]);
        replace(&mut nodes, index, Build::Current);
    }
    for (index, successor) in [(4, Build::Released), (3, Build::Current)] {
        count_through(&mut nodes[0]);
        std::thread::sleep(SNAPSHOT_LAG);
        nodes.remove(index).kill();
        nodes.insert(index, start(index, &addresses, successor));
    }
    for index in 0..4 {
        replace(&mut nodes, index, Build::Released);
        count_through(&mut nodes[4]);
    }
}
