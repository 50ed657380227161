//! Overdue peers on Redis.
//!
//! Leases take seconds to reveal a paused or crashed node. But every node answers an announcement
//! at once, so the rule of a cluster applies to those answers.

use std::time::Duration;

use headcount_presence::protocol::PATIENCE;
use tokio::time::Instant;

/// The patience with a peer whose answer was recently late.
const LAGGING_PATIENCE: Duration = Duration::from_millis(50);

/// How long that lasts.
const LAG_MEMORY: Duration = Duration::from_secs(5);

/// How promptly one peer answers.
#[derive(Debug, Default)]
pub(super) struct Promptness {
    /// The round that it has yet to answer, and when that began.
    owed: Option<(u64, Instant)>,
    lags_until: Option<Instant>,
}

impl Promptness {
    /// When the peer is overdue, unless it owes nothing.
    pub(super) fn deadline(&self) -> Option<Instant> {
        let (_, since) = self.owed?;
        let is_lagging = self.lags_until.is_some_and(|end| since < end);
        Some(
            since
                + if is_lagging {
                    LAGGING_PATIENCE
                } else {
                    PATIENCE
                },
        )
    }

    pub(super) fn handle_request(&mut self, round: u64, now: Instant) {
        self.owed.get_or_insert((round, now));
    }

    pub(super) fn handle_answer(&mut self, round: u64, now: Instant) {
        if let Some((_, since)) = self.owed.take_if(|(owed, _)| *owed <= round)
            && now >= since + PATIENCE
        {
            self.lags_until = Some(now + LAG_MEMORY);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_answer_to_the_owed_round_stops_the_clock() {
        let now = Instant::now();
        let mut peer = Promptness::default();
        peer.handle_request(2, now);
        peer.handle_request(3, now + PATIENCE / 2);
        peer.handle_answer(1, now + PATIENCE / 2);
        assert_eq!(peer.deadline(), Some(now + PATIENCE));
        peer.handle_answer(2, now + PATIENCE / 2);
        assert_eq!(peer.deadline(), None);
    }

    #[test]
    fn a_late_answer_shortens_the_patience_for_a_while() {
        let just_under = |span: Duration| span.saturating_sub(Duration::from_millis(1));
        for (delay, pause, patience) in [
            (just_under(PATIENCE), Duration::ZERO, PATIENCE),
            (PATIENCE, just_under(LAG_MEMORY), LAGGING_PATIENCE),
            (PATIENCE, LAG_MEMORY, PATIENCE),
        ] {
            let now = Instant::now();
            let mut peer = Promptness::default();
            peer.handle_request(1, now);
            peer.handle_answer(1, now + delay);
            peer.handle_request(2, now + delay + pause);
            assert_eq!(peer.deadline(), Some(now + delay + pause + patience));
        }
    }
}
