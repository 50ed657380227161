//! The delivery trace: every connection, stream segment and datagram, with its time and a hash of
//! its bytes.
//!
//! Each read from a stream is one event, which may contain several link frames or part of one. Two
//! runs are identical exactly when their traces are equal. If they differ,
//! [`Trace::first_difference`] identifies the machine that diverged first. Look there for a clock,
//! a random number or a map order that is not derived from the seed.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// A world's deliveries, in order.
#[derive(Debug, Clone, Default)]
pub struct Trace {
    events: Vec<Event>,
    /// Only the hash is kept.
    hash_only: bool,
    hash: u64,
}

/// One delivery.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Event {
    /// The virtual time since the world started.
    pub at: Duration,
    /// The sender or, for a connection, the side that initiated it.
    pub from: SocketAddr,
    /// The receiver.
    pub to: SocketAddr,
    /// The kind of delivery.
    pub kind: Kind,
    /// The number of bytes.
    pub bytes: usize,
    /// A hash of the bytes.
    pub hash: u64,
}

/// The kind of a delivery.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// A connection was established, as seen by the client.
    Connected,
    /// A connection was refused.
    Refused,
    /// A connection was accepted, as seen by the server.
    Accepted,
    /// The next bytes of a connection.
    Segment,
    /// A connection was closed gracefully.
    Closed,
    /// A connection was reset.
    Reset,
    /// A datagram.
    Datagram,
}

impl Trace {
    /// Returns all events. The slice is empty if the world keeps only the hash.
    pub fn events(&self) -> &[Event] {
        &self.events
    }

    /// Returns a hash of the whole trace. Equal traces have equal hashes, in any process.
    pub fn hash(&self) -> u64 {
        self.hash
    }

    /// Returns the index of the first difference and each trace's event there, or `None` if the
    /// traces are equal.
    pub fn first_difference(&self, other: &Self) -> Option<(usize, Option<Event>, Option<Event>)> {
        let longest = self.events.len().max(other.events.len());
        let at = |trace: &Self, index: usize| trace.events.get(index).copied();
        (0..longest)
            .map(|index| (index, at(self, index), at(other, index)))
            .find(|(_, mine, theirs)| mine != theirs)
    }

    /// Creates a trace that keeps only the hash.
    pub(crate) fn hash_only() -> Self {
        Self {
            hash_only: true,
            ..Self::default()
        }
    }

    pub(crate) fn record(
        &mut self,
        at: Duration,
        from: SocketAddr,
        to: SocketAddr,
        kind: Kind,
        bytes: &[u8],
    ) {
        let event = Event {
            at,
            from,
            to,
            kind,
            bytes: bytes.len(),
            hash: xxh3_64(bytes),
        };
        for number in [
            at.as_nanos() as u64,
            pack_addr(from),
            pack_addr(to),
            kind as u64,
            bytes.len() as u64,
            event.hash,
        ] {
            self.hash = xxh3_64_with_seed(&number.to_le_bytes(), self.hash);
        }
        if !self.hash_only {
            self.events.push(event);
        }
    }
}

/// Packs an address into an integer for hashing.
fn pack_addr(at: SocketAddr) -> u64 {
    let ip = match at.ip() {
        IpAddr::V4(ip) => u64::from(ip.to_bits()),
        IpAddr::V6(ip) => ip.to_bits() as u64,
    };
    ip << 16 | u64::from(at.port())
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            at,
            from,
            to,
            kind,
            bytes,
            hash,
        } = self;
        write!(
            f,
            "{:>12.6} {from} > {to} {kind:?} {bytes} {hash:016x}",
            at.as_secs_f64()
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn trace(messages: &[&str]) -> Trace {
        let mut trace = Trace::default();
        let (from, to) = (
            SocketAddr::from(([10, 0, 0, 1], 1)),
            SocketAddr::from(([10, 0, 0, 2], 2)),
        );
        for message in messages {
            trace.record(
                Duration::from_millis(5),
                from,
                to,
                Kind::Datagram,
                message.as_bytes(),
            );
        }
        trace
    }

    #[test]
    fn the_first_differing_event_of_two_traces_is_found() {
        let index = |a: &[&str], b: &[&str]| {
            trace(a)
                .first_difference(&trace(b))
                .map(|(index, ..)| index)
        };
        assert_eq!(index(&["a", "b"], &["a", "b"]), None);
        assert_eq!(index(&["a", "b"], &["a", "c"]), Some(1));
        assert_eq!(index(&["a", "b"], &["a"]), Some(1));
        assert_eq!(trace(&["a"]).hash(), trace(&["a"]).hash());
        assert_ne!(trace(&["a"]).hash(), trace(&["b"]).hash());
    }
}
