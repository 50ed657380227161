//! The ports of this process's nodes, so that a failed bind does not blame another process for them.
//!
//! A development server that evaluates a module again, or tests that run on several threads, start
//! a second node with the settings of the first.

use std::net::SocketAddr;
use std::sync::{Arc, Weak};

use headcount_cluster::StartError;
use parking_lot::Mutex;

use crate::config::Config;
use crate::node::{Node, NodeError};

const OWN_HINT: &str = "; this process has already started a node on this port: reuse that node, \
                        as after a hot reload, or let it leave first; in tests, use port 0";

static ALL: Mutex<Vec<Weak<OwnPorts>>> = Mutex::new(Vec::new());

/// The addresses that one node has bound or is about to bind. They count while its thread runs.
pub(super) struct OwnPorts(Mutex<Vec<SocketAddr>>);

impl OwnPorts {
    /// Registers the fixed ports of a starting node, which may wait for its seeds for a long time.
    pub(super) fn register(config: &Config) -> Arc<Self> {
        let settings = [&config.http, &config.resp.listen].into_iter().flatten();
        let fixed = (settings.chain([&config.listen])).filter_map(|text| text.parse().ok());
        let ports = Arc::new(Self(Mutex::new(fixed.collect())));
        let mut all = ALL.lock();
        all.retain(|other| other.strong_count() > 0);
        all.push(Arc::downgrade(&ports));
        ports
    }

    /// Adds the ports that a node has chosen while it started.
    pub(super) fn add_chosen(&self, node: &Node) {
        let mut addrs = self.0.lock();
        addrs.push(node.me().addr);
        addrs.extend(node.resp_address());
    }

    /// Releases the ports of a node that failed to start, and adds to its error who has the port.
    pub(super) fn explain(&self, mut error: NodeError, resp_listen: Option<&str>) -> NodeError {
        self.0.lock().clear();
        match &mut error {
            NodeError::Start(StartError::Bind { addr, hint, .. }) if is_own(*addr) => {
                *hint = OWN_HINT;
            }
            NodeError::Http { addr, reason } if is_own(*addr) => reason.push_str(OWN_HINT),
            NodeError::Http { reason, .. } => {
                reason.push_str("; another process may be using the port");
            }
            NodeError::Resp {
                setting: "resp.listen",
                reason,
            } => {
                let addr = resp_listen.and_then(|it| it.parse().ok());
                if let Some(addr) = addr.filter(|addr| is_own(*addr)) {
                    *reason = format!("this node cannot listen on {addr}{OWN_HINT}");
                }
            }
            _ => {}
        }
        error
    }
}

fn is_own(addr: SocketAddr) -> bool {
    let overlaps = |other: &SocketAddr| {
        other.port() == addr.port()
            && (other.ip() == addr.ip()
                || other.ip().is_unspecified()
                || addr.ip().is_unspecified())
    };
    let all = ALL.lock();
    let mut running = all.iter().filter_map(Weak::upgrade);
    addr.port() != 0 && running.any(|ports| ports.0.lock().iter().any(overlaps))
}
