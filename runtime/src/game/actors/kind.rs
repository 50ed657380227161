//! Actor kinds: the names of a kind's keys and topics, and access to the data stored there.
//!
//! These keys are a stored format, version 1. `docs/internals/actors.md` lists them.

use std::sync::{Arc, Once};

use bytes::Bytes;
use headcount_cluster::{NodeId, ring};
use headcount_presence::{Error, Presence as _};

use super::placement_record::Claim;
use super::wire::{News, Verdict, with_head};
use crate::game::lease::{Site, at_once};
use crate::rpc::{Owed, Requests};

/// The tombstone snapshot of an actor that has ended. It prevents the next host from restoring the actor.
pub(super) const ENDED: &[u8] = b"ended";

pub(super) struct Kind {
    pub(super) site: Arc<Site>,
    /// Escaped so that it contains no colon.
    pub(super) name: String,
    /// The request name that its hosts serve.
    pub(super) served: String,
    warning: Once,
}

impl Kind {
    pub(super) fn new(site: &Arc<Site>, name: &str) -> Arc<Self> {
        Self::named(site, name.replace('%', "%25").replace(':', "%3A"))
    }

    /// The kind of this kind's matchmakers.
    pub(super) fn of_matchmakers(&self) -> Arc<Self> {
        Self::named(&self.site, format!("{}%pools", self.name))
    }

    /// The kind for which these matchmakers create matches.
    pub(super) fn of_matches(&self) -> Arc<Self> {
        Self::named(&self.site, self.name.trim_end_matches("%pools").to_owned())
    }

    fn named(site: &Arc<Site>, name: String) -> Arc<Self> {
        Arc::new(Self {
            site: Arc::clone(site),
            served: format!("headcount:actors:{name}"),
            name,
            warning: Once::new(),
        })
    }

    pub(super) fn key(&self, what: &str, name: &str) -> String {
        ["headcount:", what, ":1:", &self.name, ":", name].concat()
    }

    /// The reachable nodes that host this kind.
    pub(super) fn hosts(&self) -> Vec<NodeId> {
        Requests::new(&self.site.exchange).nodes(&self.served)
    }

    /// The preferred host of an actor.
    pub(super) fn host_for(&self, id: &str) -> Option<NodeId> {
        ring::home(self.key("actor", id).as_bytes(), &self.hosts()).cloned()
    }

    /// Reads an actor's claim from the local replica.
    pub(super) fn claim(&self, id: &str) -> Result<Option<Claim>, Error> {
        Ok(at_once(self.site.presence.get(self.key("actor", id)))?.and_then(|value| Claim::parse(&value)))
    }

    /// Atomically replaces a claim if its home node has `old`.
    pub(super) async fn swap(&self, id: &str, old: Option<&Claim>, new: Option<&Claim>) -> Result<bool, Error> {
        let [old, new] = [old, new].map(|claim| claim.map(|claim| claim.to_string().into_bytes()));
        self.site.presence.compare_and_set(self.key("actor", id), old.as_deref(), new.as_deref()).await
    }

    /// The latest snapshot whose epoch is not above the claim's.
    pub(super) fn saved(&self, claim: &Claim) -> Option<Bytes> {
        let saves = self.saves(claim).filter(|(epoch, _)| *epoch <= claim.epoch);
        saves.max_by_key(|(epoch, _)| *epoch).map(|(_, save)| save)
    }

    pub(super) fn has_ended(&self, claim: &Claim) -> bool {
        self.saved(claim).is_some_and(|save| save == ENDED)
    }

    /// Stores a snapshot under the claim's epoch, so that a late write by an earlier host cannot overwrite it.
    pub(super) fn save(&self, claim: &Claim, save: &[u8]) -> Result<(), Error> {
        let (presence, key) = (&self.site.presence, self.key("saved", &claim.birth));
        if at_once(presence.hset(&key, claim.epoch, save))? {
            for (epoch, _) in self.saves(claim).filter(|(epoch, _)| *epoch != claim.epoch) {
                at_once(presence.hdel(&key, epoch))?;
            }
        }
        Ok(())
    }

    fn saves(&self, claim: &Claim) -> impl Iterator<Item = (u64, Bytes)> + use<> {
        let fields = at_once(self.site.presence.hgetall(self.key("saved", &claim.birth))).unwrap_or_default();
        fields.into_iter().filter_map(|(epoch, save)| Some((str::from_utf8(&epoch).ok()?.parse().ok()?, save)))
    }

    /// Rejects an invalid message. The first one is logged, because the sender of a `tell` gets no error.
    pub(super) fn refuse(&self, owed: Owed, reason: String) {
        self.warning.call_once(|| {
            tracing::warn!(node = %self.site.me, "a message to {:?} was rejected, and further rejections are not \
                logged: {:.300}",
                self.name, reason.escape_debug().to_string());
        });
        Verdict::Invalid(reason).give(owed, &[]);
    }

    pub(super) fn publish(&self, id: &str, news: &News, value: &[u8]) -> Result<(), Error> {
        at_once(self.site.presence.publish(self.key("events", id), with_head(news, value))).map(drop)
    }

    /// Lists a match with its number of free seats, or unlists it if `free` is `None`. Open matches have a second list,
    /// so that a join does not read the full ones.
    pub(super) fn list(&self, pool: &str, id: &str, free: Option<usize>) {
        let (presence, all, open) = (&self.site.presence, self.key("pool", pool), self.key("open", pool));
        for (key, free) in [(all, free), (open, free.filter(|free| *free > 0))] {
            // Errors are ignored here: a node that is full logs that itself.
            match free {
                Some(free) => drop(at_once(presence.hset(key, id, free))),
                None => drop(at_once(presence.hdel(key, id))),
            }
        }
    }

    /// The matches on the list `"pool"` or `"open"`, with their free seats.
    pub(super) fn listed(&self, list: &str, pool: &str) -> Vec<(usize, String)> {
        let fields = at_once(self.site.presence.hgetall(self.key(list, pool))).unwrap_or_default();
        let parse = |(id, free): (Bytes, Bytes)| {
            Some((str::from_utf8(&free).ok()?.parse().ok()?, String::from_utf8(id.into()).ok()?))
        };
        fields.into_iter().filter_map(parse).collect()
    }
}
