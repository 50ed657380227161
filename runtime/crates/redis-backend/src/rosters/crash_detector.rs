//! Crash detection from subscriptions. It performs no IO.
//!
//! The connections of a process that is killed close at once, long before its lease expires. Each process
//! watches the subscriptions of its successors in a ring. It accuses one only if it has seen that
//! subscription on its own present connections, and then misses it for a while although its own exists.
//! After a restart or a failover of Redis, it has seen none, so nodes that reconnect late are not accused.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

/// So many processes must crash together for one to go unnoticed.
const WATCHED_PROCESSES: usize = 3;

#[derive(Debug)]
pub(super) struct CrashDetector {
    own: u64,
    /// How long a subscription must be missing.
    patience: Duration,
    /// The numbers of this process's connections at the last observation.
    connections: (u64, u64),
    watched: BTreeMap<u64, Watched>,
}

#[derive(Debug)]
struct Watched {
    origin: String,
    state: Subscription,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Subscription {
    NotSeen,
    Present,
    MissingSince(Instant),
}

impl CrashDetector {
    pub(super) fn new(own: u64, patience: Duration) -> Self {
        Self {
            own,
            patience,
            connections: (0, 0),
            watched: BTreeMap::new(),
        }
    }

    /// Chooses among the registered processes, each of which has the origin of its lease.
    pub(super) fn set_processes(&mut self, processes: &BTreeMap<u64, String>) {
        let ring = processes
            .range(self.own..)
            .chain(processes.range(..self.own));
        let others = ring.filter(|(process, origin)| **process != self.own && !origin.is_empty());
        let mut before = std::mem::take(&mut self.watched);
        for (process, origin) in others.take(WATCHED_PROCESSES) {
            let known = before.remove(process).filter(|it| it.origin == *origin);
            let state = known.map_or(Subscription::NotSeen, |it| it.state);
            let origin = origin.clone();
            self.watched.insert(*process, Watched { origin, state });
        }
    }

    pub(super) fn watched(&self) -> impl Iterator<Item = u64> {
        self.watched.keys().copied()
    }

    /// Records which processes are subscribed. Returns those that have crashed, with their origins.
    pub(super) fn observe(
        &mut self,
        is_subscribed: impl Fn(u64) -> bool,
        connections: (u64, u64),
        now: Instant,
    ) -> Vec<(u64, String)> {
        let is_reconnected = std::mem::replace(&mut self.connections, connections) != connections;
        let is_reliable = is_subscribed(self.own);
        for (process, watched) in &mut self.watched {
            watched.state = match watched.state {
                _ if is_reliable && is_subscribed(*process) => Subscription::Present,
                _ if is_reconnected || !is_reliable => Subscription::NotSeen,
                Subscription::Present => Subscription::MissingSince(now),
                state @ (Subscription::NotSeen | Subscription::MissingSince(_)) => state,
            };
        }
        let has_crashed = |_: &u64, it: &mut Watched| matches!(it.state, Subscription::MissingSince(since) if now - since >= self.patience);
        let crashed = self.watched.extract_if(.., has_crashed);
        crashed.map(|(process, it)| (process, it.origin)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// Process 1 observes process 2 once a second. Each step has the subscribed processes, and the number
    /// of the connection. Returns the step that accuses it.
    fn accusation(steps: &[(&[u64], u64)]) -> Option<usize> {
        let (mut detector, start) = (CrashDetector::new(1, SECOND), Instant::now());
        detector.set_processes(&[(1, "a".into()), (2, "b".into())].into());
        (0..)
            .zip(steps)
            .position(|(second, (subscribed, connection))| {
                let is_subscribed = |it| subscribed.contains(&it);
                let crashed =
                    detector.observe(is_subscribed, (*connection, 1), start + SECOND * second);
                !crashed.is_empty()
            })
    }

    #[test]
    fn only_a_subscription_that_was_seen_on_this_connection_and_stays_missing_is_a_crash() {
        let (both, own, none): (&[u64], &[u64], &[u64]) = (&[1, 2], &[1], &[]);
        assert_eq!(accusation(&[(both, 1), (own, 1), (own, 1)]), Some(2));
        assert_eq!(
            accusation(&[(both, 1), (own, 1), (both, 1), (own, 1)]),
            None
        );
        assert_eq!(accusation(&[(own, 1), (own, 1), (own, 1)]), None);
        assert_eq!(accusation(&[(both, 1), (own, 2), (own, 2), (own, 2)]), None);
        assert_eq!(
            accusation(&[(both, 1), (none, 1), (own, 1), (own, 1)]),
            None
        );
    }

    #[test]
    fn a_process_watches_its_three_successors_that_are_not_being_swept() {
        let mut detector = CrashDetector::new(4, SECOND);
        let origin = |it| if it == 5 { "" } else { "origin" }.to_owned();
        detector.set_processes(&(1..=6).map(|it| (it, origin(it))).collect());
        assert!(detector.watched().eq([1, 2, 6]));
    }
}
