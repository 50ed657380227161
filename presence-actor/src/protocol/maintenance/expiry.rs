//! Removal of expired keys.
//!
//! Every node hides a key at its deadline, so the removal can wait until it is safe. It is
//! replicated and cannot be withdrawn, and the deadline that this node knows may be stale: the node
//! may have been paused, cut off or started from an old file while the key was renewed.
//!
//! So the leader first runs an *expiry check*. It asks its peers for their time and version vector.
//! A peer hides a key whose deadline is before that time and can no longer renew it, and the vector
//! covers all renewals that it has accepted. The check completes when this node has applied the
//! vectors of all peers that are Up. One check confirms all deadlines up to its time. No other node
//! may do this, because only the leader knows of a renewal that is about to be committed.
//!
//! A side without a leader removes only the keys that [no other node has seen](super::isolation).
//!
//! A node that is Down may still accept a renewal. It then restores the key when it receives the
//! removal (`replica/merging/renewed_keys.rs`). If it has only added to the key, it removes those entries
//! too (`replica/merging/expired_keys.rs`).

use std::collections::BTreeMap;

use headcount_cluster::{NodeId, Origin, WallMs};

use super::isolation::Isolation;
use super::surviving_writes::SurvivingWrites;
use super::timers::ClockCheck;
use crate::collections::blob::Blob;
use crate::crdts::Erasure;
use crate::crdts::deadline::Deadline;
use crate::format::wire::{ExpiryReport, Frame};
use crate::protocol::State;
use crate::protocol::atomic::Chore;
use crate::protocol::event::StateEvent;
use crate::protocol::peers::Peer;

/// The time between two checks for each peer, so that a node sends at most 100 requests a second.
const CHECK_INTERVAL_PER_PEER_MS: u64 = 10;

/// Gossip rounds after which a check that has not completed without a leader is reported. Five seconds at
/// the default interval.
const SUSPENSION_WARNING_ROUNDS: u64 = 25;

#[derive(Debug, Default)]
pub(crate) struct ExpiryChecks {
    /// Deadlines up to this time are known not to be stale.
    confirmed_until: WallMs,
    pending: Option<PendingCheck>,
    /// The number of the last `ExpiryCheck`, for any purpose.
    last_number: u64,
    last_started_at: WallMs,
    isolation: Option<Isolation>,
    /// Whether expired keys are kept, because there can be no leader.
    is_suspended: bool,
    pub(super) surviving_writes: SurvivingWrites,
}

#[derive(Debug)]
struct PendingCheck {
    number: u64,
    started_in: u64,
    reports: BTreeMap<Origin, ExpiryReport>,
}

impl ExpiryChecks {
    pub(in crate::protocol) fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }
}

impl State {
    /// Removes one slice of the expired keys that this node is responsible for.
    pub fn handle_time(&mut self, now: WallMs) {
        self.replica.notify_expired(now);
        // The clock may have been set back.
        self.expiry.confirmed_until = self.expiry.confirmed_until.min(now);
        if let Some(isolation) = &mut self.expiry.isolation {
            isolation.limit_to(now);
        }
        self.finish_expiry_check(now);
        self.restore_deadlines(now);
        for _ in 0..self.batch_sizes.slice_entries {
            let Some(key) = self.replica.keyspace.deadlines.pop_due(now) else {
                break;
            };
            self.remove_or_wait(key, now);
        }
        if self.keyspace.deadlines.has_unconfirmed() {
            self.start_expiry_check(now);
        }
    }

    /// Removes an expired key, or leaves it to a check or to the responsible node.
    fn remove_or_wait(&mut self, key: Blob, now: WallMs) {
        let key_state = self.keyspace.keys.get(&key);
        let Some(deadline) = key_state.and_then(|state| state.deadline(&self.origins)) else {
            return;
        };
        if deadline.at > now {
            self.replica.keyspace.deadlines.set(&key, Some(deadline.at));
        } else if self.is_executor() {
            self.remove_in_round(key, deadline, now);
        } else {
            self.remove_in_isolation(key, deadline, now);
        }
    }

    fn remove_in_round(&mut self, key: Blob, deadline: Deadline, now: WallMs) {
        if !self.is_confirmed(deadline) {
            self.replica.keyspace.deadlines.mark_unconfirmed(key);
        } else if self.may_lack_renewal(deadline) {
            self.replica.keyspace.deadlines.mark_overdue(key);
        } else {
            if self.is_leader() {
                // It stays hidden until a round removes it, which may be another leader's.
                self.replica.keyspace.deadlines.mark_overdue(key.clone());
            }
            self.add_chore(Chore::RemoveExpired(key), now);
        }
    }

    /// Removes a key directly if only this side has seen it, and this node is the side's oldest.
    fn remove_in_isolation(&mut self, key: Blob, deadline: Deadline, now: WallMs) {
        let may_remove = !self.may_lack_renewal(deadline) && !self.closed;
        let (replica, isolation) = (&mut self.replica, self.expiry.isolation.as_mut());
        let Some(isolation) = isolation.filter(|it| it.is_responsible) else {
            return replica.keyspace.deadlines.mark_overdue(key);
        };
        if !isolation.has_confirmed(deadline.at) {
            replica.keyspace.deadlines.mark_unconfirmed(key);
        } else if !isolation.covers(replica, &key) {
            // Further checks of this side would not change that.
            isolation.has_kept_keys = true;
            replica.keyspace.deadlines.mark_overdue(key);
        } else if may_remove {
            replica.remove_expired(&key, now);
        } else {
            replica.keyspace.deadlines.mark_overdue(key);
        }
    }

    /// Removes a key whose deadline was confirmed, unless it has been replaced since.
    pub(in crate::protocol) fn remove_if_expired(&mut self, key: &[u8], now: WallMs) {
        let key_state = self.keyspace.keys.get(key);
        let Some(deadline) = key_state.and_then(|state| state.deadline(&self.origins)) else {
            return;
        };
        if deadline.at <= now && self.is_confirmed(deadline) {
            self.replica.remove_expired(key, now);
        } else {
            self.replica.keyspace.deadlines.set(key, Some(deadline.at));
        }
    }

    /// Whether no node can have renewed a key without this one knowing.
    fn is_confirmed(&self, deadline: Deadline) -> bool {
        deadline.at <= self.expiry.confirmed_until || self.peers.is_empty()
    }

    /// Whether expired keys are kept, because there can be no leader.
    pub(in crate::protocol) fn is_expiry_suspended(&self) -> bool {
        self.expiry.is_suspended
    }

    /// Prepares for another node's removal of a key that has expired there.
    pub(in crate::protocol) fn restore_if_renewed(
        &mut self,
        key: &[u8],
        removal: &Erasure<'_>,
        now: WallMs,
    ) {
        let author = self.unobserved_renewal(key, removal, now);
        if author.is_some_and(|it| self.acts_for(it)) {
            self.replica.restore_key(key, removal, now);
        }
    }

    /// Whether this node repairs an origin's writes. The leader does so only for an author that cannot,
    /// so that a list is not restored twice.
    pub(super) fn acts_for(&self, origin: Origin) -> bool {
        let author = self.past_node_behind(origin);
        author == self.origin()
            || self.peers.get(&author).is_none_or(|peer| !peer.up) && self.is_leader()
    }

    /// Follows up another node's removal of an expired key, which had this deadline here.
    pub(in crate::protocol) fn complete_expiry(
        &mut self,
        key: &[u8],
        deadline: WallMs,
        now: WallMs,
    ) {
        if !self.closed && !self.is_tool() {
            let peers = &self.peers;
            let has_crashed = |origin| peers.seems_crashed(origin);
            self.replica
                .remove_expired_remains(key, deadline, has_crashed, now);
        }
    }

    /// Whether another origin's deadline cannot be trusted yet, because this node's clock is
    /// unchecked or because an absent node's file may have a later one.
    fn may_lack_renewal(&self, deadline: Deadline) -> bool {
        deadline.set_by != self.me
            && (self.clock_check != ClockCheck::Done
                || self.disk.awaits_files && !self.disk.has_merged_all_files)
    }

    fn start_expiry_check(&mut self, now: WallMs) {
        let checks = &mut self.expiry;
        let interval_ms = CHECK_INTERVAL_PER_PEER_MS * self.peers.len() as u64;
        let is_too_soon =
            now >= checks.last_started_at && now.since_ms(checks.last_started_at) < interval_ms;
        if checks.pending.is_some() || is_too_soon {
            return;
        }
        checks.last_started_at = now;
        checks.pending = Some(PendingCheck {
            number: checks.next_number(),
            started_in: self.replica.uptime.round(),
            reports: BTreeMap::new(),
        });
        self.request_expiry_reports();
    }

    /// Asks the peers that have not answered the pending check.
    fn request_expiry_reports(&mut self) {
        let Some(check) = &self.expiry.pending else {
            return;
        };
        let number = check.number;
        let is_awaited = |peer: &Peer| {
            peer.is_established() && !check.reports.contains_key(&peer.member.origin())
        };
        self.peers
            .broadcast(is_awaited, &Frame::ExpiryCheck { number });
    }

    pub(in crate::protocol) fn handle_expiry_check(
        &mut self,
        from: Origin,
        number: u64,
        now: WallMs,
    ) {
        let report = ExpiryReport {
            time: now,
            vector: self.wire_vector(),
            has_merged_all_files: self.disk.has_merged_all_files,
        };
        self.peers
            .send(from, &Frame::ExpiryReport { number, report });
    }

    pub(in crate::protocol) fn handle_expiry_report(
        &mut self,
        from: Origin,
        number: u64,
        report: ExpiryReport,
    ) {
        if let Some(check) = &mut self.expiry.pending
            && number == check.number
        {
            check.reports.entry(from).or_insert(report);
        }
    }

    fn finish_expiry_check(&mut self, now: WallMs) {
        let Some(check) = &self.expiry.pending else {
            return;
        };
        let has_answered = |origin: Origin| check.reports.contains_key(&origin);
        // After a pause, the peers are still in the view although their links have ended.
        let is_awaited = |origin: Origin, peer: &Peer| {
            self.is_origin_in_view(origin) || peer.up && peer.is_established()
        };
        let mut peers = self.peers.iter();
        if peers.any(|(origin, peer)| is_awaited(*origin, peer) && !has_answered(*origin)) {
            return;
        }
        let reports = || {
            let is_up = |origin| self.peers.get(origin).is_some_and(|peer| peer.up);
            let reports = check.reports.iter();
            reports.filter_map(move |(origin, report)| is_up(origin).then_some(report))
        };
        let has_majority = !self.lacks_majority();
        if !has_majority && self.expiry.isolation.is_none()
            || !reports().all(|report| self.has_applied(&report.vector))
        {
            return;
        }
        let started_at = self.expiry.last_started_at.min(now);
        let until = reports()
            .map(|report| report.time)
            .fold(started_at, WallMs::min);
        if reports().any(|report| report.has_merged_all_files) {
            self.record_all_files_merged();
        }
        if has_majority {
            self.expiry.confirmed_until = self.expiry.confirmed_until.max(until);
        } else if let Some(isolation) = &mut self.expiry.isolation {
            isolation.record_check(until, &self.replica);
        }
        self.expiry.pending = None;
        self.replica.keyspace.deadlines.recheck_unconfirmed();
    }

    /// Periodic work of a gossip round.
    pub(super) fn expiry_round(&mut self, now: WallMs) {
        let is_minority = self.lacks_majority();
        self.update_isolation(is_minority, now);
        self.update_responsibility();
        let checks = &mut self.expiry;
        let round = self.replica.uptime.round();
        let age = checks.pending.as_ref().map(|it| round - it.started_in);
        let has_kept_keys = checks.isolation.as_ref().is_some_and(|it| it.has_kept_keys);
        let is_suspended = is_minority
            && (checks.is_suspended || has_kept_keys || age >= Some(SUSPENSION_WARNING_ROUNDS));
        if std::mem::replace(&mut checks.is_suspended, is_suspended) != is_suspended {
            self.events.push_back(if is_suspended {
                StateEvent::ExpirySuspended(self.peers.absent_nodes())
            } else {
                StateEvent::ExpiryResumed
            });
        }
        // A request may have been lost with its link, or a peer may be new.
        if age > Some(1) {
            self.request_expiry_reports();
        }
        self.remove_orphans(now);
    }

    /// Begins an isolation when there can be no leader and no link to the absent nodes remains, and
    /// ends it when the sides change.
    fn update_isolation(&mut self, is_minority: bool, now: WallMs) {
        let is_cut_off = is_minority && self.peers.counted().all(|it| it.up || !it.is_linked());
        let isolation = self.expiry.isolation.as_mut().filter(|_| is_cut_off);
        if isolation.is_some_and(|it| it.continues_with(&self.peers)) {
            return;
        }
        self.end_isolation();
        if is_cut_off {
            self.expiry.isolation = Some(Isolation::new(&self.peers));
            // The reports must be from after the links have ended.
            self.expiry.pending = None;
            self.expiry.last_started_at = WallMs::default();
            self.start_expiry_check(now);
        }
    }

    /// Makes the oldest node of an isolated side remove its keys, because its isolation covers most.
    fn update_responsibility(&mut self) {
        let is_responsible = self.expiry.isolation.is_some() && self.is_oldest_in_view();
        if let Some(isolation) = &mut self.expiry.isolation
            && !std::mem::replace(&mut isolation.is_responsible, is_responsible)
            && is_responsible
        {
            self.replica.keyspace.deadlines.recheck_overdue();
        }
    }

    /// Ends the isolation if a node of the other side has a link again, however briefly.
    pub(in crate::protocol) fn record_contact(&mut self, node: &NodeId) {
        if (self.expiry.isolation.as_ref()).is_some_and(|it| it.is_absent(node)) {
            self.end_isolation();
        }
    }

    fn end_isolation(&mut self) {
        if self.expiry.isolation.take().is_some() {
            self.replica.keyspace.deadlines.recheck_overdue();
        }
    }

    /// Removes deadlines whose data is gone.
    fn remove_orphans(&mut self, now: WallMs) {
        if !self.is_executor() || self.disk.awaits_files {
            return;
        }
        let orphans: Vec<Blob> = self.keyspace.orphans.iter().cloned().collect();
        for key in orphans {
            self.add_chore(Chore::RemoveOrphan(key), now);
        }
    }
}
