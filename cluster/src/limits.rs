//! The caps of this crate, each with the reason for its number.
//!
//! A cap that an operator may want to move is a field of [`crate::ClusterConfig`] whose default is here. The
//! others follow from a protocol or protect the process, and moving one is a change of code.
//! Invariant: every queue, set and message of the crate is bounded by something named in this file.

use std::time::Duration;

/// The longest cluster name, in bytes: it travels in every gossip round.
pub const MAX_CLUSTER_NAME_BYTES: usize = 64;

/// The most seeds in a configuration, where a range counts as each of its ports: all are probed in parallel.
pub const MAX_SEEDS: usize = 64;

/// The most ports in a range, so that a seed list has room for it.
pub const MAX_PORTS: usize = MAX_SEEDS;

/// The most addresses of one seed name that are tried, in the resolver's order.
pub const MAX_ADDRS_PER_SEED: usize = 16;

/// Settings that all nodes must have alike.
pub const MAX_ALIKE: usize = 8;

/// Bytes of such a setting's name, and of its value.
pub const MAX_ALIKE_BYTES: usize = 32;

/// Broken links that a node tells of by gossip. Those of a host that nobody can reach are told by all others too.
pub const MAX_BROKEN_LINKS: usize = 16;

/// The largest handshake message, in bytes, magic and header included.
pub const MAX_HANDSHAKE_BYTES: usize = 2048;

/// Inbound connections that have not finished their handshake. One more closes the oldest: a node speaks as soon as it
/// is connected, so the oldest is the one that is least likely to be a node.
pub const MAX_PENDING_HANDSHAKES: usize = 128;

/// Of those, connections from one address, so that one host cannot take the places of all others.
pub const MAX_PENDING_OF_ADDRESS: usize = 64;

/// Clients that are connected to one node; more are refused. Each costs a file descriptor and a few KiB while it is
/// idle.
pub const MAX_CLIENTS: usize = 512;

/// Known incarnations at which the operator is warned: half way to the refusal.
pub const WARN_INCARNATIONS: usize = 250;

/// Known incarnations from which no new member is taken. See `gossip` for the cliff that it stays clear of.
pub const MAX_INCARNATIONS: usize = 500;

/// Known incarnations that no datagram may push this node over, whatever its peers say. Every entry of a digest takes
/// at most 85 bytes, so that this many fit into one datagram.
pub const HARD_INCARNATIONS: usize = 650;

/// The largest gossip datagram that is sent or taken, in bytes. UDP's own limit is 65,507.
pub const MAX_DATAGRAM_BYTES: usize = 60_000;

/// Origins known to be Gone that are remembered. The oldest is forgotten first.
pub const MAX_FENCED: usize = 4_096;

/// Events that wait for the layer above; readers of links stop reading when it is full.
pub const MAX_QUEUED_EVENTS: usize = 1_024;

/// Distinct things that are logged only once and remembered for it. When full, the memory starts afresh.
pub const MAX_LOGGED_ONCE: usize = 1_024;

/// The largest frame that a configuration may allow, in bytes.
pub const MAX_FRAME_BYTES: usize = 16 << 20;

/// The largest message that the codec takes, in bytes: what travels in several frames is put together before it is
/// read.
pub const MAX_MESSAGE_BYTES: usize = 66 << 20;

/// What a decoded value may take at most, in bytes.
pub const MAX_DECODED_BYTES: usize = 256 << 20;

/// The largest frame between a client and a node, in bytes. Nothing else waits behind it, so a client's messages
/// travel whole.
pub const CLIENT_FRAME_BYTES: usize = MAX_MESSAGE_BYTES;

/// Bytes of the stream class up to which a link is calm: only then it takes a part of a large message, so that what
/// is small does not wait long.
pub const CALM_BYTES: usize = 512 << 10;

/// How long a node that is Down may come back with what it had, where nobody says otherwise.
pub const DEFAULT_GRACE: Duration = Duration::from_mins(10);

/// Default of the largest frame, in bytes: class byte and payload.
pub const DEFAULT_FRAME_BYTES: usize = 4 << 20;

/// Default cap of the control class of an outbox, in bytes.
pub const DEFAULT_CONTROL_BYTES: usize = 64 << 10;

/// Default cap of the stream class of an outbox, in bytes.
pub const DEFAULT_STREAM_BYTES: usize = 4 << 20;

/// Default cap of the bulk class of an outbox, in bytes. A node that serves a snapshot fills it in one turn of its
/// thread, so it is small.
pub const DEFAULT_BULK_BYTES: usize = 256 << 10;
