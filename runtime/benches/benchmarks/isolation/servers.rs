//! Three game servers on either backend, whose connections pass through relays.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::process::Command;
use std::time::{Duration, Instant};

use headcount::{AnyNode, Node};

use crate::harness::competitor::Competitor;
use crate::harness::measure::{median, subprocess};
use crate::harness::relay::{Path, relay_gossip, relay_tcp};
use crate::ports::free_port;
use crate::redis_server::Server;

/// Waking a relay's threads adds about 0.1 ms.
pub(super) const ONE_WAY: Duration = Duration::from_micros(300);

/// The channel that the third server reads.
pub(super) const LOAD_CHANNEL: &str = "load";

/// The node with the smaller name dials, so both links of `c` pass through its own relay.
const NAMES: [&str; 3] = ["a", "b", "c"];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Backend {
    Cluster,
    Redis,
}

pub(super) struct Network {
    /// Each server's arguments for [`start`].
    pub(super) servers: [Vec<String>; 3],
    _redis: Option<Server>,
}

impl Network {
    /// The third server receives through `to_third`.
    pub(super) async fn new(backend: Backend, to_third: Path) -> Self {
        let incoming = [Path::new(ONE_WAY), Path::new(ONE_WAY), to_third];
        let ports = NAMES.map(|_| (free_port(), free_port()));
        let redis = match backend {
            Backend::Cluster => {
                relay_gossip(ports);
                None
            }
            Backend::Redis => Some(Server::start().await),
        };
        let servers = std::array::from_fn(|index| {
            let (port, relay) = ports[index];
            let incoming = incoming[index].clone();
            let mut args = vec![NAMES[index].to_owned()];
            if let Some(redis) = &redis {
                relay_tcp(relay, redis.port, Path::new(ONE_WAY), incoming);
                args.push(format!("redis://127.0.0.1:{relay}"));
            } else {
                relay_tcp(relay, port, incoming, Path::new(ONE_WAY));
                args.extend([port, relay, ports[0].1].map(|it| format!("127.0.0.1:{it}")));
            }
            args
        });
        Self {
            servers,
            _redis: redis,
        }
    }
}

/// Starts a server with the default settings, and waits until it is ready.
pub(super) async fn start(args: &[String]) -> AnyNode {
    let node = match args {
        [name, url] => {
            let builder = Node::builder(name).redis(url.as_str());
            Box::pin(builder.start()).await.map(AnyNode::from)
        }
        [name, listen, relay, seed] => {
            let builder = Node::builder(name).listen(listen).advertise(relay);
            let builder = builder.seeds((seed != relay).then_some(seed));
            Box::pin(builder.start()).await.map(AnyNode::from)
        }
        _ => panic!("a server needs a name, and a URL or three addresses"),
    };
    let node = node.expect("a node");
    node.ready().await.expect("a ready node");
    node
}

/// The third server, which has a process of its own so that it can be paused.
pub(super) struct ThirdServer(Competitor);

impl ThirdServer {
    pub(super) fn spawn(args: &[String]) -> Self {
        let process = Competitor::start(subprocess("isolation").arg("--server").args(args));
        let mut process = process.expect("this executable can be run again");
        let mut lines = BufReader::new(process.0.stdout.take().expect("a pipe")).lines();
        assert!(matches!(lines.next(), Some(Ok(_))), "the server starts");
        Self(process)
    }

    /// What that process runs.
    pub(super) async fn serve(args: &[String]) {
        let node = start(args).await;
        let load = node.channel::<String>(LOAD_CHANNEL).subscribe().await;
        let mut load = load.expect("a subscription");
        println!("ready");
        while load.recv().await.is_some() {}
    }

    pub(super) fn signal(&self, name: &str) {
        let kill = format!("kill -{name} {}", self.0.0.id());
        let status = Command::new("sh").args(["-c", &kill]).status();
        assert!(status.is_ok_and(|it| it.success()), "{kill}");
    }
}

/// The median round trip through a relay.
pub(super) fn round_trip_ms() -> f64 {
    let [port, relay] = [free_port(), free_port()];
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).expect("a free port");
    relay_tcp(relay, port, Path::new(ONE_WAY), Path::new(ONE_WAY));
    let client = TcpStream::connect((Ipv4Addr::LOCALHOST, relay)).expect("a connection");
    let (server, _) = listener.accept().expect("a connection");
    let sample = |_| {
        let began = Instant::now();
        for (mut from, mut to) in [(&client, &server), (&server, &client)] {
            from.write_all(&[0]).expect("it is sent");
            to.read_exact(&mut [0]).expect("it arrives");
        }
        began.elapsed().as_secs_f64() * 1e3
    };
    median((0..200).map(sample).collect())
}
