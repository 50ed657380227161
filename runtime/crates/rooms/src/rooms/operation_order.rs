//! The order of room operations: a late join, leave or disconnect does not undo a newer one.
//!
//! Operations from different nodes have no common order, and one that was held through an outage can
//! arrive long after a later one. So each carries a *stamp*, the cluster time at which it was sent.
//! "Last stamp wins" would reorder the operations of a healthy cluster, because clocks agree only
//! roughly. Invariant: an operation is skipped only for what happened over [`TOLERANCE`] after its
//! stamp. Otherwise the order of arrival decides.

use std::collections::BTreeMap;
use std::time::Duration;

use headcount_cluster::WallMs;

/// Ten times the difference between two clocks that is left uncorrected.
const TOLERANCE: Duration = Duration::from_millis(500);

/// How long an operation is remembered at least. Messages are held for 40 seconds, and resending
/// them takes time too.
pub(crate) const RETENTION: Duration = Duration::from_mins(1);

/// What an operation does to a socket's membership of a room.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[doc(hidden)] // for the npm package
pub enum Move {
    /// Adds the selected sockets.
    Join,
    /// Removes the selected sockets.
    Leave,
    /// Removes all members of the room, so it also supersedes the joins of sockets that it does not
    /// select.
    Clear,
}

impl Move {
    /// The move of a leave from `room` that selects the rooms `to`.
    pub(crate) fn leave(room: &str, to: &[impl AsRef<str>], has_exceptions: bool) -> Self {
        if !has_exceptions && to.iter().any(|it| it.as_ref() == room) {
            Self::Clear
        } else {
            Self::Leave
        }
    }
}

/// Whether something that happened at `time` supersedes an operation. A time in the future does not:
/// it was read from a wrong clock, and would supersede even the operations that are sent now.
pub(crate) fn supersedes(time: Option<WallMs>, stamp: WallMs, now: WallMs) -> bool {
    let is_after = |time: WallMs, other| Duration::from_millis(time.since_ms(other)) > TOLERANCE;
    time.is_some_and(|time| is_after(time, stamp) && !is_after(time, now))
}

/// The stamps of a namespace's recent joins and leaves, including those that changed nothing.
#[derive(Debug)]
pub(crate) struct RecentMoves<Id> {
    current: BTreeMap<Box<str>, RoomMoves<Id>>,
    /// The generation before, which is dropped as a whole.
    previous: BTreeMap<Box<str>, RoomMoves<Id>>,
    current_since: WallMs,
}

#[derive(Debug)]
struct RoomMoves<Id> {
    cleared: Option<WallMs>,
    sockets: BTreeMap<Id, SocketMoves>,
}

#[derive(Debug, Clone, Copy, Default)]
struct SocketMoves {
    joined: Option<WallMs>,
    left: Option<WallMs>,
}

impl<Id> Default for RecentMoves<Id> {
    fn default() -> Self {
        Self {
            current: BTreeMap::new(),
            previous: BTreeMap::new(),
            current_since: WallMs::default(),
        }
    }
}

impl<Id: Clone + Ord> RecentMoves<Id> {
    /// Records a move of these sockets, and returns those for which it is not superseded.
    pub(crate) fn admit(
        &mut self,
        kind: Move,
        room: &str,
        sockets: &[Id],
        stamp: WallMs,
        now: WallMs,
    ) -> Vec<Id> {
        self.expire(now);
        if sockets.is_empty() && kind != Move::Clear {
            return Vec::new();
        }
        let previous = self.previous.get(room);
        let current = self.current.entry(room.into()).or_insert(RoomMoves {
            cleared: None,
            sockets: BTreeMap::new(),
        });
        if kind == Move::Clear {
            current.cleared = current.cleared.max(Some(stamp));
        }
        let mut admitted = Vec::new();
        for socket in sockets {
            current.record(kind, socket, stamp);
            let earlier = previous.and_then(|it| it.last_opposite(kind, socket));
            if !supersedes(current.last_opposite(kind, socket).max(earlier), stamp, now) {
                admitted.push(socket.clone());
            }
        }
        admitted
    }

    fn expire(&mut self, now: WallMs) {
        // The clock may also have been set back.
        let age = Duration::from_millis(now.0.abs_diff(self.current_since.0));
        if age >= RETENTION {
            self.previous = std::mem::take(&mut self.current);
            self.current_since = now;
        }
    }
}

impl<Id: Clone + Ord> RoomMoves<Id> {
    fn record(&mut self, kind: Move, socket: &Id, stamp: WallMs) {
        let moves = self.sockets.entry(socket.clone()).or_default();
        let last = match kind {
            Move::Join => &mut moves.joined,
            Move::Leave | Move::Clear => &mut moves.left,
        };
        *last = Some(stamp).max(*last);
    }

    fn last_opposite(&self, kind: Move, socket: &Id) -> Option<WallMs> {
        let moves = self.sockets.get(socket).copied().unwrap_or_default();
        match kind {
            Move::Join => moves.left.max(self.cleared),
            Move::Leave | Move::Clear => moves.joined,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Move::{Clear, Join, Leave};
    use super::*;

    /// Whether a move of the socket `a` in the room `red` applies.
    fn applies(moves: &mut RecentMoves<char>, kind: Move, stamp: u64, now: u64) -> bool {
        let admitted = moves.admit(kind, "red", &['a'], WallMs(stamp), WallMs(now));
        !admitted.is_empty()
    }

    #[test]
    fn only_an_opposite_move_beyond_the_tolerance_supersedes() {
        for first in [Join, Leave, Clear] {
            for second in [Join, Leave, Clear] {
                for (stamp, is_late) in [(3000, false), (1500, false), (1499, true)] {
                    let mut moves = RecentMoves::default();
                    assert!(applies(&mut moves, first, 2000, 2000));
                    let is_opposite = (first == Join) != (second == Join);
                    assert_eq!(
                        applies(&mut moves, second, stamp, 3000),
                        !(is_late && is_opposite),
                        "{first:?}, then {second:?} at {stamp}"
                    );
                }
            }
        }
    }

    #[test]
    fn a_move_concerns_only_its_room_and_its_sockets_unless_it_clears_the_room() {
        for (kind, room, is_superseded) in [
            (Leave, "red", false),
            (Clear, "blue", false),
            (Clear, "red", true),
        ] {
            let mut moves = RecentMoves::default();
            moves.admit(kind, room, &['b'], WallMs(2000), WallMs(2000));
            assert_eq!(applies(&mut moves, Join, 1000, 3000), !is_superseded);
        }
    }

    #[test]
    fn a_move_from_before_the_clock_was_set_back_supersedes_nothing() {
        let mut moves = RecentMoves::default();
        applies(&mut moves, Leave, 30_000, 30_000);
        assert!(applies(&mut moves, Join, 1000, 1000));
    }

    #[test]
    fn a_move_is_remembered_for_the_retention_time_and_then_dropped() {
        let retention = RETENTION.as_millis() as u64;
        let mut moves = RecentMoves::default();
        applies(&mut moves, Leave, retention - 1, retention - 1);
        for now in [retention, 2 * retention - 1] {
            assert!(!applies(&mut moves, Join, 0, now));
        }
        for now in [2 * retention, 3 * retention] {
            moves.admit(Join, "blue", &[], WallMs(now), WallMs(now));
        }
        assert!(moves.current.is_empty() && moves.previous.is_empty());
    }
}
