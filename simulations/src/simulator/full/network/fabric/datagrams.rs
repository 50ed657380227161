//! UDP sockets.
//!
//! A socket holds the datagrams in flight to it together with those that have arrived. Only the
//! latter count towards a realistic socket's buffer. They cannot become fewer between two reads, so
//! it is exact to drop the excess just before the next one.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use super::{Anomaly, Fabric, ReadMode, State, Wait, Waiter, Waiters, insert_unused};
use crate::shared::plan::FaultKind;
use crate::simulator::full::diagnostics::trace::Kind;
use crate::simulator::full::network::route::count_fault;

/// The number of datagrams that a socket can buffer. Further ones are dropped.
const MAX_BUFFERED_DATAGRAMS: usize = 256;

#[derive(Debug, Default)]
pub(super) struct Socket {
    /// By arrival, and in the order of sending.
    arriving: BTreeMap<(Duration, u64), Datagram>,
    /// The highest number that has been received from each machine.
    newest: BTreeMap<usize, u64>,
    readers: Waiters,
}

#[derive(Debug)]
struct Datagram {
    from: SocketAddr,
    sender: usize,
    bytes: Vec<u8>,
    /// Whether it is the later of two copies.
    is_duplicate: bool,
}

impl Fabric {
    /// Enforces the buffer limit also for sockets that are not read. All machines must have reached
    /// the current time.
    pub(crate) fn drop_excess_datagrams(&self) {
        let now = self.now();
        self.with(|state| {
            let is_full =
                |(_, it): &(&SocketAddr, &Socket)| it.arriving.len() > MAX_BUFFERED_DATAGRAMS;
            let full: Vec<SocketAddr> = state
                .sockets
                .iter()
                .filter(is_full)
                .map(|(at, _)| *at)
                .collect();
            for at in full {
                state.drop_excess(at, now);
            }
        });
    }

    pub(crate) fn bind(&self, at: SocketAddr) -> io::Result<()> {
        self.with(|state| insert_unused(&mut state.sockets, at))
    }

    pub(crate) fn unbind(&self, at: SocketAddr) {
        self.with(|state| drop(state.sockets.remove(&at)));
    }

    pub(crate) fn send(&self, machine: usize, from: SocketAddr, to: SocketAddr, bytes: &[u8]) {
        let now = self.now();
        self.with(|state| state.send(machine, from, to, bytes, now));
    }

    /// Receives the next datagram that has arrived, and returns its length and sender.
    pub(crate) fn poll_receive(
        &self,
        at: SocketAddr,
        waiter: Waiter<'_>,
        mode: ReadMode,
        buffer: &mut [u8],
    ) -> Result<(usize, SocketAddr), Wait> {
        let now = self.now();
        self.with(|state| state.receive(at, now, waiter, mode, buffer))
    }
}

impl State {
    fn send(
        &mut self,
        sender: usize,
        from: SocketAddr,
        to: SocketAddr,
        bytes: &[u8],
        now: Duration,
    ) {
        let Some(target) = self.machine_index(to.ip()) else {
            return;
        };
        let (at, is_realistic) = (self.route_index(sender, target), self.is_realistic(to));
        let arrivals =
            self.routes[at].send_datagram(now, bytes.len(), &mut self.rng, &mut self.fault_counts);
        let arrivals = arrivals.map(|at| {
            Some(
                at? + self
                    .bandwidths
                    .send_datagram(now, sender, target, bytes.len())?,
            )
        });
        let Some(socket) = self.sockets.get_mut(&to) else {
            return;
        };
        if is_realistic && arrivals == [None, None] {
            let text = format!("a datagram of {} bytes is lost", bytes.len());
            self.anomalies.push(Anomaly {
                from: sender,
                to: target,
                text,
            });
        }
        let is_duplicate = match arrivals {
            [Some(first), Some(second)] => [first > second, first <= second],
            _ => [false; 2],
        };
        for (arrives, is_duplicate) in arrivals.into_iter().flatten().zip(is_duplicate) {
            if !is_realistic && socket.arriving.len() == MAX_BUFFERED_DATAGRAMS {
                return;
            }
            self.datagrams_sent += 1;
            let datagram = Datagram {
                from,
                sender,
                bytes: bytes.to_vec(),
                is_duplicate,
            };
            socket
                .arriving
                .insert((arrives, self.datagrams_sent), datagram);
        }
        self.woken.extend(socket.readers.take());
    }

    fn receive(
        &mut self,
        at: SocketAddr,
        now: Duration,
        waiter: Waiter<'_>,
        mode: ReadMode,
        buffer: &mut [u8],
    ) -> Result<(usize, SocketAddr), Wait> {
        self.drop_excess(at, now);
        let (here, is_realistic) = (self.machine_index(at.ip()), self.is_realistic(at));
        let Some((socket, here)) = self.sockets.get_mut(&at).zip(here) else {
            return Err(Wait::Wake);
        };
        while let Some(first) = socket.arriving.first_entry() {
            let (arrives, number) = *first.key();
            if arrives > now {
                socket.readers.add(waiter);
                return Err(Wait::Until(arrives));
            }
            let Datagram {
                from,
                sender,
                ref bytes,
                is_duplicate,
            } = *first.get();
            if self.routes[sender * self.machines.len() + here].is_cut() {
                count_fault(&mut self.fault_counts, FaultKind::Cut);
                first.remove();
                continue;
            }
            let length = bytes.len().min(buffer.len());
            buffer[..length].copy_from_slice(&bytes[..length]);
            if mode == ReadMode::Peek {
                return Ok((length, from));
            }
            let bytes = first.remove().bytes;
            self.trace.record(now, from, at, Kind::Datagram, &bytes);
            self.traffic.datagrams += 1;
            self.traffic.datagram_bytes += bytes.len() as u64;
            self.machines[here].received.datagrams += bytes.len() as u64;
            if is_realistic {
                let newest = socket.newest.entry(sender).or_default();
                if is_duplicate || number < *newest {
                    let how = if is_duplicate {
                        "a second time"
                    } else {
                        "after a later one"
                    };
                    let text = format!("a datagram of {} bytes arrives {how}", bytes.len());
                    self.anomalies.push(Anomaly {
                        from: sender,
                        to: here,
                        text,
                    });
                }
                *newest = number.max(*newest);
            }
            return Ok((length, from));
        }
        socket.readers.add(waiter);
        Err(Wait::Wake)
    }

    /// Drops the datagrams that have arrived at a full buffer.
    fn drop_excess(&mut self, at: SocketAddr, now: Duration) {
        let socket = self.sockets.get(&at);
        let Some(socket) = socket.filter(|it| it.arriving.len() > MAX_BUFFERED_DATAGRAMS) else {
            return;
        };
        let arrived = socket.arriving.range(..=(now, u64::MAX));
        let excess: Vec<_> = arrived
            .skip(MAX_BUFFERED_DATAGRAMS)
            .map(|(key, _)| *key)
            .collect();
        let Some((to, socket)) = self.machine_index(at.ip()).zip(self.sockets.get_mut(&at)) else {
            return;
        };
        for datagram in excess.iter().filter_map(|key| socket.arriving.remove(key)) {
            let text =
                format!("a datagram is dropped, because {MAX_BUFFERED_DATAGRAMS} are unread");
            self.anomalies.push(Anomaly {
                from: datagram.sender,
                to,
                text,
            });
        }
    }
}
