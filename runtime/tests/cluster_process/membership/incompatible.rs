//! Meeting a node of an incompatible release, which a mock plays. `operations::from_0_1` has the
//! same cases with the real release.

use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::process::{Child, Command, Stdio};

use headcount::membership::{Incarnation, Member, NodeId};
use headcount_cluster::link::client_handshake::{self, Role};
use headcount_cluster::link::handshake::{
    Intent, PREFIX_BYTES, Versions, decode_prefix, encode_as, frame,
};
use runtime_harness::watchdog::Watched as _;
use tempfile::NamedTempFile;

use crate::process::Plan;
use crate::wait::blocking_poll;

const OLD_VERSIONS: Versions = Versions { min: 8, max: 12 };

/// A process that must stop without ever printing its `ready` line.
pub(crate) struct HaltingNode {
    child: Child,
    output: NamedTempFile,
    log: NamedTempFile,
}

impl HaltingNode {
    pub(crate) fn spawn(mut command: Command) -> Self {
        let [output, log] = [(); 2].map(|()| NamedTempFile::new().unwrap());
        command.stdin(Stdio::piped());
        command.stdout(output.reopen().unwrap());
        command.stderr(log.reopen().unwrap());
        let child = command.ending_with_this_process().spawn().unwrap();
        Self { child, output, log }
    }

    pub(crate) fn assert_halts(self) {
        self.assert_halts_during(|| {});
    }

    /// Repeats `contact` until the process has exited.
    fn assert_halts_during(mut self, contact: impl Fn()) {
        let read = |file: &NamedTempFile| std::fs::read_to_string(file).unwrap();
        let _ = blocking_poll(|| {
            contact();
            self.child.try_wait().unwrap().is_some() || !read(&self.output).is_empty()
        });
        let log = read(&self.log);
        assert_eq!(read(&self.output), "", "{log}");
        let code = self.child.try_wait().unwrap().and_then(|it| it.code());
        assert_eq!(code, Some(1), "{log}");
        let (_, error) = log.rsplit_once("error: ").unwrap();
        for text in ["runs an incompatible release", "upgrading.md"] {
            assert!(error.contains(text), "{log}");
        }
    }
}

impl Drop for HaltingNode {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Starts a mock that refuses every hello for its version.
fn old_seed() -> Plan {
    let plan = Plan::new("old");
    let listener = TcpListener::bind(&plan.address).unwrap();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let _ = stream.read(&mut [0; 1_000]);
            let _ = stream.write_all(&frame(OLD_VERSIONS, &[]));
        }
    });
    plan
}

/// Sends a node the seed probe of release 0.1, if it listens.
fn probe_as_old_node(node: &Plan) {
    let member = Member {
        node: NodeId::new("old").unwrap(),
        incarnation: Incarnation(1),
        addr: ([127, 0, 0, 1], 1).into(),
    };
    let settings = BTreeMap::<String, String>::new();
    let hello = (
        "test",
        settings,
        member,
        Intent::Join,
        None::<()>,
        None::<()>,
    );
    if let Ok(mut stream) = TcpStream::connect(&node.address) {
        let _ = stream.write_all(&encode_as(OLD_VERSIONS, &hello));
    }
}

#[test]
fn nodes_that_find_each_other_and_an_old_seed_all_stop() {
    let seeds = [
        Plan::new("a"),
        Plan::new("b"),
        Plan::new("down"),
        old_seed(),
    ];
    let nodes = [0, 1].map(|it| HaltingNode::spawn(seeds[it].clone().seeds(&seeds).command()));
    nodes.into_iter().for_each(HaltingNode::assert_halts);
}

#[test]
fn a_node_that_is_its_own_seed_stops_when_an_old_node_probes_it() {
    let bare = Plan::new("new");
    let plan = bare.clone().seeds([&bare]);
    HaltingNode::spawn(plan.command()).assert_halts_during(|| probe_as_old_node(&plan));
}

#[test]
#[ignore = "slow"]
fn a_node_without_seeds_stops_when_an_old_node_probes_it() {
    // It listens for longer than a busy machine delays the probe.
    let plan = Plan::new("new").timer("gossip_interval", "1s");
    HaltingNode::spawn(plan.command()).assert_halts_during(|| probe_as_old_node(&plan));
}

#[test]
fn a_stray_old_node_stops_neither_a_ready_node_nor_one_that_joins_it() {
    let plan = Plan::new("a");
    let mut a = plan.start();
    a.ask("SADD lobby alice");
    probe_as_old_node(&plan);
    a.logs("supports link protocol versions 8 to 12");
    let mut b = Plan::new("b").seeds([&old_seed(), &plan]).start();
    b.eventually_shows("SMEMBERS lobby", &["\"alice\""]);
    assert_eq!(a.ask("MEMBERS").len(), 2);
}

#[test]
fn an_old_client_is_told_the_versions_of_the_client_protocol() {
    let node = Plan::new("a").start();
    let role = Role::Client {
        cluster: "test".to_owned(),
    };
    let mut stream = TcpStream::connect(node.address()).unwrap();
    let hello = encode_as(Versions { min: 101, max: 101 }, &role);
    stream.write_all(&hello).unwrap();
    let mut reply = [0; PREFIX_BYTES];
    stream.read_exact(&mut reply).unwrap();
    assert_eq!(decode_prefix(&reply), Ok((client_handshake::VERSIONS, 0)));
    node.logs("refused a client of an incompatible release");
}
