//! Restoring a backup into a running cluster.
//!
//! Each key is written whole, and a key that is already equal is skipped, so an interrupted restore
//! can be repeated.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use headcount_presence::internal::{Blob, Database, Loaded};
use headcount_presence::types::reserved_keys::{RestoreClass as Class, SAVE_REQUEST};

use super::actors::ActorPlan;
use super::{BATCH_KEYS, Backup, stored_keys};
use crate::{Ack, ClusterPresence, Error, Node, Presence as _};

/// How long the other nodes may take to apply a batch, and to save everything.
const ACK_TIMEOUT: Duration = Duration::from_mins(1);

/// What to restore, and what to do with the cluster's present keys.
#[derive(Debug, Default)]
pub struct RestoreOptions {
    /// Only the keys that begin with this, in any database.
    pub prefix: Vec<u8>,
    /// Whether keys that differ are overwritten.
    pub replace: bool,
    /// Whether keys that the backup lacks are deleted.
    pub delete: bool,
}

/// The result of a restore. Internal keys are not counted.
#[derive(Debug, Default)]
#[allow(missing_docs)]
pub struct RestoreReport {
    pub written: usize,
    pub equal: usize,
    pub deleted: usize,
    /// The keys that have kept a different value.
    pub occupied: BTreeSet<Blob>,
    pub written_actors: usize,
    /// The actors that were not restored, because they have ended or others have their ids.
    pub skipped_actors: usize,
    /// Whether skipped actors are expected: the cluster has had them, and still has keys and hosts.
    pub has_continued: bool,
}

impl RestoreReport {
    fn count(&mut self, key: Blob, outcome: Loaded) {
        let class = Class::of(&key);
        if class == Class::User {
            match outcome {
                Loaded::Written => self.written += 1,
                Loaded::Equal => self.equal += 1,
                Loaded::Occupied => _ = self.occupied.insert(key),
            }
        } else if class == Class::Actor {
            match outcome {
                Loaded::Written | Loaded::Equal => self.written_actors += 1,
                Loaded::Occupied => self.skipped_actors += 1,
            }
        }
    }
}

impl RestoreOptions {
    /// Whether a stored key is a user's, and has the prefix.
    pub fn selects(&self, key: &[u8]) -> bool {
        Database::of(key).is_some_and(|it| it.client_key(key).starts_with(&self.prefix))
    }
}

impl Backup {
    /// Writes the backup through a ready node, and waits until it is on all disks. `progress` gets
    /// the keys that are done, and their total.
    pub async fn restore(
        &self,
        node: &Node,
        options: &RestoreOptions,
        progress: impl Fn(usize, usize),
    ) -> Result<RestoreReport, Box<dyn std::error::Error>> {
        let presence = node.presence().acknowledged(Ack::Peers(1), ACK_TIMEOUT);
        let mut report = RestoreReport::default();
        let mut classes: BTreeMap<Class, Vec<Blob>> = BTreeMap::new();
        for key in self.keys() {
            classes.entry(Class::of(&key)).or_default().push(key);
        }
        let present = stored_keys(&node.shared, b"");
        let is_whole = options.prefix.is_empty();
        let is_new_cluster = !self.is_ancestor_of(&node.shared);
        let plan = if is_whole {
            self.plan_actors(&node.shared)
        } else {
            ActorPlan::default()
        };
        let has_actors = is_whole && !plan.has_continued;
        classes.insert(Class::Actor, plan.keys);
        report.skipped_actors = plan.skipped;
        report.has_continued =
            plan.has_continued && present.iter().any(|key| Class::of(key) == Class::User);
        let mut is_recorded = false;
        if options.delete {
            report.deleted = self.delete_others(&presence, present, options).await?;
        }
        for (class, mut keys) in classes {
            keys.retain(|key| match class {
                Class::User => options.selects(key),
                Class::Award => leaderboard_of(key)
                    .is_some_and(|it| options.selects(it) && !report.occupied.contains(it)),
                Class::Auxiliary => is_whole,
                Class::Marks => is_whole && is_new_cluster,
                Class::ActorIndex | Class::Actor => has_actors,
                Class::ActorState => has_actors && !plan.snapshots.contains(key),
                Class::Skipped => false,
            });
            let replace = options.replace && class <= Class::Award;
            let (mut done, total) = (0, keys.len());
            for batch in self.batches(keys) {
                let loading = presence.batch_confirmed(|writer| {
                    batch
                        .iter()
                        .map(|(key, dump)| {
                            let outcome = if matches!(class, Class::Marks | Class::ActorIndex) {
                                writer.load_missing(key, dump)?
                            } else {
                                writer.load(key, dump, replace)?
                            };
                            if matches!(outcome, Loaded::Written)
                                && !std::mem::replace(&mut is_recorded, true)
                            {
                                writer.record_restore()?;
                            }
                            Ok(outcome)
                        })
                        .collect()
                });
                let outcomes: Vec<Loaded> = loading.await?;
                done += batch.len();
                progress(done, total);
                for ((key, _), outcome) in batch.into_iter().zip(outcomes) {
                    report.count(key, outcome);
                }
            }
        }
        // After a conflict, the operator may end the other actor and repeat the restore.
        if has_actors && !plan.snapshots.is_empty() && report.skipped_actors == 0 {
            self.record_ancestry(&presence).await?;
        }
        node.save(node.requests().nodes(SAVE_REQUEST).len(), ACK_TIMEOUT)
            .await?;
        Ok(report)
    }

    /// Deletes the selected keys that the backup lacks. Returns their number.
    async fn delete_others(
        &self,
        presence: &ClusterPresence,
        mut keys: Vec<Blob>,
        options: &RestoreOptions,
    ) -> Result<usize, Error> {
        self.shared.read(|state, _| {
            keys.retain(|key| options.selects(key) && state.dump(key, self.now).is_none());
        });
        let mut deleted = 0;
        for batch in keys.chunks(BATCH_KEYS) {
            let removing = presence.batch_confirmed(|writer| {
                batch.iter().try_fold(0, |count, key| {
                    let is_removed = writer.remove_shared(key)?;
                    if is_removed && deleted + count == 0 {
                        writer.record_restore()?;
                    }
                    Ok(count + usize::from(is_removed))
                })
            });
            deleted += removing.await?;
        }
        Ok(deleted)
    }
}

/// Parses `headcount:KIND:1:LENGTH:LEADERBOARD`, which may have a suffix.
fn leaderboard_of(key: &[u8]) -> Option<&[u8]> {
    let mut parts = key.splitn(5, |byte| *byte == b':').skip(3);
    let length = str::from_utf8(parts.next()?).ok()?.parse().ok()?;
    parts.next()?.get(..length)
}
