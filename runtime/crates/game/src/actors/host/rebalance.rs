//! Rebalancing: a host with more than its share of actors hands some to the least loaded host of
//! its region. It also returns the actors of other regions once those have a host with room.
//!
//! An actor moves only at a moment when it has no call to answer, so rebalancing fails no call. If
//! no such moment comes, the host withdraws its request and picks another actor.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use headcount_cluster::NodeId;
use tokio::time::Instant;

use super::{ActorHost, FINAL_SNAPSHOT_TIMEOUT, MAX_CONCURRENT_CLAIMS};
use crate::actors::instance::cell::{ActorCell, DesiredState};
use crate::actors::placement::host_status::{HostStatus, Hosts};

/// The interval between rounds, which is also how long an actor has to become idle.
pub(super) const REBALANCE_INTERVAL: Duration = Duration::from_secs(1);

/// In one round, a host moves at most one in this many of its actors, or `MIN_BATCH` if that is more.
const BATCH_DIVISOR: usize = 20;
const MIN_BATCH: usize = 10;

/// A move that this host has requested.
pub(super) struct PlannedMove {
    pub(super) target: MoveTarget,
    requested_at: Instant,
}

#[derive(Clone)]
pub(super) enum MoveTarget {
    Host(NodeId),
    /// The actor leaves a stalled host for this one.
    Evacuation(NodeId),
    Sleep,
}

impl PlannedMove {
    pub(super) fn new(target: MoveTarget) -> Self {
        Self {
            target,
            requested_at: Instant::now(),
        }
    }
}

impl ActorHost {
    /// Runs one round. `cursor` is the last actor that was picked.
    pub(super) fn rebalance(&self, cursor: &mut Arc<str>) {
        self.expire_moves();
        if !self.runner.rebalances
            || self.kind.services.store.lacks_majority()
            || self.kind.services.term().is_none()
        {
            return;
        }
        let hosts = Hosts::read(&self.kind);
        let own = self.status();
        if may_move(own, &hosts) && self.return_displaced(&hosts, own) > 0 {
            return;
        }
        let Some((target, count)) = plan(own, &hosts) else {
            return;
        };
        let cells = self.cells.by_id.read();
        let last = Arc::clone(cursor);
        let after = cells.range::<str, _>((Bound::Excluded(&*last), Bound::Unbounded));
        let before = cells.range::<str, _>((Bound::Unbounded, Bound::Included(&*last)));
        let movable = after.chain(before).filter(|(_, cell)| is_movable(cell));
        for (id, cell) in movable.take(count) {
            self.request_move(cell, target);
            cursor.clone_from(id);
        }
    }

    /// Moves actors back to their regions, and returns how many.
    fn return_displaced(&self, hosts: &Hosts, own: HostStatus) -> usize {
        let displaced = self.displaced.borrow();
        let region_of = |node| hosts.topology.region_of(node);
        // Every other host may choose the same target in this round.
        let mut room: BTreeMap<&NodeId, usize> = (hosts.statuses.iter())
            .filter_map(|(node, it)| Some((node, it.filter(|it| is_target(own, it))?.room())))
            .map(|(node, room)| (node, room.div_ceil(hosts.statuses.len())))
            .collect();
        let cells = displaced.iter().filter_map(|id| self.cells.get(id));
        let moves = cells.filter(|cell| is_movable(cell)).filter_map(|cell| {
            let claim = cell.claim();
            let target = hosts.for_actor(&self.kind, &cell.id, &claim, None);
            let target = target.filter(|node| region_of(node) == claim.region())?;
            let room = room.get_mut(target)?;
            *room = room.checked_sub(1)?;
            Some((cell, target))
        });
        let moves: Vec<_> = moves.take(max_moves(own)).collect();
        for (cell, target) in &moves {
            self.request_move(cell, target);
        }
        moves.len()
    }

    fn request_move(&self, cell: &ActorCell, target: &NodeId) {
        let planned = PlannedMove::new(MoveTarget::Host(target.clone()));
        (self.moves.borrow_mut()).insert(Arc::clone(&cell.id), planned);
        cell.request_state(DesiredState::MoveWhenIdle);
    }

    /// Withdraws the requests of the previous round, and aborts actors whose `moving` hook has run
    /// out of time.
    fn expire_moves(&self) {
        let timeout = REBALANCE_INTERVAL + self.options.handover_timeout + FINAL_SNAPSHOT_TIMEOUT;
        self.moves.borrow_mut().retain(|id, planned| {
            let Some(cell) = self.cells.get(id).filter(|cell| !cell.cancel_move()) else {
                return false;
            };
            if planned.requested_at.elapsed() > timeout {
                cell.request_state(DesiredState::Abort);
            }
            true
        });
    }
}

fn may_move(own: HostStatus, hosts: &Hosts) -> bool {
    !own.is_draining && !own.is_stalled && hosts.all_have_status()
}

/// The snapshot of a move has this host's version.
fn is_target(own: HostStatus, other: &HostStatus) -> bool {
    other.accepts_moves() && other.can_restore(own.version)
}

/// A move restarts the reservations of a match, so it would keep a deserted one from ending.
fn is_movable(cell: &ActorCell) -> bool {
    cell.accepts_calls() && !cell.thread.is_blocked() && !cell.is_deserted.load(Ordering::Relaxed)
}

fn max_moves(own: HostStatus) -> usize {
    (own.actors / BATCH_DIVISOR).clamp(MIN_BATCH, MAX_CONCURRENT_CLAIMS)
}

/// Returns the host to which this one should move actors in this round, and how many.
fn plan(own: HostStatus, hosts: &Hosts) -> Option<(&NodeId, usize)> {
    if !may_move(own, hosts) {
        return None;
    }
    let topology = &hosts.topology;
    let others = || {
        (hosts.statuses.iter())
            .filter(|(node, _)| *node != topology.me)
            .filter(|(node, _)| topology.region_of(node) == topology.zone.region())
            .filter_map(|(node, status)| Some((node, (*status)?)))
    };
    // Shares are proportional to capacities if all hosts state one, and otherwise equal.
    let is_weighted = own.capacity.is_some() && others().all(|(_, it)| it.capacity.is_some());
    let weight = |status: HostStatus| status.capacity.filter(|_| is_weighted).unwrap_or(1) as f64;
    let load = |status: HostStatus| status.actors as f64 / weight(status);
    let (target, theirs) = others()
        .filter(|(_, status)| is_target(own, status))
        .min_by(|(_, a), (_, b)| load(*a).total_cmp(&load(*b)))?;
    let share = (own.actors + theirs.actors) as f64 * weight(own) / (weight(own) + weight(theirs));
    let surplus = own.actors.saturating_sub(share.ceil() as usize);
    // Hashing alone makes the counts differ by about their square root.
    let tolerance = own.actors.isqrt().max(own.actors / 10);
    let excess = own
        .actors
        .saturating_sub(own.capacity.unwrap_or(usize::MAX));
    let wanted = excess.max(if surplus > tolerance { surplus } else { 0 });
    // Every other host may choose the same target in this round.
    let count = wanted.min(theirs.room()).div_ceil(others().count());
    (count > 0).then_some((target, count.min(max_moves(own))))
}

#[cfg(test)]
mod tests {
    use super::*;
    use headcount_locks::topology::{Topology, Zone};

    fn host(actors: usize, capacity: Option<usize>) -> HostStatus {
        HostStatus {
            actors,
            capacity,
            ..HostStatus::default()
        }
    }

    #[test]
    fn a_host_moves_a_bounded_part_of_its_surplus_to_a_host_that_accepts_it() {
        let empty = host(0, None);
        let draining = HostStatus {
            is_draining: true,
            ..empty
        };
        let incompatible = HostStatus {
            unreadable: 1,
            ..empty
        };
        let newer = HostStatus {
            version: 1,
            ..host(100, None)
        };
        for (own, other, expected) in [
            (host(110, None), Some(host(90, None)), 0),
            (host(112, None), Some(host(88, None)), 10),
            (host(4, None), Some(empty), 0),
            (host(6, None), Some(empty), 3),
            (host(1000, None), Some(empty), 50),
            (host(100_000, None), Some(empty), 500),
            (host(100, None), Some(host(0, Some(3))), 3),
            (host(100, None), Some(host(3, Some(3))), 0),
            (host(100, Some(400)), Some(host(25, Some(100))), 0),
            (host(50, Some(100)), Some(host(50, Some(400))), 10),
            (host(11, Some(10)), Some(host(50, None)), 1),
            (host(3, Some(0)), Some(host(0, Some(5))), 3),
            (host(100, None), Some(draining), 0),
            (host(100, None), Some(incompatible), 0),
            (newer, Some(empty), 0),
            (host(100, None), None, 0),
        ] {
            let [me, node] = ["me", "other"].map(|name| NodeId::new(name).unwrap());
            let mut hosts = Hosts {
                statuses: vec![(me.clone(), Some(own)), (node, other)],
                topology: Arc::new(Topology {
                    me,
                    zone: Zone("a".to_owned()),
                    peers: BTreeMap::new(),
                }),
            };
            let count = plan(own, &hosts).map_or(0, |(_, count)| count);
            assert_eq!(count, expected, "{own:?} {other:?}");
            hosts
                .statuses
                .push((NodeId::new("released").unwrap(), None));
            assert_eq!(plan(own, &hosts), None);
        }
    }
}
