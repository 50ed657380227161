//! A proxy for TCP and UDP, through which the nodes reach each other. It closes connections as the
//! kernel does for a killed process, although the node behind it keeps running.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::thread;

use parking_lot::Mutex;
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::cluster::{MACHINES, node_address};
use crate::namespaces::{Namespace, shell};

const PROXY_IP: &str = "192.0.2.254";

/// For each machine, a token that is cancelled while the proxy passes none of its traffic.
type Routes = Mutex<[CancellationToken; 3]>;

pub(super) struct Proxy {
    routes: Arc<Routes>,
    _running: DropGuard,
}

impl Proxy {
    /// Connects this process to the bridge, so it must have a network namespace of its own.
    pub(super) fn start(bridge: &Namespace) -> Self {
        shell(&format!(
            "ip link add name eth0 up type veth peer name uplink netns {}
             ip address add {PROXY_IP}/24 dev eth0",
            bridge.id()
        ));
        bridge.run("ip link set uplink master switch up");
        let (routes, stop) = (Arc::<Routes>::default(), CancellationToken::new());
        let proxy = Self {
            routes: Arc::clone(&routes),
            _running: stop.clone().drop_guard(),
        };
        thread::spawn(move || serve(&routes, &stop));
        proxy
    }

    /// The address at which the other nodes reach a machine's.
    pub(super) fn address(machine: usize) -> String {
        format!("{PROXY_IP}:{}", 7000 + machine)
    }

    /// Closes the connections from and to a machine, also new ones, and drops its datagrams.
    pub(super) fn cut(&self, machine: usize) {
        self.routes.lock()[machine].cancel();
    }

    pub(super) fn heal(&self) {
        let mut routes = self.routes.lock();
        for route in routes.iter_mut().filter(|it| it.is_cancelled()) {
            *route = CancellationToken::new();
        }
    }
}

#[tokio::main(flavor = "current_thread")]
async fn serve(routes: &Routes, stop: &CancellationToken) {
    let mut sockets = Vec::new();
    for machine in MACHINES {
        sockets.push(UdpSocket::bind(Proxy::address(machine)).await.unwrap());
    }
    let ports = MACHINES.map(async |to| {
        futures::join!(
            pass_connections(routes, to),
            pass_datagrams(routes, &sockets, to)
        )
    });
    stop.run_until_cancelled(futures::future::join_all(ports))
        .await;
}

async fn pass_connections(routes: &Routes, to: usize) {
    let listener = TcpListener::bind(Proxy::address(to)).await.unwrap();
    loop {
        let (mut client, from) = listener.accept().await.unwrap();
        let [first, second] = [machine_at(from.ip()), to].map(|it| routes.lock()[it].clone());
        tokio::spawn(async move {
            let passing = async {
                let mut node = TcpStream::connect(node_address(to)).await?;
                node.set_nodelay(true)?;
                client.set_nodelay(true)?;
                copy_bidirectional(&mut client, &mut node).await
            };
            (first.run_until_cancelled(second.run_until_cancelled(passing))).await
        });
    }
}

/// A datagram leaves from its sender's port of the proxy, so that an answer comes back this way.
async fn pass_datagrams(routes: &Routes, sockets: &[UdpSocket], to: usize) {
    let mut buffer = vec![0; 65_536];
    loop {
        let (length, from) = sockets[to].recv_from(&mut buffer).await.unwrap();
        let from = machine_at(from.ip());
        if [from, to]
            .iter()
            .all(|it| !routes.lock()[*it].is_cancelled())
        {
            let sending = sockets[from].send_to(&buffer[..length], node_address(to));
            drop(sending.await);
        }
    }
}

fn machine_at(ip: IpAddr) -> usize {
    let has_ip = |it: &usize| node_address(*it).parse::<SocketAddr>().unwrap().ip() == ip;
    MACHINES.into_iter().find(has_ip).unwrap()
}
