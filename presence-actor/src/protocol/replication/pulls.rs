//! Pull tracking: which peers have operations that this node lacks, and which pulls are
//! outstanding.

use std::collections::BTreeMap;

use headcount_cluster::Origin;

/// Operations that a peer has and this node does not.
#[derive(Debug, Clone, Copy)]
struct Lag {
    /// The sequence number of the last one.
    target: u64,
    from: Origin,
    /// The gossip round in which this node noticed it.
    round: u64,
}

/// Missing operations by origin, and the pulls that this node has sent.
#[derive(Debug, Default)]
pub(crate) struct Pulls {
    lags: BTreeMap<Origin, Lag>,
    last: u64,
    /// The pulls up to this one were sent before the last snapshot was loaded.
    superseded_through: u64,
}

impl Pulls {
    /// Records that a peer has an origin's operations up to `target` and this node does not. They
    /// are pulled no earlier than the next round, because they are probably in flight.
    pub(crate) fn record_lag(&mut self, origin: Origin, target: u64, from: Origin, round: u64) {
        self.lags.entry(origin).or_insert(Lag {
            target,
            from,
            round,
        });
    }

    /// The peers to pull from: those with operations that were found missing before this round and
    /// have not arrived since.
    pub(super) fn take_due(&mut self, round: u64, applied: impl Fn(Origin) -> u64) -> Vec<Origin> {
        let mut from = Vec::new();
        self.lags.retain(|origin, lag| {
            let is_recent = lag.round >= round;
            if !is_recent && applied(*origin) < lag.target && !from.contains(&lag.from) {
                from.push(lag.from);
            }
            is_recent
        });
        from
    }

    /// The number of a new pull.
    pub(super) fn next_number(&mut self) -> u64 {
        self.last += 1;
        self.last
    }

    /// Records that a snapshot was loaded, which satisfies all earlier pulls.
    pub(super) fn supersede_all(&mut self) {
        self.superseded_through = self.last;
    }

    pub(super) fn is_superseded(&self, number: u64) -> bool {
        number <= self.superseded_through
    }

    pub(crate) fn forget_origin(&mut self, origin: Origin) {
        self.lags.remove(&origin);
    }

    pub(crate) fn forget_peer(&mut self, peer: Origin) {
        self.lags.retain(|_, lag| lag.from != peer);
    }
}
