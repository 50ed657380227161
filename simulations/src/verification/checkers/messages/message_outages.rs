//! G7, messages across outages: a short one loses none, and no outage loses one without a gap.
//!
//! Both rules apply to a subscription that the publisher's process knew of before the outage. An
//! outage is a run of injected faults between the two nodes, with too little time in between to
//! restore a link. [`message_loss`](super::message_loss) covers the periods without faults.
//!
//! The first rule has one exception: a firewall that rejects connections can make a running node look
//! crashed, and nothing is held for a crashed node.

use headcount::Event;

use super::message_loss::{MAX_DELIVERY_MS, has_caught_up, is_received};
use super::topics::{Published, SubscriptionRecord};
use crate::shared::knobs::firewalls_reject;
use crate::shared::plan::{ClientRequest, Fault};
use crate::verification::checkers::Verdict;
use crate::verification::checkers::stable_periods::{Stability, affects_pair};
use crate::verification::history::{History, ReceivedEvent, Sample};

/// The longest outage that messages must survive.
const MAX_OUTAGE_MS: u64 = 30_000;

/// The time to restore a link and resend its messages.
const RECOVERY_MS: u64 = 10_000;

/// The time after the last fault by which a loss must have been reported.
const REPORT_MS: u64 = 50_000;

/// How long after the loss of a link its peer can be found to have crashed.
const CRASH_CHECK_MS: u64 = 2_000;

/// An upper bound for what a held message costs besides its topic and payload.
const OVERHEAD_BYTES: usize = 256;

/// Checks the messages from other nodes that one subscription has not received.
pub(crate) fn check(
    stability: &Stability,
    published: &[Published],
    subscription: &SubscriptionRecord,
    events: &[&ReceivedEvent],
    verdict: &mut Verdict,
) {
    let is_expected = |publish: &&Published| {
        publish.request.node != subscription.request.node
            && subscription.target.matches_topic(&publish.topic)
            && matches!(publish.request.answer, Some((_, Ok(_))))
            && publish.at < subscription.ended
    };
    let missed = published.iter().filter(is_expected);
    for publish in missed.filter(|publish| !is_received(publish, events)) {
        let Some(connected_at) = last_connected(stability, publish, subscription) else {
            continue;
        };
        let miss = Miss {
            stability,
            publish,
            subscription,
            connected_at,
        };
        verdict.check(!miss.had_to_survive(published), publish.at, || {
            miss.describe("although the outage was short enough to resend it")
        });
        verdict.check(!miss.is_unreported(events), publish.at, || {
            miss.describe("and no gap was reported")
        });
    }
}

/// The last time before a message at which its publisher's process was connected to the subscriber's,
/// and knew of the subscription.
fn last_connected(
    stability: &Stability,
    publish: &Published,
    subscription: &SubscriptionRecord,
) -> Option<u64> {
    let (history, author) = (stability.history, publish.request.process?);
    let (from, to) = (publish.request.node, subscription.request.node);
    let since = subscription.confirmed? + MAX_DELIVERY_MS;
    let sample = (history.samples_between(since, publish.request.at).iter())
        .rfind(|sample| stability.is_quiet_between(from, to, sample.at, sample.at))?;
    let process = sample.nodes[from].as_ref()?.origin;
    (history.lineage(process).contains(&author)).then_some(sample.at)
}

/// A message that a subscription has not received.
struct Miss<'a> {
    stability: &'a Stability<'a>,
    publish: &'a Published<'a>,
    subscription: &'a SubscriptionRecord<'a>,
    connected_at: u64,
}

impl Miss<'_> {
    fn history(&self) -> &History {
        self.stability.history
    }

    fn pair(&self) -> [usize; 2] {
        [self.publish.request.node, self.subscription.request.node]
    }

    fn had_to_survive(&self, published: &[Published]) -> bool {
        let (begin, end) = self.outage();
        let due_at = end + RECOVERY_MS;
        end - begin <= MAX_OUTAGE_MS
            && due_at + MAX_DELIVERY_MS < self.subscription.ended
            && !self.has_incarnation_ended(&self.pair(), due_at)
            && has_caught_up(self.history(), self.publish, self.subscription, due_at)
            && self.fits_into_queues(published, due_at)
            && !self.is_rejected_like_a_crash(end)
    }

    /// The start and the end of the faults between the two nodes, from their last connection until
    /// they have had time to recover.
    fn outage(&self) -> (u64, u64) {
        let (mut begin, mut end) = (self.publish.request.at, self.publish.at);
        for (at, until, fault) in self.stability.faults() {
            let is_relevant = until >= self.connected_at && affects_pair(self.pair(), fault);
            if is_relevant && at <= end + RECOVERY_MS {
                (begin, end) = (begin.min(at), end.max(until));
            }
        }
        (begin, end)
    }

    /// Whether a firewall began to reject the publisher's connections to the subscriber's node in
    /// this outage, at a time when nothing could show that the node was still running.
    fn is_rejected_like_a_crash(&self, end: u64) -> bool {
        let [from, to] = self.pair();
        let rejections = [
            Fault::Cut { from, to },
            Fault::Narrow {
                from,
                to,
                bytes_per_second: 0,
            },
        ];
        let looks_like_crash = |(at, until, fault): (u64, u64, &Fault)| {
            // A paused publisher notices the reset when it resumes.
            let mut samples = self.history().samples_between(at, until).iter();
            let is_awake = |it: &&Sample| it.nodes[from].as_ref().is_some_and(|it| !it.paused);
            rejections.contains(fault)
                && (self.connected_at..=end).contains(&at)
                && (samples.find(is_awake)).is_some_and(|it| self.has_no_sign_of_life(it.at))
        };
        firewalls_reject(&self.history().plan) && self.stability.faults().any(looks_like_crash)
    }

    /// Whether the faults can keep the subscriber's node from answering the probes of a check that
    /// begins at this time, and no third node is connected with both nodes.
    fn has_no_sign_of_life(&self, begin: u64) -> bool {
        let (pair @ [from, to], end) = (self.pair(), begin + CRASH_CHECK_MS);
        let blocks_probes = |(at, until, fault): (u64, u64, &Fault)| {
            let affects_datagrams = matches!(
                fault,
                Fault::Cut { .. } | Fault::Lose { .. } | Fault::Clog { .. } | Fault::Delay { .. }
            );
            at <= end
                && begin <= until
                && (affects_datagrams && affects_pair(pair, fault)
                    || *fault == Fault::Pause { node: to })
        };
        let is_connected = |one, other| self.stability.is_quiet_between(one, other, begin, end);
        let is_witness = |third| is_connected(from, third) && is_connected(third, to);
        self.stability.faults().any(blocks_probes)
            && !(0..self.history().plan.nodes).any(is_witness)
    }

    fn has_incarnation_ended(&self, nodes: &[usize], by: u64) -> bool {
        let processes = self.history().processes.iter();
        processes
            .filter(|process| nodes.contains(&process.node))
            .filter_map(|process| process.until)
            .any(|(at, _)| (self.connected_at..=by).contains(&at))
    }

    /// Whether neither the publisher's backlogs nor the subscriber's queue can have overflowed.
    fn fits_into_queues(&self, published: &[Published], due_at: u64) -> bool {
        let history = self.history();
        // Another peer's backlog, and another publisher's, may be a whole outage older.
        let since = self.connected_at.saturating_sub(REPORT_MS);
        let recent = published
            .iter()
            .filter(|it| (since..=due_at).contains(&it.at));
        let bytes: usize = (recent.clone())
            .filter(|it| it.request.node == self.publish.request.node)
            .map(|it| it.topic.len() + it.message.len() + OVERHEAD_BYTES)
            .sum();
        let matching = recent.filter(|it| self.subscription.target.matches_topic(&it.topic));
        let stops_reading = history.requests.iter().any(|request| {
            request.client == self.subscription.request.client
                && request.ask == ClientRequest::Dawdle
        });
        let settings = &history.plan.settings;
        bytes * history.plan.nodes <= settings.peer_queue_bytes
            // Gaps take slots too.
            && 2 * matching.count() < settings.subscriber_queue
            && !stops_reading
    }

    fn is_unreported(&self, events: &[&ReceivedEvent]) -> bool {
        let due_at = self.outage().1 + REPORT_MS;
        // A publisher that does not return is reported once, when its outage has become too long.
        let has_ended = self.has_incarnation_ended(&[self.publish.request.node], due_at);
        let since = if has_ended {
            self.connected_at
        } else {
            self.publish.request.at
        };
        let is_gap = |it: &&ReceivedEvent| matches!(it.event, Event::Gap { .. }) && it.at >= since;
        // Until its node has the publisher's earlier writes, the message is only late.
        let is_waiting =
            !has_ended && !has_caught_up(self.history(), self.publish, self.subscription, due_at);
        // A paused subscriber's timeouts do not advance, and it reads nothing.
        let reads_until = due_at.max(self.history().calm_at + MAX_DELIVERY_MS);
        reads_until < self.subscription.ended && !is_waiting && !events.iter().any(is_gap)
    }

    fn describe(&self, reason: &str) -> String {
        let (subscribe, publish) = (self.subscription.request, self.publish.request);
        format!(
            "client {} on n{}, subscribed to {:?} at {} ms, missed `{}`, sent at {} ms on n{}, \
             {reason}; the nodes were connected at {} ms",
            subscribe.client,
            subscribe.node,
            self.subscription.target,
            subscribe.at,
            publish.ask,
            self.publish.at,
            publish.node,
            self.connected_at,
        )
    }
}
