//! The rules of admission. The cost of a decision depends neither on the size of its room nor on its
//! player's other sessions. Only a claim in a room that is above its limit reads that room.

use std::collections::{BTreeMap, BTreeSet};

use headcount_cluster::{Origin, WallMs};

use super::census::Census;
use crate::collections::blob::Blob;
use crate::collections::work;
use crate::format::seats::{RequestKind, SeatRequest};
use crate::protocol::State;
use crate::replica::presences::StoredRef;
use crate::replica::presences::index::PresenceIndex;
use crate::replica::presences::keys::{session_field, topic_key};

/// How many of a player's sessions are searched for one that proves their seat. Without one, they are
/// admitted like a new player.
const MAX_SEARCHED_SESSIONS: usize = 16;

/// Decides requests within one lock acquisition, during which only its own grants change the rooms.
pub(super) struct Decisions<'a> {
    census: &'a mut Census,
    /// The nodes that are claiming their seats.
    claimants: &'a BTreeSet<Origin>,
    /// The players of the rooms that were read, without those who have only a claimant's session.
    rooms: BTreeMap<Blob, BTreeSet<Blob>>,
    now: WallMs,
}

impl<'a> Decisions<'a> {
    pub(super) fn new(
        census: &'a mut Census,
        claimants: &'a BTreeSet<Origin>,
        now: WallMs,
    ) -> Self {
        Self {
            census,
            claimants,
            rooms: BTreeMap::new(),
            now,
        }
    }

    /// Returns whether a request is granted, and then reserves its seat.
    pub(super) fn decide(
        &mut self,
        state: &mut State,
        from: Origin,
        request: &SeatRequest,
    ) -> bool {
        let SeatRequest { topic, player, .. } = request;
        let index = state.presence_index();
        let is_granted = index.is_some_and(|index| self.admits(state, index, from, request));
        if let Some(index) = state.replica.presence_index_mut().filter(|_| is_granted) {
            index.reserve(topic, player);
            if let Some(players) = self.rooms.get_mut(topic) {
                players.insert(player.clone());
            }
        }
        is_granted
    }

    fn admits(
        &mut self,
        state: &State,
        index: &PresenceIndex,
        from: Origin,
        request: &SeatRequest,
    ) -> bool {
        let SeatRequest { topic, player, .. } = request;
        let (limit, is_claim) = match request.kind {
            RequestKind::Exempt => return true,
            RequestKind::Claim { is_confirmed, .. }
                if is_confirmed && self.census.is_safe_in(from, topic) =>
            {
                return true;
            }
            RequestKind::Claim { limit, .. } => (limit, true),
            RequestKind::New { limit } => (limit, false),
        };
        if self.has_seat(state, index, topic, player) {
            return true;
        }
        let has_room = index.other_players(topic, player) < limit
            || is_claim && self.other_players_for_claim(state, index, topic, player) < limit;
        if has_room {
            self.census.record_admission(topic);
        }
        has_room
    }

    /// A session of a node that has lapsed proves nothing, because it may be about to end.
    fn has_seat(&self, state: &State, index: &PresenceIndex, topic: &Blob, player: &Blob) -> bool {
        let is_proof = |author: Origin| {
            !self.claimants.contains(&author)
                && (self.census.is_counted(author)
                    || self.census.is_safe_in(author, topic)
                    || !state.peers.contains_key(&author))
        };
        let sessions = index.sessions_from(topic, player);
        let sessions = work::counted(sessions.take_while(|(key, _)| key == player));
        index.is_reserved(topic, player)
            || (sessions.take(MAX_SEARCHED_SESSIONS))
                .filter_map(|(_, reference)| self.author_of(state, topic, player, *reference))
                .any(is_proof)
    }

    /// Claimants' sessions may be listed. They count only once their claims are granted, or they would
    /// displace each other.
    fn other_players_for_claim(
        &mut self,
        state: &State,
        index: &PresenceIndex,
        topic: &Blob,
        player: &Blob,
    ) -> usize {
        if !self.rooms.contains_key(topic) {
            let listed = index.sessions_from(topic, b"").filter(|(key, reference)| {
                let author = self.author_of(state, topic, key, *reference);
                author.is_some_and(|it| !self.claimants.contains(&it))
            });
            let listed = listed.map(|(key, _)| key);
            let players = listed.chain(index.reserved_players(topic)).cloned();
            self.rooms.insert(topic.clone(), players.collect());
        }
        let players = &self.rooms[topic];
        players.len() - usize::from(players.contains(player))
    }

    /// The origin that has last written a session, which differs from the first after a reincarnation.
    fn author_of(
        &self,
        state: &State,
        topic: &[u8],
        player: &[u8],
        reference: StoredRef,
    ) -> Option<Origin> {
        if self.census.is_counted(reference.origin()) {
            return Some(reference.origin());
        }
        let field = session_field(reference, player);
        let entry = state.visible_entry(&topic_key(topic), &field, self.now)?;
        Some(state.origins.name(entry.origin))
    }
}
