//! The caller's side of seats: this node's requests, and its conversation with the leader.
//!
//! A conversation begins with a report, continues with claims if the leader asks for them, and then
//! carries requests. A new one abandons the requests in flight, and sends them again under new numbers.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use futures::channel::oneshot;
use headcount_cluster::{Origin, WallMs};

use super::held::{ClaimCursor, Seat};
use crate::collections::blob::Blob;
use crate::format::seats::{
    CountedNodes, Holdings, Report, RequestKind, SeatMessage, SeatRequest, Settlement, ToCaller,
    ToLeader,
};
use crate::protocol::State;
use crate::replica::presences::StoredRef;
use crate::replica::presences::keys::topic_key;
use crate::replica::presences::login::{Login, LoginTime};
use crate::types::error::{Error, Result};

/// How many of a node's requests are unanswered at most. It bounds the leader's memory.
const MAX_IN_FLIGHT: usize = 1024;

/// A grant that takes longer is cancelled and requested again, because this node or the leader may have
/// been paused or cut off until its seat was given away. It doubles each time, for slow links.
const FIRST_GRANT_TIMEOUT: Duration = Duration::from_secs(2);

/// A call of `try_track`.
#[derive(Debug)]
pub(crate) struct SeatCall {
    pub(crate) topic: Blob,
    pub(crate) player: Blob,
    pub(crate) meta: Bytes,
    pub(crate) limit: usize,
    pub(crate) login: Login,
}

/// The session that was written, or `None` if the room is full.
pub(crate) type SeatOutcome = Result<Option<StoredRef>>;

#[derive(Debug, Default)]
pub(super) struct Caller {
    conversation: u64,
    stage: Stage,
    calls: BTreeMap<LoginTime, PendingCall>,
    /// The calls that are not in flight.
    unsent: BTreeSet<LoginTime>,
    in_flight: BTreeMap<u64, InFlight>,
    last_number: u64,
    /// The requests that were cancelled since the last message.
    cancelled: Vec<u64>,
    /// Whether a grant has arrived since then.
    has_new_grant: bool,
    counted: Option<CountedNodes>,
}

#[derive(Debug, Default)]
enum Stage {
    #[default]
    Unreported,
    /// It waits for the answer to its report, or to the end of its claims.
    Waiting,
    Claiming(ClaimCursor),
    Counted,
}

#[derive(Debug)]
struct PendingCall {
    call: SeatCall,
    /// The number of its last request.
    number: Option<u64>,
    grant_timeout: Duration,
    outcome: oneshot::Sender<SeatOutcome>,
}

#[derive(Debug, Clone, Copy)]
enum InFlight {
    Call { time: LoginTime, sent_at: WallMs },
    Claim(Option<LoginTime>),
}

impl Caller {
    /// Ends the conversation. The next begins as soon as there is a leader.
    pub(super) fn restart(&mut self) {
        self.conversation += 1;
        self.stage = Stage::Unreported;
        for request in std::mem::take(&mut self.in_flight).into_values() {
            if let InFlight::Call { time, .. } = request {
                self.unsent.insert(time);
            }
        }
        self.cancelled.clear();
        self.has_new_grant = false;
    }

    pub(super) fn is_counted(&self) -> bool {
        matches!(self.stage, Stage::Counted)
    }

    fn remove(&mut self, time: LoginTime) -> Option<PendingCall> {
        let pending = self.calls.remove(&time)?;
        self.unsent.remove(&time);
        let number = (pending.number).filter(|it| self.in_flight.remove(it).is_some());
        self.cancelled.extend(number);
        Some(pending)
    }

    fn number(&mut self, request: InFlight) -> u64 {
        self.last_number += 1;
        self.in_flight.insert(self.last_number, request);
        self.last_number
    }

    fn next_request(&mut self, now: WallMs) -> Option<(u64, SeatRequest)> {
        let time = self.unsent.pop_first()?;
        let number = self.number(InFlight::Call { time, sent_at: now });
        let pending = self.calls.get_mut(&time)?;
        pending.number = Some(number);
        let request = SeatRequest {
            topic: pending.call.topic.clone(),
            player: pending.call.player.clone(),
            kind: RequestKind::New {
                limit: pending.call.limit,
            },
        };
        Some((number, request))
    }
}

impl State {
    /// Begins a call, which its login time identifies.
    pub(crate) fn request_seat(
        &mut self,
        call: SeatCall,
    ) -> Result<oneshot::Receiver<SeatOutcome>> {
        if self.is_leaving() {
            return Err(Error::Closed);
        }
        self.limits.check_topic_key(&topic_key(&call.topic))?;
        (self.limits).check_values("hset", &[&call.player, &call.meta])?;
        let (outcome, receiver) = oneshot::channel();
        let (caller, time) = (&mut self.seats.caller, call.login.time);
        let pending = PendingCall {
            call,
            number: None,
            grant_timeout: FIRST_GRANT_TIMEOUT,
            outcome,
        };
        caller.calls.insert(time, pending);
        caller.unsent.insert(time);
        self.wake_atomic();
        Ok(receiver)
    }

    /// Withdraws a call, unless it has its outcome.
    pub(crate) fn cancel_seat_request(&mut self, time: LoginTime) {
        self.seats.caller.remove(time);
        self.wake_atomic();
    }

    /// Counts a call that was not decided within `home_wait`.
    pub(crate) fn count_seat_timeout(&mut self) {
        self.stats.calls_to_try_again += 1;
    }

    pub(super) fn advance_seat_requests(&mut self, now: WallMs) {
        if !self.seats.caller.calls.is_empty() {
            self.end_calls_without_leader(now);
        }
        let Some(leader) = self.current_leader() else {
            return;
        };
        match &self.seats.caller.stage {
            Stage::Unreported => self.send_report(leader.writes_as),
            Stage::Waiting => {}
            Stage::Claiming(cursor) => self.send_claims(cursor.clone(), now),
            Stage::Counted => {
                let requests = self.fill_frame(|state| state.seats.caller.next_request(now));
                self.send_requests(requests);
            }
        }
    }

    /// Ends a slice of the calls if this node has stopped, or if there can be no leader.
    fn end_calls_without_leader(&mut self, now: WallMs) {
        let Err(error) = self.check_open().and_then(|()| self.check_majority()) else {
            return;
        };
        // Nothing drives a node that has stopped.
        let slice = if self.closed {
            usize::MAX
        } else {
            self.batch_sizes.slice_entries
        };
        let calls = self.seats.caller.calls.keys().take(slice);
        for time in calls.copied().collect::<Vec<_>>() {
            let Some(PendingCall { call, outcome, .. }) = self.seats.caller.remove(time) else {
                continue;
            };
            let result = if self.has_local_seat(&call.topic, &call.player, now) {
                self.write_seat(call, false, now)
            } else {
                self.stats.calls_to_try_again += u64::from(!self.closed);
                Err(error.clone())
            };
            drop(outcome.send(result));
        }
        self.seats.has_work |= !self.seats.caller.calls.is_empty();
    }

    fn write_seat(&mut self, call: SeatCall, is_confirmed: bool, now: WallMs) -> SeatOutcome {
        let (login, hash_key) = (call.login, topic_key(&call.topic));
        let replica = &mut self.replica;
        let (reference, _) =
            replica.track_login(login, &hash_key, &call.player, &call.meta, now)?;
        let seat = Seat {
            topic: call.topic,
            player: call.player,
            reference,
            limit: call.limit,
        };
        self.seats.held.insert(login.time, seat, is_confirmed);
        self.announce_first_seat();
        Ok(Some(reference))
    }

    fn send_report(&mut self, term: Origin) {
        let report = Report {
            term,
            settlement: self.settlement(),
            // The shell of a node that has stopped could not end a lost seat.
            holdings: if self.closed {
                Holdings::None
            } else {
                self.seats.held.holdings()
            },
            counted: self.seats.caller.counted.clone(),
        };
        // If it has no link, the next one restarts the conversation.
        self.send_to_leader(ToLeader::Report(report));
        self.seats.caller.stage = Stage::Waiting;
    }

    fn send_claims(&mut self, mut cursor: ClaimCursor, now: WallMs) {
        let mut visits = 0..self.batch_sizes.slice_entries;
        let claims = self.fill_frame(|state| {
            let (claim, seat) = visits.find_map(|_| state.next_claim(&mut cursor, now))?;
            Some((state.seats.caller.number(InFlight::Claim(seat)), claim))
        });
        self.send_requests(claims);
        let is_at_end = matches!(cursor, ClaimCursor::End);
        let in_flight = self.seats.caller.in_flight.len();
        self.seats.has_work |= !is_at_end && in_flight < MAX_IN_FLIGHT;
        self.seats.caller.stage = Stage::Claiming(cursor);
        if is_at_end && in_flight == 0 && !self.seats.held.has_lost_seats() {
            let seq = self.last_seq();
            self.send_to_leader(ToLeader::Checked { seq });
            self.seats.caller.stage = Stage::Waiting;
        }
    }

    /// Takes as many requests as fit into one frame, and may be in flight.
    fn fill_frame(
        &mut self,
        mut next: impl FnMut(&mut Self) -> Option<(u64, SeatRequest)>,
    ) -> Vec<(u64, SeatRequest)> {
        let (mut requests, mut bytes) = (Vec::new(), 0);
        while self.seats.caller.in_flight.len() < MAX_IN_FLIGHT
            && let Some((number, request)) = next(self)
        {
            bytes += request.topic.len() + request.player.len();
            requests.push((number, request));
            if bytes >= self.batch_sizes.frame_bytes {
                self.seats.has_work = true;
                break;
            }
        }
        requests
    }

    /// Sends requests with the settlement and the cancellations, if there is any of the three.
    fn send_requests(&mut self, requests: Vec<(u64, SeatRequest)>) {
        let caller = &mut self.seats.caller;
        let has_new_grant = std::mem::take(&mut caller.has_new_grant);
        if requests.is_empty() && caller.cancelled.is_empty() && !has_new_grant {
            return;
        }
        let body = ToLeader::Requests {
            cancelled: std::mem::take(&mut caller.cancelled),
            settlement: self.settlement(),
            requests,
        };
        self.send_to_leader(body);
    }

    fn settlement(&self) -> Settlement {
        let caller = &self.seats.caller;
        let first_open = caller.in_flight.keys().next();
        Settlement {
            through: first_open.map_or(caller.last_number, |it| it - 1),
            seq: self.last_seq(),
        }
    }

    fn send_to_leader(&mut self, body: ToLeader) {
        if let Some(leader) = self.leader() {
            let conversation = self.seats.caller.conversation;
            let message = SeatMessage::ToLeader {
                conversation,
                observed: self.take_observed_writes(leader),
                body,
            };
            self.send_seat_message(leader, message);
        }
    }

    pub(super) fn handle_seat_reply(&mut self, conversation: u64, body: ToCaller, now: WallMs) {
        let caller = &mut self.seats.caller;
        if conversation != caller.conversation {
            return;
        }
        match body {
            ToCaller::Check => caller.stage = Stage::Claiming(ClaimCursor::Sessions(None)),
            ToCaller::Counted(counted) => {
                (caller.stage, caller.counted) = (Stage::Counted, Some(counted));
                self.answer_return_queries();
            }
            ToCaller::Answers { counted, answers } => {
                caller.counted = counted.or(caller.counted.take());
                for (number, is_granted) in answers {
                    self.handle_answer(number, is_granted, now);
                }
            }
        }
    }

    fn handle_answer(&mut self, number: u64, is_granted: bool, now: WallMs) {
        let caller = &mut self.seats.caller;
        caller.has_new_grant |= is_granted;
        let (time, sent_at) = match caller.in_flight.remove(&number) {
            Some(InFlight::Call { time, sent_at }) => (time, sent_at),
            Some(InFlight::Claim(Some(time))) => {
                return self.seats.held.handle_answer(time, is_granted);
            }
            Some(InFlight::Claim(None)) | None => return,
        };
        if let Some(pending) = caller.calls.get_mut(&time)
            && is_granted
            && Duration::from_millis(now.since_ms(sent_at)) >= pending.grant_timeout
        {
            pending.grant_timeout = pending.grant_timeout.saturating_mul(2);
            caller.cancelled.push(number);
            caller.unsent.insert(time);
        } else if let Some(PendingCall { call, outcome, .. }) = caller.calls.remove(&time) {
            let result = if is_granted {
                self.write_seat(call, true, now)
            } else {
                Ok(None)
            };
            // A caller cancels its call before it drops the receiver.
            drop(outcome.send(result));
        }
    }
}
