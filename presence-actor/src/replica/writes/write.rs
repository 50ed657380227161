//! The write path: assigns sequence numbers to local operations, and logs and applies all
//! operations.

use headcount_cluster::primitives::codec;
use headcount_cluster::primitives::knobs::Knob;
use headcount_cluster::{Hlc, Origin, WallMs};

use super::transaction::TransactionStage;
use crate::crdts::counter::{ErasedContribution, ErasedCount};
use crate::crdts::{Dots, Erasure};
use crate::format::atomic::{AtomicReply, CallReply, Dot, KeyHash, PoppedElement};
use crate::format::dot::OriginIx;
use crate::format::encoding::op::{OpKind, OwnerRestriction};
use crate::format::op::{Action, ObservedEntries, Op};
use crate::replica::Replica;
use crate::replica::origin::Origins;
use crate::replica::store::keyspace::ApplyMode;
use crate::types::limits::MAX_OP_BATCH_BYTES;
use crate::types::reserved_keys::PRESENCE_PREFIX;

/// The call for which the leader executes a command.
#[derive(Debug, Clone, Copy)]
pub(crate) struct CallContext {
    pub(crate) caller: Origin,
    pub(crate) number: u64,
}

/// An operation that popped an element, carries a reply, or both.
#[derive(Debug)]
pub(crate) struct AtomicWrite {
    pub(crate) dot: Dot,
    pub(crate) key: Option<KeyHash>,
    pub(crate) popped: Option<PoppedElement>,
    pub(crate) reply: Option<CallReply>,
    /// Whether it is another node's pop of an element that this node does not store.
    pub(crate) is_absent: bool,
}

/// A local operation that erased entries that the version vector did not cover.
#[derive(Debug)]
pub(crate) struct EarlyErasure {
    /// The origin that wrote it. This node may have switched to another since.
    pub(crate) author: OriginIx,
    seq: u64,
    /// The encoded operation, as in the log.
    op: Box<[u8]>,
}

impl EarlyErasure {
    /// The operations that it observed and that have not been applied yet.
    pub(crate) fn missing(&self, origins: &Origins) -> Vec<Dot> {
        let op = crate::format::wire::decode_op(&mut &self.op[..]).ok();
        let seen = op.as_ref().and_then(|op| op.action.observed());
        let dots = seen.into_iter().flat_map(|seen| seen.dots.iter().copied());
        dots.filter(|(origin, seq)| origins.applied(*origin) < *seq)
            .map(|(origin, seq)| Dot { origin, seq })
            .collect()
    }
}

impl Replica {
    /// Numbers, logs and applies a local operation.
    pub(crate) fn commit(&mut self, now: WallMs, action: Action<'_>) {
        self.commit_with_reply(now, action, None);
    }

    /// Writes an operation that may carry the reply to a call.
    pub(in crate::replica) fn commit_with_reply(
        &mut self,
        now: WallMs,
        action: Action<'_>,
        reply_to: Option<(CallContext, &AtomicReply)>,
    ) {
        self.fence();
        self.notify_expired(now);
        if let Some(key) = action.key() {
            self.hot_keys.record(key);
        }
        let result = reply_to.map(|(CallContext { caller, number }, reply)| {
            let reply = reply.clone();
            Box::new(CallReply {
                caller,
                number,
                reply,
            })
        });
        let op = Op {
            stamp: self.clock.tick(now),
            result,
            action,
        };
        self.commit_op(&op, now);
    }

    /// Writes an operation with an earlier timestamp than the clock's.
    pub(in crate::replica) fn commit_with_stamp(
        &mut self,
        stamp: Hlc,
        action: Action<'_>,
        now: WallMs,
    ) {
        self.fence();
        self.notify_expired(now);
        if let Some(key) = action.key() {
            self.hot_keys.record(key);
        }
        let op = Op {
            stamp,
            result: None,
            action,
        };
        self.commit_op(&op, now);
    }

    /// Numbers, logs and applies a local operation that has its timestamp.
    #[inline]
    fn commit_op(&mut self, op: &Op<'_>, now: WallMs) {
        let seq = self.append_op(op.action.key(), |bytes| codec::append(op, bytes));
        if self.is_staging() {
            self.staged_bytes += op.action.approximate_bytes();
        }
        let erase = self.resolve(self.me, seq, &op.action);
        self.keyspace
            .apply(op, &erase, ApplyMode::Full, &self.origins);
        if erase
            .dots
            .iter()
            .any(|(origin, seq)| self.origins.get(*origin).applied < *seq)
        {
            self.defer_erasure(self.me, seq, op);
        }
        self.publish_applied(
            Dot {
                origin: self.writer(),
                seq,
            },
            op,
            false,
            now,
        );
    }

    /// Applies the next operation of another origin. `raw` is its encoded form.
    pub(crate) fn apply(
        &mut self,
        author: OriginIx,
        seq: u64,
        op: &Op<'_>,
        raw: &[u8],
        now: WallMs,
    ) {
        self.notify_expired(now);
        let erase = self.resolve(author, seq, &op.action);
        let entries_before = self.keyspace.ledger.entries();
        self.keyspace
            .apply(op, &erase, ApplyMode::Full, &self.origins);
        let is_absent = matches!(op.action, Action::Pop { .. })
            && self.keyspace.ledger.entries() == entries_before;
        self.log_remote(author, seq, raw);
        self.publish_applied(
            Dot {
                origin: self.origins.name(author),
                seq,
            },
            op,
            is_absent,
            now,
        );
    }

    /// Appends the next operation of another origin to its log and to the journal.
    #[inline]
    pub(crate) fn log_remote(&mut self, author: OriginIx, seq: u64, raw: &[u8]) {
        self.origins
            .advance(author, seq)
            .log
            .append(seq, self.uptime.round(), |bytes| {
                bytes.extend_from_slice(raw);
            });
        if let Some(journal) = &mut self.journal {
            journal.add_op(self.origins.name(author), seq, |bytes| {
                bytes.extend_from_slice(raw);
            });
        }
    }

    /// Stores an operation that erased entries that the version vector does not cover yet, so that
    /// it can be repeated.
    pub(crate) fn defer_erasure(&mut self, author: OriginIx, seq: u64, op: &Op<'_>) {
        let mut bytes = Vec::new();
        codec::append(op, &mut bytes);
        self.early_erasures.push(EarlyErasure {
            author,
            seq,
            op: bytes.into(),
        });
    }

    /// Notifies watchers of an applied operation, and records any pop or reply that it carries.
    fn publish_applied(&mut self, dot: Dot, op: &Op<'_>, is_absent: bool, now: WallMs) {
        let popped = match OpKind::of(op) {
            OpKind::ListPop { key, element } => Some(PoppedElement {
                key: key.into(),
                element: *element,
            }),
            OpKind::Fence | OpKind::Expiry { .. } | OpKind::Plain => None,
        };
        if popped.is_some() || op.result.is_some() {
            self.atomic_write = Some(AtomicWrite {
                dot,
                key: op.action.key().map(KeyHash::of),
                popped,
                reply: op.result.as_deref().cloned(),
                is_absent,
            });
        }
        self.notify_watchers(Some(dot.origin), now);
    }

    /// Whether all that an operation observed has been applied here.
    pub(crate) fn has_dependencies_applied(&self, op: &Op<'_>) -> bool {
        op.action.observed().is_none_or(|seen| {
            seen.dependencies()
                .all(|(origin, seq)| self.origins.applied(origin) >= seq)
        })
    }

    /// A wrapping count of the bytes that local writes have produced for peers and the disk.
    #[inline]
    pub fn logged_bytes(&self) -> usize {
        self.logged_bytes
    }

    /// Assigns the next sequence number to a local operation on `key`, and appends the output of `encode`
    /// to the log and the journal.
    pub(in crate::replica) fn append_op(
        &mut self,
        key: Option<&[u8]>,
        encode: impl FnOnce(&mut Vec<u8>),
    ) -> u64 {
        let seq = self.last_seq() + 1;
        let me = self.origins.advance(self.me, seq);
        self.local_ops += 1;
        let encode = |bytes: &mut Vec<u8>| {
            let start = bytes.len();
            encode(bytes);
            self.logged_bytes = self.logged_bytes.wrapping_add(bytes.len() - start);
        };
        if let Some(ops) = &mut self.round_ops {
            encode(ops);
            return seq;
        }
        self.last_change_seq = seq;
        let has_peers = !self.others.is_empty();
        if let Some(journal) = &mut self.journal {
            let op = journal.add_op(me.origin, seq, encode);
            if has_peers {
                me.log.append(seq, self.uptime.round(), |bytes| {
                    bytes.extend_from_slice(op);
                });
            }
        } else if has_peers {
            me.log.append(seq, self.uptime.round(), encode);
        }
        self.has_logged |= has_peers;
        self.has_logged_urgent |= !key.is_some_and(|it| it.starts_with(PRESENCE_PREFIX));
        if !has_peers && me.log.bytes() > 0 {
            me.log.clear();
        }
        // The log is pruned once in each gossip round, and large writes can fill memory sooner.
        if me.log.bytes() / 2 > self.limits.oplog_bytes
            && self.transaction == TransactionStage::None
        {
            let limit = self.limits.oplog_bytes;
            me.log
                .prune_to(limit.saturating_add(self.log_allowance_bytes));
        }
        seq
    }

    /// Repeats the local erasures that observed entries that the version vector did not cover. A
    /// snapshot's entries are visible during its merge, and whatever part of them still arrives,
    /// from the snapshot or as operations, was observed too and must be erased.
    pub(crate) fn repeat_erasures(&mut self) {
        let mut waiting = std::mem::take(&mut self.early_erasures);
        waiting.retain(|erasure| {
            let Ok(op) = crate::format::wire::decode_op(&mut &erasure.op[..]) else {
                return false;
            };
            let erase = self.resolve(erasure.author, erasure.seq, &op.action);
            self.keyspace
                .apply(&op, &erase, ApplyMode::RemovalsOnly, &self.origins);
            !self.has_dependencies_applied(&op)
        });
        self.early_erasures = waiting;
    }

    /// Resolves an operation's observation to this node's indices. An origin that is not known here
    /// has nothing to erase.
    pub(crate) fn resolve<'a>(
        &self,
        author: OriginIx,
        seq: u64,
        action: &Action<'a>,
    ) -> Erasure<'a> {
        let mut erase = Erasure {
            author,
            seq,
            only_owner: None,
            dots: Dots::new(),
            counts: Vec::new(),
        };
        if let Some(observed @ ObservedEntries { dots, counts }) = action.observed() {
            let restriction = OwnerRestriction::decode(observed, self.origins.name(author));
            erase.only_owner = restriction.map(|OwnerRestriction(owner)| owner);
            for (origin, seq) in dots {
                erase
                    .dots
                    .extend(self.origins.find_author(*origin).map(|ix| (ix, *seq)));
            }
            erase.dots.sort_unstable();
            for count in counts {
                let Some(origin) = self.origins.find_author(count.origin) else {
                    continue;
                };
                erase.counts.push(ErasedCount {
                    field: count.field.map(|field| field.0),
                    origin,
                    owner: count.owner,
                    part: ErasedContribution {
                        epoch: count.epoch,
                        seq: count.seq,
                        total: count.total,
                    },
                });
            }
        }
        erase
    }
}

/// Splits names into batches that each fit into one operation.
pub(in crate::replica) fn split_into_ops<'a>(
    mut names: &'a [&'a [u8]],
) -> impl Iterator<Item = &'a [&'a [u8]]> {
    std::iter::from_fn(move || {
        let mut bytes = 0;
        let beyond = names.iter().position(|name| {
            bytes += name.len() + size_of::<u32>();
            bytes > Knob::OpBatchBytes.cap(MAX_OP_BATCH_BYTES)
        });
        names
            .split_off(..beyond.map_or(names.len(), |beyond| beyond.max(1)))
            .filter(|batch| !batch.is_empty())
    })
}
