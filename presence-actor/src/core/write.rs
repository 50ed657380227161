//! Operations of this node: numbered, kept for peers, and applied.

use headcount_cluster::{WallMs, codec};
use smallvec::SmallVec;

use super::State;
use crate::answers::{Answered, Dot};
use crate::dot::OriginIx;
use crate::op::{Action, Op, Seen};
use crate::origin::Origins;
use crate::store::erase::{Erase, ErasedCount};
use crate::store::keyspace::Effect;

/// An own operation that erased what this node's vector did not cover.
#[derive(Debug)]
pub(crate) struct EarlyErasure {
    /// Under which origin it was written: this node may go on under another.
    pub(crate) author: OriginIx,
    seq: u64,
    /// As it is in the log.
    op: Box<[u8]>,
}

impl EarlyErasure {
    /// What it had observed and is not applied yet.
    pub(crate) fn missing(&self, origins: &Origins) -> Vec<Dot> {
        let op = crate::wire::decode_op(&mut &self.op[..]).ok();
        let seen = op.as_ref().and_then(|op| op.action.seen());
        let dots = seen.into_iter().flat_map(|seen| seen.dots.iter().copied());
        dots.filter(|(origin, seq)| origins.applied(*origin) < *seq).map(|(origin, seq)| Dot { origin, seq }).collect()
    }
}

impl State {
    /// Writes an operation of this node: numbers it, keeps it for peers, and applies it.
    pub(crate) fn commit(&mut self, now: WallMs, action: Action<'_>) {
        self.commit_answering(now, action, None);
    }

    /// Writes an operation that answers another node's call.
    pub(crate) fn commit_answering(&mut self, now: WallMs, action: Action<'_>, answers: Option<Box<Answered>>) {
        self.tell_expired(now);
        if let Some(key) = action.key() {
            self.busiest_keys.note(key);
        }
        let stamp = if answers.is_some() { self.stamp_as_home(now) } else { self.clock.tick(now) };
        let op = Op { stamp, answers, action };
        let seq = self.number(|bytes| codec::append(&op, bytes));
        let erase = self.resolve(self.me, seq, &op.action);
        self.keyspace.apply(&op, &erase, Effect::Whole, &self.origins);
        if erase.dots.iter().any(|(origin, seq)| self.origins.get(*origin).applied < *seq) {
            let mut bytes = Vec::new();
            codec::append(&op, &mut bytes);
            self.early_erasures.push(EarlyErasure { author: self.me, seq, op: bytes.into() });
        }
        self.note_homed(self.me, seq, &op);
        self.tell_watchers(Some(self.origin()), now);
    }

    /// Takes the next number for an operation of this node, and keeps what `encode` writes of it when there are peers.
    pub(crate) fn number(&mut self, encode: impl FnOnce(&mut Vec<u8>)) -> u64 {
        let seq = self.origins.get(self.me).applied + 1;
        let me = self.origins.advance(self.me, seq);
        if !self.peers.is_empty() {
            me.log.append(seq, self.life.round(), encode);
            self.peers.touch_all();
            self.output = true;
        } else if me.log.bytes() > 0 {
            me.log.clear();
        }
        self.stats.local_ops += 1;
        seq
    }

    /// Erases again what this node erased before its vector covered it: rows of a snapshot can be seen while it is
    /// merged, and what of them is still to come, from the snapshot or as operations, was observed just the same.
    pub(crate) fn repeat_erasures(&mut self) {
        let mut waiting = std::mem::take(&mut self.early_erasures);
        waiting.retain(|erasure| {
            let Ok(op) = crate::wire::decode_op(&mut &erasure.op[..]) else { return false };
            let erase = self.resolve(erasure.author, erasure.seq, &op.action);
            self.keyspace.apply(&op, &erase, Effect::Erasure, &self.origins);
            !self.depends_on_nothing_missing(&op)
        });
        self.early_erasures = waiting;
    }

    /// Resolves an operation's observation to this node's indices. An origin that is not known here has nothing to
    /// erase.
    pub(crate) fn resolve<'a>(&self, author: OriginIx, seq: u64, action: &Action<'a>) -> Erase<'a> {
        let mut erase = Erase { author, seq, dots: SmallVec::new(), counts: Vec::new() };
        if let Some(Seen { dots, counts }) = action.seen() {
            for (origin, seq) in dots {
                erase.dots.extend(self.origins.find(*origin).map(|ix| (ix, *seq)));
            }
            for count in counts {
                let Some(origin) = self.origins.find(count.origin) else { continue };
                erase.counts.push(ErasedCount {
                    field: count.field.map(|field| field.0),
                    origin,
                    owner: count.owner,
                    epoch: count.epoch,
                    seq: count.seq,
                    total: count.total,
                });
            }
        }
        erase
    }
}
