//! Import target: determines which part of a key is missing and writes it.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use headcount_cluster::{SystemClock, WallClock as _, WallMs};
use headcount_presence::api::presence::Result;
use headcount_presence::internal::{Blob, Contents, Database, KeyDump, Loaded};
use headcount_presence::{ClusterPresence, Limits, Presence, Ttl};

use super::report::{ImportRefusal, KeyOutcome};
use super::source::classify_error;

/// The number of keys that are compared and completed concurrently.
const MAX_CONCURRENT_KEYS: usize = 32;

/// A key's content, in the types that [`Presence`] has.
#[derive(Debug, Clone)]
enum KeyContent {
    String(Bytes),
    Set(BTreeSet<Bytes>),
    Hash(BTreeMap<Bytes, Bytes>),
    List(Vec<Bytes>),
}

/// Where keys are copied to.
#[derive(Debug)]
pub(super) struct ImportTarget<'a, P> {
    pub(super) presence: &'a P,
    pub(super) limits: &'a Limits,
    pub(super) replace: bool,
    pub(super) database: Database,
    /// Held while keys are compared and completed, because a scan can return a key in two pages.
    pub(super) completing: futures::lock::Mutex<()>,
}

impl<P: Presence> ImportTarget<'_, P> {
    pub(super) fn replica(&self) -> Option<&ClusterPresence> {
        self.presence.as_replica()?.downcast_ref()
    }

    pub(super) fn now(&self) -> WallMs {
        self.replica()
            .map_or_else(|| SystemClock.now(), |it| it.shared().now())
    }

    /// Returns an outcome for each key.
    pub(super) async fn copy_all(&self, keys: &[(Bytes, KeyDump)]) -> Result<Vec<KeyOutcome>> {
        let mut outcomes = self.load_new(keys).await?;
        let pending = outcomes
            .iter_mut()
            .zip(keys)
            .filter(|(outcome, _)| outcome.is_none());
        let copies: Vec<_> = pending
            .map(|(outcome, (key, dump))| async move {
                *outcome = Some(
                    self.complete(&self.database.stored_key(key), dump)
                        .await
                        .or_else(to_refusal)?,
                );
                Result::Ok(())
            })
            .collect();
        let _completing = self.completing.lock().await;
        stream::iter(copies)
            .buffer_unordered(MAX_CONCURRENT_KEYS)
            .try_collect::<()>()
            .await?;
        Ok(outcomes.into_iter().flatten().collect())
    }

    /// Writes new keys and streams directly into a replica, with one acknowledgement for all.
    async fn load_new(&self, keys: &[(Bytes, KeyDump)]) -> Result<Vec<Option<KeyOutcome>>> {
        let Some(handle) = self.replica() else {
            return Ok(vec![None; keys.len()]);
        };
        // A key that is being replaced looks new.
        drop(self.completing.lock().await);
        let loading = handle.batch_confirmed(|writer| {
            let outcomes = keys.iter().map(|(key, dump)| {
                let key = self.database.stored_key(key);
                if writer.type_of(&key).is_some() && !matches!(dump.contents, Contents::Stream(_)) {
                    return Ok(None);
                }
                Ok(Some(match writer.load(&key, dump, self.replace) {
                    Ok(Loaded::Written) => KeyOutcome::copied(&dump.contents),
                    Ok(Loaded::Equal) => KeyOutcome::Present,
                    Ok(Loaded::Occupied) => KeyOutcome::Refused(ImportRefusal::Occupied),
                    Err(error) => to_refusal(error)?,
                }))
            });
            outcomes.collect()
        });
        loading.await
    }

    /// Writes the missing part of a key.
    async fn complete(&self, key: &[u8], dump: &KeyDump) -> Result<KeyOutcome> {
        let bytes = |blob: &Blob| Bytes::copy_from_slice(blob);
        let content = match &dump.contents {
            Contents::String(value) => KeyContent::String(bytes(value)),
            Contents::Set(members) => KeyContent::Set(members.iter().map(bytes).collect()),
            Contents::Hash(fields) | Contents::SortedSet(fields) => KeyContent::Hash(
                fields
                    .iter()
                    .map(|it| (bytes(&it.0), bytes(&it.1)))
                    .collect(),
            ),
            Contents::List(elements) => {
                KeyContent::List(elements.iter().map(|it| bytes(&it.1)).collect())
            }
            Contents::Stream(_) => {
                return Ok(KeyOutcome::Refused(ImportRefusal::ForeignType(
                    "stream".into(),
                )));
            }
        };
        // Rounded up, so that no key expires early.
        let ttl = dump
            .deadline
            .map(|at| at.since_ms(self.now()).div_ceil(1000).max(1) as i64);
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
                Some(ttl) => self.presence.setex(key, value, ttl).await?,
                None => self.presence.set(key, value).await?,
            },
            Some(KeyContent::Set(members)) => self.add_members(key, members).await?,
            Some(KeyContent::Hash(fields)) => self.set_fields(key, fields).await?,
            Some(KeyContent::List(elements)) => self.push(key, &elements).await?,
            None => {}
        }
        if let (Some(ttl), Ttl::Never) = (ttl, self.presence.ttl(key).await?) {
            self.presence.expire(key, ttl).await?;
        }
        if let Some(handle) = self.replica() {
            let finishing = handle.batch_confirmed(|writer| {
                if matches!(dump.contents, Contents::SortedSet(_)) {
                    writer.mark_sorted_set(key);
                }
                let exact = dump.deadline.filter(|_| !is_present);
                exact.map(|at| writer.expire_at(key, at)).transpose()
            });
            finishing.await?;
        }
        Ok(if is_present {
            KeyOutcome::Present
        } else {
            KeyOutcome::copied(&dump.contents)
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

fn to_refusal(error: headcount_presence::Error) -> Result<KeyOutcome> {
    classify_error(error).map(KeyOutcome::Refused)
}
