//! Log replication: sending, accepting and applying entries.
//!
//! An entry may depend on merged writes, as a pop does on the push of its element. If those were
//! lost after the commit, the entry could never be applied. So a node passes an `Append` to Raft
//! only once it has applied its dependencies, and [saves](super::storage) them before the entry. To
//! Raft, that is a delayed message. A snapshot has no data, and depends on the leader's whole
//! version vector.
//!
//! A dependency may in turn follow an earlier entry. So the committed entries of an `Append` do not wait
//! for the dependencies of later ones.
//!
//! Nodes outside the configuration get committed operations from the leader, or by anti-entropy.

use std::collections::VecDeque;

use bytes::Bytes;
use headcount_cluster::{Origin, WallMs};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::raft::{LogIsStale, NextEntries, Output, Raft};
use crate::format::atomic::Dot;
use crate::format::consensus::{
    Append, Entry, Generation, LogRecord, RaftMessage, RoundEnd, VoterId,
};
use crate::format::wire::Frame;
use crate::protocol::{State, StateEvent};
use crate::telemetry::uptime::Uptime;

/// Gossip rounds after which a follower that has not answered is asked again.
const RETRY_ROUNDS: u64 = 5;

#[derive(Debug, Default)]
pub(super) struct Replication {
    /// An `Append` that waits for its dependencies, and its sender.
    held: Option<(Origin, VoterId, Append)>,
    /// Messages, each with the number of the record that must be saved first.
    unsent: VecDeque<(u64, VoterId, RaftMessage)>,
    /// The last record other than a chunk. A leader sends chunks while it saves them.
    last_control_record: u64,
    /// The last record with entries that this node has appended as the leader.
    last_proposed_record: u64,
    /// The number of the last `Append` when followers were last checked.
    checked_number: u64,
    /// The end of a round that could not be applied. It is tried again in the next gossip round.
    failed_round: Option<Dot>,
    /// The applied index when a round last failed, and since when rounds fail at that index.
    stalled: Option<(u64, Uptime)>,
}

impl Replication {
    pub(super) fn forget_link(&mut self, peer: Origin) {
        self.held.take_if(|(from, ..)| *from == peer);
    }
}

impl State {
    pub(crate) fn handle_raft_message(
        &mut self,
        from: Origin,
        (generation, to): (Generation, VoterId),
        message: RaftMessage,
    ) {
        let consensus = &self.consensus;
        let status = self.peers.get(&from).and_then(|peer| peer.status.as_ref());
        let Some(sender) = status.map(|status| status.id).filter(|_| {
            [consensus.known.generation, consensus.promised] == [generation; 2]
                && to == consensus.raft.id()
        }) else {
            return;
        };
        let RaftMessage::Append(append) = message else {
            return self.pass_to_raft(sender, message);
        };
        match &mut self.consensus.replication.held {
            Some((_, _, held)) if append.number.is_none() => {
                if held.term == append.term {
                    held.commit = held.commit.max(append.commit);
                }
            }
            // A leader numbers another only if the reply has timed out.
            held => *held = Some((from, sender, append)),
        }
        self.accept_held_append();
        self.fetch_for_held_append();
    }

    pub(super) fn accept_held_append(&mut self) {
        let held = self.consensus.replication.held.as_ref();
        if held.is_some_and(|(.., append)| self.has_applied(&append.dependencies))
            && let Some((_, sender, append)) = self.consensus.replication.held.take()
        {
            self.consensus.storage.require(&append.dependencies);
            self.pass_to_raft(sender, RaftMessage::Append(append));
        } else if let Some((sender, prefix)) = self.take_committed_prefix() {
            self.consensus.storage.require(&prefix.dependencies);
            self.pass_to_raft(sender, RaftMessage::Append(prefix));
        }
    }

    /// The commit index of the held `Append`, with its first entries if they are committed and lack
    /// nothing. The dependencies of the others may themselves wait for those commits.
    fn take_committed_prefix(&mut self) -> Option<(VoterId, Append)> {
        let (raft, replica) = (&self.consensus.raft, &self.replica);
        let (_, sender, held) = self.consensus.replication.held.as_mut()?;
        if held.previous != raft.last() || held.term != raft.term() || held.snapshot.is_some() {
            return None;
        }
        let count = (held.entries.iter().zip(held.previous.index..held.commit))
            .take_while(|(entry, _)| replica.has_applied(entry.dependencies()))
            .count();
        let has_news = count > 0 || raft.commit_index() < held.commit.min(held.previous.index);
        has_news.then(|| (*sender, held.take_prefix(count)))
    }

    fn fetch_for_held_append(&mut self) {
        let Some((from, _, append)) = &self.consensus.replication.held else {
            return;
        };
        let (from, dependencies) = (*from, append.dependencies.clone());
        if append.snapshot.is_some() {
            self.fetch_compacted(&dependencies, from);
        } else {
            self.record_needed(&dependencies, from);
            self.fetch_missing();
        }
    }

    fn pass_to_raft(&mut self, sender: VoterId, message: RaftMessage) {
        let raft = &mut self.consensus.raft;
        let (term, first_index) = (raft.term(), raft.first_index());
        let role = (raft.is_leader(), raft.configuration_index());
        if let Err(LogIsStale) = raft.handle(sender, message) {
            self.events.push_back(StateEvent::LogIsStale);
            return self.discard_identity();
        }
        // Each reply of a learner may show that it has caught up.
        self.consensus.needs_review |= role != (raft.is_leader(), raft.configuration_index())
            || raft.configuration().learners.contains_key(&sender);
        let (has_new_term, has_snapshot) = (raft.term() > term, raft.first_index() > first_index);
        if has_snapshot {
            self.consensus.storage.request_checkpoint();
        }
        if has_new_term && self.leader().is_none() {
            self.defer_campaign();
        }
        self.collect_raft_outputs();
    }

    /// Continues as a node that has never been a member.
    pub(super) fn discard_identity(&mut self) {
        let old = self.consensus.raft.id().0.to_le_bytes();
        let id = VoterId(xxh3_64_with_seed(&old, self.origin().0));
        self.consensus.promised = self.consensus.known.generation;
        self.consensus.is_proposing = false;
        self.replace_log(Raft::new(id));
    }

    pub(super) fn replace_log(&mut self, raft: Raft) {
        self.consensus.raft = raft;
        self.consensus.replication = Replication::default();
        self.consensus.storage.forget_log();
        self.consensus.needs_review = true;
    }

    /// Passes Raft's records to the storage, and queues its messages behind them.
    pub(super) fn collect_raft_outputs(&mut self) {
        while let Some(output) = self.consensus.raft.poll_output() {
            match output {
                Output::Save(record) => self.save_record(record),
                Output::Send(to, mut message) => {
                    let needs = if let RaftMessage::Append(append) = &mut message {
                        if append.snapshot.is_some() {
                            append.dependencies = self.wire_vector();
                        }
                        self.consensus.replication.last_control_record
                    } else {
                        // While the disk hangs, only the latest answer is worth keeping.
                        let unsent = &mut self.consensus.replication.unsent;
                        unsent.retain(|(_, earlier, _)| *earlier != to);
                        self.consensus.storage.last_record()
                    };
                    let unsent = &mut self.consensus.replication.unsent;
                    unsent.push_back((needs, to, message));
                }
            }
        }
    }

    fn save_record(&mut self, record: LogRecord) {
        let (is_chunk, is_proposed) = match &record {
            LogRecord::Entries { entries, .. } => (
                entries.iter().all(|entry| matches!(entry, Entry::Chunk(_))),
                self.consensus.raft.is_leader(),
            ),
            LogRecord::Start { .. } | LogRecord::Vote { .. } => (false, false),
        };
        let number = self.consensus.storage.add(record);
        let replication = &mut self.consensus.replication;
        if !is_chunk {
            replication.last_control_record = number;
        }
        if is_proposed {
            replication.last_proposed_record = number;
        }
    }

    pub(super) fn send_raft_messages(&mut self) {
        self.consensus.raft.update_followers();
        self.collect_raft_outputs();
        let (generation, saved) = (
            self.consensus.known.generation,
            self.consensus.storage.last_saved(),
        );
        while let Some((_, to, message)) =
            (self.consensus.replication.unsent).pop_front_if(|(needs, ..)| *needs <= saved)
        {
            if let Some(peer) = self.consensus.routes.get(&to).copied() {
                let message = Box::new(message);
                let frame = Frame::Raft {
                    generation,
                    to,
                    message,
                };
                self.send_atomic(peer, frame);
            }
        }
        if self.consensus.storage.take_wake() {
            self.peers.wake_shell();
        }
    }

    pub(super) fn resume_stalled_replication(&mut self) {
        self.consensus.replication.failed_round = None;
        self.fetch_for_held_append();
        if self.uptime.round().is_multiple_of(RETRY_ROUNDS) {
            let raft = &mut self.consensus.raft;
            for id in raft.overdue_followers(self.consensus.replication.checked_number) {
                raft.send_heartbeat(id);
            }
            self.consensus.replication.checked_number = raft.last_number();
        }
    }

    pub(super) fn apply_committed(&mut self, now: WallMs) {
        let consensus = &self.consensus;
        // The commit index counts this node's own entries as if they were saved.
        if consensus.storage.last_saved() >= consensus.replication.last_proposed_record {
            self.apply_log(consensus.raft.commit_index(), now);
        } else if !consensus.storage.is_far_behind() {
            self.apply_log(consensus.raft.committed_by_followers(), now);
        }
    }

    /// Applies the log up to an index, as far as the entries continue the replica.
    pub(super) fn apply_log(&mut self, limit: u64, now: WallMs) {
        while self.consensus.raft.applied().index < limit
            && let Some(NextEntries { last, round }) = self.consensus.raft.next_entries(limit)
        {
            let mut last_op = None;
            if let Some((ops, end)) = round {
                let origin = self.consensus.known.generation.origin_of(last.term);
                if !self.apply_round(origin, ops, &end, now) {
                    return;
                }
                let seq = end.last;
                last_op = Some(Dot { origin, seq });
            } else {
                self.consensus.needs_review = true;
            }
            self.consensus.raft.set_applied(last.index, last_op);
        }
    }

    /// Since when the next committed round fails to apply, although it lacks nothing.
    pub(crate) fn log_stalled_since(&self) -> Option<Uptime> {
        let (index, since) = self.consensus.replication.stalled?;
        (index == self.consensus.raft.applied().index).then_some(since)
    }

    /// Returns whether the replica has the operations now. It may have had them from a peer.
    fn apply_round(&mut self, origin: Origin, ops: Bytes, end: &RoundEnd, now: WallMs) -> bool {
        let applied = self.origins.applied(origin);
        if applied >= end.last {
            return true;
        }
        let last = Dot {
            origin,
            seq: end.last,
        };
        if applied + 1 < end.first
            || !self.has_applied(&end.dependencies)
            || self.consensus.replication.failed_round == Some(last)
        {
            return false;
        }
        self.apply_all_ops(origin, end.first, ops, now);
        if self.origins.applied(origin) < end.last {
            self.consensus.replication.failed_round = Some(last);
            let since = self.log_stalled_since().unwrap_or(self.uptime.uptime());
            self.consensus.replication.stalled = Some((self.consensus.raft.applied().index, since));
            return false;
        }
        if self.consensus.raft.is_leader() {
            let configuration = self.consensus.raft.configuration();
            let others = self.consensus.routes.iter();
            let others = others.filter(|(id, _)| !configuration.contains(**id));
            for peer in others.map(|(_, peer)| *peer).collect::<Vec<_>>() {
                self.queue_repair(peer, end.first, last);
            }
        }
        true
    }
}
