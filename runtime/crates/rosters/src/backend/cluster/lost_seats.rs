//! Lost seats: a guard ends when the leader has given its seat away while this node was Down.

use std::sync::Arc;

use headcount_presence::DisconnectReason;
use tokio::task::yield_now;

use super::ClusterBackend;
use crate::guard::Connection;

impl ClusterBackend {
    /// Makes sure that this node ends its lost seats. Call it before it takes one.
    pub(super) fn follow_lost_seats(self: &Arc<Self>) {
        (self.lost_seats_task).get_or_init(|| self.tasks.spawn(Arc::clone(self).end_lost_seats()));
    }

    /// Ends a new guard whose seat was lost before that existed.
    pub(super) fn check_seat(&self, connection: &Connection) {
        let reference = connection.reference();
        if !self.presence.holds_seat(reference) {
            self.guards.evict(connection, DisconnectReason::SeatLost);
        }
    }

    async fn end_lost_seats(self: Arc<Self>) {
        loop {
            for seat in self.presence.end_lost_seats().await {
                if let Some(connection) = self.guards.get(&seat.topic, &seat.player, seat.reference)
                {
                    self.guards.evict(&connection, DisconnectReason::SeatLost);
                }
            }
            yield_now().await;
        }
    }
}
