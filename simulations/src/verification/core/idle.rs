//! A process's idle connections, through which its core learns that a peer has exited.

use std::collections::BTreeMap;
use std::time::Duration;

use headcount::membership::Member;
use headcount_cluster::core::Core;
use headcount_cluster::link::idle::{Direction, Greeting, IdleEnd};

use super::connection::{Endpoint, Side};
use super::event::{RESET, Segment, UNKNOWN_CONNECTION};
use super::net::Net;
use super::process::addr_of;

/// The connections on which a process has sent its greeting.
#[derive(Debug, Default)]
pub(crate) struct IdleConnections(BTreeMap<Endpoint, IdleConnection>);

#[derive(Debug)]
struct IdleConnection {
    peer: Member,
    ours: Greeting,
    /// Its number in the core, once the peer's greeting has arrived.
    number: Option<u64>,
}

impl IdleConnections {
    pub(crate) fn contains(&self, end: Endpoint) -> bool {
        self.0.contains_key(&end)
    }

    /// Sends the greeting on a connection whose handshake has finished.
    pub(crate) fn open(&mut self, core: &mut Core, net: &mut Net, end: Endpoint, peer: Member) {
        let Some(remote) = net.connections.half(end.peer()).map(|it| addr_of(it.node)) else {
            return;
        };
        let ours = core.greeting(Some(core.me().addr), remote);
        net.send(end, Segment::Greeting(Box::new(ours)));
        let number = None;
        self.0.insert(end, IdleConnection { peer, ours, number });
    }

    pub(crate) fn handle_segment(
        &mut self,
        core: &mut Core,
        net: &mut Net,
        end: Endpoint,
        segment: &Segment,
    ) {
        let Some(IdleConnection { peer, ours, number }) = self.0.get_mut(&end) else {
            return;
        };
        let now = Duration::from_micros(net.now);
        let idle_end = match segment {
            Segment::Greeting(theirs) => {
                let direction = match end.side {
                    Side::Dialer => Direction::Outbound,
                    Side::Acceptor => Direction::Inbound,
                };
                *number = core.handle_greeting(now, peer, direction, ours, theirs);
                if number.is_none() {
                    self.announce_close(net, end);
                }
                return;
            }
            Segment::StillRunning => IdleEnd::Announced,
            Segment::Close(RESET | UNKNOWN_CONNECTION) => IdleEnd::Failed,
            Segment::Close(_) => IdleEnd::Fin,
            Segment::Hello(_)
            | Segment::HelloReply(_)
            | Segment::Frame(..)
            | Segment::Gossip(_) => {
                unreachable!("{segment:?} on an idle connection")
            }
        };
        if let Some(number) = *number {
            core.handle_idle_end(now, peer.origin(), number, idle_end);
        }
        self.announce_close(net, end);
    }

    /// Closes the connection with this number in the core.
    pub(crate) fn close(&mut self, net: &mut Net, number: u64) {
        let found = self.0.iter().find(|(_, it)| it.number == Some(number));
        if let Some((&end, _)) = found {
            self.announce_close(net, end);
        }
    }

    fn announce_close(&mut self, net: &mut Net, end: Endpoint) {
        self.0.remove(&end);
        net.send(end, Segment::StillRunning);
        net.close(end, "the idle connection was closed");
    }
}
