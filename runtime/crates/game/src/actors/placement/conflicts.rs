//! Split-brain resolution: the vote between the claims that the sides of a partition wrote for one
//! actor.
//!
//! That takes a side that has proceeded without a majority, or has founded another cluster. At the
//! heal, every node reports the claim that it had before the others arrived, and the history of its
//! side. Until the result is applied, each node keeps using that claim, and no claim can be changed.
//!
//! The first of these that differs decides:
//!
//! 1. If both sides have created the actor, one that is unchanged since then loses.
//! 2. A side that was serving wins against one that has just been restarted, or had no leader.
//! 3. The side that has gone longer without proceeding wins. That is the one that has kept its majority.
//! 4. The side with more nodes wins. A node that starts empty during the heal belongs to no side.
//! 5. The side that has run for longer wins. A process forgets at a restart that it has proceeded.
//!
//! If both sides have created the actor, 2 and 3 count only together, because a side that has
//! proceeded may have started empty.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use headcount_cluster::NodeId;
use headcount_presence::Error;
use headcount_presence::types::reserved_keys::{CLAIM_PREFIX, VOTE_REQUEST};
use headcount_rpc::{IncomingRequest, Requests};
use serde::{Deserialize, Serialize};

use super::kind::ActorKind;
use super::placement_record::PlacementClaim;
use crate::actors::json;
use crate::actors::snapshots::snapshot::has_history;
use crate::services::NodeServices;
use crate::services::side::SideMembership;

const VOTE_TIMEOUT: Duration = Duration::from_secs(1);

/// The concurrent claims of one actor.
pub(crate) struct Conflict {
    key: String,
    /// In the order in which they reached this node.
    pub(in crate::actors) claims: Vec<PlacementClaim>,
    /// The value that the leader compares.
    pub(crate) expected: Bytes,
}

#[derive(Serialize, Deserialize)]
struct Vote {
    claim: Option<String>,
    /// How many running nodes the voter knows. The caller may have met only a part of its side.
    nodes: usize,
    membership: Option<SideMembership>,
    /// When the voter last proceeded without a majority, in Unix milliseconds.
    proceeded_at: Option<u64>,
    /// When the voter started, in Unix milliseconds.
    started_at: u64,
}

/// The result of a vote.
pub(crate) struct Tally<'a> {
    pub(in crate::actors) winner: &'a PlacementClaim,
    /// Why it has won, for the log.
    pub(in crate::actors) reason: String,
    /// Whether all nodes have voted, and none for a claim that this node lacks.
    pub(crate) is_complete: bool,
}

impl Conflict {
    pub(crate) fn read(kind: &ActorKind, id: &str) -> Option<Self> {
        let key = kind.key(CLAIM_PREFIX, id);
        kind.services.store.read(|view| {
            let values = view.conflicting_values(key.as_bytes(), None);
            let claims: Vec<_> = values
                .iter()
                .filter_map(|it| PlacementClaim::parse(it))
                .collect();
            claims.first()?;
            let expected = view.expected_value(key.as_bytes()).ok()??;
            Some(Self {
                key,
                claims,
                expected,
            })
        })
    }

    pub(in crate::actors) async fn vote(&self, kind: &ActorKind) -> Option<Tally<'_>> {
        let services = &kind.services;
        let nodes = services.store.running_nodes();
        let requests = Requests::new(&services.dispatcher).timeout(VOTE_TIMEOUT);
        let key = Bytes::from(self.key.clone());
        let replies = nodes
            .iter()
            .map(|node| requests.ask_bytes(node, VOTE_REQUEST, key.clone()));
        let votes: BTreeMap<&NodeId, Vote> = nodes
            .iter()
            .zip(join_all(replies).await)
            .filter_map(|(node, reply)| Some((node, serde_json::from_slice(&reply.ok()?).ok()?)))
            .collect();
        let choices: Vec<_> = votes
            .values()
            .filter_map(|vote| {
                Some((
                    PlacementClaim::parse(vote.claim.as_ref()?.as_bytes())?,
                    vote,
                ))
            })
            .collect();
        // The heal gives hosts new terms, which not every voter has seen yet.
        let votes_for = |claim: &PlacementClaim| -> Vec<&Vote> {
            let matching = choices.iter().filter(|(it, _)| it.is_same_instance(claim));
            matching.map(|(_, vote)| *vote).collect()
        };
        let is_known =
            |vote: &PlacementClaim| self.claims.iter().any(|it| it.is_same_instance(vote));
        let is_created_twice =
            (self.claims.iter()).any(|it| it.creation_id != self.claims[0].creation_id);
        let latest = votes.values().filter_map(|vote| vote.proceeded_at).max();
        let winner = self.claims.iter().max_by_key(|it| {
            // A host that has not answered would have voted for its own claim.
            let lacks_a_vote = !votes.contains_key(&it.node);
            let side = votes_for(it);
            let proceeded_at = side_proceeded_at(&side, votes.get(&it.node));
            let oldest = side.iter().map(|vote| Reverse(vote.started_at)).max();
            let members = || side.iter().filter_map(|vote| vote.membership);
            let has_kept_majority =
                members().max() == Some(SideMembership::Serving) && proceeded_at < latest;
            (
                !self.would_erase_history(kind, it),
                (has_kept_majority || !is_created_twice)
                    .then(|| (members().max(), Reverse(proceeded_at))),
                members().count(),
                is_created_twice.then_some(oldest),
                !it.is_doubtful,
                lacks_a_vote,
                side.len(),
                oldest,
                it.epoch,
                it.to_string(),
            )
        })?;
        let expected = votes.values().map(|vote| vote.nodes).max()?;
        let side = votes_for(winner);
        let host = &winner.node;
        let reason = if side_proceeded_at(&side, votes.get(host)) < latest {
            format!("its side has proceeded without the side of {host}")
        } else {
            format!(
                "{} of {} nodes had the state from {host}",
                side.len(),
                votes.len()
            )
        };
        Some(Tally {
            winner,
            reason,
            is_complete: votes.len() >= expected && choices.iter().all(|(it, _)| is_known(it)),
        })
    }

    /// Whether a claim is that of a blank actor, and another actor with its id has a history.
    fn would_erase_history(&self, kind: &ActorKind, claim: &PlacementClaim) -> bool {
        let has_history = |it| {
            self.snapshot_of(kind, it)
                .is_some_and(|it| has_history(&it))
        };
        let mut namesakes = (self.claims.iter()).filter(|it| it.creation_id != claim.creation_id);
        namesakes.any(has_history) && !has_history(claim)
    }

    /// The snapshot or pointer that belongs to one of the claims.
    pub(in crate::actors) fn snapshot_of(
        &self,
        kind: &ActorKind,
        claim: &PlacementClaim,
    ) -> Option<Bytes> {
        let epoch = self.snapshot_epoch(kind, claim);
        let sharers = self.claims.iter().filter(|it| {
            it.creation_id == claim.creation_id && self.snapshot_epoch(kind, it) == epoch
        });
        let position = sharers.clone().take_while(|it| *it != claim).count();
        let concurrent = kind.concurrent_snapshots(claim, epoch);
        // A snapshot can be moved while its side's later ones are still on their way. If every side has
        // one in place again, the moved one is therefore outdated.
        let is_in_place = concurrent.len() == sharers.count();
        // Only a running instance writes snapshots, so it is the other that has moved one.
        let is_running = claim.has_host() && epoch == claim.epoch;
        kind.moved_snapshot(claim, epoch)
            .filter(|_| !is_running && !is_in_place)
            .or_else(|| concurrent.get(position).cloned())
            .or_else(|| {
                kind.nearest_snapshot(&PlacementClaim {
                    epoch,
                    ..claim.clone()
                })
            })
    }

    /// A new host makes its claim before it stores a snapshot. Until then the claim has its
    /// predecessor's, and the other side's epoch may lie between the two.
    fn snapshot_epoch(&self, kind: &ActorKind, claim: &PlacementClaim) -> u64 {
        let is_only_of_another_side = |epoch: u64| {
            self.claims
                .iter()
                .any(|it| it.epoch == epoch && it.creation_id == claim.creation_id)
                && kind.moved_snapshot(claim, epoch).is_none()
                && kind.concurrent_snapshots(claim, epoch).is_empty()
        };
        kind.snapshots(claim)
            .map(|(epoch, _)| epoch)
            .filter(|it| *it == claim.epoch || *it < claim.epoch && !is_only_of_another_side(*it))
            .max()
            .unwrap_or(claim.epoch)
    }
}

/// When the side of a claim last proceeded, given the votes for it and that of its host.
///
/// A claim that is made during the heal can reach a node of its own side after the other claim, for
/// which that node then votes. So a host that was running at the time speaks for its side.
fn side_proceeded_at(side: &[&Vote], host: Option<&Vote>) -> Option<u64> {
    let host = host.filter(|host| side.iter().any(|it| std::ptr::eq(*it, *host)));
    let confirmed = |at: u64| match host {
        Some(host) if host.started_at < at => host.proceeded_at,
        Some(_) | None => Some(at),
    };
    let times = side.iter().filter_map(|vote| vote.proceeded_at);
    times.filter_map(confirmed).max()
}

/// Makes this node vote, whether or not it hosts actors.
pub fn start(services: &Arc<NodeServices>) {
    let node = &services.threads.node;
    let services = Arc::clone(services);
    node.spawn(async move || {
        let _serving = services.serve(VOTE_REQUEST, handle_vote).await;
        std::future::pending::<()>().await;
    });
}

fn handle_vote(services: &NodeServices, request: IncomingRequest) {
    let claim = own_claim(services, &request.value).ok().flatten();
    let running = services.store.running_nodes();
    let side = services.side.lock();
    let vote = Vote {
        claim: claim.map(|it| it.to_string()),
        nodes: running.len(),
        membership: side.membership(&running),
        proceeded_at: services.store.proceeded_at().map(|at| at.0),
        started_at: side.started_at.0,
    };
    drop(side);
    request.responder.reply(json::record(&vote).into());
}

/// Reads a claim from the local replica. Of conflicting ones, it returns that of this node's side.
pub(super) fn own_claim(
    services: &NodeServices,
    key: &[u8],
) -> Result<Option<PlacementClaim>, Error> {
    let value = services.store.read(|view| {
        let first = view.conflicting_values(key, None).into_iter().next();
        view.get(key).map(|latest| first.or(latest))
    })?;
    Ok(value.and_then(|value| PlacementClaim::parse(&value)))
}
