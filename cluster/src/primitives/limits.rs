//! The limits of this crate, each with the reason for its value.
//!
//! A limit that an operator may want to change is a field of [`crate::ClusterConfig`] whose default
//! is defined here. The others follow from a protocol or protect the process, and are not
//! configurable. Invariant: every queue, set and message in the crate is bounded by a named limit.

use std::time::Duration;

/// The longest cluster name, in bytes. The name is sent in every gossip round.
pub const MAX_CLUSTER_NAME_BYTES: usize = 64;

/// The most seeds in a configuration, where a range counts as each of its ports: all are probed in
/// parallel.
pub const MAX_SEEDS: usize = 64;

/// The most ports in a range, chosen so that a whole range fits in the seed list.
pub const MAX_PORTS: usize = MAX_SEEDS;

/// The most addresses of one name that are tried in one attempt. A node probes a random sample of
/// this size, and a client takes them in the resolver's order.
pub const MAX_ADDRS_PER_SEED: usize = 16;

/// The most settings that must be equal on all nodes.
pub const MAX_SHARED_SETTINGS: usize = 8;

/// The longest name or value of such a setting, in bytes.
pub const MAX_SHARED_SETTING_BYTES: usize = 32;

/// The most broken links that a node reports by gossip. Links to a host that no node can reach are
/// also reported by all other nodes.
pub const MAX_BROKEN_LINKS: usize = 16;

/// The largest handshake message, in bytes, magic and header included.
pub const MAX_HANDSHAKE_BYTES: usize = 2048;

/// The most inbound connections with an unfinished handshake. Another one evicts the oldest: a node
/// sends its hello as soon as it connects, so the oldest connection is the least likely to be a
/// node.
pub const MAX_PENDING_HANDSHAKES: usize = 128;

/// The most pending handshakes from one address, so that one host cannot occupy every slot.
pub const MAX_PENDING_PER_ADDRESS: usize = 64;

/// The most clients connected to one node; more are refused. An idle client costs a file descriptor
/// and a few KiB.
pub const MAX_CLIENTS: usize = 512;

/// The number of known incarnations at which the operator is warned: half of the number at which
/// nodes are refused.
pub const WARN_INCARNATIONS: usize = 250;

/// The number of known incarnations at which new members are refused. See `gossip` for the datagram
/// size limit that this protects against.
pub const MAX_INCARNATIONS: usize = 500;

/// The hard limit on known incarnations, which no received datagram may exceed. A digest entry
/// takes at most 85 bytes, so this many fit into one datagram.
pub const HARD_MAX_INCARNATIONS: usize = 650;

/// The largest gossip datagram that is sent or accepted, in bytes. UDP's own limit is 65,507.
pub const MAX_DATAGRAM_BYTES: usize = 60_000;

/// The most Gone origins that are remembered. The oldest is evicted first.
pub const MAX_FENCED: usize = 4_096;

/// The capacity of the event queue to the layer above. Link readers stop reading while it is full.
pub const MAX_QUEUED_EVENTS: usize = 1_024;

/// The most distinct messages that are remembered so that each is logged only once. The set is
/// cleared when full.
pub const MAX_LOGGED_ONCE: usize = 1_024;

/// The largest frame that a configuration may allow, in bytes.
pub const MAX_FRAME_BYTES: usize = 16 << 20;

/// The largest message that the codec accepts, in bytes. A message that spans several frames is
/// reassembled before it is decoded.
pub const MAX_MESSAGE_BYTES: usize = 66 << 20;

/// The most memory that a decoded value may use, in bytes.
pub const MAX_DECODED_BYTES: usize = 256 << 20;

/// The largest frame between a client and a node, in bytes. No other traffic shares the connection,
/// so a client's messages are not split.
pub const CLIENT_FRAME_BYTES: usize = MAX_MESSAGE_BYTES;

/// The low watermark of the stream queue, in bytes. A link accepts a chunk of a large message only
/// up to this level, so that small messages do not wait long.
pub const LOW_WATERMARK_BYTES: usize = 512 << 10;

/// The default grace period: how long a Down node can return without losing its ephemeral entries.
pub const DEFAULT_GRACE: Duration = Duration::from_mins(10);

/// The default frame size limit, in bytes, counting class byte and payload.
pub const DEFAULT_FRAME_BYTES: usize = 4 << 20;

/// The default capacity of an outbox's control queue, in bytes.
pub const DEFAULT_CONTROL_BYTES: usize = 64 << 10;

/// The default capacity of an outbox's stream queue, in bytes.
pub const DEFAULT_STREAM_BYTES: usize = 4 << 20;

/// The default capacity of an outbox's bulk queue, in bytes. It is small because a node that serves
/// a snapshot fills it without yielding its thread.
pub const DEFAULT_BULK_BYTES: usize = 256 << 10;
