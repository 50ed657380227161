//! A node's own seats, each with its limit, and the claims with which it checks them.
//!
//! A seat is held from the write of its session until that ends, so also while it is away. The shell
//! ends the seats that are lost, because it owns their guards.

use std::collections::{BTreeMap, BTreeSet};
use std::task::Waker;

use futures::task::AtomicWaker;
use headcount_cluster::WallMs;

use crate::collections::blob::Blob;
use crate::format::seats::{Holdings, RequestKind, SeatRequest};
use crate::protocol::State;
use crate::replica::presences::StoredRef;
use crate::replica::presences::keys::{KEY_PREFIX, parse_field, session_field, topic_key};
use crate::replica::presences::login::LoginTime;
use crate::replica::store::accounting::owner_index::PresenceLocation;

#[derive(Debug, Default)]
pub(super) struct HeldSeats {
    seats: BTreeMap<LoginTime, Seat>,
    /// The same seats, by topic and player.
    by_player: BTreeSet<(Blob, Blob, LoginTime)>,
    /// Those that were taken without a leader.
    unconfirmed: BTreeSet<LoginTime>,
    /// Those that the leader has refused, until their sessions have ended.
    lost: BTreeSet<LoginTime>,
    first_loss: AtomicWaker,
}

#[derive(Debug, Clone)]
pub(crate) struct Seat {
    pub(crate) topic: Blob,
    pub(crate) player: Blob,
    pub(crate) reference: StoredRef,
    pub(super) limit: usize,
}

/// How far a node has claimed its seats.
#[derive(Debug, Clone)]
pub(super) enum ClaimCursor {
    /// Its other sessions in their rooms come first, because those count and cannot be refused.
    Sessions(Option<PresenceLocation>),
    /// The earliest login comes first, so the latest are lost.
    Seats(Option<LoginTime>),
    End,
}

/// A request, and the seat that depends on its answer.
pub(super) type Claim = (SeatRequest, Option<LoginTime>);

impl HeldSeats {
    pub(super) fn insert(&mut self, time: LoginTime, seat: Seat, is_confirmed: bool) {
        (self.by_player).insert((seat.topic.clone(), seat.player.clone(), time));
        self.seats.insert(time, seat);
        if !is_confirmed {
            self.unconfirmed.insert(time);
        }
    }

    pub(super) fn holdings(&self) -> Holdings {
        if self.seats.is_empty() {
            Holdings::None
        } else if self.unconfirmed.is_empty() {
            Holdings::Confirmed
        } else {
            Holdings::Unconfirmed
        }
    }

    pub(super) fn handle_answer(&mut self, time: LoginTime, is_granted: bool) {
        self.unconfirmed.remove(&time);
        if !is_granted && self.seats.contains_key(&time) {
            self.lost.insert(time);
            self.first_loss.wake();
        }
    }

    pub(super) fn has_lost_seats(&self) -> bool {
        !self.lost.is_empty()
    }

    fn has_seat_in(&self, topic: &Blob) -> bool {
        let first = (topic.clone(), Blob::default(), LoginTime::default());
        (self.by_player.range(first..).next()).is_some_and(|(it, ..)| it == topic)
    }

    fn get(&self, reference: StoredRef) -> Option<(LoginTime, &Seat)> {
        let time = reference.login()?.time;
        let seat = self.seats.get(&time)?;
        (seat.reference == reference).then_some((time, seat))
    }
}

impl State {
    /// Whether a session is a seat of this node that has not ended.
    pub(crate) fn holds_seat(&self, reference: StoredRef) -> bool {
        self.seats.held.get(reference).is_some()
    }

    /// Records that a session has ended, if it was a seat.
    pub(crate) fn release_seat(&mut self, reference: StoredRef) {
        let held = &mut self.seats.held;
        if let Some((time, _)) = held.get(reference)
            && let Some(seat) = held.seats.remove(&time)
        {
            held.by_player.remove(&(seat.topic, seat.player, time));
            held.unconfirmed.remove(&time);
            if held.lost.remove(&time) {
                self.wake_atomic();
            }
        }
    }

    /// A slice of the seats that the shell must end and then [release](Self::release_seat).
    pub(crate) fn lost_seats(&self) -> Vec<Seat> {
        let held = &self.seats.held;
        let lost = held.lost.iter().take(self.batch_sizes.slice_entries);
        lost.map(|time| held.seats[time].clone()).collect()
    }

    /// Returns whether there are any. Otherwise the first will wake the one task that calls this.
    pub(crate) fn poll_lost_seats(&self, waker: &Waker) -> bool {
        self.seats.held.first_loss.register(waker);
        self.seats.held.has_lost_seats()
    }

    /// Whether a player has a seat on this node, connected or away.
    pub(super) fn has_local_seat(&self, topic: &Blob, player: &Blob, now: WallMs) -> bool {
        let held = &self.seats.held;
        let bound = |time| (topic.clone(), player.clone(), LoginTime(time));
        let mut own = held.by_player.range(bound(0)..=bound(u64::MAX)).rev();
        own.any(|(.., time)| self.is_seated(*time, now))
    }

    /// A kick or a later login may have removed the session of a seat that is still held.
    fn is_seated(&self, time: LoginTime, now: WallMs) -> bool {
        let seat = &self.seats.held.seats[&time];
        let field = session_field(seat.reference, &seat.player);
        !self.seats.held.lost.contains(&time)
            && (self.visible_entry(&topic_key(&seat.topic), &field, now)).is_some()
    }

    /// Visits the next session or seat, and returns its claim if it needs one.
    pub(super) fn next_claim(&self, cursor: &mut ClaimCursor, now: WallMs) -> Option<Claim> {
        let held = &self.seats.held;
        match cursor {
            ClaimCursor::Sessions(last) => {
                let owned = self.keyspace.ledger.owned();
                let next = owned.presences_after(self.me, last.as_ref()).next();
                let claim = next.as_ref().and_then(|it| self.claim_of_session(it));
                *cursor = next.map_or(ClaimCursor::Seats(None), |it| {
                    ClaimCursor::Sessions(Some(it))
                });
                claim
            }
            ClaimCursor::Seats(last) => {
                let first = last.map_or(LoginTime::default(), |it| LoginTime(it.0 + 1));
                let next = held.seats.range(first..).next();
                *cursor = next.map_or(ClaimCursor::End, |(it, _)| ClaimCursor::Seats(Some(*it)));
                let (time, seat) = next.filter(|(time, _)| self.is_seated(**time, now))?;
                let request = SeatRequest {
                    topic: seat.topic.clone(),
                    player: seat.player.clone(),
                    kind: RequestKind::Claim {
                        limit: seat.limit,
                        is_confirmed: !held.unconfirmed.contains(time),
                    },
                };
                Some((request, Some(*time)))
            }
            ClaimCursor::End => None,
        }
    }

    fn claim_of_session(&self, location: &PresenceLocation) -> Option<Claim> {
        let topic = Blob::from(location.hash_key.strip_prefix(KEY_PREFIX)?);
        let (reference, player) = parse_field(&location.field)?;
        let is_needed = self.seats.held.has_seat_in(&topic) && !self.holds_seat(reference);
        let request = SeatRequest {
            topic,
            player: player.into(),
            kind: RequestKind::Exempt,
        };
        is_needed.then_some((request, None))
    }
}
