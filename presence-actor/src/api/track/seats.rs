//! Seats in a cluster: the wait for the leader's decision, and the end of the seats that are lost.

use std::future::poll_fn;
use std::task::Poll;

use bytes::Bytes;
use futures::channel::oneshot;
use headcount_cluster::platform::executor;

use super::departures::{Location, end_sessions};
use super::tracked::Tracked;
use crate::api::handle::ClusterPresence;
use crate::collections::blob::Blob;
use crate::protocol::seats::{SeatCall, SeatOutcome};
use crate::replica::presences::StoredRef;
use crate::replica::presences::login::{Login, LoginTime};
use crate::types::error::{Error, Result, TryAgain};

/// A seat whose session has ended, because it was given away.
#[derive(Debug)]
pub struct LostSeat {
    /// Its room.
    pub topic: Blob,
    /// The key of its player.
    pub player: Blob,
    /// Its session.
    pub reference: StoredRef,
}

/// The guard of a pending call. Dropping it withdraws the request, or frees the seat.
struct RequestGuard<'a> {
    presence: &'a ClusterPresence,
    topic: &'a [u8],
    player: &'a [u8],
    time: LoginTime,
    /// `None` once the caller has it.
    outcome: Option<oneshot::Receiver<SeatOutcome>>,
}

#[doc(hidden)] // for rosters
#[allow(clippy::missing_errors_doc)]
impl ClusterPresence {
    /// Like [`track_login`](Self::track_login), unless the topic has `limit` other players.
    pub async fn take_seat(
        &self,
        topic: &[u8],
        player: &[u8],
        meta: Bytes,
        limit: usize,
        login: Login,
    ) -> Result<Option<Tracked>> {
        let call = SeatCall {
            topic: topic.into(),
            player: player.into(),
            meta,
            limit,
            login,
        };
        let (outcome, home_wait) =
            self.write(|state, _, _| (state.request_seat(call), state.limits().home_wait));
        let mut request = RequestGuard {
            presence: self,
            topic,
            player,
            time: login.time,
            outcome: None,
        };
        let waiting = request.outcome.insert(outcome?);
        let Ok(outcome) = executor::timeout(home_wait, waiting).await else {
            self.write(|state, _, _| state.count_seat_timeout());
            return Err(Error::TryAgain(TryAgain::SeatNotDecided));
        };
        request.outcome = None;
        let reference = outcome.unwrap_or(Err(Error::Closed))?;
        Ok(reference.map(|it| request.seat(it)))
    }

    /// Whether a session is a seat of this node that has not ended.
    pub fn holds_seat(&self, reference: StoredRef) -> bool {
        self.read(|state, _| state.holds_seat(reference))
    }

    /// Waits until seats are lost, and ends the sessions of some. Only one task may call this.
    pub async fn end_lost_seats(&self) -> Vec<LostSeat> {
        poll_fn(|context| {
            if self.read(|state, _| state.poll_lost_seats(context.waker())) {
                Poll::Ready(())
            } else {
                Poll::Pending
            }
        })
        .await;
        self.shared().write_fair(|state, now| {
            let mut ended = Vec::new();
            for seat in state.lost_seats() {
                let location = Location::new(&seat.topic, &seat.player, seat.reference);
                // It fails only if the node has stopped, or if the key no longer is a topic.
                drop(end_sessions(state, [location], now));
                state.release_seat(seat.reference);
                ended.push(LostSeat {
                    topic: seat.topic,
                    player: seat.player,
                    reference: seat.reference,
                });
            }
            ended
        })
    }
}

impl RequestGuard<'_> {
    fn seat(&self, reference: StoredRef) -> Tracked {
        let location = Location::new(self.topic, self.player, reference);
        Tracked::of_seat(self.presence, reference, location)
    }
}

impl Drop for RequestGuard<'_> {
    fn drop(&mut self) {
        let Some(mut outcome) = self.outcome.take() else {
            return;
        };
        (self.presence).write(|state, _, _| state.cancel_seat_request(self.time));
        if let Ok(Some(Ok(Some(reference)))) = outcome.try_recv() {
            drop(self.seat(reference));
        }
    }
}
