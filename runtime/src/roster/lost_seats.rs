//! Lost seats: a guard ends when the leader has given its seat away while this node was Down.

use std::sync::Arc;

use headcount_presence::DisconnectReason;
use tokio::task::yield_now;

use super::logins::Connection;
use super::services::RosterServices;

impl RosterServices {
    /// Makes sure that this node ends its lost seats. Call it before it takes one.
    pub(super) fn follow_lost_seats(self: &Arc<Self>) {
        (self.lost_seats_task).get_or_init(|| self.spawn(Arc::clone(self).end_lost_seats()));
    }

    /// Ends a new guard whose seat was lost before that existed.
    pub(super) fn check_seat(&self, connection: &Connection) {
        let reference = connection.tracked.reference();
        if (self.presence.cluster()).is_some_and(|it| !it.holds_seat(reference)) {
            self.logins.evict(connection, DisconnectReason::SeatLost);
        }
    }

    async fn end_lost_seats(self: Arc<Self>) {
        while let Some(replica) = self.presence.cluster() {
            for seat in replica.end_lost_seats().await {
                if let Some(connection) = self.logins.get(&seat.topic, &seat.player, seat.reference)
                {
                    self.logins.evict(&connection, DisconnectReason::SeatLost);
                }
            }
            yield_now().await;
        }
    }
}
