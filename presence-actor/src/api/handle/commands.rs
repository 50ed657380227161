//! The [`Presence`] implementation for handles: routes each command to the replica, pub/sub or the
//! leader.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::early_calls::{copy, copy_all, copy_pairs, wait_if_early};
use super::{ClusterPresence, HasHandle, PendingWrite};
use crate::api::presence::Presence;
use crate::collections::blob::Blob;
use crate::format::atomic::{AtomicCommand, AtomicReply};
use crate::format::dot::Owner;
use crate::format::element::End;
use crate::format::subscription_kind::SubscriptionKind;
use crate::pubsub::{Delivery, Subscription};
use crate::types::ack::{Ack, AckPolicy};
use crate::types::args::{Arg, Args, with_slices};
use crate::types::error::Result;
use crate::types::reply::Ttl;
use crate::types::values::Values;

/// Like [`ClusterPresence::confirm`], but a write that waits for no peer is not moved into another
/// future, which would cost a tenth of its time.
macro_rules! confirmed {
    ($presence:expr, $written:expr) => {{
        let PendingWrite { value, wanted, seq } = $written?;
        if wanted > 0 {
            Box::pin($presence.handle().wait_for_acks(wanted, seq)).await?;
        } else if $presence.handle().must_wait_for_peers() {
            $presence.handle().shared().write_gate.pass().await;
        }
        Ok::<_, crate::Error>(value)
    }};
}

impl<T: HasHandle> Presence for T {
    fn as_replica(&self) -> Option<&dyn std::any::Any> {
        let handle = self.handle();
        handle.scope.owner.is_shared().then_some(handle)
    }

    async fn subscribe(&self, topic: impl Arg) -> Result<Subscription> {
        let topic = Bytes::copy_from_slice(&topic.arg_bytes());
        self.handle()
            .subscribe_to(SubscriptionKind::Topic, &topic)
            .await
    }

    async fn psubscribe(&self, pattern: impl Arg) -> Result<Subscription> {
        let pattern = Bytes::copy_from_slice(&pattern.arg_bytes());
        self.handle()
            .subscribe_to(SubscriptionKind::Pattern, &pattern)
            .await
    }

    async fn unsubscribe(&self, topic: impl Arg) -> Result<usize> {
        let handle_id = self.handle().scope.handle_id;
        self.handle().write(|state, _, _| {
            state.pubsub.unsubscribe_handle(
                &state.replica,
                &mut state.peers,
                &topic.arg_bytes(),
                handle_id,
            )
        })
    }

    async fn publish(&self, topic: impl Arg, message: impl Arg) -> Result<usize> {
        let (handle, topic, message) = (self.handle(), topic.arg_bytes(), message.arg_bytes());
        let held = handle.hold_message(&topic, &message);
        held.unwrap_or_else(|| handle.publish_as(&topic, &message, Delivery::Resumable))
    }

    async fn channels(&self, pattern: Option<&str>) -> Result<Vec<Bytes>> {
        wait_if_early!(self, channels(pattern.map(str::to_owned)));
        self.handle()
            .read(|state, _| state.channels(pattern.map(str::as_bytes)))
    }

    async fn exists(&self, keys: impl Args) -> Result<usize> {
        wait_if_early!(self, exists(copy_all(&keys)));
        keys.with(|keys| self.handle().read(|state, now| state.exists(keys, now)))
    }

    async fn set(&self, key: impl Arg, value: impl Arg) -> Result<()> {
        wait_if_early!(self, set(copy(&key), copy(&value)));
        let written = self.handle().begin_write(|replica, owner, now| {
            replica.set(owner, &key.arg_bytes(), &value.arg_bytes(), None, now)
        });
        confirmed!(self, written)
    }

    async fn setex(&self, key: impl Arg, value: impl Arg, seconds: i64) -> Result<()> {
        wait_if_early!(self, setex(copy(&key), copy(&value), seconds));
        let written = self.handle().begin_write(|replica, owner, now| {
            replica.set(
                owner,
                &key.arg_bytes(),
                &value.arg_bytes(),
                Some(seconds),
                now,
            )
        });
        confirmed!(self, written)
    }

    async fn expire(&self, key: impl Arg, seconds: i64) -> Result<bool> {
        wait_if_early!(self, expire(copy(&key), seconds));
        let written = self
            .handle()
            .begin_write(|replica, _, now| replica.expire(&key.arg_bytes(), seconds, now));
        confirmed!(self, written)
    }

    async fn persist(&self, key: impl Arg) -> Result<bool> {
        wait_if_early!(self, persist(copy(&key)));
        let written = self
            .handle()
            .begin_write(|replica, _, now| replica.persist(&key.arg_bytes(), now));
        confirmed!(self, written)
    }

    async fn ttl(&self, key: impl Arg) -> Result<Ttl> {
        wait_if_early!(self, ttl(copy(&key)));
        self.handle()
            .read_key(&key.arg_bytes(), |state, key, now| state.ttl(key, now))
    }

    async fn get(&self, key: impl Arg) -> Result<Option<Bytes>> {
        wait_if_early!(self, get(copy(&key)));
        self.handle()
            .read_key(&key.arg_bytes(), |state, key, now| state.get(key, now))
    }

    async fn del(&self, keys: impl Args) -> Result<usize> {
        wait_if_early!(self, del(copy_all(&keys)));
        let written = keys.with(|keys| {
            self.handle()
                .begin_write(|replica, _, now| replica.del(keys, now))
        });
        confirmed!(self, written)
    }

    async fn sadd(&self, key: impl Arg, members: impl Args) -> Result<usize> {
        wait_if_early!(self, sadd(copy(&key), copy_all(&members)));
        let written = members.with(|members| {
            self.handle().begin_write(|replica, owner, now| {
                replica.sadd(owner, &key.arg_bytes(), members, now)
            })
        });
        confirmed!(self, written)
    }

    async fn smembers(&self, key: impl Arg) -> Result<Values> {
        wait_if_early!(self, smembers(copy(&key)));
        self.handle()
            .read_key(&key.arg_bytes(), |state, key, now| state.smembers(key, now))
    }

    async fn sismember(&self, key: impl Arg, member: impl Arg) -> Result<bool> {
        wait_if_early!(self, sismember(copy(&key), copy(&member)));
        self.handle().read_key(&key.arg_bytes(), |state, key, now| {
            state.sismember(key, &member.arg_bytes(), now)
        })
    }

    async fn srem(&self, key: impl Arg, members: impl Args) -> Result<usize> {
        wait_if_early!(self, srem(copy(&key), copy_all(&members)));
        let written = members.with(|members| {
            self.handle()
                .begin_write(|replica, _, now| replica.srem(&key.arg_bytes(), members, now))
        });
        confirmed!(self, written)
    }

    async fn scard(&self, key: impl Arg) -> Result<usize> {
        wait_if_early!(self, scard(copy(&key)));
        self.handle()
            .read_key(&key.arg_bytes(), |state, key, now| state.scard(key, now))
    }

    async fn sinter(&self, keys: impl Args) -> Result<Vec<Bytes>> {
        wait_if_early!(self, sinter(copy_all(&keys)));
        keys.with(|keys| self.handle().read(|state, now| state.sinter(keys, now)))
    }

    async fn hset(&self, key: impl Arg, field: impl Arg, value: impl Arg) -> Result<bool> {
        wait_if_early!(self, hset(copy(&key), copy(&field), copy(&value)));
        let written = self.handle().begin_write(|replica, owner, now| {
            replica.hset(
                owner,
                &key.arg_bytes(),
                &[&field.arg_bytes(), &value.arg_bytes()],
                now,
            )
        });
        Ok(confirmed!(self, written)? > 0)
    }

    async fn hset_multiple(
        &self,
        key: impl Arg,
        pairs: &[(impl Arg + Sync, impl Arg + Sync)],
    ) -> Result<usize> {
        wait_if_early!(self, hset_multiple(copy(&key), copy_pairs(pairs)));
        let pairs = pairs
            .iter()
            .flat_map(|(field, value)| [field.arg_bytes(), value.arg_bytes()]);
        let written = with_slices(pairs, |pairs| {
            self.handle().begin_write(|replica, owner, now| {
                replica.hset(owner, &key.arg_bytes(), pairs, now)
            })
        });
        confirmed!(self, written)
    }

    async fn hincrby(&self, key: impl Arg, field: impl Arg, by: i64) -> Result<i64> {
        if self.handle().is_atomic {
            return self
                .handle()
                .increment_atomic(&key.arg_bytes(), Some(&field.arg_bytes()), by, None)
                .await;
        }
        wait_if_early!(self, hincrby(copy(&key), copy(&field), by));
        let written = self.handle().begin_write(|replica, owner, now| {
            replica.hincrby(owner, &key.arg_bytes(), &field.arg_bytes(), by, now)
        });
        confirmed!(self, written)
    }

    async fn hincrbyex(
        &self,
        key: impl Arg,
        field: impl Arg,
        by: i64,
        seconds: i64,
    ) -> Result<i64> {
        if self.handle().is_atomic {
            return self
                .handle()
                .increment_atomic(
                    &key.arg_bytes(),
                    Some(&field.arg_bytes()),
                    by,
                    Some(seconds),
                )
                .await;
        }
        wait_if_early!(self, hincrbyex(copy(&key), copy(&field), by, seconds));
        let written = self.handle().begin_write(|replica, owner, now| {
            replica.hincrbyex(
                owner,
                &key.arg_bytes(),
                &field.arg_bytes(),
                by,
                seconds,
                now,
            )
        });
        confirmed!(self, written)
    }

    async fn hget(&self, key: impl Arg, field: impl Arg) -> Result<Option<Bytes>> {
        wait_if_early!(self, hget(copy(&key), copy(&field)));
        self.handle().read_key(&key.arg_bytes(), |state, key, now| {
            state.hget(key, &field.arg_bytes(), now)
        })
    }

    async fn hgetall(&self, key: impl Arg) -> Result<Vec<(Bytes, Bytes)>> {
        wait_if_early!(self, hgetall(copy(&key)));
        self.handle()
            .read_key(&key.arg_bytes(), |state, key, now| state.hgetall(key, now))
    }

    async fn hexists(&self, key: impl Arg, field: impl Arg) -> Result<bool> {
        wait_if_early!(self, hexists(copy(&key), copy(&field)));
        self.handle().read_key(&key.arg_bytes(), |state, key, now| {
            state.hexists(key, &field.arg_bytes(), now)
        })
    }

    async fn hdel(&self, key: impl Arg, fields: impl Args) -> Result<usize> {
        wait_if_early!(self, hdel(copy(&key), copy_all(&fields)));
        let written = fields.with(|fields| {
            self.handle()
                .begin_write(|replica, _, now| replica.hdel(&key.arg_bytes(), fields, now))
        });
        confirmed!(self, written)
    }

    async fn hlen(&self, key: impl Arg) -> Result<usize> {
        wait_if_early!(self, hlen(copy(&key)));
        self.handle()
            .read_key(&key.arg_bytes(), |state, key, now| state.hlen(key, now))
    }

    async fn incrby(&self, key: impl Arg, by: i64) -> Result<i64> {
        if self.handle().is_atomic {
            return self
                .handle()
                .increment_atomic(&key.arg_bytes(), None, by, None)
                .await;
        }
        wait_if_early!(self, incrby(copy(&key), by));
        let written = self
            .handle()
            .begin_write(|replica, owner, now| replica.incrby(owner, &key.arg_bytes(), by, now));
        confirmed!(self, written)
    }

    async fn incrby_expire_nx(&self, key: impl Arg, by: i64, seconds: i64) -> Result<i64> {
        if self.handle().is_atomic {
            let key = Blob::from(key.arg_bytes());
            return Box::pin(self.handle().increment_atomic_expire_nx(key, by, seconds)).await;
        }
        wait_if_early!(self, incrby_expire_nx(copy(&key), by, seconds));
        let written = self.handle().begin_write(|replica, owner, now| {
            replica.incrby_expire_nx(owner, &key.arg_bytes(), by, seconds, None, now)
        });
        confirmed!(self, written)
    }

    async fn rpush(&self, key: impl Arg, values: impl Args) -> Result<usize> {
        wait_if_early!(self, rpush(copy(&key), copy_all(&values)));
        let written = values.with(|values| {
            self.handle().begin_write(|replica, owner, now| {
                replica.push(owner, End::Right, &key.arg_bytes(), values, now)
            })
        });
        confirmed!(self, written)
    }

    async fn lpush(&self, key: impl Arg, values: impl Args) -> Result<usize> {
        wait_if_early!(self, lpush(copy(&key), copy_all(&values)));
        let written = values.with(|values| {
            self.handle().begin_write(|replica, owner, now| {
                replica.push(owner, End::Left, &key.arg_bytes(), values, now)
            })
        });
        confirmed!(self, written)
    }

    async fn rpop(&self, key: impl Arg) -> Result<Option<Bytes>> {
        self.handle().pop(End::Right, &key.arg_bytes()).await
    }

    async fn lpop(&self, key: impl Arg) -> Result<Option<Bytes>> {
        self.handle().pop(End::Left, &key.arg_bytes()).await
    }

    async fn brpop(&self, keys: impl Args, timeout: Duration) -> Result<Option<(Bytes, Bytes)>> {
        wait_if_early!(self, brpop(copy_all(&keys), timeout));
        let started = keys.with(|keys| {
            self.handle()
                .write(|state, _, now| state.begin_blocking_pop(End::Right, keys, now))
        });
        self.handle()
            .blocking_pop(End::Right, started, timeout)
            .await
    }

    async fn blpop(&self, keys: impl Args, timeout: Duration) -> Result<Option<(Bytes, Bytes)>> {
        wait_if_early!(self, blpop(copy_all(&keys), timeout));
        let started = keys.with(|keys| {
            self.handle()
                .write(|state, _, now| state.begin_blocking_pop(End::Left, keys, now))
        });
        self.handle()
            .blocking_pop(End::Left, started, timeout)
            .await
    }

    async fn llen(&self, key: impl Arg) -> Result<usize> {
        wait_if_early!(self, llen(copy(&key)));
        self.handle()
            .read_key(&key.arg_bytes(), |state, key, now| state.llen(key, now))
    }

    async fn lrange(&self, key: impl Arg, start: i64, stop: i64) -> Result<Vec<Bytes>> {
        wait_if_early!(self, lrange(copy(&key), start, stop));
        self.handle().read_key(&key.arg_bytes(), |state, key, now| {
            state.lrange(key, start, stop, now)
        })
    }

    async fn set_nx(&self, key: impl Arg, value: impl Arg) -> Result<bool> {
        let command = AtomicCommand::SetNx {
            key: key.arg_bytes().into(),
            value: value.arg_bytes().into(),
            seconds: None,
        };
        self.handle()
            .execute_atomic(command)
            .await
            .map(AtomicReply::into_flag)
    }

    async fn set_nx_ex(&self, key: impl Arg, value: impl Arg, seconds: i64) -> Result<bool> {
        let seconds = Some(seconds);
        let command = AtomicCommand::SetNx {
            key: key.arg_bytes().into(),
            value: value.arg_bytes().into(),
            seconds,
        };
        self.handle()
            .execute_atomic(command)
            .await
            .map(AtomicReply::into_flag)
    }

    async fn getset(&self, key: impl Arg, value: impl Arg) -> Result<Option<Bytes>> {
        let command = AtomicCommand::Getset {
            key: key.arg_bytes().into(),
            value: value.arg_bytes().into(),
        };
        self.handle()
            .execute_atomic(command)
            .await
            .map(AtomicReply::into_value)
    }

    async fn compare_and_set(
        &self,
        key: impl Arg,
        expected: Option<&[u8]>,
        new: Option<&[u8]>,
    ) -> Result<bool> {
        let (expected, new) = (expected.map(Blob::from), new.map(Blob::from));
        let command = AtomicCommand::CompareAndSet {
            key: key.arg_bytes().into(),
            expected,
            new,
            seconds: None,
        };
        self.handle()
            .execute_atomic(command)
            .await
            .map(AtomicReply::into_flag)
    }

    async fn compare_and_set_ex(
        &self,
        key: impl Arg,
        expected: Option<&[u8]>,
        new: impl Arg,
        seconds: i64,
    ) -> Result<bool> {
        let (expected, new) = (expected.map(Blob::from), Some(new.arg_bytes().into()));
        let command = AtomicCommand::CompareAndSet {
            key: key.arg_bytes().into(),
            expected,
            new,
            seconds: Some(seconds),
        };
        self.handle()
            .execute_atomic(command)
            .await
            .map(AtomicReply::into_flag)
    }

    fn acknowledged(&self, ack: Ack, timeout: Duration) -> Self {
        let handle = self.handle();
        let ack_policy = Some(Arc::new(AckPolicy { ack, timeout }));
        self.with_handle(ClusterPresence {
            ack_policy,
            ..handle.clone()
        })
    }

    fn atomic(&self) -> Self {
        self.with_handle(ClusterPresence {
            is_atomic: true,
            ..self.handle().clone()
        })
    }

    fn owned(&self) -> Self {
        self.with_handle(self.handle().with_new_scope(|_| Owner::NODE))
    }

    fn session(&self) -> Self {
        self.with_handle(
            self.handle()
                .with_new_scope(|state| state.replica.open_session()),
        )
    }
}
