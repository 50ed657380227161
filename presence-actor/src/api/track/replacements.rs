//! Replacement orders in a cluster. An exclusive login ends the earlier ones that it lists, wherever they are.
//!
//! Their nodes may be lost, so it removes those sessions itself. An order names each of them, because its guard
//! may live: that guard ends when its node gets the order, and no reader sees what it writes until then.

use bytes::Bytes;

use super::departures::Location;
use crate::api::handle::ClusterPresence;
use crate::format::dot::Owner;
use crate::replica::presences::StoredRef;
use crate::replica::presences::login::ReplacementOrder;
use crate::types::error::Result;
use crate::types::reserved_keys::KICKS_KEY;

#[doc(hidden)] // for rosters
#[allow(clippy::missing_errors_doc)]
impl ClusterPresence {
    /// Stores an order and removes its session, unless that has ended or was dropped.
    pub fn replace_session(&self, topic: &[u8], player: &[u8], reference: StoredRef) -> Result<()> {
        let session = Location::new(topic, player, reference);
        self.write(|state, _, now| {
            state.check_open()?;
            let entry = state.visible_entry(&session.hash_key, &session.field, now);
            if entry.is_some_and(|it| !it.owner.is_shared()) {
                let order = ReplacementOrder {
                    time: now,
                    topic: Bytes::copy_from_slice(topic),
                    player: Bytes::copy_from_slice(player),
                };
                let pair: [&[u8]; 2] = [&reference.digits(), &order.encode()];
                (state.replica).write_fields(Owner::SHARED, KICKS_KEY, &pair, now)?;
                session.remove(state, now);
            }
            Ok(())
        })
    }

    /// Whether an order names this session.
    pub fn is_replaced(&self, reference: StoredRef) -> bool {
        self.read(|state, _| state.is_replaced(&reference.digits()))
    }

    /// Removes what the node of a replaced session has written before it had the order.
    pub fn remove_replaced_session(&self, reference: StoredRef, order: &ReplacementOrder) {
        let session = Location::new(&order.topic, &order.player, reference);
        self.write(|state, _, now| {
            let meta = state.hget(&session.hash_key, &session.field, now);
            if meta.is_ok_and(|it| it.is_some()) {
                // No node may see the removal before the login that has replaced the session.
                state.replica.fence_on_applied();
                session.remove(state, now);
            }
        });
    }
}
