//! The actors of a backup: collecting their snapshots, and choosing those that a restore resumes.
//!
//! A restored claim has no lease, so a host takes the actor over as after a crash. An actor that the
//! cluster has is never replaced. Nor does an actor return to a cluster that has had it and is still
//! in use: it has ended there, and a match must not be played twice.

use std::collections::BTreeSet;

use headcount_cluster::Origin;
use headcount_game::actors::backups::archive::{FetchedCopies, StoredActor, WantedCopy};
use headcount_presence::api::handle::Shared;
use headcount_presence::internal::Blob;
use headcount_presence::types::reserved_keys::{
    ANY_LEASE_PREFIX, CLAIM_PREFIX, RESTORED_ORIGINS_KEY,
};

use super::{Backup, stored_keys};
use crate::{ClusterPresence, Error, Node, Presence as _};

/// Later passes repeat failed requests, and find the actors that have moved or saved meanwhile.
const MAX_FETCH_PASSES: usize = 3;

const MAX_RECORDED_ORIGINS: usize = 16;

/// What a restore does with a backup's actors.
#[derive(Default)]
pub(super) struct ActorPlan {
    /// Whether the cluster has had these actors, and has hosts or locks now.
    pub(super) has_continued: bool,
    /// The keys to write. A claim follows its snapshots at once, before a host sweeps them.
    pub(super) keys: Vec<Blob>,
    /// The snapshots of all actors with a claim, restored or not.
    pub(super) snapshots: BTreeSet<Blob>,
    /// The actors that the cluster neither has nor gets.
    pub(super) skipped: usize,
}

impl Backup {
    /// The number of running and sleeping actors, including durable rooms.
    pub fn actor_count(&self) -> usize {
        stored_actors(&self.shared).len()
    }

    /// The number of actors whose latest snapshot is only on their backup nodes.
    pub fn incomplete_actors(&self) -> usize {
        wanted_copies(&self.shared).len()
    }

    pub(super) fn add_copies(&self, copies: &FetchedCopies) {
        for wanted in wanted_copies(&self.shared) {
            self.shared.batch(|writer| {
                writer.now = self.now;
                copies.resolve(&wanted, writer);
            });
        }
    }

    pub(super) fn plan_actors(&self, cluster: &Shared) -> ActorPlan {
        let has_leases = !stored_keys(cluster, ANY_LEASE_PREFIX).is_empty();
        let mut plan = ActorPlan {
            has_continued: has_leases && self.is_ancestor_of(cluster),
            ..ActorPlan::default()
        };
        for actor in stored_actors(&self.shared) {
            let snapshots = Blob::from(actor.snapshots.as_bytes());
            plan.snapshots.insert(snapshots.clone());
            match cluster.read(|state, now| StoredActor::read(state, &actor.claim, now)) {
                None if !plan.has_continued => plan.keys.extend([snapshots, actor.claim]),
                Some(present) if present == actor => {}
                Some(_) | None => plan.skipped += 1,
            }
        }
        plan
    }

    /// Records that the cluster has had this backup's actors.
    pub(super) async fn record_ancestry(&self, presence: &ClusterPresence) -> Result<(), Error> {
        for origin in self.origins().into_iter().take(MAX_RECORDED_ORIGINS) {
            (presence.sadd(RESTORED_ORIGINS_KEY, origin.to_string())).await?;
        }
        Ok(())
    }

    /// Whether the backup was taken from this cluster, or restored into it.
    pub(super) fn is_ancestor_of(&self, cluster: &Shared) -> bool {
        let origins = self.origins();
        cluster.read(|state, now| {
            origins.into_iter().any(|origin| {
                let name = origin.to_string();
                state.has_applied(&[(origin, 1)])
                    || state.sismember(RESTORED_ORIGINS_KEY.as_bytes(), name.as_bytes(), now)
                        == Ok(true)
            })
        })
    }

    fn origins(&self) -> Vec<Origin> {
        self.shared.read(|state, _| state.writing_nodes())
    }
}

pub(super) async fn fetch_copies(node: &Node) -> FetchedCopies {
    let mut copies = FetchedCopies::default();
    for _ in 0..MAX_FETCH_PASSES {
        let wanted = wanted_copies(&node.shared);
        if !copies.fetch(node.requests(), wanted).await {
            break;
        }
    }
    copies
}

fn wanted_copies(shared: &Shared) -> Vec<WantedCopy> {
    let wanted = |actor: &StoredActor| shared.read(|state, now| actor.wanted_copies(state, now));
    stored_actors(shared).iter().flat_map(wanted).collect()
}

fn stored_actors(shared: &Shared) -> Vec<StoredActor> {
    let claims = stored_keys(shared, CLAIM_PREFIX.as_bytes());
    let read = |key: &Blob| shared.read(|state, now| StoredActor::read(state, key, now));
    claims.iter().filter_map(read).collect()
}
