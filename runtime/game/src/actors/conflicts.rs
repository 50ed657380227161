//! Split-brain resolution: the vote between the claims that the sides of a partition wrote for one
//! actor.
//!
//! During a partition no side knows the size of the others, so the decision is made at the heal.
//! Every node votes for the claim that it had before the others arrived, and so the side with the
//! most members wins. Until then, each node keeps using that claim, and no claim can be changed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use headcount_cluster::NodeId;
use headcount_presence::Error;
use headcount_rpc::{IncomingRequest, Requests};
use serde::{Deserialize, Serialize};

use super::json;
use super::kind::ActorKind;
use super::placement_record::PlacementClaim;
use crate::lease::NodeServices;

/// Its value is the key of a claim, and its reply a [`Vote`].
const VOTE_REQUEST: &str = "headcount:claims:vote";

const VOTE_TIMEOUT: Duration = Duration::from_secs(1);

/// The concurrent claims of one actor.
pub(super) struct Conflict {
    key: String,
    /// In the order in which they reached this node.
    pub(super) claims: Vec<PlacementClaim>,
    /// The value that the claim's home node compares.
    pub(super) expected: Bytes,
}

#[derive(Serialize, Deserialize)]
struct Vote {
    claim: Option<String>,
    /// How many running nodes the voter knows. The caller may have met only a part of its side.
    nodes: usize,
}

/// The result of a vote.
pub(super) struct Tally<'a> {
    pub(super) winner: &'a PlacementClaim,
    pub(super) votes: usize,
    pub(super) voters: usize,
    /// Whether all nodes have voted, and none for a claim that this node lacks.
    pub(super) is_complete: bool,
}

impl Conflict {
    pub(super) fn read(kind: &ActorKind, id: &str) -> Option<Self> {
        let key = kind.key("actor", id);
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

    pub(super) async fn vote(&self, services: &NodeServices) -> Option<Tally<'_>> {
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
            .filter_map(|vote| PlacementClaim::parse(vote.claim.as_ref()?.as_bytes()))
            .collect();
        // The heal gives hosts new terms, which not every voter has seen yet.
        let count = |claim: &PlacementClaim| {
            choices
                .iter()
                .filter(|it| it.is_same_instance(claim))
                .count()
        };
        let is_known =
            |vote: &PlacementClaim| self.claims.iter().any(|it| it.is_same_instance(vote));
        let winner = self.claims.iter().max_by_key(|it| {
            // A host that has not answered would have voted for its own claim.
            let lacks_a_vote = !votes.contains_key(&it.node);
            (
                count(it),
                !it.is_minority,
                lacks_a_vote,
                it.epoch,
                it.to_string(),
            )
        })?;
        let expected = votes.values().map(|vote| vote.nodes).max()?;
        Some(Tally {
            winner,
            votes: count(winner),
            voters: votes.len(),
            is_complete: votes.len() >= expected && choices.iter().all(is_known),
        })
    }

    /// How many claims that share their field of snapshots with this one arrived before it.
    pub(super) fn position_in_epoch(&self, claim: &PlacementClaim) -> usize {
        let earlier = self.claims.iter().take_while(|it| *it != claim);
        earlier
            .filter(|it| it.epoch == claim.epoch && it.creation_id == claim.creation_id)
            .count()
    }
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
    let vote = Vote {
        claim: claim.map(|it| it.to_string()),
        nodes: services.store.read(|view| view.running_nodes().len()),
    };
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
