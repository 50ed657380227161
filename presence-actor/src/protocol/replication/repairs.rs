//! Serving repairs: the operations that a peer has [asked for](super::anti_entropy).
//!
//! A node serves from its logs of all origins, not only its own, so a third node can supply what a
//! crashed node sent to only some peers. If a log does not reach back far enough, the peer is
//! notified, and needs another source or a snapshot.

use std::collections::BTreeMap;

use headcount_cluster::Origin;

use crate::format::atomic::Dot;
use crate::format::term_origin;
use crate::format::wire::{self, Frame, WireVector};
use crate::protocol::State;
use crate::protocol::peers::{Repair, SendTurn};
use crate::types::limits::MAX_SEQUENCE;

impl State {
    /// Serves a peer from the logs, if they all reach back far enough.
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
        if beyond {
            // The snapshot has their data too. With persistence, two logs could also each give the
            // witness that the other has dropped.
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

    /// Serves a peer some operations of a third node.
    pub(crate) fn handle_fetch(&mut self, from: Origin, first: u64, last: Dot) {
        let link = self.peers.get_mut(from).map(|peer| &mut peer.link);
        if let Some(served) = link.and_then(|link| link.served_snapshot.as_mut()) {
            served.fetched_in = self.replica.uptime.round();
        }
        match self.queue_repair(from, first, last) {
            // A peer asks again only if it has lost the rest of the range.
            Some(repair) => repair.next = first,
            None => self.report_unavailable(from, last.origin),
        }
    }

    /// Sends a peer some operations of another origin, or extends the range that it is being sent.
    /// A peer without a cursor gets none, because it may need a snapshot first.
    pub(crate) fn queue_repair(
        &mut self,
        to: Origin,
        first: u64,
        last: Dot,
    ) -> Option<&mut Repair> {
        let origin = self.origins.find(last.origin).filter(|ix| *ix != self.me)?;
        let link = &mut self.peers.get_mut(to)?.link;
        link.cursor?;
        let position = link.repairs.iter().position(|it| it.origin == origin);
        let position = position.unwrap_or_else(|| {
            link.repairs.push_back(Repair {
                origin,
                next: first,
                until: last.seq,
            });
            link.repairs.len() - 1
        });
        let repair = &mut link.repairs[position];
        repair.until = repair.until.max(last.seq);
        Some(repair)
    }

    /// Notifies a peer that it has to get the next operations of an origin elsewhere.
    pub(super) fn report_unavailable(&mut self, to: Origin, origin: Origin) {
        self.peers.send(to, &Frame::OpsUnavailable { origin });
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
                let is_open_ended = repair.until == MAX_SEQUENCE && repair.next > state.applied;
                if repair.next <= repair.until && !is_open_ended {
                    self.report_unavailable(to, self.origins.name(repair.origin));
                }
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
}
