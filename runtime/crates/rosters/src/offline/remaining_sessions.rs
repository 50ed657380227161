//! The sessions that outlast their player's end mark.
//!
//! A player has one mark. When its session ends, it takes the handler a second to name another. If that one's
//! server is lost meanwhile, it writes no end mark of its own, and the event would be about the earlier session.

use std::collections::BTreeMap;

use bytes::Bytes;
use headcount_cluster::WallMs;
use headcount_presence::api::track::{MarkedPlayer, MarkedRoster};
use headcount_presence::internal::{Departure, Mark, StoredRef};

/// For each listed player with an end mark, another session that is connected or has lost its server.
#[derive(Default)]
pub(super) struct RemainingSessions(BTreeMap<Bytes, StoredRef>);

impl RemainingSessions {
    /// Records a player's state. If they have become absent because that session's server was lost after the
    /// time of their mark, it returns that departure.
    pub(super) fn observe(
        &mut self,
        roster: &MarkedRoster,
        key: &Bytes,
        player: &MarkedPlayer,
    ) -> Option<Departure> {
        let known = self.0.remove(key);
        let Mark::End(marked) = Mark::parse(player.mark.as_ref()?) else {
            return None;
        };
        // A departure has the given time unless its server was lost.
        let lost = (known.filter(|it| *it != marked.reference))
            .map(|it| roster.departure(key, Some(it), WallMs(0)))
            .filter(|it| it.since > marked.since);
        if !player.is_listed {
            return lost;
        }
        let session = roster.other_connected_session(key, marked.reference);
        self.0
            .insert(key.clone(), session.or(lost.map(|it| it.reference))?);
        None
    }
}
