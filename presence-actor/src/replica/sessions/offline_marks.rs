//! Offline marks in a cluster: a shared entry for each player whose absence has not been handled yet.
//!
//! A login mark is written just before its session, so a node with the session has the mark, and a
//! crash need write nothing. A removal takes only the values that it has observed, so it spares the
//! mark of a concurrent login.

use bytes::Bytes;
use headcount_cluster::WallMs;

use crate::format::dot::Owner;
use crate::replica::Replica;
use crate::replica::presences::StoredRef;
use crate::replica::presences::keys::{KEY_PREFIX, mark_field, marks_key, session_field};
use crate::replica::presences::mark::{Departure, Mark};
use crate::types::error::Result;

impl Replica {
    /// The value of a player's mark. If a session has ended while the handler marked it as connected,
    /// the end counts, whichever write was later.
    pub(crate) fn read_mark(&self, marks_key: &[u8], player: &[u8], now: WallMs) -> Option<Bytes> {
        let field = mark_field(player);
        let latest = self.hget(marks_key, &field, now).ok()??;
        if self.stored_field(marks_key, &field)?.entries.len() > 1
            && let Mark::Login(session) = Mark::parse(&latest)
        {
            let ends_it = |value: &Bytes| matches!(Mark::parse(value), Mark::End(it) if it.reference == session);
            let mut values = self.stored_values(marks_key, &field).into_iter();
            return values.find(ends_it).or(Some(latest));
        }
        Some(latest)
    }

    /// Writes a mark whatever the limits, because a player has only one, and its event frees memory.
    pub(crate) fn write_mark(
        &mut self,
        topic_key: &[u8],
        player: &[u8],
        mark: &Mark,
        now: WallMs,
    ) -> Result<()> {
        self.check_open()?;
        let key = marks_key(&topic_key[KEY_PREFIX.len()..]);
        let pair: [&[u8]; 2] = [&mark_field(player), &mark.encode()];
        self.write_fields(Owner::SHARED, &key, &pair, now).map(drop)
    }

    /// Writes an end mark, without its metadata if the memory is full.
    pub(crate) fn write_departure(
        &mut self,
        topic_key: &[u8],
        player: &[u8],
        mut departure: Departure,
        now: WallMs,
    ) -> Result<()> {
        departure.meta.take_if(|_| self.check_memory().is_err());
        self.write_mark(topic_key, player, &Mark::End(departure), now)
    }

    /// The connected session that a mark names, if it is a login mark.
    pub(crate) fn marked_session(
        &self,
        topic_key: &[u8],
        player: &[u8],
        mark: &Bytes,
        now: WallMs,
    ) -> Option<StoredRef> {
        let session = StoredRef::parse(mark)?;
        let entry = self.visible_entry(topic_key, &session_field(session, player), now)?;
        (!self.origins.is_away(entry.origin, entry.owner)).then_some(session)
    }

    /// What is still known of a session that has vanished without an end mark, at `seen_at` or earlier.
    pub(crate) fn departure_of_vanished(
        &self,
        topic_key: &[u8],
        player: &[u8],
        session: Option<StoredRef>,
        seen_at: WallMs,
    ) -> Departure {
        let mut departure = Departure::of_vanished(session, seen_at);
        let authors = &self.origins;
        let field = session_field(departure.reference, player);
        let register = self.stored_field(topic_key, &field);
        if let Some((tag, meta, _)) = register.and_then(|it| it.winner(authors, |_| true)) {
            let window = tag.owner.window();
            departure.meta = window.map(|_| meta.to_bytes());
            if let Some(since) = self.lost_at(authors.name(tag.origin)) {
                departure.since = since;
                departure.end = since.plus_ms(window.unwrap_or_default().as_millis() as u64);
            }
        } else if let Some(since) = self.lost_at(departure.reference.origin()) {
            // After a reincarnation, the reference names an origin that was lost before the mark.
            let key = marks_key(&topic_key[KEY_PREFIX.len()..]);
            let mark = self.stored_field(&key, &mark_field(player));
            if mark.is_some_and(|it| it.tags().all(|tag| tag.stamp.wall() <= since)) {
                (departure.since, departure.end) = (since, since);
            }
        }
        departure
    }
}
