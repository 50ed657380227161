//! Early takeover: with `majority`, the actors of a host that seems to have crashed move before its
//! lease has expired.
//!
//! The host may only be behind a firewall that rejects. That is safe, because it can
//! [confirm](crate::actors::snapshots::confirmation) nothing once its claim is replaced. Its instances run until
//! it learns of that or loses its lease, so a kind must opt in. A host announces that for its term.

use headcount_locks::lease::parse_origin;
use headcount_presence::types::reserved_keys::EARLY_PREFIX;

use super::ActorHost;

impl ActorHost {
    /// Whether this host takes actors over early, and lets others take its own.
    pub(super) fn allows_early_takeover(&self) -> bool {
        self.runner.allows_early_takeover && self.kind.services.requires_majority()
    }

    /// Whether the claims of a term are left to their host.
    pub(super) fn is_term_running(&self, term: &str) -> bool {
        self.kind.services.is_lease_visible(term) && !self.may_take_early(term)
    }

    pub(super) fn may_take_early(&self, term: &str) -> bool {
        let (store, key) = (&self.kind.services.store, || self.announcements_key());
        self.allows_early_takeover()
            && parse_origin(term).is_some_and(|it| store.read(|view| view.seems_crashed(it)))
            && store.read(|view| view.hexists(key().as_bytes(), term.as_bytes())) == Ok(true)
            // A node that is cut off takes all others for crashed.
            && !self.is_in_minority()
    }

    /// Announces the current term. Another host may have removed it before it had the lease.
    pub(super) fn announce_early_takeover(&self) {
        let services = &self.kind.services;
        let Some(term) = services.term().filter(|_| self.allows_early_takeover()) else {
            return;
        };
        let key = self.announcements_key();
        if services.store.hget(&key, &term.name) == Ok(None) {
            // After an error, the next call tries again.
            drop(
                services
                    .store
                    .hset_beyond_memory_limit(&key, &term.name, b""),
            );
        }
    }

    /// Removes the terms that have ended, and this host's if it has stopped.
    pub(super) fn prune_announcements(&self, has_stopped: bool) {
        let (services, key) = (&self.kind.services, self.announcements_key());
        let own = services.term().filter(|_| has_stopped);
        for (term, _) in services.store.hgetall(&key).unwrap_or_default() {
            let name = String::from_utf8_lossy(&term);
            if !services.is_lease_visible(&name) || own.as_ref().is_some_and(|it| it.name == name) {
                // This fails only if the node has stopped.
                drop(services.store.hdel(&key, &term));
            }
        }
    }

    fn announcements_key(&self) -> String {
        self.kind.key(EARLY_PREFIX, "terms")
    }
}
