//! `Presence` commands for the Redis backend.
//!
//! Each command validates its arguments as a node would, with the same errors, and then calls
//! Redis. Reads, including of TTLs, and list operations are plain Redis commands. Anything that may
//! affect an ephemeral entry is a script. Two features fail with an error that names the backend:
//! ephemeral list elements, because Redis cannot distinguish equal elements, and acknowledgements
//! by peers, because there are no peers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use headcount_cluster::{SystemClock, WallClock, WallMs};
use headcount_presence::api::presence::Result;
use headcount_presence::pubsub::SubscriptionKind;
use headcount_presence::replica::checks::{expiry, positive_deadline};
use headcount_presence::{
    Ack, Arg, ArgBytes, Args, Error, Presence, Subscription, Ttl, Type, Values,
};
use redis::{Cmd, Value};

use super::backend::{Backend, EntryOwner};
use super::blocking_pops::{self, ListEnd};
use super::error::{self, RedisFault};
use super::presence::RedisPresence;
use super::scripts::ScriptCall;
use crate::connections::reply;
use crate::ownership::owned_cache::{EntryKey, KeyExpiry, OwnerShare, RemovalTarget};
use crate::ownership::removal_guard::RemovalGuard;
use crate::topics::pubsub::{escape_glob, is_internal, is_spurious_match};

/// The reply of a write script: its result, the sequence number of the write (zero if no entry has
/// an owner) and the key's expiry. For an ephemeral write, it also says whether the key was
/// created, and gives the owner's share of a counter.
struct WriteReply<'a> {
    value: Value,
    seq: i64,
    deadline: Option<KeyExpiry>,
    is_new: bool,
    contribution: Option<Bytes>,
    /// The origin under which this node wrote.
    origin: String,
    removal: Option<RemovalGuard<'a>>,
}

impl WriteReply<'_> {
    /// Marks the removal as executed and returns the script's result.
    fn finish_removal(self) -> Value {
        if let Some(removal) = self.removal {
            removal.mark_done(self.seq);
        }
        self.value
    }
}

impl RedisPresence {
    /// Checks the preconditions of a write.
    pub(super) fn begin_write(&self) -> Result<&Arc<Backend>> {
        let backend = self.backend();
        backend.check_open()?;
        match self.ack {
            Ack::Local => Ok(backend),
            ack @ (Ack::Peers(_) | Ack::Majority | Ack::All) => Err(error::backend_error(format!(
                "writes are stored only in Redis, so no peer can acknowledge them as Ack::{ack:?} \
                 requires; use Ack::Local, or the cluster backend"
            ))),
        }
    }

    /// Checks the preconditions of a write that cannot create ephemeral entries.
    fn begin_shared_write(&self) -> Result<&Arc<Backend>> {
        let backend = self.begin_write()?;
        if self.scope.owner == EntryOwner::Shared {
            Ok(backend)
        } else {
            Err(Error::AtomicOwned)
        }
    }

    /// A plain command on a key.
    fn command(&self, name: &str, key: &[u8]) -> Cmd {
        let mut command = redis::cmd(name);
        command.arg(self.backend().prefixed(key));
        command
    }

    async fn read(&self, name: &str, key: &[u8], args: &[&[u8]], needed: Type) -> Result<Value> {
        self.backend().check_open()?;
        let mut command = self.command(name, key);
        command.arg(args);
        self.await_earlier_writes().await?;
        self.backend().query_typed(&command, &[key], needed).await
    }

    fn map_fault<T>(&self, response: std::result::Result<T, RedisFault>) -> Result<T> {
        response.map_err(|fault| self.backend().error(fault))
    }

    /// Runs a script that writes entries for this handle's owner. `replaces` names the cached
    /// entries that it replaces.
    async fn write(
        &self,
        key: &[u8],
        needed: Type,
        replaces: Option<RemovalTarget>,
        call: impl Fn(&str) -> ScriptCall,
    ) -> Result<WriteReply<'_>> {
        let backend = self.backend();
        self.await_earlier_writes().await?;
        let removal = replaces.map(|target| RemovalGuard::begin(backend, target));
        let EntryOwner::Session(session) = self.scope.owner else {
            return self
                .finish_write(backend.write(&call("")).await, removal, key, needed)
                .await;
        };
        self.scope.has_written.store(true, Ordering::Relaxed);
        match backend.write_owned(session, call).await {
            Ok((origin, result)) => Ok(WriteReply {
                origin,
                ..self.finish_write(result, removal, key, needed).await?
            }),
            Err(error) => {
                if let Some(removal) = removal {
                    removal.mark_rejected();
                }
                Err(error)
            }
        }
    }

    /// Runs a script that removes entries, regardless of their owner.
    async fn run_removal(
        &self,
        target: RemovalTarget,
        call: &ScriptCall,
        key: &[u8],
        needed: Type,
    ) -> Result<WriteReply<'_>> {
        self.await_earlier_writes().await?;
        let removal = RemovalGuard::begin(self.backend(), target);
        self.finish_write(self.backend().write(call).await, Some(removal), key, needed)
            .await
    }

    async fn finish_write<'a>(
        &self,
        result: std::result::Result<Value, RedisFault>,
        removal: Option<RemovalGuard<'a>>,
        key: &[u8],
        needed: Type,
    ) -> Result<WriteReply<'a>> {
        match result {
            Ok(response) => Ok(WriteReply {
                removal,
                ..self.map_fault(parse_write_reply(response))?
            }),
            Err(fault) => {
                if let Some(removal) = removal {
                    removal.mark_failed(&fault);
                }
                Err(self.backend().typed_error(fault, &[key], needed).await)
            }
        }
    }

    /// Updates the ownership cache with the written and removed entries. Returns the script's
    /// result.
    fn update_cache(
        &self,
        key: &[u8],
        written: WriteReply<'_>,
        entries: impl IntoIterator<Item = (EntryKey, OwnerShare)>,
    ) -> Value {
        let key: Bytes = self.backend().prefixed(key).into();
        let mut cache = self.backend().owned_cache.lock();
        cache.observe_seq(written.seq);
        let mut removed_through = written.seq;
        if let (EntryOwner::Session(session), 1..) = (self.scope.owner, written.seq) {
            removed_through -= 1;
            if written.is_new {
                cache.reset_key(&key, removed_through);
            }
            for (entry_key, contribution) in entries {
                cache.record_write(
                    (entry_key, session),
                    contribution,
                    written.seq,
                    &written.origin,
                );
            }
        }
        if let Some(deadline) = written.deadline {
            cache.record_expiry(&key, deadline);
        }
        drop(cache);
        if let Some(removal) = written.removal {
            removal.mark_done(removed_through);
        }
        written.value
    }

    fn key_target(&self, key: &[u8]) -> RemovalTarget {
        RemovalTarget::Keys(vec![self.backend().prefixed(key).into()])
    }

    fn entries_target(&self, key: &[u8], kind: u8, names: &[&[u8]]) -> RemovalTarget {
        RemovalTarget::Entries(
            names
                .iter()
                .map(|name| self.entry_key(key, kind, name))
                .collect(),
        )
    }

    fn entry_key(&self, key: &[u8], kind: u8, name: &[u8]) -> EntryKey {
        EntryKey::new(&self.backend().prefixed(key), kind, name)
    }

    async fn set_string(
        &self,
        key: &[u8],
        value: &[u8],
        seconds: Option<i64>,
        nx: bool,
    ) -> Result<bool> {
        let backend = self.backend();
        let replaces = if nx { None } else { Some(self.key_target(key)) };
        let call = |owner: &str| {
            let seconds = seconds.map_or_default(|seconds| seconds.to_string());
            backend
                .key_script(&backend.scripts.set, owner, key)
                .arg(value)
                .arg(seconds)
                .arg(if nx { "1" } else { "0" })
        };
        let written = self.write(key, Type::String, replaces, call).await?;
        let entry = (
            self.entry_key(key, b'v', b""),
            OwnerShare::Value(Bytes::copy_from_slice(value)),
        );
        self.map_fault(reply::flag(self.update_cache(key, written, [entry])))
    }

    async fn increment(
        &self,
        key: &[u8],
        field: Option<&[u8]>,
        by: i64,
        seconds: Option<i64>,
    ) -> Result<i64> {
        let backend = self.begin_write()?;
        seconds.map_or(Ok(None), |seconds| expiry("hincrbyex", seconds, now()))?;
        backend.limits.check_key(key)?;
        field.map_or(Ok(()), |field| backend.limits.check_counter_field(field))?;
        let (kind, name, needed) = field.map_or((b'v', &b""[..], Type::String), |field| {
            (b'h', field, Type::Hash)
        });
        // An expiry in the past deletes the key.
        let replaces = seconds
            .filter(|seconds| *seconds <= 0)
            .map(|_| self.key_target(key));
        let is_deleted = replaces.is_some();
        let call = |owner: &str| {
            let call = backend
                .key_script(&backend.scripts.count, owner, key)
                .arg([&[kind], name].concat());
            call.arg(by.to_string())
                .arg(seconds.map_or_default(|seconds| seconds.to_string()))
        };
        let written = self.write(key, needed, replaces, call).await?;
        let total = written
            .contribution
            .as_ref()
            .and_then(|contribution| std::str::from_utf8(contribution).ok()?.parse().ok());
        let entry = total
            .filter(|_| !is_deleted)
            .map(|total| (self.entry_key(key, kind, name), OwnerShare::Count(total)));
        self.map_fault(reply::integer(self.update_cache(key, written, entry)))
    }

    async fn remove(
        &self,
        command: &str,
        kind: u8,
        key: &[u8],
        names: &[&[u8]],
        needed: Type,
    ) -> Result<usize> {
        let backend = self.backend();
        let call = backend
            .key_script(&backend.scripts.remove, "", key)
            .arg(command)
            .arg([kind])
            .args(names.iter().copied());
        let written = self
            .run_removal(self.entries_target(key, kind, names), &call, key, needed)
            .await?;
        self.map_fault(reply::count(written.finish_removal()))
    }

    async fn exchange(
        &self,
        key: &[u8],
        mode: &str,
        expected: Option<&[u8]>,
        new: Option<&[u8]>,
        seconds: Option<i64>,
    ) -> Result<(bool, Option<Bytes>)> {
        let backend = self.backend();
        let ttl = seconds.map_or_default(|seconds| seconds.to_string());
        let tagged = |value: Option<&[u8]>| value.map_or_default(|value| [b"=", value].concat());
        let call = backend
            .key_script(&backend.scripts.exchange, "", key)
            .arg(mode);
        let call = call
            .arg(tagged(expected))
            .arg(tagged(new))
            .arg(ttl.as_str());
        let mut written = self
            .run_removal(self.key_target(key), &call, key, Type::String)
            .await?;
        let old = written.contribution.take();
        let is_done = written.value == Value::Int(1);
        if is_done {
            written.finish_removal();
        } else if let Some(removal) = written.removal {
            removal.mark_rejected();
        }
        Ok((is_done, old))
    }

    async fn update_expiry(&self, key: &[u8], call: &ScriptCall) -> Result<bool> {
        self.await_earlier_writes().await?;
        let result = self.backend().write(call).await.and_then(parse_write_reply);
        self.map_fault(reply::flag(self.update_cache(
            key,
            self.map_fault(result)?,
            [],
        )))
    }

    async fn push(&self, command: &'static str, key: &[u8], values: &[&[u8]]) -> Result<usize> {
        let backend = self.begin_write()?;
        backend.limits.check_key(key)?;
        backend.limits.check_values(command, values)?;
        if self.scope.owner != EntryOwner::Shared {
            return Err(error::backend_error(
                "list elements cannot be owned by a node or a session on the Redis backend, \
                 because Redis cannot distinguish equal elements; use a handle that writes shared \
                 entries, or use a set or a hash",
            ));
        }
        self.await_earlier_writes().await?;
        let mut push = self.command(command, key);
        push.arg(values);
        self.map_fault(reply::count(
            backend.query_typed(&push, &[key], Type::List).await?,
        ))
    }

    async fn pop(&self, command: &str, key: &[u8]) -> Result<Option<Bytes>> {
        let backend = self.begin_write()?;
        backend.limits.check_key(key)?;
        self.await_earlier_writes().await?;
        self.map_fault(reply::bulk(
            backend
                .query_typed(&self.command(command, key), &[key], Type::List)
                .await?,
        ))
    }

    async fn blocking_pop(
        &self,
        command: &'static str,
        list_end: ListEnd,
        keys: Vec<Bytes>,
        timeout: Duration,
    ) -> Result<Option<(Bytes, Bytes)>> {
        let backend = self.begin_write()?;
        let slices: Vec<&[u8]> = keys.iter().map(AsRef::as_ref).collect();
        backend.limits.check_values(command, &slices)?;
        slices
            .iter()
            .try_for_each(|key| backend.limits.check_key(key))?;
        self.await_earlier_writes().await?;
        blocking_pops::pop(backend, list_end, keys, timeout).await
    }

    /// Returns the union of these sets.
    #[doc(hidden)]
    pub async fn union(&self, keys: &[String]) -> Result<Vec<Bytes>> {
        let backend = self.backend();
        backend.check_open()?;
        self.await_earlier_writes().await?;
        let mut command = redis::cmd("SUNION");
        command.arg(
            keys.iter()
                .map(|key| backend.prefixed(key.as_bytes()))
                .collect::<Vec<_>>(),
        );
        self.map_fault(backend.link.query(&command).await.and_then(reply::bulks))
    }

    /// Publishes messages to their topics in order, in one round trip. Returns the result of each.
    #[doc(hidden)]
    pub async fn publish_all(&self, messages: &[(Bytes, Bytes)]) -> Vec<Result<usize>> {
        let (mut pipeline, mut checks) = (redis::pipe(), Vec::new());
        pipeline.ignore_errors();
        for (topic, message) in messages {
            checks.push(self.publish_command(topic, message).map(|publish| {
                pipeline.add_command(publish);
            }));
        }
        let responses = async {
            if pipeline.is_empty() {
                return Ok(Vec::new());
            }
            self.await_earlier_writes().await?;
            self.map_fault(
                self.backend()
                    .publishing_link()
                    .query_pipeline(&pipeline)
                    .await,
            )
        };
        let mut responses = responses.await.map(Vec::into_iter);
        let result = |check: Result<()>| {
            check?;
            let responses = responses.as_mut().map_err(|error| error.clone())?;
            let response = responses.next().unwrap_or(Value::Nil).extract_error();
            let response = response.map_err(|error| RedisFault::classify(&error));
            self.map_fault(response.and_then(reply::count))
        };
        checks.into_iter().map(result).collect()
    }

    fn publish_command(&self, topic: &[u8], message: &[u8]) -> Result<Cmd> {
        let backend = self.backend();
        backend.check_open()?;
        backend.limits.check_topic(topic)?;
        backend.limits.check_message(message)?;
        let mut publish = self.command("PUBLISH", topic);
        publish.arg(message);
        Ok(publish)
    }

    async fn subscribe_to(&self, kind: SubscriptionKind, name: &[u8]) -> Result<Subscription> {
        let backend = self.backend();
        backend.check_open()?;
        let session = if let EntryOwner::Session(session) = self.scope.owner {
            session
        } else {
            0
        };
        let topics = &backend.topics;
        let (subscription, confirmed) =
            topics
                .subscribers
                .subscribe(kind, name, self.scope.handle_id, session, |_| {
                    topics.subscribe(kind, name)
                })?;
        backend.await_subscribed(confirmed).await?;
        Ok(subscription)
    }
}

/// Parses the reply of a write script.
fn parse_write_reply(response: Value) -> std::result::Result<WriteReply<'static>, RedisFault> {
    let mut response = reply::array(response)?.into_iter();
    let value = response.next().unwrap_or(Value::Nil);
    let seq = response.next().map_or(Ok(0), reply::integer)?;
    let deadline = response
        .next()
        .map(|at| reply::expiry(at, seq))
        .transpose()?;
    let is_new = response.next().map_or(Ok(false), reply::flag)?;
    let contribution = response.next().map_or(Ok(None), reply::bulk)?;
    Ok(WriteReply {
        value,
        seq,
        deadline,
        is_new,
        contribution,
        origin: String::new(),
        removal: None,
    })
}

fn now() -> WallMs {
    SystemClock.now()
}

fn copy_arg(value: &impl Arg) -> Bytes {
    Bytes::copy_from_slice(&value.arg_bytes())
}

fn copy_args(values: &[&[u8]]) -> Vec<Bytes> {
    values
        .iter()
        .map(|value| Bytes::copy_from_slice(value))
        .collect()
}

fn slices(values: &[Bytes]) -> Vec<&[u8]> {
    values.iter().map(AsRef::as_ref).collect()
}

impl Presence for RedisPresence {
    async fn subscribe(&self, topic: impl Arg) -> Result<Subscription> {
        let topic = copy_arg(&topic);
        self.subscribe_to(SubscriptionKind::Topic, &topic).await
    }

    async fn psubscribe(&self, pattern: impl Arg) -> Result<Subscription> {
        let pattern = copy_arg(&pattern);
        self.subscribe_to(SubscriptionKind::Pattern, &pattern).await
    }

    async fn unsubscribe(&self, topic: impl Arg) -> Result<usize> {
        self.backend().check_open()?;
        Ok(self
            .backend()
            .topics
            .subscribers
            .unsubscribe(&topic.arg_bytes(), self.scope.handle_id))
    }

    async fn publish(&self, topic: impl Arg, message: impl Arg) -> Result<usize> {
        let publish = self.publish_command(&topic.arg_bytes(), &message.arg_bytes())?;
        self.await_earlier_writes().await?;
        let response = self.backend().publishing_link().query(&publish).await;
        self.map_fault(response.and_then(reply::count))
    }

    async fn channels(&self, pattern: Option<&str>) -> Result<Vec<Bytes>> {
        let backend = self.backend();
        backend.check_open()?;
        backend
            .limits
            .check_topic(pattern.unwrap_or_default().as_bytes())?;
        let mut command = redis::cmd("PUBSUB");
        command.arg("CHANNELS");
        // In Redis `*` does not match the empty topic.
        if pattern.is_some() || !backend.prefix.is_empty() {
            command.arg(
                [
                    &escape_glob(&backend.prefix)[..],
                    pattern.unwrap_or("*").as_bytes(),
                ]
                .concat(),
            );
        }
        let found = backend.link.query(&command).await;
        let mut topics = self.map_fault(found.and_then(reply::bulks))?;
        for topic in &mut topics {
            *topic = topic.slice(backend.prefix.len().min(topic.len())..);
        }
        topics.retain(|topic| {
            !is_spurious_match(pattern.unwrap_or_default().as_bytes(), topic) && !is_internal(topic)
        });
        topics.sort();
        Ok(topics)
    }

    async fn exists(&self, keys: impl Args) -> Result<usize> {
        let keys = keys.with(copy_args);
        let backend = self.backend();
        backend.check_open()?;
        backend.limits.check_values("exists", &slices(&keys))?;
        self.await_earlier_writes().await?;
        let mut exists = redis::cmd("EXISTS");
        exists.arg(
            keys.iter()
                .map(|key| backend.prefixed(key))
                .collect::<Vec<_>>(),
        );
        self.map_fault(backend.link.query(&exists).await.and_then(reply::count))
    }

    async fn set(&self, key: impl Arg, value: impl Arg) -> Result<()> {
        let backend = self.begin_write()?;
        backend.limits.check_key(&key.arg_bytes())?;
        backend.limits.check_value(&value.arg_bytes())?;
        let (key, value) = (copy_arg(&key), copy_arg(&value));
        self.set_string(&key, &value, None, false).await.map(drop)
    }

    async fn setex(&self, key: impl Arg, value: impl Arg, seconds: i64) -> Result<()> {
        let backend = self.begin_write()?;
        backend.limits.check_key(&key.arg_bytes())?;
        backend.limits.check_value(&value.arg_bytes())?;
        positive_deadline("setex", seconds, now())?;
        let (key, value) = (copy_arg(&key), copy_arg(&value));
        self.set_string(&key, &value, Some(seconds), false)
            .await
            .map(drop)
    }

    async fn expire(&self, key: impl Arg, seconds: i64) -> Result<bool> {
        let key = copy_arg(&key);
        let backend = self.begin_write()?;
        if expiry("expire", seconds, now())?.is_none() {
            return Ok(self.del(key).await? > 0);
        }
        let call = backend
            .key_script(&backend.scripts.expire, "", &key)
            .arg("EXPIRE")
            .arg(seconds.to_string());
        self.update_expiry(&key, &call).await
    }

    async fn persist(&self, key: impl Arg) -> Result<bool> {
        let key = copy_arg(&key);
        let backend = self.begin_write()?;
        self.update_expiry(
            &key,
            &backend
                .key_script(&backend.scripts.expire, "", &key)
                .arg("PERSIST"),
        )
        .await
    }

    async fn ttl(&self, key: impl Arg) -> Result<Ttl> {
        let backend = self.backend();
        backend.check_open()?;
        let command = self.command("PTTL", &key.arg_bytes());
        self.await_earlier_writes().await?;
        Ok(
            match self.map_fault(backend.link.query(&command).await.and_then(reply::integer))? {
                -2 => Ttl::Missing,
                -1 => Ttl::Never,
                ms => Ttl::Remaining(Duration::from_millis(ms.unsigned_abs())),
            },
        )
    }

    async fn get(&self, key: impl Arg) -> Result<Option<Bytes>> {
        let key = copy_arg(&key);
        self.map_fault(reply::bulk(
            self.read("GET", &key, &[], Type::String).await?,
        ))
    }

    async fn del(&self, keys: impl Args) -> Result<usize> {
        let keys = keys.with(copy_args);
        let backend = self.begin_write()?;
        backend.limits.check_values("del", &slices(&keys))?;
        let prefixed: Vec<Bytes> = keys
            .iter()
            .map(|key| backend.prefixed(key).into())
            .collect();
        let all =
            std::iter::once(&backend.meta_prefix[..]).chain(prefixed.iter().map(AsRef::as_ref));
        let call = backend.scripts.del.call(all);
        self.await_earlier_writes().await?;
        let removal = RemovalGuard::begin(backend, RemovalTarget::Keys(prefixed));
        let result = backend.write(&call).await;
        let written = self
            .finish_write(result, Some(removal), &[], Type::String)
            .await?;
        self.map_fault(reply::count(written.finish_removal()))
    }

    async fn sadd(&self, key: impl Arg, members: impl Args) -> Result<usize> {
        let (key, members) = (copy_arg(&key), members.with(copy_args));
        let (key, members) = (&key[..], slices(&members));
        let backend = self.begin_write()?;
        backend.limits.check_key(key)?;
        backend.limits.check_values("sadd", &members)?;
        let call = |owner: &str| {
            backend
                .key_script(&backend.scripts.sadd, owner, key)
                .args(members.iter().copied())
        };
        let written = self.write(key, Type::Set, None, call).await?;
        let entries = members
            .iter()
            .map(|member| (self.entry_key(key, b's', member), OwnerShare::Member));
        self.map_fault(reply::count(self.update_cache(key, written, entries)))
    }

    async fn smembers(&self, key: impl Arg) -> Result<Values> {
        let key = copy_arg(&key);
        let members = reply::bulks(self.read("SMEMBERS", &key, &[], Type::Set).await?);
        self.map_fault(members).map(Values::from)
    }

    async fn sismember(&self, key: impl Arg, member: impl Arg) -> Result<bool> {
        let (key, member) = (copy_arg(&key), copy_arg(&member));
        self.map_fault(reply::flag(
            self.read("SISMEMBER", &key, &[&member], Type::Set).await?,
        ))
    }

    async fn srem(&self, key: impl Arg, members: impl Args) -> Result<usize> {
        let (key, members) = (copy_arg(&key), members.with(copy_args));
        self.begin_write()?
            .limits
            .check_values("srem", &slices(&members))?;
        self.remove("SREM", b's', &key, &slices(&members), Type::Set)
            .await
    }

    async fn scard(&self, key: impl Arg) -> Result<usize> {
        let key = copy_arg(&key);
        self.map_fault(reply::count(
            self.read("SCARD", &key, &[], Type::Set).await?,
        ))
    }

    async fn sinter(&self, keys: impl Args) -> Result<Vec<Bytes>> {
        let keys = keys.with(copy_args);
        let backend = self.backend();
        backend.check_open()?;
        backend.limits.check_values("sinter", &slices(&keys))?;
        self.await_earlier_writes().await?;
        let mut command = redis::cmd("SINTER");
        command.arg(
            keys.iter()
                .map(|key| backend.prefixed(key))
                .collect::<Vec<_>>(),
        );
        self.map_fault(reply::bulks(
            backend
                .query_typed(&command, &slices(&keys), Type::Set)
                .await?,
        ))
    }

    async fn hset(&self, key: impl Arg, field: impl Arg, value: impl Arg) -> Result<bool> {
        let pairs = [(copy_arg(&field), copy_arg(&value))];
        Ok(self.hset_multiple(key, &pairs).await? > 0)
    }

    async fn hset_multiple(
        &self,
        key: impl Arg,
        pairs: &[(impl Arg + Sync, impl Arg + Sync)],
    ) -> Result<usize> {
        let key = copy_arg(&key);
        let args = pairs
            .iter()
            .flat_map(|(field, value)| [field.arg_bytes(), value.arg_bytes()]);
        let args: Vec<ArgBytes<'_>> = args.collect();
        let args: Vec<&[u8]> = args.iter().map(|arg| &**arg).collect();
        let backend = self.begin_write()?;
        backend.limits.check_key(&key)?;
        backend.limits.check_values("hset", &args)?;
        let fields: Vec<&[u8]> = args.as_chunks::<2>().0.iter().map(|pair| pair[0]).collect();
        let call = |owner: &str| {
            backend
                .key_script(&backend.scripts.hset, owner, &key)
                .args(args.iter().copied())
        };
        let written = self
            .write(
                &key,
                Type::Hash,
                Some(self.entries_target(&key, b'h', &fields)),
                call,
            )
            .await?;
        // If a field is given twice, the last value wins.
        let values: BTreeMap<&[u8], &[u8]> = args
            .as_chunks::<2>()
            .0
            .iter()
            .map(|pair| (pair[0], pair[1]))
            .collect();
        let contribution = |value: &[u8]| OwnerShare::Value(Bytes::copy_from_slice(value));
        let entries = values
            .iter()
            .map(|(field, value)| (self.entry_key(&key, b'h', field), contribution(value)));
        self.map_fault(reply::count(self.update_cache(&key, written, entries)))
    }

    async fn hincrby(&self, key: impl Arg, field: impl Arg, by: i64) -> Result<i64> {
        let (key, field) = (copy_arg(&key), copy_arg(&field));
        self.increment(&key, Some(&field), by, None).await
    }

    async fn hincrbyex(
        &self,
        key: impl Arg,
        field: impl Arg,
        by: i64,
        seconds: i64,
    ) -> Result<i64> {
        let (key, field) = (copy_arg(&key), copy_arg(&field));
        self.increment(&key, Some(&field), by, Some(seconds)).await
    }

    async fn hget(&self, key: impl Arg, field: impl Arg) -> Result<Option<Bytes>> {
        let (key, field) = (copy_arg(&key), copy_arg(&field));
        self.map_fault(reply::bulk(
            self.read("HGET", &key, &[&field], Type::Hash).await?,
        ))
    }

    async fn hgetall(&self, key: impl Arg) -> Result<Vec<(Bytes, Bytes)>> {
        let key = copy_arg(&key);
        self.map_fault(reply::pairs(
            self.read("HGETALL", &key, &[], Type::Hash).await?,
        ))
    }

    async fn hexists(&self, key: impl Arg, field: impl Arg) -> Result<bool> {
        let (key, field) = (copy_arg(&key), copy_arg(&field));
        self.map_fault(reply::flag(
            self.read("HEXISTS", &key, &[&field], Type::Hash).await?,
        ))
    }

    async fn hdel(&self, key: impl Arg, fields: impl Args) -> Result<usize> {
        let (key, fields) = (copy_arg(&key), fields.with(copy_args));
        self.begin_write()?
            .limits
            .check_values("hdel", &slices(&fields))?;
        self.remove("HDEL", b'h', &key, &slices(&fields), Type::Hash)
            .await
    }

    async fn hlen(&self, key: impl Arg) -> Result<usize> {
        let key = copy_arg(&key);
        self.map_fault(reply::count(
            self.read("HLEN", &key, &[], Type::Hash).await?,
        ))
    }

    async fn incrby(&self, key: impl Arg, by: i64) -> Result<i64> {
        let key = copy_arg(&key);
        self.increment(&key, None, by, None).await
    }

    async fn incrby_expire_nx(&self, key: impl Arg, by: i64, seconds: i64) -> Result<i64> {
        positive_deadline("incrby_expire_nx", seconds, now())?;
        let key = copy_arg(&key);
        self.increment(&key, None, by, Some(seconds)).await
    }

    async fn rpush(&self, key: impl Arg, values: impl Args) -> Result<usize> {
        let (key, values) = (copy_arg(&key), values.with(copy_args));
        self.push("rpush", &key, &slices(&values)).await
    }

    async fn lpush(&self, key: impl Arg, values: impl Args) -> Result<usize> {
        let (key, values) = (copy_arg(&key), values.with(copy_args));
        self.push("lpush", &key, &slices(&values)).await
    }

    async fn rpop(&self, key: impl Arg) -> Result<Option<Bytes>> {
        let key = copy_arg(&key);
        self.pop("RPOP", &key).await
    }

    async fn lpop(&self, key: impl Arg) -> Result<Option<Bytes>> {
        let key = copy_arg(&key);
        self.pop("LPOP", &key).await
    }

    async fn brpop(&self, keys: impl Args, timeout: Duration) -> Result<Option<(Bytes, Bytes)>> {
        let keys = keys.with(copy_args);
        self.blocking_pop("brpop", ListEnd::Right, keys, timeout)
            .await
    }

    async fn blpop(&self, keys: impl Args, timeout: Duration) -> Result<Option<(Bytes, Bytes)>> {
        let keys = keys.with(copy_args);
        self.blocking_pop("blpop", ListEnd::Left, keys, timeout)
            .await
    }

    async fn llen(&self, key: impl Arg) -> Result<usize> {
        let key = copy_arg(&key);
        self.map_fault(reply::count(
            self.read("LLEN", &key, &[], Type::List).await?,
        ))
    }

    async fn lrange(&self, key: impl Arg, start: i64, stop: i64) -> Result<Vec<Bytes>> {
        let key = copy_arg(&key);
        let (start, stop) = (start.to_string(), stop.to_string());
        let range = self
            .read(
                "LRANGE",
                &key,
                &[start.as_bytes(), stop.as_bytes()],
                Type::List,
            )
            .await?;
        self.map_fault(reply::bulks(range))
    }

    async fn set_nx(&self, key: impl Arg, value: impl Arg) -> Result<bool> {
        let (key, value) = (copy_arg(&key), copy_arg(&value));
        let limits = &self.begin_shared_write()?.limits;
        limits.check_key(&key)?;
        limits.check_value(&value)?;
        self.set_string(&key, &value, None, true).await
    }

    async fn set_nx_ex(&self, key: impl Arg, value: impl Arg, seconds: i64) -> Result<bool> {
        let (key, value) = (copy_arg(&key), copy_arg(&value));
        let limits = &self.begin_shared_write()?.limits;
        limits.check_key(&key)?;
        limits.check_value(&value)?;
        positive_deadline("set", seconds, now())?;
        self.set_string(&key, &value, Some(seconds), true).await
    }

    async fn getset(&self, key: impl Arg, value: impl Arg) -> Result<Option<Bytes>> {
        let (key, value) = (copy_arg(&key), copy_arg(&value));
        let limits = &self.begin_shared_write()?.limits;
        limits.check_key(&key)?;
        limits.check_value(&value)?;
        Ok(self
            .exchange(&key, "get", None, Some(&value), None)
            .await?
            .1)
    }

    async fn compare_and_set(
        &self,
        key: impl Arg,
        expected: Option<&[u8]>,
        new: Option<&[u8]>,
    ) -> Result<bool> {
        let key = copy_arg(&key);
        let limits = &self.begin_shared_write()?.limits;
        limits.check_key(&key)?;
        new.map_or(Ok(()), |new| limits.check_value(new))?;
        Ok(self.exchange(&key, "cas", expected, new, None).await?.0)
    }

    async fn compare_and_set_ex(
        &self,
        key: impl Arg,
        expected: Option<&[u8]>,
        new: impl Arg,
        seconds: i64,
    ) -> Result<bool> {
        let (key, new) = (copy_arg(&key), copy_arg(&new));
        let limits = &self.begin_shared_write()?.limits;
        limits.check_key(&key)?;
        limits.check_value(&new)?;
        positive_deadline("set", seconds, now())?;
        Ok(self
            .exchange(&key, "cas", expected, Some(&new), Some(seconds))
            .await?
            .0)
    }

    fn acknowledged(&self, ack: Ack, _timeout: Duration) -> Self {
        Self {
            ack,
            ..self.clone()
        }
    }

    fn atomic(&self) -> Self {
        self.clone()
    }

    fn owned(&self) -> Self {
        self.with_scope(EntryOwner::NODE)
    }

    fn session(&self) -> Self {
        let session = self.backend().sessions.lock().allocate();
        self.with_scope(EntryOwner::Session(session))
    }
}
