//! The seats of [returning nodes](crate::protocol::returning_nodes), which are shown only after the
//! leader has checked them.
//!
//! A node may not know that it was Down. So each peer that marks it Up sends a query, which it answers
//! after a new report to the leader. A node that has never had a seat is not asked.

use std::collections::{BTreeMap, BTreeSet};

use headcount_cluster::{Origin, WallMs};

use crate::format::seats::{Holdings, SeatMessage};
use crate::format::wire::Frame;
use crate::protocol::State;
use crate::protocol::peers::Peer;

#[derive(Debug, Default)]
pub(super) struct Returns {
    has_had_seat: bool,
    /// The peers that have had one.
    users: BTreeSet<Origin>,
    last_number: u64,
    /// The last query to each of them.
    sent: BTreeMap<Origin, Query>,
    /// The number of each peer's unanswered query.
    received: BTreeMap<Origin, u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Query {
    Open { number: u64 },
    Answered { seq: u64 },
}

impl Returns {
    pub(super) fn forget(&mut self, peer: Origin) {
        self.users.remove(&peer);
        self.sent.remove(&peer);
        self.received.remove(&peer);
    }
}

impl State {
    /// The frame that precedes `Hello` if this node has had a seat.
    pub(in crate::protocol) fn seats_in_use(&self) -> Option<Frame> {
        (self.seats.returns.has_had_seat).then(|| Frame::Seats(Box::new(SeatMessage::InUse)))
    }

    pub(super) fn announce_first_seat(&mut self) {
        if !std::mem::replace(&mut self.seats.returns.has_had_seat, true)
            && let Some(frame) = self.seats_in_use()
        {
            self.peers.broadcast(Peer::is_linked, &frame);
        }
    }

    pub(super) fn handle_seats_in_use(&mut self, from: Origin) {
        if self.seats.returns.users.insert(from) && self.is_returning(from) {
            self.query_returning_seats(from);
        }
    }

    /// Asks a returning node to check its seats. Call it again for each new link.
    pub(in crate::protocol) fn query_returning_seats(&mut self, node: Origin) {
        let returns = &mut self.seats.returns;
        if returns.users.contains(&node) {
            returns.last_number += 1;
            let number = returns.last_number;
            returns.sent.insert(node, Query::Open { number });
            self.send_seat_message(node, SeatMessage::ReturnQuery { number });
        }
    }

    /// Whether a returning node's lost seats have ended here. Without a leader, nobody can check them.
    pub(in crate::protocol) fn has_checked_seats_of(&self, node: Origin) -> bool {
        match self.seats.returns.sent.get(&node) {
            Some(Query::Open { .. }) => self.lacks_majority(),
            Some(Query::Answered { seq }) => self.origins.applied(node) >= *seq,
            None => true,
        }
    }

    pub(super) fn handle_return_query(&mut self, from: Origin, number: u64) {
        self.seats.returns.received.insert(from, number);
        if self.seats.held.holdings() == Holdings::None {
            self.answer_return_queries();
        } else if self.seats.caller.is_counted() {
            self.seats.caller.restart();
        }
    }

    pub(super) fn answer_return_queries(&mut self) {
        let seq = self.last_seq();
        for (peer, number) in std::mem::take(&mut self.seats.returns.received) {
            self.send_seat_message(peer, SeatMessage::ReturnReply { number, seq });
        }
    }

    pub(super) fn handle_return_reply(&mut self, from: Origin, number: u64, seq: u64, now: WallMs) {
        let query = self.seats.returns.sent.get_mut(&from);
        if let Some(query) = query.filter(|it| **it == Query::Open { number }) {
            *query = Query::Answered { seq };
            self.show_returned_nodes(now);
        }
    }
}
