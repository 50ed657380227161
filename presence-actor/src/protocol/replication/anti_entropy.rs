//! Anti-entropy: how a lagging node catches up.
//!
//! In each gossip round, a node sends its version vector to one peer. It cycles through its peers
//! in random orders, as SWIM does, which bounds the time until the vector acknowledges a write. A
//! peer that lacks operations waits one round, because they are probably in flight, and then pulls
//! them. A node serves pulls from its logs of all origins, not only its own, so a third node can
//! supply what a crashed node sent to only some peers. If a log does not reach back far enough, the
//! peer needs a snapshot.
//!
//! An operation is pruned from the log a few rounds after all peers have acknowledged it, including
//! absent peers that may return.

use std::collections::BTreeMap;

use headcount_cluster::Origin;
use headcount_cluster::primitives::knobs::Knob;
use rand::seq::SliceRandom as _;

use crate::format::atomic::Dot;
use crate::format::term_origin;
use crate::format::wire::{self, Frame, WireVector};
use crate::protocol::State;
use crate::protocol::peers::{Peer, Repair, SendTurn};
use crate::replica::origin::OriginState;
use crate::types::limits::STALL_TIMEOUT_ROUNDS;

/// Gossip rounds for which operations stay in the log although every known peer has them. A node
/// that this one has not contacted yet may be joining with an older snapshot. Five seconds at the
/// default interval.
const LOG_RETENTION_ROUNDS: u64 = 25;

impl State {
    /// Runs one round of anti-entropy: sends the version vector to a peer and pulls missing
    /// operations.
    pub(crate) fn anti_entropy_round(&mut self) {
        self.time_out_load();
        self.pull_missing();
        self.unblock_stalled_stream();
        self.compare_round();
        if let Some(origin) = self.next_gossip_peer() {
            self.send_vector(origin, false);
            self.peers.send_receipt(origin);
        }
        if !self.readiness.is_ready() {
            let mut ready = self
                .peers
                .iter()
                .filter(|(_, peer)| peer.is_established() && peer.ready);
            // Pull from one peer at a time, because the others would send duplicates.
            if let Some(origin) = ready.next().map(|(origin, _)| *origin) {
                self.pull(origin);
            }
        }
    }

    fn next_gossip_peer(&mut self) -> Option<Origin> {
        let is_established = |it: &Origin| self.peers.get(it).is_some_and(Peer::is_established);
        let cycle = &mut self.gossip_cycle;
        cycle.retain(is_established);
        if cycle.is_empty() {
            cycle.extend(self.peers.keys().copied().filter(is_established));
            cycle.shuffle(&mut self.rng);
        }
        cycle.pop()
    }

    /// Requests a snapshot from the author of a stream that has long been blocked on operations
    /// that no peer seems to have.
    fn unblock_stalled_stream(&mut self) {
        let waiting = self.incoming.blocked().find(|ix| {
            let buffer = &self.origins.get(*ix).buffer;
            buffer
                .waiting_since
                .is_some_and(|since| self.uptime.round() >= since + STALL_TIMEOUT_ROUNDS)
        });
        if let Some(ix) = waiting {
            let author = self.node_behind(self.origins.name(ix));
            self.replica.origins.get_mut(ix).buffer.waiting_since = Some(self.uptime.round());
            if self.peers.get(&author).is_some_and(Peer::is_established) {
                self.request_snapshot(author);
            } else {
                self.drop_unfinished_transaction(ix);
            }
        }
    }

    pub(crate) fn send_vector(&mut self, to: Origin, resync: bool) {
        let frame = Frame::Vector {
            known: self.vector_report_for(to),
            ready: self.is_advertised_ready(),
            resync,
        };
        self.peers.send(to, &frame);
    }

    fn pull_missing(&mut self) {
        let origins = &self.replica.origins;
        for peer in self.pulls.take_due(self.replica.uptime.round(), |origin| {
            origins.applied(origin)
        }) {
            self.pull(peer);
        }
    }

    /// Requests all operations that a peer has and this node lacks.
    pub(crate) fn pull(&mut self, from: Origin) {
        if self.snapshot_loader.is_active() {
            return; // a pull would duplicate the snapshot's contents
        }
        let number = self.pulls.next_number();
        let frame = Frame::Pull {
            number,
            vector: self.peers.vector_for(&self.replica, from),
        };
        if let Some(peer) = self.peers.get_mut(from).filter(|peer| peer.is_linked()) {
            peer.link.last_pull = Some(number);
            self.peers.send(from, &frame);
        }
    }

    /// Serves a peer from the logs, as far as they reach.
    pub(crate) fn handle_pull(&mut self, from: Origin, number: u64, vector: WireVector) {
        let known: BTreeMap<Origin, u64> = vector.into_iter().collect();
        if self.is_missing_gone_history(&known) {
            self.peers.send(from, &Frame::LogTruncated { number });
            return;
        }
        let mut repairs = Vec::new();
        let mut beyond = false;
        let cursor = self.peers.get(&from).and_then(|peer| peer.link.cursor);
        for (ix, state) in self
            .origins
            .iter()
            .filter(|(_, state)| state.origin != from)
        {
            let next = known.get(&state.origin).copied().unwrap_or(0) + 1;
            if next > state.applied {
                continue;
            }
            if !state.log.covers(next, state.applied) {
                beyond = true;
            } else if ix != self.me {
                repairs.push(Repair {
                    origin: ix,
                    next,
                    until: state.applied,
                });
            } else if let Some(pushed) = cursor
                .map(|cursor| cursor - 1)
                .filter(|pushed| *pushed >= next)
            {
                repairs.push(Repair {
                    origin: ix,
                    next,
                    until: pushed,
                });
            }
        }
        if beyond && self.has_persistence() {
            // Two logs could each give the witness that the other has dropped.
            repairs.clear();
        }
        let me = self.origins.get(self.me);
        let mine = known.get(&me.origin).copied().unwrap_or(0);
        let reaches = me.log.covers(mine + 1, me.applied);
        let Some(peer) = self.peers.get_mut(from) else {
            return;
        };
        if peer.link.cursor.is_none() && reaches {
            peer.link.cursor = Some(mine + 1);
        }
        peer.link.repairs = repairs.into();
        if beyond {
            self.peers.send(from, &Frame::LogTruncated { number });
        }
    }

    /// Serves a peer some operations of a third node. What the log lacks is left to the peer's next
    /// pull, and so is a peer without a cursor, which may need a snapshot first.
    pub(crate) fn handle_fetch(&mut self, from: Origin, first: u64, last: Dot) {
        let Some(origin) = self.origins.find(last.origin).filter(|ix| *ix != self.me) else {
            return;
        };
        let Some(peer) = self
            .peers
            .get_mut(from)
            .filter(|peer| peer.link.cursor.is_some())
        else {
            return;
        };
        match peer
            .link
            .repairs
            .iter_mut()
            .find(|repair| repair.origin == origin)
        {
            Some(repair) => repair.until = repair.until.max(last.seq),
            None => peer.link.repairs.push_back(Repair {
                origin,
                next: first,
                until: last.seq,
            }),
        }
    }

    /// The next committed operations for a peer that does not get the Raft log, if it is their turn.
    /// They alternate with this node's own stream, because each may depend on the other.
    pub(super) fn committed_ops_frame(&mut self, to: Origin) -> Option<Vec<u8>> {
        let link = &mut self.peers.get_mut(to)?.link;
        let origin = self.replica.origins.name(link.repairs.front()?.origin);
        (term_origin::is_term(origin) && link.turn.take() == SendTurn::Repair)
            .then(|| self.repair_frame(to))?
    }

    /// The next operations that a peer asked for.
    pub(crate) fn repair_frame(&mut self, to: Origin) -> Option<Vec<u8>> {
        loop {
            let peer = self.peers.get_mut(to)?;
            let repair = *peer.link.repairs.front()?;
            let state = self.replica.origins.get(repair.origin);
            let Some(run) = state
                .log
                .run(repair.next, repair.until, self.batch_sizes.frame_bytes)
            else {
                peer.link.repairs.pop_front();
                continue;
            };
            if let Some(front) = peer.link.repairs.front_mut() {
                front.next += run.count;
            }
            let mut bytes = wire::encode(&Frame::Ops {
                origin: state.origin,
                first: run.first,
                count: run.count,
            });
            bytes.extend_from_slice(run.bytes);
            // This is how the leader sends its operations to the nodes that do not vote.
            if self.node_behind(state.origin) != self.origin() || repair.origin == self.me {
                self.stats.repaired_ops += run.count;
                self.stats.repaired_bytes += bytes.len() as u64;
            }
            return Some(bytes);
        }
    }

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
        let mut bytes: usize = self
            .origins
            .iter()
            .map(|(_, state)| state.log.bytes())
            .sum();
        while bytes > self.limits.oplog_bytes {
            let Some((largest, _)) = self
                .origins
                .iter()
                .max_by_key(|(_, state)| state.log.bytes())
            else {
                break;
            };
            let log = &mut self.replica.origins.get_mut(largest).log;
            let before = log.bytes();
            log.prune_oldest();
            bytes -= before - log.bytes();
        }
        self.collect_tombstones();
    }
}
