//! Late interest: finds out whether a peer has published on a name before it learned of it.
//!
//! A subscription stops waiting for a peer that is paused or has no link. A plain subscriber then
//! gets a gap on suspicion. For a Redis client, a gap closes the connection with all its channels,
//! and on a direct topic it reaches every socket of a namespace. So this node first asks the peer when
//! it last published on those names. Invariant: a name stays listed until the peer has replied, or
//! has ended.

use std::collections::BTreeMap;

use headcount_cluster::{Origin, WallMs};

use super::PubSub;
use crate::collections::blob::Blob;
use crate::format::subscription_kind::SubscriptionKind;
use crate::format::wire::Frame;
use crate::protocol::Replica;
use crate::protocol::peers::Peers;
use crate::pubsub::direct;
use crate::pubsub::subscription_registry::{Promise, Topics};
use crate::pubsub::topic_map::ScanCursor;

/// A query takes names until it has this size.
const QUERY_BYTES: usize = 16 * 1024;

/// The names that one peer has confirmed late.
#[derive(Debug, Default)]
pub(super) struct LateNames {
    waiting: BTreeMap<(SubscriptionKind, Blob), WallMs>,
    /// The position of a scan of all names, and the interest version at its start.
    scan: Option<(ScanCursor, u64)>,
    /// Those of the one unanswered query, in its order.
    asked: Vec<Promise>,
}

impl LateNames {
    /// Makes the next link repeat the unanswered query.
    pub(super) fn reset_link(&mut self) {
        self.waiting.extend(self.asked.drain(..));
    }

    /// Takes the next name to ask about.
    fn pop(&mut self, topics: &Topics) -> Option<Promise> {
        while self.waiting.is_empty() {
            let (cursor, version) = self.scan?;
            let next = topics.scan_promises(cursor, version, |it| self.waiting.extend([it]));
            self.scan = next.map(|next| (next, version));
        }
        self.waiting.pop_first()
    }
}

impl PubSub {
    /// Asks a peer about names that it has learned late, and about those left from an earlier link.
    pub(super) fn check_late_names(&mut self, peers: &mut Peers, peer: Origin, late: Vec<Promise>) {
        if peers.get(&peer).is_some_and(|it| !it.holds_packets()) {
            // It cannot be asked, so assume that it has published.
            for ((kind, name), _) in late {
                self.notify_loss(kind, &name);
            }
            return;
        }
        if !late.is_empty() {
            let names = self.late_names.entry(peer).or_default();
            names.waiting.extend(late);
        }
        self.send_query(peers, peer);
    }

    /// Like [`check_late_names`](Self::check_late_names), for the names of all listeners.
    pub(super) fn check_all_names(&mut self, peers: &mut Peers, peer: Origin) {
        if peers.get(&peer).is_some_and(|it| !it.holds_packets()) {
            return self.topics.notify_all_listeners_of_loss();
        }
        if self.topics.has_listeners() {
            let scan = Some((ScanCursor::default(), self.interest_version()));
            self.late_names.entry(peer).or_default().scan = scan;
        }
        self.send_query(peers, peer);
    }

    fn send_query(&mut self, peers: &mut Peers, to: Origin) {
        let Some(late) = self
            .late_names
            .get_mut(&to)
            .filter(|it| it.asked.is_empty())
        else {
            return;
        };
        let mut bytes = 0;
        while bytes < QUERY_BYTES
            && let Some(promise) = late.pop(&self.topics)
        {
            let ((_, name), _) = &promise;
            bytes += name.len() + 2;
            late.asked.push(promise);
        }
        if late.asked.is_empty() {
            self.late_names.remove(&to);
        } else {
            let names = late.asked.iter().map(|(name, _)| name.clone()).collect();
            peers.send(to, &Frame::PublishQuery { names });
        }
    }

    pub(crate) fn handle_publish_query(
        &self,
        replica: &Replica,
        peers: &mut Peers,
        from: Origin,
        names: &[(SubscriptionKind, Blob)],
    ) {
        let ages =
            (names.iter()).map(|(kind, name)| self.publish_times.age(&replica.uptime, *kind, name));
        let ages_ms = ages.map(|age| Some(age?.as_millis() as u64)).collect();
        peers.send(from, &Frame::PublishReport { ages_ms });
    }

    /// A delay of the report makes the messages seem more recent, so it hides no loss.
    pub(crate) fn handle_publish_report(
        &mut self,
        replica: &Replica,
        peers: &mut Peers,
        from: Origin,
        ages_ms: Vec<Option<u64>>,
        now: WallMs,
    ) {
        let Some(late) = self.late_names.get_mut(&from) else {
            return;
        };
        let asked = std::mem::take(&mut late.asked);
        for (((kind, name), since), age_ms) in asked.into_iter().zip(ages_ms) {
            if age_ms.is_some_and(|age_ms| age_ms <= now.since_ms(since)) {
                self.notify_loss(kind, &name);
                // For other names, the confirmation repeats the gap.
                if let Some(peer) = peers.get(&from).filter(|_| direct::is_direct(&name)) {
                    self.repeat_after_writes(replica, peer, Some(&name));
                }
            }
        }
        self.send_query(peers, from);
    }

    fn notify_loss(&mut self, kind: SubscriptionKind, name: &[u8]) {
        if kind == SubscriptionKind::Topic && direct::is_direct(name) {
            self.direct.notify_gap(Some(name));
        } else {
            self.topics.notify_listeners_of_loss(kind, name);
        }
    }
}
