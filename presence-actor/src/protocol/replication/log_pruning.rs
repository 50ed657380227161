//! Log pruning: for how long operations are kept for other nodes.
//!
//! An operation is pruned a few rounds after all peers have acknowledged it, including absent peers
//! that may return, or when the logs exceed `oplog_bytes`.
//!
//! A peer that loads a snapshot next needs the operations that were written during the transfer.
//! Without them it would load another snapshot, forever. Writes that a link can carry are smaller
//! than the snapshot that it carries in the same time, so the sender may exceed the limit by that
//! much to keep them.

use headcount_cluster::primitives::knobs::Knob;

use crate::format::atomic::Dot;
use crate::protocol::State;
use crate::protocol::peers::Peer;
use crate::replica::origin::OriginState;

/// Gossip rounds for which operations stay in the log although every known peer has them. A node
/// that this one has not contacted yet may be joining with an older snapshot. Five seconds at the
/// default interval.
const LOG_RETENTION_ROUNDS: u64 = 25;

/// The receiver of a snapshot has caught up once it has fetched nothing, and lacks nothing that is
/// older, for this many gossip rounds.
const CAUGHT_UP_ROUNDS: u64 = 10;

impl State {
    /// Prunes operations that every peer has. Above the size limit it also prunes the oldest, even
    /// if peers lack them.
    pub(crate) fn prune_logs(&mut self) {
        let retention = Knob::LogRetentionRounds.cap_rounds(LOG_RETENTION_ROUNDS);
        let before_round = self.uptime.round().saturating_sub(retention);
        for ix in self.origins.indices() {
            let is_mine = ix == self.me;
            let OriginState { origin, log, .. } = self.replica.origins.get_mut(ix);
            // Ask the peers last, and stop at the first that lags. Otherwise each round is quadratic.
            log.prune_acked(before_round, |seq| {
                self.peers.values().all(|peer| {
                    if is_mine {
                        peer.applied >= seq
                    } else {
                        peer.has(Dot {
                            origin: *origin,
                            seq,
                        })
                    }
                })
            });
        }
        self.limit_logs();
        self.collect_tombstones();
    }

    fn limit_logs(&mut self) {
        let has_snapshot = |peer: &&Peer| peer.link.served_snapshot.is_some();
        let loading: Vec<&Peer> = self.peers.values().filter(has_snapshot).collect();
        let snapshots = loading.iter().flat_map(|peer| &peer.link.served_snapshot);
        let allowance = snapshots.map(|it| it.bytes).max().unwrap_or(0);
        let limit = self.limits.oplog_bytes;
        let follows_snapshot = |state: &OriginState| {
            state.log.last_of_oldest_segment().is_some_and(|seq| {
                let origin = state.origin;
                let mut peers = loading.iter();
                peers.any(|peer| peer.lacks_after_snapshot(Dot { origin, seq }))
            })
        };
        let origins = &mut self.replica.origins;
        let mut bytes: usize = origins.iter().map(|(_, state)| state.log.bytes()).sum();
        while bytes > limit {
            let logs = origins.iter().filter(|(_, state)| state.log.bytes() > 0);
            let Some((ix, state)) =
                logs.max_by_key(|(_, it)| (!follows_snapshot(it), it.log.bytes()))
            else {
                break;
            };
            if follows_snapshot(state) && bytes - limit <= allowance {
                break;
            }
            let log = &mut origins.get_mut(ix).log;
            let before = log.bytes();
            log.prune_oldest();
            bytes -= before - log.bytes();
        }
        self.replica.log_allowance_bytes = allowance;
        let recently = self.uptime.round().saturating_sub(CAUGHT_UP_ROUNDS);
        let is_far_behind = self.origins.iter().any(|(_, state)| {
            bytes > limit && state.log.has_segment_before(recently) && follows_snapshot(state)
        });
        let has_caught_up = |peer: &&Peer| !is_far_behind && peer.has_used_snapshot(recently);
        let caught_up = loading.iter().copied().filter(has_caught_up);
        for origin in caught_up.map(|it| it.member.origin()).collect::<Vec<_>>() {
            if let Some(peer) = self.peers.get_mut(origin) {
                peer.link.served_snapshot = None;
            }
        }
    }
}
