//! Seats: admission to a room with a limited number of players.
//!
//! A seat is one request to the leader, which decides it in memory under its
//! [lease](super::consensus::LeaderLease). The leader counts the players that it lists, and those with an
//! open grant. The caller writes the session in the step in which the grant arrives, so the session is
//! the seat, and there is nothing else to store, renew or release. A grant ends when the leader has
//! applied what the caller wrote for it, when it is cancelled, or when the caller is marked Down.
//!
//! Each node reports what it has applied to a new leader, which grants nothing until it has applied
//! the same for all nodes that are Up. A node ignores grants from before its report.
//!
//! The leader stops counting a node that is Down, whose seats may then be given away. When that node
//! returns, it claims each seat again under its own limit, and ends those that are refused. Invariant:
//! the seats of all counted nodes were within their limits when they were granted or claimed, and every
//! later decision has counted them. So a counted node never loses a seat.
//!
//! - `caller`: a node's requests, and its conversation with the leader
//! - `held`: its seats, and their claims; `returns`: how its peers wait for those
//! - `leader`: the leader's side of the conversations; `decisions`: the rules of admission
//! - `census`: which nodes are counted

mod caller;
mod census;
mod decisions;
mod held;
mod leader;
mod returns;

use headcount_cluster::{Origin, WallMs};

use self::caller::Caller;
pub(crate) use self::caller::{SeatCall, SeatOutcome};
use self::held::HeldSeats;
use self::leader::SeatLeader;
use self::returns::Returns;
use super::State;
use super::atomic::Leader;
use super::consensus::RemovedNodes;
use crate::format::seats::SeatMessage;
use crate::format::term_origin;
use crate::format::wire::Frame;

/// A node's state for seats.
#[derive(Debug, Default)]
pub(super) struct Seats {
    /// The leader to which the other fields refer.
    known_leader: Option<Leader>,
    caller: Caller,
    held: HeldSeats,
    returns: Returns,
    /// While this node is the leader.
    leader: Option<Box<SeatLeader>>,
    removed: RemovedNodes,
    /// Whether the last slice of work has left some.
    has_work: bool,
}

impl State {
    /// Does what the last inputs have made possible, for at most `budget` requests. Returns the
    /// remaining budget.
    pub(super) fn drive_seats(&mut self, budget: usize, now: WallMs) -> usize {
        self.seats.has_work = false;
        self.follow_seat_leader(now);
        self.advance_seat_requests(now);
        let remaining = self.with_seat_leader(|leader, state| leader.serve(state, budget, now));
        if self.seats.has_work {
            self.peers.wake_shell();
            return 0;
        }
        remaining.unwrap_or(budget)
    }

    #[inline]
    pub(super) fn has_seat_work(&self) -> bool {
        self.seats.has_work
    }

    fn follow_seat_leader(&mut self, now: WallMs) {
        let leader = self.current_leader();
        if std::mem::replace(&mut self.seats.known_leader, leader) == leader {
            return;
        }
        if let Some(index) = self.replica.presence_index_mut() {
            index.clear_reservations();
        }
        let own = leader.filter(|_| self.is_leader());
        self.seats.leader = own.map(|it| Box::new(SeatLeader::new(self, it.writes_as, now)));
        self.seats.caller.restart();
    }

    fn with_seat_leader<T>(
        &mut self,
        step: impl FnOnce(&mut SeatLeader, &mut Self) -> T,
    ) -> Option<T> {
        let mut leader = self.seats.leader.take()?;
        let result = step(&mut leader, self);
        self.seats.leader = Some(leader);
        Some(result)
    }

    pub(super) fn handle_seat_message(&mut self, from: Origin, message: SeatMessage, now: WallMs) {
        self.follow_seat_leader(now);
        let is_from_leader = self.leader() == Some(from);
        match message {
            SeatMessage::ToLeader {
                conversation,
                observed,
                body,
            } => {
                let missing = self.receive_observed_writes(from, observed);
                self.with_seat_leader(|leader, state| {
                    leader.handle(state, (from, conversation), body, missing, now);
                });
            }
            SeatMessage::ToCaller { conversation, body } if is_from_leader => {
                self.handle_seat_reply(conversation, body, now);
            }
            SeatMessage::ReportRequest if is_from_leader => self.seats.caller.restart(),
            SeatMessage::ToCaller { .. } | SeatMessage::ReportRequest => {}
            SeatMessage::InUse => self.handle_seats_in_use(from),
            SeatMessage::ReturnQuery { number } => self.handle_return_query(from, number),
            SeatMessage::ReturnReply { number, seq } => {
                self.handle_return_reply(from, number, seq, now);
            }
        }
    }

    /// Handles a member that was marked Up. What it has sent while it was Down was ignored.
    pub(super) fn seats_member_up(&mut self, origin: Origin) {
        if (self.seats.leader.as_ref()).is_some_and(|it| !it.has_report_of(origin)) {
            self.send_seat_message(origin, SeatMessage::ReportRequest);
        }
    }

    /// Handles a member that was marked Down.
    pub(super) fn seats_member_down(&mut self, origin: Origin) {
        self.with_seat_leader(|leader, state| leader.drop_caller(state, origin));
    }

    /// Handles a new or closed link, or the removal of its peer.
    pub(super) fn seats_link_changed(&mut self, peer: Origin, now: WallMs) {
        if self.leader() == Some(peer) {
            self.seats.caller.restart();
        }
        if let Some(leader) = &mut self.seats.leader {
            leader.forget_requests_of(peer);
        }
        if !self.peers.contains_key(&peer) && !term_origin::is_term(peer) {
            self.seats_member_down(peer);
            self.seats.returns.forget(peer);
            self.seats.removed.insert(peer, self.lease_time(now));
        }
    }

    /// Sends a message to a node, which may be this one. Returns whether it was queued.
    fn send_seat_message(&mut self, to: Origin, message: SeatMessage) -> bool {
        self.send_atomic(to, Frame::Seats(Box::new(message)))
    }
}
