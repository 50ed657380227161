//! UDP sockets.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use super::{Fabric, ReadMode, State, Wait, Waiter, Waiters, insert_unused};
use crate::full::route::count_fault;
use crate::full::trace::Kind;
use crate::plan::FaultKind;

/// The number of datagrams that a socket can buffer. Further ones are dropped.
const MAX_BUFFERED_DATAGRAMS: usize = 256;

#[derive(Debug, Default)]
pub(super) struct Socket {
    /// By arrival, and in the order of sending.
    arriving: BTreeMap<(Duration, u64), (SocketAddr, Vec<u8>)>,
    readers: Waiters,
}

impl Fabric {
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
        machine: usize,
        from: SocketAddr,
        to: SocketAddr,
        bytes: &[u8],
        now: Duration,
    ) {
        let Some(target) = self.machine_index(to.ip()) else {
            return;
        };
        let at = self.route_index(machine, target);
        let arrivals =
            self.routes[at].send_datagram(now, bytes.len(), &mut self.rng, &mut self.fault_counts);
        let Some(socket) = self.sockets.get_mut(&to) else {
            return;
        };
        for arrives in arrivals.into_iter().flatten() {
            if socket.arriving.len() == MAX_BUFFERED_DATAGRAMS {
                return;
            }
            self.datagrams_sent += 1;
            socket
                .arriving
                .insert((arrives, self.datagrams_sent), (from, bytes.to_vec()));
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
        let here = self.machine_index(at.ip());
        let Some(socket) = self.sockets.get_mut(&at) else {
            return Err(Wait::Wake);
        };
        while let Some(first) = socket.arriving.first_entry() {
            let arrives = first.key().0;
            if arrives > now {
                socket.readers.add(waiter);
                return Err(Wait::Until(arrives));
            }
            let from = first.get().0;
            let sender = self
                .machines
                .iter()
                .position(|machine| machine.ip == Some(from.ip()));
            let route = sender
                .zip(here)
                .map(|(sender, here)| sender * self.machines.len() + here);
            if route.is_some_and(|route| self.routes[route].is_cut()) {
                count_fault(&mut self.fault_counts, FaultKind::Cut);
                first.remove();
                continue;
            }
            let bytes = &first.get().1;
            let length = bytes.len().min(buffer.len());
            buffer[..length].copy_from_slice(&bytes[..length]);
            if mode == ReadMode::Peek {
                return Ok((length, from));
            }
            let (_, bytes) = first.remove();
            self.trace.record(now, from, at, Kind::Datagram, &bytes);
            self.traffic.datagrams += 1;
            self.traffic.datagram_bytes += bytes.len() as u64;
            return Ok((length, from));
        }
        socket.readers.add(waiter);
        Err(Wait::Wake)
    }
}
