//! What a client can observe on a node, and its comparison with the expected state.
//!
//! Replication is asynchronous, so a difference is usually [`Verdict::Pending`], and fails only at
//! the timeout. A state that no order of the demo's writes can produce fails at once.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::{DemoError, WAIT_TIMEOUT};

/// The shortest time between two observations. After a slow one the pause is as long as that took,
/// so that polling leaves the processor to the nodes.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// How long a subscriber with a gap still waits for a message. A gap says only that messages may be
/// missing.
const WAIT_AFTER_GAP: Duration = Duration::from_secs(10);

/// The result of one comparison. The text describes the difference.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Verdict {
    Holds,
    Pending(String),
    Violated(String),
}

impl Verdict {
    /// Holds if the condition does, and is pending otherwise.
    pub(super) fn once(condition: bool, difference: String) -> Self {
        if condition {
            Self::Holds
        } else {
            Self::Pending(difference)
        }
    }
}

/// Observes until the worst of the verdicts holds, and returns that observation.
pub(super) async fn eventually<T>(
    mut observe: impl AsyncFnMut() -> Result<T, DemoError>,
    judge: impl Fn(&T) -> Vec<Verdict>,
) -> Result<T, DemoError> {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    loop {
        let started = Instant::now();
        let observed = observe().await?;
        match judge(&observed).into_iter().max() {
            Some(Verdict::Holds) | None => return Ok(observed),
            Some(Verdict::Pending(_)) if Instant::now() < deadline => {
                sleep(POLL_INTERVAL.max(started.elapsed())).await;
            }
            Some(Verdict::Pending(difference)) => {
                let difference = format!("after {WAIT_TIMEOUT:?}, {difference}");
                return Err(DemoError::CheckFailed(difference));
            }
            Some(Verdict::Violated(difference)) => return Err(DemoError::CheckFailed(difference)),
        }
    }
}

/// Judges the replies of the two sides of a partition to an atomic command. An error is its text.
pub(super) fn judge_claims(replies: &[Result<String, String>]) -> Verdict {
    let difference = format!("the two sides reply to an atomic command with {replies:?}");
    match replies {
        [Ok(_), Ok(_)] => Verdict::Violated(difference),
        [Ok(_), Err(error)] | [Err(error), Ok(_)] if error.contains("TRYAGAIN") => Verdict::Holds,
        _ => Verdict::Pending(difference),
    }
}

/// The game's data, as one node shows it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct View {
    /// The number of nodes that are Up and linked.
    pub(super) nodes_up: usize,
    /// The tracked players.
    pub(super) lobby: BTreeSet<String>,
    /// A set of shared entries.
    pub(super) maps: BTreeSet<String>,
    /// A counter.
    pub(super) gold: u64,
}

impl View {
    /// Compares a node's view with the expected one. `written` has everything that was ever added.
    pub(super) fn judge(&self, node: char, expected: &Self, written: &Self) -> Verdict {
        if self.lobby.is_subset(&written.lobby)
            && self.maps.is_subset(&written.maps)
            && self.gold <= written.gold
        {
            let difference = format!("{node} shows {self}, instead of {expected}");
            Verdict::once(self == expected, difference)
        } else {
            Verdict::Violated(format!(
                "{node} shows data that the demo never wrote: {self}"
            ))
        }
    }
}

impl fmt::Display for View {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} nodes up, lobby {:?}, maps {:?} and gold {}",
            self.nodes_up, self.lobby, self.maps, self.gold
        )
    }
}

/// What one subscriber of the chat has received.
#[derive(Debug, Clone, Default)]
pub(super) struct Inbox {
    pub(super) messages: Vec<String>,
    /// Whether it was notified that it may have missed messages.
    pub(super) has_gap: bool,
}

impl Inbox {
    /// How often a message has arrived.
    pub(super) fn count(&self, message: &str) -> usize {
        self.messages.iter().filter(|it| *it == message).count()
    }

    /// Checks the guarantee of pub/sub: no message arrives twice, and none is lost without a gap.
    pub(super) fn judge_delivery(&self, node: char, message: &str, waited: Duration) -> Verdict {
        match self.messages.iter().find(|it| self.count(it) > 1) {
            Some(repeated) => Verdict::Violated(format!("{node} received {repeated:?} twice")),
            None => Verdict::once(
                self.count(message) == 1 || (self.has_gap && waited >= WAIT_AFTER_GAP),
                format!("{node} has not received {message:?}"),
            ),
        }
    }

    /// Checks that a message from the other side of the partition has not arrived.
    pub(super) fn judge_isolation(&self, node: char, message: &str) -> Verdict {
        if self.count(message) == 0 {
            Verdict::Holds
        } else {
            Verdict::Violated(format!("{node} received {message:?} across the partition"))
        }
    }
}

/// Compares the survivors' values of a counter that only the crashed node incremented. They must
/// agree, and keep at least what one of them had `replicated` before the crash.
pub(super) fn judge_survivors(values: &[u64], replicated: u64) -> Verdict {
    if values.iter().all(|value| *value < replicated) {
        Verdict::Violated(format!(
            "the survivors count {values:?}, although {replicated} increments were replicated"
        ))
    } else {
        Verdict::once(
            values.iter().all(|value| *value == values[0]),
            format!("the survivors disagree about the counter: {values:?}"),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn view(lobby: &str, maps: &str, gold: u64) -> View {
        let set = |names: &str| names.split_whitespace().map(str::to_owned).collect();
        View {
            nodes_up: 3,
            lobby: set(lobby),
            maps: set(maps),
            gold,
        }
    }

    fn kind(verdict: &Verdict) -> &'static str {
        match verdict {
            Verdict::Holds => "holds",
            Verdict::Pending(_) => "pending",
            Verdict::Violated(_) => "violated",
        }
    }

    #[test]
    fn a_view_holds_only_if_it_is_exactly_the_expected_one() {
        let expected = view("alice", "castle", 22);
        let written = view("alice carol", "castle forest", 22);
        let partitioned = View {
            nodes_up: 2,
            ..expected.clone()
        };
        for (actual, verdict) in [
            (expected.clone(), "holds"),
            (partitioned, "pending"),
            (view("", "castle", 22), "pending"),
            (view("alice carol", "castle", 22), "pending"),
            (view("alice", "castle forest", 22), "pending"),
            (view("alice", "castle", 17), "pending"),
            (view("alice", "castle", 32), "violated"),
            (view("alice eve", "castle", 22), "violated"),
            (view("alice", "castle moon", 22), "violated"),
        ] {
            let judged = actual.judge('a', &expected, &written);
            assert_eq!(kind(&judged), verdict, "{actual}");
        }
    }

    #[test]
    fn a_message_must_arrive_once_or_cause_a_gap_and_never_cross_a_partition() {
        for (messages, has_gap, delivery, isolation) in [
            ("hi", false, "holds", "violated"),
            ("", false, "pending", "holds"),
            ("", true, "holds", "holds"),
            ("hi hi", true, "violated", "violated"),
            ("earlier earlier hi", false, "violated", "violated"),
        ] {
            let messages = messages.split_whitespace().map(str::to_owned).collect();
            let inbox = Inbox { messages, has_gap };
            let delivered = inbox.judge_delivery('a', "hi", WAIT_AFTER_GAP);
            assert_eq!(kind(&delivered), delivery, "{inbox:?}");
            let isolated = inbox.judge_isolation('a', "hi");
            assert_eq!(kind(&isolated), isolation, "{inbox:?}");
        }
    }

    #[test]
    fn survivors_must_agree_and_keep_what_was_replicated() {
        for (values, verdict) in [
            ([12, 12], "holds"),
            ([10, 10], "holds"),
            ([12, 9], "pending"),
            ([9, 9], "violated"),
        ] {
            assert_eq!(kind(&judge_survivors(&values, 10)), verdict, "{values:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_difference_on_one_node_is_awaited_and_fails_at_the_timeout() {
        let poll_until = async |last: u32| {
            let mut polls = 0;
            let observe = async || {
                polls += 1;
                Ok(polls)
            };
            let late = |polls: u32| Verdict::once(polls == last, "b is behind".to_owned());
            eventually(observe, |polls| vec![Verdict::Holds, late(*polls)]).await
        };
        assert_eq!(poll_until(5).await.unwrap(), 5);
        assert_eq!(
            poll_until(u32::MAX).await.unwrap_err().to_string(),
            "a check failed: after 120s, b is behind"
        );
    }

    #[test]
    fn exactly_one_side_must_execute_an_atomic_command() {
        let granted = || Ok("OK".to_owned());
        let refused = || Err("(error) TRYAGAIN".to_owned());
        assert_eq!(judge_claims(&[refused(), granted()]), Verdict::Holds);
        let neither = judge_claims(&[refused(), refused()]);
        assert!(matches!(neither, Verdict::Pending(_)));
        let both = judge_claims(&[granted(), granted()]);
        assert!(matches!(both, Verdict::Violated(_)));
    }
}
