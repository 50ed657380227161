//! Backup nodes: the few nodes that store *copies* of a host's periodic snapshots.
//!
//! Sending every snapshot to every node would limit the whole cluster to the matches that one node
//! can receive. Only short-lived snapshots are copied. Awaited saves, awards and moves are still
//! replicated to all nodes, as is a *pointer* with the actor's seats and its backup nodes. The host
//! has the latest state, so it repairs a lost copy by sending another, and no quorum is needed.
//!
//! Invariants:
//! 1. A pointer names a node before it is sent a copy, and marks it as confirmed only once the node
//!    has acknowledged one.
//! 2. A node drops a copy only after two sweeps have found no pointer that names it.
//! 3. If a pointer has a confirmed node, the actor is restored only with a copy from such a node.
//! 4. Copies never cross epochs: a restored snapshot is replicated to all nodes.
//!
//! - `pointer`: its format; `selection`: the choice of nodes
//! - on a host: `outgoing` (one actor's snapshots), `sender`, and `fetch` (for a restore)
//! - on a backup node: `service` (requests and sweeps)
//! - in `headcount backup`: `archive`

pub mod archive;
pub(super) mod fetch;
pub(super) mod outgoing;
pub(super) mod pointer;
mod selection;
pub(super) mod sender;
mod service;

pub use self::service::start;
