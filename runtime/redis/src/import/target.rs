//! Import target: determines which part of a key is missing and writes it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use headcount_presence::api::Result;
use headcount_presence::{Limits, Presence, Ttl};

use super::report::{ImportRefusal, KeyOutcome};
use super::source::{KeyContent, KeyData, classify_error};

/// Where keys are copied to.
#[derive(Debug)]
pub(super) struct ImportTarget<'a, P> {
    pub(super) presence: &'a P,
    pub(super) limits: &'a Limits,
    pub(super) replace: bool,
}

impl<P: Presence> ImportTarget<'_, P> {
    /// Writes the missing part of a key.
    pub(super) async fn copy(&self, key: &[u8], data: KeyData) -> Result<KeyOutcome> {
        match self.try_copy(key, data).await {
            Ok(outcome) => Ok(outcome),
            Err(error) => classify_error(error).map(KeyOutcome::Refused),
        }
    }

    async fn try_copy(&self, key: &[u8], data: KeyData) -> Result<KeyOutcome> {
        let KeyData { content, ttl } = data;
        let kind = content.key_type();
        let missing = match self.missing(key, &content).await {
            Ok(Some(missing)) => missing,
            Ok(None) if !self.replace => return Ok(KeyOutcome::Refused(ImportRefusal::Occupied)),
            Err(error)
                if !self.replace
                    || classify_error(error.clone()) != Ok(ImportRefusal::Occupied) =>
            {
                return Err(error);
            }
            Ok(None) | Err(_) => {
                self.presence.del(key).await?;
                Some(content)
            }
        };
        let is_present = missing.is_none();
        match missing {
            // Set the value and the TTL in one command, so that the string is never visible without
            // its TTL.
            Some(KeyContent::String(value)) => match ttl {
                Some(ttl) => self.presence.setex(key, value, ceil_seconds(ttl)).await?,
                None => self.presence.set(key, value).await?,
            },
            Some(KeyContent::Set(members)) => self.add_members(key, members).await?,
            Some(KeyContent::Hash(fields)) => self.set_fields(key, fields).await?,
            Some(KeyContent::List(elements)) => self.push(key, &elements).await?,
            None => {}
        }
        if let (Some(ttl), Ttl::Never) = (ttl, self.presence.ttl(key).await?) {
            self.presence.expire(key, ceil_seconds(ttl)).await?;
        }
        Ok(if is_present {
            KeyOutcome::Present
        } else {
            KeyOutcome::Copied(kind)
        })
    }

    /// Returns the missing part of a key: `Some(None)` if nothing is missing, or `None` if the
    /// target has conflicting data.
    async fn missing(
        &self,
        key: &[u8],
        content: &KeyContent,
    ) -> Result<Option<Option<KeyContent>>> {
        Ok(match content {
            KeyContent::String(value) => match self.presence.get(key).await? {
                None => Some(Some(content.clone())),
                Some(present) => (present == *value).then_some(None),
            },
            KeyContent::Set(members) => {
                let present: BTreeSet<Bytes> = self
                    .presence
                    .smembers(key)
                    .await?
                    .to_vec()
                    .into_iter()
                    .collect();
                present.is_subset(members).then(|| {
                    let missing: BTreeSet<Bytes> = members.difference(&present).cloned().collect();
                    (!missing.is_empty()).then_some(KeyContent::Set(missing))
                })
            }
            KeyContent::Hash(fields) => {
                let present: BTreeMap<Bytes, Bytes> =
                    self.presence.hgetall(key).await?.into_iter().collect();
                present
                    .iter()
                    .all(|(field, value)| fields.get(field) == Some(value))
                    .then(|| {
                        let mut missing = fields.clone();
                        missing.retain(|field, _| !present.contains_key(field));
                        (!missing.is_empty()).then_some(KeyContent::Hash(missing))
                    })
            }
            KeyContent::List(elements) => {
                let present = self.presence.lrange(key, 0, -1).await?;
                elements.strip_prefix(&present[..]).map(|missing| {
                    (!missing.is_empty()).then(|| KeyContent::List(missing.to_vec()))
                })
            }
        })
    }

    async fn add_members(&self, key: &[u8], members: BTreeSet<Bytes>) -> Result<()> {
        let members: Vec<Bytes> = members.into_iter().collect();
        for batch in self.batches(&members, |member| (1, member.len())) {
            self.presence.sadd(key, batch).await?;
        }
        Ok(())
    }

    async fn set_fields(&self, key: &[u8], fields: BTreeMap<Bytes, Bytes>) -> Result<()> {
        let fields: Vec<(Bytes, Bytes)> = fields.into_iter().collect();
        for batch in self.batches(&fields, |(field, value)| (2, field.len() + value.len())) {
            self.presence.hset_multiple(key, batch).await?;
        }
        Ok(())
    }

    async fn push(&self, key: &[u8], elements: &[Bytes]) -> Result<()> {
        for batch in self.batches(elements, |element| (1, element.len())) {
            self.presence.rpush(key, batch).await?;
        }
        Ok(())
    }

    /// Splits values into batches that fit into one command. `size` returns an item's number of
    /// arguments and bytes.
    fn batches<'v, T>(
        &self,
        mut values: &'v [T],
        size: impl Fn(&T) -> (usize, usize),
    ) -> impl Iterator<Item = &'v [T]> {
        let (max_values, max_bytes) = (self.limits.max_arguments, self.limits.max_command_bytes);
        std::iter::from_fn(move || {
            let (mut count, mut bytes) = (0, 0);
            let fits = |value: &&T| {
                let (more, more_bytes) = size(value);
                (count, bytes) = (count + more, bytes + more_bytes);
                count <= max_values && bytes <= max_bytes
            };
            // Always take at least one: an item that exceeds the limits on its own was refused when
            // it was read.
            let batch_len = values
                .iter()
                .take_while(fits)
                .count()
                .max(1)
                .min(values.len());
            let (batch, rest) = values.split_at(batch_len);
            values = rest;
            (!batch.is_empty()).then_some(batch)
        })
    }
}

/// Rounds a duration up to whole seconds, so that no key expires early.
fn ceil_seconds(ttl: Duration) -> i64 {
    ttl.as_millis().div_ceil(1000) as i64
}
