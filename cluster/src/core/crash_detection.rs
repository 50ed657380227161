//! Crash detection: marks a member Down early if its process has probably ended.
//!
//! When a link ends, this node *checks* the member, much as SWIM does with direct and indirect
//! probes. The member is *unreachable* from a node once its port has refused a connection and it
//! has answered none of several [liveness probes](crate::primitives::probe). It has *crashed* if it is
//! unreachable from this node, and every other member that is Up either confirms that, or is itself
//! found to have crashed. [`Membership`](super::membership::Membership) then marks it Down.
//!
//! Any sign of life ends the check, and so does a timeout. A member that cannot be asked, because
//! it has no link, never confirms. In all these cases the member is Down only after
//! the detection time.
//!
//! A firewall that rejects all traffic produces the same evidence as a crash. A crashed member is
//! therefore Down, not Gone, and nothing that must hold during a partition may rely on it.
//! Only [`exits`](super::exits) finds evidence that is certain.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use super::dialing::DialPurpose;
use super::{Core, DialResult, Output, Phase, Timer};
use crate::link::Link;
use crate::link::frame::ControlFrame;
use crate::primitives::id::Origin;
use crate::primitives::member::{Member, MemberState};
use crate::primitives::probe::Probe;

/// The time between two probes of a member.
const PROBE_INTERVAL: Duration = Duration::from_millis(30);

/// How many probes must go unanswered, in addition to those sent during two round trips. Probes are
/// counted instead of time, so that a pause of this process is not taken for the member's silence.
const UNANSWERED_PROBES: u32 = 6;

/// The round-trip time of a link that has not been measured yet.
const ASSUMED_ROUND_TRIP: Duration = Duration::from_millis(100);

/// How long a check may last. This also bounds the age of the evidence.
const CHECK_TIMEOUT: Duration = Duration::from_secs(2);

/// The checks in progress, and the peers that wait for them.
#[derive(Debug, Default)]
pub(super) struct CrashDetection {
    checks: BTreeMap<Origin, Check>,
    last_check: u64,
    /// Peers' unanswered requests, by the member to check and the peer.
    requests: BTreeMap<(Origin, Origin), Request>,
    /// The members that have had a link, with their last round-trip times.
    round_trips: BTreeMap<Origin, Duration>,
    is_timer_set: bool,
}

#[derive(Debug)]
struct Check {
    member: Member,
    number: u64,
    /// Whether it began because this node lost its link. A check that a peer requested asks nobody
    /// else, or two nodes could keep each other checking.
    is_own: bool,
    deadline: Duration,
    stage: Stage,
    confirmed_by: BTreeSet<Origin>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// A connection attempt is in progress.
    Dialing,
    /// The attempt failed without a refusal. An exiting process may close its links before its
    /// listener, so there is another attempt.
    AwaitingRedial,
    /// The port has refused a connection, and this many more probes must go unanswered.
    Probing(u32),
    Unreachable,
}

#[derive(Debug)]
struct Request {
    link: Link,
    /// The number of the peer's check.
    check: u64,
}

impl Check {
    fn is_asking_peers(&self) -> bool {
        self.is_own && matches!(self.stage, Stage::Probing(_) | Stage::Unreachable)
    }

    fn request(&self) -> ControlFrame {
        ControlFrame::CheckRequest {
            member: self.member.origin(),
            check: self.number,
        }
    }
}

impl CrashDetection {
    pub(super) fn record_round_trip(&mut self, origin: Origin, round_trip: Duration) {
        if let Some(known) = self.round_trips.get_mut(&origin) {
            *known = round_trip;
        }
    }

    /// Ends the check of a member that has shown a sign of life.
    pub(super) fn cancel(&mut self, origin: Origin) {
        self.checks.remove(&origin);
    }

    /// Forgets a member that is Gone. Returns whether it has had a link.
    pub(super) fn forget(&mut self, origin: Origin) -> bool {
        self.cancel(origin);
        self.round_trips.remove(&origin).is_some()
    }

    pub(super) fn required_probes(&self, origin: Origin) -> u32 {
        let round_trip = self.round_trips.get(&origin).unwrap_or(&ASSUMED_ROUND_TRIP);
        UNANSWERED_PROBES.saturating_add((*round_trip * 2).div_duration_f64(PROBE_INTERVAL) as u32)
    }
}

impl Core {
    /// Handles a liveness probe, or a reply, that arrived from `addr`.
    pub fn handle_probe(&mut self, addr: SocketAddr, probe: Probe) {
        if probe.to != self.me.origin() {
            return;
        }
        self.introductions.introduce(probe.from);
        self.record_sign_of_life(probe.from);
        if !probe.is_reply {
            let reply = Probe {
                from: probe.to,
                to: probe.from,
                is_reply: true,
            };
            self.outputs.push_back(Output::SendProbe(addr, reply));
        }
    }

    /// Handles a peer's request to confirm that `member` is unreachable from this node too.
    pub fn handle_check_request(&mut self, now: Duration, link: &Link, member: Origin, check: u64) {
        self.now = self.now.max(now);
        if member == self.me.origin() {
            return;
        }
        let request = Request {
            link: link.clone(),
            check,
        };
        let Some(suspect) = self.up_member(member).cloned() else {
            return self.confirm(member, &request);
        };
        match self.crash_detection.checks.get(&member) {
            Some(own) if own.stage == Stage::Unreachable => return self.confirm(member, &request),
            Some(_) => {}
            None => match self.links.get(&suspect.node) {
                // If the other end has lost the connection, this write causes a reset.
                Some(active) => self.send_control(active.link.clone(), &ControlFrame::Heartbeat),
                None => self.start_check(suspect, false),
            },
        }
        let key = (member, link.peer().origin());
        self.crash_detection.requests.insert(key, request);
    }

    /// Handles a peer's confirmation that `member` is unreachable from there.
    pub fn handle_check_confirmed(
        &mut self,
        now: Duration,
        link: &Link,
        member: Origin,
        check: u64,
    ) {
        self.now = self.now.max(now);
        let own = self.crash_detection.checks.get_mut(&member);
        if let Some(own) = own.filter(|own| own.number == check) {
            own.confirmed_by.insert(link.peer().origin());
            if own.confirmed_by.len() >= self.links.len() {
                self.report_crashes();
            }
        }
    }

    /// Handles a new link, whose peer is alive and may be able to confirm other checks.
    pub(super) fn update_checks_for_link(&mut self, link: &Link) {
        let origin = link.peer().origin();
        self.record_sign_of_life(origin);
        let detection = &mut self.crash_detection;
        detection
            .requests
            .retain(|_, request| !request.link.is_closed());
        detection
            .round_trips
            .entry(origin)
            .or_insert(ASSUMED_ROUND_TRIP);
        let asking = detection
            .checks
            .values()
            .filter(|check| check.is_asking_peers());
        let requests: Vec<ControlFrame> = asking.map(Check::request).collect();
        for request in requests {
            self.send_control(link.clone(), &request);
        }
    }

    /// Starts to check the peer of a link that was lost.
    pub(super) fn check_lost_peer(&mut self, link: &Link) {
        if self.is_up(&link.peer().node) {
            self.start_check(link.peer().clone(), true);
        }
    }

    fn start_check(&mut self, member: Member, is_own: bool) {
        if self.phase != Phase::Running {
            return;
        }
        self.crash_detection.last_check += 1;
        let number = self.crash_detection.last_check;
        self.dial_for_check(&member, number);
        let check = Check {
            member,
            number,
            is_own,
            deadline: self.now + CHECK_TIMEOUT,
            stage: Stage::Dialing,
            confirmed_by: BTreeSet::new(),
        };
        self.crash_detection
            .checks
            .insert(check.member.origin(), check);
    }

    fn dial_for_check(&mut self, member: &Member, number: u64) {
        let purpose = DialPurpose::CrashCheck(member.origin(), number);
        self.start_dial(member.addr, purpose, Some(member.node.clone()), None);
    }

    /// Handles the outcome of a check's connection attempt.
    pub(super) fn handle_check_dial(&mut self, origin: Origin, number: u64, result: &DialResult) {
        self.check_local_port(origin, result);
        let probes = self.crash_detection.required_probes(origin);
        let check = self.crash_detection.checks.get_mut(&origin);
        let Some(check) = check.filter(|check| check.number == number) else {
            return;
        };
        check.stage = match result {
            DialResult::PortClosed(_) => Stage::Probing(probes),
            DialResult::Unreachable(_) => Stage::AwaitingRedial,
            DialResult::Accepted { .. } | DialResult::Unrelated { .. } | DialResult::Refused(_) => {
                return self.crash_detection.cancel(origin);
            }
        };
        if check.is_asking_peers() {
            let request = check.request();
            for link in self.links().cloned().collect::<Vec<Link>>() {
                self.send_control(link, &request);
            }
        }
        self.schedule_checks();
    }

    pub(super) fn schedule_checks(&mut self) {
        if !std::mem::replace(&mut self.crash_detection.is_timer_set, true) {
            self.set_timer(PROBE_INTERVAL, Timer::CrashChecks);
        }
    }

    /// Advances every check by one probe interval.
    pub(super) fn advance_checks(&mut self) {
        self.crash_detection.is_timer_set = false;
        self.advance_exit_checks();
        let mut checks = std::mem::take(&mut self.crash_detection.checks);
        checks.retain(|_, check| self.now < check.deadline && self.phase == Phase::Running);
        for check in checks.values_mut() {
            check.stage = match check.stage {
                Stage::Dialing => continue,
                Stage::AwaitingRedial => {
                    self.dial_for_check(&check.member, check.number);
                    Stage::Dialing
                }
                Stage::Probing(remaining @ 2..) => Stage::Probing(remaining - 1),
                Stage::Probing(_) | Stage::Unreachable => Stage::Unreachable,
            };
            self.probe_member(&check.member);
        }
        self.crash_detection.checks = checks;
        self.answer_check_requests();
        self.report_crashes();
    }

    /// Sends a probe, and schedules the next step of the checks.
    pub(super) fn probe_member(&mut self, member: &Member) {
        let probe = Probe {
            from: self.me.origin(),
            to: member.origin(),
            is_reply: false,
        };
        self.outputs
            .push_back(Output::SendProbe(member.addr, probe));
        self.schedule_checks();
    }

    /// Answers the requests about members that have turned out to be unreachable, Down or Gone.
    pub(super) fn answer_check_requests(&mut self) {
        let requests = std::mem::take(&mut self.crash_detection.requests);
        if requests.is_empty() {
            return;
        }
        let up: BTreeSet<Origin> = self.up_members().map(Member::origin).collect();
        for (key @ (member, _), request) in requests {
            let check = self.crash_detection.checks.get(&member);
            if !up.contains(&member) || check.is_some_and(|own| own.stage == Stage::Unreachable) {
                self.confirm(member, &request);
            } else {
                self.crash_detection.requests.insert(key, request);
            }
        }
    }

    fn confirm(&mut self, member: Origin, request: &Request) {
        let check = request.check;
        self.send_control(
            request.link.clone(),
            &ControlFrame::CheckConfirmed { member, check },
        );
    }

    fn report_crashes(&mut self) {
        for member in self.crashed_members() {
            self.crash_detection.cancel(member.origin());
            self.membership.handle_crash(self.now, &member);
        }
        self.process_membership_events();
    }

    /// The unreachable members, if all other members that are Up confirm each of them. It is all or
    /// none, because a member that may be alive may still reach the others.
    fn crashed_members(&self) -> Vec<Member> {
        let checks = &self.crash_detection.checks;
        let unreachable = |member: &Member| {
            // The layer above must learn of an exit before the member is Down.
            let is_decided = !self.exits.is_checking(member.origin());
            checks.get(&member.origin()).filter(|check| {
                is_decided
                    && check.is_own
                    && check.stage == Stage::Unreachable
                    && self.now < check.deadline
            })
        };
        let suspects: Vec<&Check> = self.up_members().filter_map(unreachable).collect();
        let has_confirmed = |witness: Origin| {
            suspects
                .iter()
                .all(|check| check.confirmed_by.contains(&witness))
        };
        let mut witnesses = self
            .up_members()
            .filter(|member| unreachable(member).is_none());
        if !witnesses.all(|witness| has_confirmed(witness.origin())) {
            return Vec::new();
        }
        suspects.iter().map(|check| check.member.clone()).collect()
    }

    fn up_members(&self) -> impl Iterator<Item = &Member> {
        self.members()
            .filter(|(_, state)| *state == MemberState::Up)
            .map(|(member, _)| member)
    }

    fn up_member(&self, origin: Origin) -> Option<&Member> {
        self.up_members().find(|member| member.origin() == origin)
    }

    fn send_control(&mut self, link: Link, frame: &ControlFrame) {
        link.outbox_mut().push_control(frame);
        self.outputs.push_back(Output::Send(link));
    }
}

#[cfg(test)]
mod tests {
    use std::rc::Rc;

    use super::*;
    use crate::config::ClusterConfig;
    use crate::core::fixtures::accepted_by;
    use crate::event::ClusterEvent;
    use crate::link::handshake::{Intent, PROTOCOL_MAX};
    use crate::primitives::clock::WallMs;
    use crate::primitives::id::{Incarnation, NodeId};

    /// A node that is linked with a suspect and a witness.
    struct Harness {
        core: Core,
        suspect: Link,
        witness: Link,
        /// The result of each check's connection attempt. `None` leaves it pending.
        port: Option<DialResult>,
        crashed: Vec<Origin>,
    }

    fn member(name: &str, incarnation: u64) -> Member {
        Member {
            node: NodeId::new(name).unwrap(),
            incarnation: Incarnation(incarnation),
            addr: ([127, 0, 0, name.as_bytes()[0]], 1).into(),
        }
    }

    fn link(core: &mut Core, peer: &Member) -> Link {
        core.handle_accepted(core.now, &core.me.clone(), peer, PROTOCOL_MAX)
            .unwrap()
    }

    /// Takes the control frames that are queued on a link.
    fn sent(link: &Link) -> Vec<ControlFrame> {
        std::iter::from_fn(|| link.outbox_mut().pop())
            .map(|(_, payload)| ControlFrame::parse(&payload).unwrap())
            .collect()
    }

    impl Harness {
        fn new() -> Self {
            let me = member("me", 1);
            let config = ClusterConfig::new(me.node, me.addr);
            let mut core = Core::new(Rc::new(config), Duration::ZERO, WallMs(1), 1);
            core.start();
            core.handle_gossip_started();
            Self {
                suspect: link(&mut core, &member("suspect", 1)),
                witness: link(&mut core, &member("witness", 1)),
                core,
                port: Some(DialResult::PortClosed(String::new())),
                crashed: Vec::new(),
            }
        }

        fn lose_link(&mut self) {
            self.core.handle_lost(self.core.now, &self.suspect, "reset");
            self.execute();
        }

        fn execute(&mut self) {
            while let Some(output) = self.core.poll_output() {
                match (output, self.port.clone()) {
                    (Output::Dial { number, hello, .. }, Some(port))
                        if hello.intent == Intent::Join =>
                    {
                        self.core.handle_dial_result(self.core.now, number, port);
                    }
                    (Output::Emit(ClusterEvent::MemberCrashed(origin)), _) => {
                        self.crashed.push(origin);
                    }
                    _ => {}
                }
            }
        }

        fn run(&mut self, span: Duration) {
            let end = self.core.now + span;
            while self.core.now < end {
                self.core.handle_time(self.core.now + PROBE_INTERVAL);
                self.execute();
            }
        }

        /// Lets the witness confirm every request that it has received.
        fn confirm(&mut self) {
            for frame in sent(&self.witness) {
                if let ControlFrame::CheckRequest { member, check } = frame {
                    self.core
                        .handle_check_confirmed(self.core.now, &self.witness, member, check);
                }
            }
            self.execute();
        }

        fn finds_crash(mut self) -> bool {
            self.confirm();
            self.run(CHECK_TIMEOUT);
            self.crashed == [self.suspect.peer().origin()]
        }
    }

    #[test]
    fn only_a_refused_connection_is_evidence() {
        let suspect = member("suspect", 1);
        for (port, is_evidence) in [
            (Some(DialResult::PortClosed(String::new())), true),
            (Some(accepted_by(suspect)), false),
            // A proxy accepts and then closes.
            (Some(DialResult::Unreachable(String::new())), false),
            // The accept queue is full, or the process is paused.
            (None, false),
        ] {
            let mut harness = Harness::new();
            harness.port = port.clone();
            harness.lose_link();
            assert_eq!(harness.finds_crash(), is_evidence, "{port:?}");
        }
    }

    #[test]
    fn a_listener_that_closes_after_the_links_is_tried_again() {
        let mut harness = Harness::new();
        let closed = harness.port.replace(DialResult::Unreachable(String::new()));
        harness.lose_link();
        harness.port = closed;
        harness.run(PROBE_INTERVAL);
        assert!(harness.finds_crash());
    }

    #[test]
    fn a_new_incarnation_is_evidence() {
        let mut harness = Harness::new();
        link(&mut harness.core, &member("suspect", 2));
        assert!(harness.finds_crash());
    }

    #[test]
    fn only_a_reply_from_the_same_incarnation_ends_the_check() {
        for incarnation in [1, 2] {
            let mut harness = Harness::new();
            harness.lose_link();
            let sender = member("suspect", incarnation);
            let reply = Probe {
                from: sender.origin(),
                to: harness.core.me.origin(),
                is_reply: true,
            };
            harness.core.handle_probe(sender.addr, reply);
            assert_eq!(harness.finds_crash(), incarnation == 2);
        }
    }

    #[test]
    fn a_confirmation_counts_only_until_the_timeout() {
        for (delay, counts) in [
            (CHECK_TIMEOUT.saturating_sub(PROBE_INTERVAL), true),
            (CHECK_TIMEOUT, false),
        ] {
            let mut harness = Harness::new();
            harness.lose_link();
            harness.run(delay);
            assert_eq!(harness.finds_crash(), counts);
        }
    }

    #[test]
    fn a_confirmation_of_an_earlier_check_does_not_count() {
        let mut harness = Harness::new();
        harness.lose_link();
        harness.suspect = link(&mut harness.core, &member("suspect", 1));
        harness.port = None;
        harness.lose_link();
        harness.confirm();
        let closed = DialResult::PortClosed(String::new());
        let origin = harness.suspect.peer().origin();
        harness.core.handle_check_dial(origin, 2, &closed);
        harness.run(CHECK_TIMEOUT);
        assert_eq!(harness.crashed, []);
    }

    #[test]
    fn a_pause_of_this_process_is_not_the_members_silence() {
        let mut harness = Harness::new();
        harness.lose_link();
        harness.confirm();
        harness.core.handle_time(CHECK_TIMEOUT / 2);
        harness.execute();
        assert_eq!(harness.crashed, []);
        assert!(harness.finds_crash());
    }

    #[test]
    fn a_request_is_confirmed_only_once_the_member_is_unreachable_from_here() {
        let mut harness = Harness::new();
        let member = harness.suspect.peer().origin();
        let confirmation = ControlFrame::CheckConfirmed { member, check: 9 };
        harness
            .core
            .handle_check_request(Duration::ZERO, &harness.witness, member, 9);
        harness.run(CHECK_TIMEOUT / 2);
        assert!(!sent(&harness.witness).contains(&confirmation));
        harness.lose_link();
        harness.run(CHECK_TIMEOUT / 2);
        assert!(sent(&harness.witness).contains(&confirmation));
    }
}
