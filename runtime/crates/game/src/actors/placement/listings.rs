//! Listings: the indexes of a kind's matches by pool and by seated player.

use bytes::Bytes;
use headcount_presence::types::reserved_keys::{
    BACKFILL_PREFIX, OPEN_PREFIX, POOL_PREFIX, SEATS_PREFIX,
};

use super::kind::ActorKind;
use super::placement_record::PlacementClaim;
use crate::actors::seats::seat_assignment::Seating;
use crate::matchmaking::callers::status;

impl ActorKind {
    /// Lists a match with its number of free seats, or unlists it if `seating` is `None`. Open
    /// matches and those that want backfill have lists of their own, so that the matchmaker does
    /// not read the full ones.
    pub(crate) fn update_listing(&self, pool: &str, id: &str, seating: Option<&Seating>) {
        let store = &self.services.store;
        let free = seating.map(Seating::free_seats);
        let backfill = seating.map(Seating::backfill_seats);
        for (list, free) in [
            (POOL_PREFIX, free),
            (OPEN_PREFIX, free.filter(|free| *free > 0)),
            (BACKFILL_PREFIX, backfill.filter(|free| *free > 0)),
        ] {
            let key = self.key(list, pool);
            // Errors are ignored here: a node that is full logs that itself.
            match free {
                Some(free) => drop(store.hset(key, id, free)),
                None => drop(store.hdel(key, id)),
            }
        }
    }

    /// Adds a match to its pool's lists and its players' indexes, or removes it from them.
    pub(in crate::actors) fn set_listed(&self, id: &str, seating: &Seating, is_listed: bool) {
        if let Some(pool) = &seating.pool {
            self.update_listing(pool, id, is_listed.then_some(seating));
        }
        for player in seating.players() {
            self.index_seat(id, &player, is_listed);
        }
    }

    /// Adds a match to the index of a player's seats, or removes it.
    pub(crate) fn index_seat(&self, id: &str, player: &str, has_seat: bool) {
        let store = &self.services.store;
        let key = self.key(SEATS_PREFIX, player);
        // Errors are ignored here: a node that is full logs that itself.
        if has_seat {
            drop(store.sadd(key, id));
        } else {
            drop(store.srem(key, id));
            status::leave_match(self, player, id);
        }
    }

    /// The ids of the actors in which a player has a seat, sorted. The index may be stale after a
    /// crash, so each entry is checked against the actor's snapshot.
    pub(in crate::actors) fn seats_of(&self, player: &str) -> Vec<String> {
        let indexed = self.services.store.smembers(self.key(SEATS_PREFIX, player));
        let mut ids: Vec<String> = (indexed.unwrap_or_default().iter())
            .map(|id| String::from_utf8_lossy(id).into_owned())
            .filter(|id| self.has_seat(id, player))
            .collect();
        ids.sort();
        ids
    }

    pub(crate) fn has_seat(&self, id: &str, player: &str) -> bool {
        let claim = self.claim(id).ok().flatten();
        let seating = claim.and_then(|claim| self.stored_seating(&claim));
        seating.is_some_and(|seating| seating.contains(player))
    }

    pub(crate) fn stored_seating(&self, claim: &PlacementClaim) -> Option<Seating> {
        Some(Seating::parse(&self.nearest_snapshot(claim)?).ok()?.0)
    }

    /// The matches listed below `POOL_PREFIX`, `OPEN_PREFIX` or `BACKFILL_PREFIX`, with their free seats.
    pub(crate) fn listed_matches(&self, list: &str, pool: &str) -> Vec<(usize, String)> {
        let fields = self
            .services
            .store
            .hgetall(self.key(list, pool))
            .unwrap_or_default();
        let parse = |(id, free): (Bytes, Bytes)| {
            Some((
                str::from_utf8(&free).ok()?.parse().ok()?,
                String::from_utf8(id.into()).ok()?,
            ))
        };
        fields.into_iter().filter_map(parse).collect()
    }
}
