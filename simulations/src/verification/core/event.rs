//! The scheduled events of the core world.

use bytes::Bytes;
use headcount_cluster::Class;
use headcount_cluster::link::handshake::{Hello, HelloReply};
use headcount_cluster::link::idle::Greeting;

use super::connection::Endpoint;
use super::gossip::Message;

/// An event that occurs at a scheduled time.
#[derive(Debug)]
pub(crate) enum Event {
    /// A segment arrives at one end of a connection.
    Segment { to: Endpoint, segment: Segment },
    /// A segment from this end has passed a bandwidth limit.
    Throttled(Endpoint),
    /// The machines' bandwidth is due to be divided among the segments that wait for it.
    Pace,
    /// An end retransmits the data that a partition blocked.
    Retransmit(Endpoint),
    /// A datagram arrives.
    Datagram {
        from: u32,
        to: u32,
        message: Message,
    },
    /// A process's timer fires. It is ignored if the process has ended.
    Timer {
        node: u32,
        process_id: u32,
        timer: Timer,
    },
}

/// A segment of a connection.
#[derive(Debug)]
pub(crate) enum Segment {
    Hello(Box<Hello>),
    HelloReply(Box<HelloReply>),
    Greeting(Box<Greeting>),
    /// The byte that announces the close of an idle connection.
    StillRunning,
    Frame(Class, Bytes),
    /// A gossip message sent over the link because datagrams do not get through.
    Gossip(Message),
    /// The sender has closed the connection, or its machine has.
    Close(&'static str),
}

/// The close reason for a connection attempt that was refused.
pub(crate) const PORT_CLOSED: &str = "the connection was refused";

/// The close reasons that stand for a reset. All others stand for a FIN.
pub(crate) const RESET: &str = "the connection was reset";
pub(crate) const UNKNOWN_CONNECTION: &str = "the peer does not know the connection";

/// The timers of a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Timer {
    /// The cluster core's wakeup. It is ignored if an earlier one has replaced it.
    Core(u64),
    /// A gossip round is due.
    GossipRound,
    /// Deadlines are due to be checked.
    Deadlines,
    /// The leader's read quorum is due to be reset.
    ReadQuorum,
    /// The next slice of incremental background work is due.
    Work,
    /// A connection attempt has timed out.
    ConnectTimeout(Endpoint),
    /// A link that was full may send again.
    Writable(Endpoint),
    /// A leaving process checks whether it can send its leave message.
    Leave,
}
