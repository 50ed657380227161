//! Commands for keys of any type: `EXISTS`, `DEL`, `EXPIRE`, `PERSIST`, `TTL`.

use std::time::Duration;

use headcount_cluster::WallMs;

use crate::collections::borrowed_bytes::Raw;
use crate::format::op::Action;
use crate::replica::Replica;
use crate::replica::checks::expiry;
use crate::replica::store::accounting::memory_cost;
use crate::replica::writes::observe::Observed;
use crate::types::error::Result;
use crate::types::reply::{Ttl, Type};

impl Replica {
    /// `EXISTS key..`
    pub fn exists(&self, keys: &[&[u8]], now: WallMs) -> Result<usize> {
        self.check_open()?;
        self.limits.check_values("exists", keys)?;
        Ok(keys
            .iter()
            .filter(|key| self.lookup(key, now).is_some())
            .count())
    }

    /// `DEL key..`
    pub fn del(&mut self, keys: &[&[u8]], now: WallMs) -> Result<usize> {
        self.check_open()?;
        self.limits.check_values("del", keys)?;
        let mut deleted = 0;
        for key in keys {
            if self.lookup(key, now).is_some() {
                self.end_season(key, now);
                self.remove_observed(key, now);
                deleted += 1;
            }
        }
        Ok(deleted)
    }

    /// `EXPIRE key seconds`.
    pub fn expire(&mut self, key: &[u8], seconds: i64, now: WallMs) -> Result<bool> {
        self.check_open()?;
        self.expire_at(key, expiry("expire", seconds, now)?.unwrap_or(now), now)
    }

    /// `PEXPIREAT key ms`. A time that is not in the future deletes the key.
    pub fn expire_at(&mut self, key: &[u8], at: WallMs, now: WallMs) -> Result<bool> {
        self.check_open()?;
        if at <= now {
            return Ok(self.del(&[key], now)? > 0);
        }
        let exists = self.lookup(key, now).is_some();
        if exists {
            self.write_expiry(key, Some(at), now);
        }
        Ok(exists)
    }

    /// `PERSIST key`.
    pub fn persist(&mut self, key: &[u8], now: WallMs) -> Result<bool> {
        self.check_open()?;
        let expires = self.expires_at(key, now).flatten().is_some();
        if expires {
            self.write_expiry(key, None, now);
        }
        Ok(expires)
    }

    /// `TTL key`.
    pub fn ttl(&self, key: &[u8], now: WallMs) -> Result<Ttl> {
        self.check_open()?;
        let Some(deadline) = self.expires_at(key, now) else {
            return Ok(Ttl::Missing);
        };
        Ok(deadline.map_or(Ttl::Never, |at| {
            Ttl::Remaining(Duration::from_millis(at.since_ms(now)))
        }))
    }

    /// A key's deadline: `Some(None)` if it has none, and `None` if the key does not exist.
    #[allow(clippy::option_option)]
    pub fn expires_at(&self, key: &[u8], now: WallMs) -> Option<Option<WallMs>> {
        self.lookup(key, now).map(|(key_state, _)| {
            key_state
                .deadline(&self.origins)
                .map(|deadline| deadline.at)
        })
    }

    /// `TYPE key`.
    pub fn type_of(&self, key: &[u8], now: WallMs) -> Option<Type> {
        self.lookup(key, now).map(|(_, key_type)| key_type)
    }

    /// The name of a key's type, which tells streams from lists, and sorted sets from hashes.
    pub fn type_name(&self, key: &[u8], now: WallMs) -> Option<&'static str> {
        let (key_state, key_type) = self.lookup(key, now)?;
        let is_sorted_set = key_type == Type::Hash && self.is_sorted_set(key);
        Some(if is_sorted_set {
            "zset"
        } else {
            key_state.type_name(key_type)
        })
    }

    /// `MEMORY USAGE key`, extrapolated from at most `samples` members, fields or elements.
    pub fn memory_usage(&self, key: &[u8], samples: usize, now: WallMs) -> Option<usize> {
        let (key_state, _) = self.lookup(key, now)?;
        Some(memory_cost::estimate(key, key_state, samples))
    }

    pub(in crate::replica) fn write_expiry(
        &mut self,
        key: &[u8],
        deadline: Option<WallMs>,
        now: WallMs,
    ) {
        let mut observed = Observed::new(self.me);
        if let Some(key_state) = self.keyspace.keys.get(key) {
            let values = key_state.string().entries.iter().map(|entry| &entry.tag);
            // Also observe one data entry, so that no node applies the deadline before the data it
            // belongs to.
            let member = key_state
                .set()
                .and_then(|set| set.entries.values().next()?.first());
            let field = key_state
                .hash()
                .and_then(|hash| hash.registers.values().next()?.entries.first());
            let element = key_state
                .list()
                .and_then(|list| list.elements.last_key_value());
            element
                .map(|(key, element)| element.tag(key))
                .iter()
                .for_each(|tag| observed.add(tag));
            let data = member.into_iter().chain(field.map(|entry| &entry.tag));
            for tag in values
                .chain(data)
                .chain(key_state.expiry().iter().map(|entry| &entry.tag))
            {
                observed.add(tag);
            }
        }
        let seen = observed.seen(&self.origins);
        self.commit(
            now,
            Action::Expire {
                key: Raw(key),
                deadline,
                observed: seen,
            },
        );
    }
}
