//! Service discovery: a DNS server and a TCP load balancer, which both lead to the registered hosts.

use std::io;
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream, UdpSocket};
use std::sync::{Arc, Mutex};
use std::thread;

pub(super) const DNS_SERVER: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 254);
pub(super) const BALANCER: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 253);
pub(super) const CLUSTER_PORT: u16 = 7946;
/// The only name that resolves.
pub(super) const SERVICE: &str = "headcount";

const HEADER_BYTES: usize = 12;
const TYPE_A: [u8; 2] = [0, 1];
const NO_ERROR: u8 = 0;
const SERVER_FAILURE: u8 = 2;
const NO_SUCH_NAME: u8 = 3;

/// How the DNS server treats queries.
#[derive(Debug, Clone, Copy, Default)]
pub(super) enum Dns {
    #[default]
    Working,
    Failing,
    Silent,
}

#[derive(Default)]
struct Registry {
    hosts: Vec<Ipv4Addr>,
    dns: Dns,
}

/// Both servers. Their threads end with the process, which runs only one test.
#[derive(Clone, Default)]
pub(super) struct Discovery(Arc<Mutex<Registry>>);

impl Discovery {
    pub(super) fn start() -> Self {
        let discovery = Self::default();
        let (dns, balancer) = (discovery.clone(), discovery.clone());
        let socket = UdpSocket::bind((DNS_SERVER, 53)).unwrap();
        thread::spawn(move || dns.serve_dns(&socket));
        let listener = TcpListener::bind((BALANCER, CLUSTER_PORT)).unwrap();
        thread::spawn(move || balancer.balance(&listener));
        discovery
    }

    pub(super) fn register(&self, host: Ipv4Addr) {
        self.0.lock().unwrap().hosts.push(host);
    }

    pub(super) fn deregister(&self, host: Ipv4Addr) {
        self.0.lock().unwrap().hosts.retain(|it| *it != host);
    }

    pub(super) fn set_dns(&self, dns: Dns) {
        self.0.lock().unwrap().dns = dns;
    }

    fn serve_dns(&self, socket: &UdpSocket) {
        let mut query = [0; 512];
        while let Ok((length, client)) = socket.recv_from(&mut query) {
            if let Some(response) = self.resolve(&query[..length]) {
                // The client's host may be gone.
                let _ = socket.send_to(&response, client);
            }
        }
    }

    /// The response to a query, in the format of RFC 1035.
    fn resolve(&self, query: &[u8]) -> Option<Vec<u8>> {
        let registry = self.0.lock().unwrap();
        let question = &query[HEADER_BYTES..];
        let (name, rest) = question.split_at(question.iter().position(|it| *it == 0)? + 1);
        let exists = name.get(1..name.len() - 1) == Some(SERVICE.as_bytes());
        let (code, hosts) = match registry.dns {
            Dns::Silent => return None,
            Dns::Failing => (SERVER_FAILURE, &[][..]),
            Dns::Working if !exists || registry.hosts.is_empty() => (NO_SUCH_NAME, &[][..]),
            Dns::Working if rest.starts_with(&TYPE_A) => (NO_ERROR, &registry.hosts[..]),
            Dns::Working => (NO_ERROR, &[][..]),
        };
        let count = u8::try_from(hosts.len()).unwrap();
        let flags_and_counts = [0x85, 0x80 | code, 0, 1, 0, count, 0, 0, 0, 0];
        let mut response = [&query[..2], &flags_and_counts, name, &rest[..4]].concat();
        for host in hosts {
            // A pointer to the question's name, type A, class IN, a lifetime of 5 s, and 4 bytes.
            response.extend([0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 5, 0, 4]);
            response.extend(host.octets());
        }
        Some(response)
    }

    /// Round robin. It skips a host that refuses the connection, as a TCP health check would.
    fn balance(&self, listener: &TcpListener) {
        for (turn, client) in listener.incoming().map_while(Result::ok).enumerate() {
            let hosts = self.0.lock().unwrap().hosts.clone();
            thread::spawn(move || {
                let server = (0..hosts.len())
                    .map(|attempt| hosts[(turn + attempt) % hosts.len()])
                    .find_map(|host| TcpStream::connect((host, CLUSTER_PORT)).ok());
                if let Some(server) = server {
                    thread::scope(|scope| {
                        scope.spawn(|| forward(&client, &server));
                        forward(&server, &client);
                    });
                }
            });
        }
    }
}

/// Either end may close or reset its connection at any time.
fn forward(mut from: &TcpStream, mut to: &TcpStream) {
    let _ = io::copy(&mut from, &mut to);
    let _ = to.shutdown(Shutdown::Write);
}
