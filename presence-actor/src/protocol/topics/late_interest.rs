//! Late interest: finds out whether a peer has published on a name before it learned of it.
//!
//! A subscription stops waiting for a peer that is paused or has no link. A plain subscriber then
//! gets a gap on suspicion. For a Redis client, a gap closes the connection with all its channels,
//! and on a direct topic it reaches every socket of a namespace. So this node first asks the peer when
//! it last published on those names. It does the same for a subscriber that has not waited at all, which
//! would otherwise always get a gap. Invariant: a name stays listed until the peer has replied, or has
//! ended.

use std::collections::BTreeMap;

use headcount_cluster::{Origin, WallMs};

use super::PubSub;
use crate::collections::blob::Blob;
use crate::format::subscription_kind::SubscriptionKind;
use crate::format::wire::Frame;
use crate::protocol::Replica;
use crate::protocol::peers::{Peer, Peers};
use crate::pubsub::direct;
use crate::pubsub::subscription_registry::{Promise, Topics};
use crate::pubsub::topic_map::ScanCursor;

/// A query takes names until it has this size.
const QUERY_BYTES: usize = 16 * 1024;

/// Who gets a gap if the peer has published on a name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Promised {
    /// Its listeners, or the receiver of a direct topic.
    Listeners,
    /// Its subscribers, of which one has not waited.
    Applications,
}

type LateName = (Promised, (SubscriptionKind, Blob));

/// The names that one peer has confirmed late.
#[derive(Debug, Default)]
pub(super) struct LateNames {
    waiting: BTreeMap<LateName, WallMs>,
    /// The position of a scan of all names, and the interest version at its start.
    scan: Option<(ScanCursor, u64)>,
    /// Those of the one unanswered query, in its order.
    asked: Vec<(LateName, WallMs)>,
}

impl LateNames {
    /// Makes the next link repeat the unanswered query.
    pub(super) fn reset_link(&mut self) {
        self.waiting.extend(self.asked.drain(..));
    }

    fn add(&mut self, to: Promised, (name, since): Promise) {
        self.waiting.insert((to, name), since);
    }

    /// Takes the next name to ask about.
    fn pop(&mut self, topics: &Topics) -> Option<(LateName, WallMs)> {
        while self.waiting.is_empty() {
            let (cursor, version) = self.scan?;
            let next =
                topics.scan_promises(cursor, version, |it| self.add(Promised::Listeners, it));
            self.scan = next.map(|next| (next, version));
        }
        self.waiting.pop_first()
    }
}

impl PubSub {
    /// Asks a peer about names that it has learned late, and about those left from an earlier link.
    pub(super) fn check_late_names(&mut self, peers: &mut Peers, peer: Origin, late: Vec<Promise>) {
        for promise in late {
            let names = self.late_names.entry(peer).or_default();
            names.add(Promised::Listeners, promise);
        }
        self.send_query(peers, peer);
    }

    /// Lists the names for which a subscriber has not waited, now that a peer has acknowledged them. A peer
    /// that is not ready holds its messages, or has promised nothing.
    pub(super) fn check_unawaited(&mut self, peer: &Peer, known: u64, acked: u64) {
        if peer.is_tool() || known == 0 && !peer.ready {
            return;
        }
        for promise in self.topics.unawaited(known, acked) {
            let names = self.late_names.entry(peer.member.origin()).or_default();
            names.add(Promised::Applications, promise.clone());
        }
    }

    /// Like [`check_late_names`](Self::check_late_names), for the names of all listeners.
    pub(super) fn check_all_names(&mut self, peers: &mut Peers, peer: Origin) {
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
            let ((_, (_, name)), _) = &promise;
            bytes += name.len() + 2;
            late.asked.push(promise);
        }
        if late.asked.is_empty() {
            self.late_names.remove(&to);
        } else {
            let names = late
                .asked
                .iter()
                .map(|((_, name), _)| name.clone())
                .collect();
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
        for (((to, (kind, name)), since), age_ms) in asked.into_iter().zip(ages_ms) {
            let is_missed = age_ms.is_some_and(|age_ms| age_ms <= now.since_ms(since));
            let repeats = match to {
                Promised::Listeners => {
                    if is_missed {
                        self.notify_loss(kind, &name);
                    }
                    // For other names, the confirmation repeats the gap.
                    is_missed && direct::is_direct(&name)
                }
                Promised::Applications => {
                    if is_missed {
                        self.topics.notify_applications(kind, &name);
                    }
                    // The writes that an earlier message has announced may be missing too.
                    age_ms.is_some()
                }
            };
            if let Some(peer) = peers.get(&from).filter(|_| repeats) {
                let topic = (kind == SubscriptionKind::Topic).then_some(&name[..]);
                self.repeat_after_writes(replica, peer, topic);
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
