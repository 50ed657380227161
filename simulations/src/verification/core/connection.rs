//! Simulated connections: two ends, and the data in flight in each direction.
//!
//! Each direction preserves order. Data sent during a partition waits here, like TCP's
//! unacknowledged bytes. So does data behind a bandwidth limit, because the limit may be lifted
//! before it is delivered. A connection is removed once its close has arrived, after which its
//! [`ConnectionId`] matches nothing.

use std::collections::VecDeque;

use super::event::Segment;

/// A connection's slot index, and the slot's generation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ConnectionId {
    index: u32,
    generation: u32,
}

/// One end of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Endpoint {
    pub(crate) connection: ConnectionId,
    pub(crate) side: Side,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Side {
    Dialer,
    Acceptor,
}

impl Endpoint {
    /// The other end.
    pub(crate) fn peer(self) -> Self {
        let side = match self.side {
            Side::Dialer => Side::Acceptor,
            Side::Acceptor => Side::Dialer,
        };
        Self { side, ..self }
    }
}

/// One machine's half of a connection.
#[derive(Debug)]
pub(crate) struct Half {
    pub(crate) node: u32,
    /// The process that owns it, or `None` until one has accepted it.
    pub(crate) process_id: Option<u32>,
    pub(crate) is_open: bool,
    /// Its outgoing data.
    pub(crate) out: Flow,
}

/// The data in flight in one direction. Times are in microseconds.
#[derive(Debug, Default)]
pub(crate) struct Flow {
    pub(crate) last_arrival: u64,
    /// Bytes that were sent and not read yet.
    pub(crate) in_flight: usize,
    /// Whether the sender waits for the reader.
    pub(crate) is_full: bool,
    /// Segments waiting for a partition to heal.
    pub(crate) stalled: VecDeque<Segment>,
    /// Segments behind a bandwidth limit, each with the arrival time of its last byte.
    pub(crate) throttled: VecDeque<(u64, Segment)>,
    /// The period in which bytes arrive continuously through a bandwidth limit.
    pub(crate) arrival_period: (u64, u64),
    /// Segments waiting for the bandwidth of a machine.
    pub(crate) paced: VecDeque<Segment>,
    /// How many bytes of the first of them have arrived, and when the last did.
    pub(crate) credit: usize,
    pub(crate) credited_at: u64,
}

#[derive(Debug)]
struct Connection {
    dialer: Half,
    acceptor: Half,
}

/// All connections of a world.
#[derive(Debug, Default)]
pub(crate) struct Connections {
    slots: Vec<(u32, Option<Connection>)>,
    free: Vec<u32>,
}

impl Connections {
    /// Opens a connection and returns the dialer's end.
    pub(crate) fn open(&mut self, dialer: u32, process_id: u32, acceptor: u32) -> Endpoint {
        let half = |node, process_id| Half {
            node,
            process_id,
            is_open: true,
            out: Flow::default(),
        };
        let connection = Connection {
            dialer: half(dialer, Some(process_id)),
            acceptor: half(acceptor, None),
        };
        let index = self.free.pop().unwrap_or_else(|| {
            self.slots.push((0, None));
            self.slots.len() as u32 - 1
        });
        let (generation, slot) = &mut self.slots[index as usize];
        *slot = Some(connection);
        Endpoint {
            connection: ConnectionId {
                index,
                generation: *generation,
            },
            side: Side::Dialer,
        }
    }

    /// Forgets a connection.
    pub(crate) fn remove(&mut self, id: ConnectionId) {
        if let Some((generation, slot)) = self.slots.get_mut(id.index as usize)
            && *generation == id.generation
            && slot.take().is_some()
        {
            *generation += 1;
            self.free.push(id.index);
        }
    }

    pub(crate) fn half(&self, end: Endpoint) -> Option<&Half> {
        let (generation, connection) = self.slots.get(end.connection.index as usize)?;
        let connection = connection
            .as_ref()
            .filter(|_| *generation == end.connection.generation)?;
        Some(match end.side {
            Side::Dialer => &connection.dialer,
            Side::Acceptor => &connection.acceptor,
        })
    }

    pub(crate) fn half_mut(&mut self, end: Endpoint) -> Option<&mut Half> {
        let (generation, connection) = self.slots.get_mut(end.connection.index as usize)?;
        let connection = connection
            .as_mut()
            .filter(|_| *generation == end.connection.generation)?;
        Some(match end.side {
            Side::Dialer => &mut connection.dialer,
            Side::Acceptor => &mut connection.acceptor,
        })
    }

    /// The ends that satisfy a condition, in slot order.
    pub(crate) fn endpoints(&self, filter: impl Fn(&Half, &Half) -> bool) -> Vec<Endpoint> {
        let mut ends = Vec::new();
        for (index, (generation, connection)) in self.slots.iter().enumerate() {
            let Some(Connection { dialer, acceptor }) = connection else {
                continue;
            };
            let connection = ConnectionId {
                index: index as u32,
                generation: *generation,
            };
            if filter(dialer, acceptor) {
                ends.push(Endpoint {
                    connection,
                    side: Side::Dialer,
                });
            }
            if filter(acceptor, dialer) {
                ends.push(Endpoint {
                    connection,
                    side: Side::Acceptor,
                });
            }
        }
        ends
    }
}
