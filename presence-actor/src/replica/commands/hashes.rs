//! Hash commands: `HSET`, `HGET`, `HGETALL`, `HEXISTS`, `HDEL`, `HLEN`.

use std::collections::BTreeSet;

use bytes::Bytes;
use headcount_cluster::WallMs;

use crate::collections::borrowed_bytes::{Raw, RawList};
use crate::crdts::register::VisibleValue;
use crate::format::dot::Owner;
use crate::format::op::Action;
use crate::replica::Replica;
use crate::replica::store::containers::register::Register;
use crate::replica::store::key_state::{Fields, KeyState};
use crate::replica::writes::observe::Observed;
use crate::replica::writes::write::split_into_ops;
use crate::types::error::Result;
use crate::types::reply::Type;

impl Replica {
    /// The fields of a hash; `None` when there is no such key.
    #[inline]
    pub(crate) fn fields(&self, key: &[u8], now: WallMs) -> Result<Option<&Fields>> {
        self.check_open()?;
        Ok(self
            .lookup_typed(key, Type::Hash, now)?
            .and_then(|key_state| key_state.hash()))
    }

    #[inline]
    fn field<'a>(&'a self, fields: Option<&'a Fields>, field: &[u8]) -> Option<VisibleValue<'a>> {
        fields?.registers.get(field)?.view(&self.origins)
    }

    /// `HSET key field value..`. `pairs` alternates fields and values. A field given twice keeps
    /// its last value.
    pub fn hset(
        &mut self,
        owner: Owner,
        key: &[u8],
        pairs: &[&[u8]],
        now: WallMs,
    ) -> Result<usize> {
        self.check_key_and_memory(key)?;
        self.limits.check_values("hset", pairs)?;
        self.update_award_records(key, pairs.iter().copied().step_by(2), now);
        if let [field, value] = pairs
            && self.try_overwrite_field(owner, key, [field, value], now)
        {
            return Ok(0);
        }
        self.remove_stale_mark(key, now);
        self.write_fields(owner, key, pairs, now)
    }

    pub(crate) fn write_fields(
        &mut self,
        owner: Owner,
        key: &[u8],
        pairs: &[&[u8]],
        now: WallMs,
    ) -> Result<usize> {
        self.purge_expired(key, now)?;
        let is_hash = self.lookup_for_write(key, Type::Hash, now)?.is_some();
        let mut fields = self
            .keyspace
            .keys
            .get_mut(key)
            .filter(|_| is_hash)
            .and_then(KeyState::hash_mut);
        let mut observed = Observed::new(self.me);
        let mut written: RawList<'_> = RawList(smallvec::SmallVec::new());
        let mut named: BTreeSet<&[u8]> = BTreeSet::new();
        let mut added = 0;
        for pair in pairs.rchunks_exact(2) {
            if pairs.len() > 2 && !named.insert(pair[0]) {
                continue;
            }
            let register = fields
                .as_deref_mut()
                .and_then(|fields| fields.registers.lookup_for_write(pair[0]));
            added +=
                usize::from(register.is_none_or(|register| register.view(&self.origins).is_none()));
            if let Some(register) = register {
                observed.add_register(Some(pair[0]), register, &self.origins);
            }
            written.0.push(Raw(pair[0]));
            written.0.push(Raw(pair[1]));
        }
        if observed.is_full() {
            let fields: Vec<&[u8]> = written
                .0
                .as_chunks::<2>()
                .0
                .iter()
                .map(|pair| pair[0].0)
                .collect();
            self.remove_fields(key, &fields, now);
            observed = Observed::new(self.me);
        }
        let seen = observed.seen(&self.origins);
        self.commit(
            now,
            Action::Hset {
                key: Raw(key),
                pairs: written,
                owner,
                observed: seen,
            },
        );
        Ok(added)
    }

    /// `HGET key field`.
    #[inline]
    pub fn hget(&self, key: &[u8], field: &[u8], now: WallMs) -> Result<Option<Bytes>> {
        Ok(self
            .field(self.fields(key, now)?, field)
            .map(VisibleValue::to_bytes))
    }

    /// A field's concurrent values, including those that are hidden because their owner is Down.
    pub fn stored_values(&self, key: &[u8], field: &[u8]) -> Vec<Bytes> {
        let register = self.stored_field(key, field);
        let entries = register.into_iter().flat_map(|it| it.entries.iter());
        entries.map(|it| it.read_alone().to_bytes()).collect()
    }

    /// A field's entries, whether they are visible or not.
    pub(crate) fn stored_field(&self, key: &[u8], field: &[u8]) -> Option<&Register> {
        self.keyspace.keys.get(key)?.register(Some(field))
    }

    /// `HGETALL key`.
    pub fn hgetall(&self, key: &[u8], now: WallMs) -> Result<Vec<(Bytes, Bytes)>> {
        let entries = self
            .fields(key, now)?
            .into_iter()
            .flat_map(|fields| fields.registers.iter());
        let seen =
            entries.filter_map(|(field, register)| Some((field, register.view(&self.origins)?)));
        Ok(seen
            .map(|(field, view)| (field.to_bytes(), view.to_bytes()))
            .collect())
    }

    /// `HEXISTS key field`.
    pub fn hexists(&self, key: &[u8], field: &[u8], now: WallMs) -> Result<bool> {
        Ok(self.field(self.fields(key, now)?, field).is_some())
    }

    /// `HLEN key`.
    pub fn hlen(&self, key: &[u8], now: WallMs) -> Result<usize> {
        Ok(self
            .fields(key, now)?
            .map_or(0, |fields| fields.len(&self.origins)))
    }

    /// `HDEL key field..`
    pub fn hdel(&mut self, key: &[u8], fields: &[&[u8]], now: WallMs) -> Result<usize> {
        self.limits.check_values("hdel", fields)?;
        self.drop_batch(key, fields, now)
    }

    /// Like [`hdel`](Self::hdel), without a limit on the number of fields.
    pub fn drop_fields(&mut self, key: &[u8], fields: &[&[u8]], now: WallMs) -> Result<usize> {
        /// Each field is looked up three times. A batch of this size stays in the processor's cache.
        const BATCH: usize = 2048;
        self.in_bulk(key, fields.len(), now, |replica| {
            let batches = fields.chunks(BATCH);
            batches
                .map(|batch| replica.drop_batch(key, batch, now))
                .sum()
        })
    }

    fn drop_batch(&mut self, key: &[u8], fields: &[&[u8]], now: WallMs) -> Result<usize> {
        let hash = self.fields(key, now)?;
        let existing: BTreeSet<&[u8]> = fields
            .iter()
            .copied()
            .filter(|field| self.field(hash, field).is_some())
            .collect();
        if !existing.is_empty() {
            let names: Vec<&[u8]> = existing.iter().copied().collect();
            self.in_bulk(key, names.len(), now, |replica| {
                split_into_ops(&names).for_each(|names| replica.remove_fields(key, names, now));
            });
            self.clear_expiry_if_empty(key, now);
        }
        Ok(existing.len())
    }
}
