//! Reservations: the players to whom the leader has granted a seat whose session it may not list yet.
//!
//! The presence index reports each player who arrives or goes, so a room's players are counted in
//! constant time, and nobody twice. Invariant: `unlisted` is the number of a room's reserved players who
//! have no session in the index.

use std::collections::BTreeMap;

use crate::collections::blob::Blob;

#[derive(Debug, Default)]
pub(super) struct Reservations(BTreeMap<Blob, Room>);

#[derive(Debug, Default)]
struct Room {
    /// Each player's number of open grants.
    players: BTreeMap<Blob, usize>,
    unlisted: usize,
}

impl Reservations {
    pub(super) fn add(&mut self, topic: &Blob, player: &Blob, is_listed: bool) {
        let room = self.0.entry(topic.clone()).or_default();
        let grants = room.players.entry(player.clone()).or_default();
        room.unlisted += usize::from(*grants == 0 && !is_listed);
        *grants += 1;
    }

    pub(super) fn remove(&mut self, topic: &[u8], player: &[u8], is_listed: bool) {
        let Some(room) = self.0.get_mut(topic) else {
            return;
        };
        let Some(grants) = room.players.get_mut(player) else {
            return;
        };
        *grants -= 1;
        if *grants == 0 {
            room.players.remove(player);
            room.unlisted -= usize::from(!is_listed);
        }
        if room.players.is_empty() {
            self.0.remove(topic);
        }
    }

    /// Records that a player has got their first session, or has lost their last.
    #[inline]
    pub(super) fn set_listed(&mut self, topic: &[u8], player: &[u8], is_listed: bool) {
        let room = self.0.get_mut(topic);
        match room.filter(|it| it.players.contains_key(player)) {
            Some(room) if is_listed => room.unlisted -= 1,
            Some(room) => room.unlisted += 1,
            None => {}
        }
    }

    pub(super) fn contains(&self, topic: &[u8], player: &[u8]) -> bool {
        (self.0.get(topic)).is_some_and(|it| it.players.contains_key(player))
    }

    pub(super) fn players(&self, topic: &[u8]) -> impl Iterator<Item = &Blob> + use<'_> {
        (self.0.get(topic).into_iter()).flat_map(|it| it.players.keys())
    }

    pub(super) fn unlisted(&self, topic: &[u8]) -> usize {
        self.0.get(topic).map_or(0, |it| it.unlisted)
    }
}
