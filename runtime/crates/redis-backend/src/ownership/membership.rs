//! A node's place among the nodes that share a Redis: its lease, the member list and its requests.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use headcount_cluster::platform::executor;
use headcount_cluster::{MemberState, NodeId};
use headcount_presence::{Error, Limits};
use headcount_rpc::Dispatcher;
use tokio::sync::watch;
use tokio::time::MissedTickBehavior;
use tokio_util::task::AbortOnDropHandle;

use super::members::{self, MemberList, RedisMember, RedisMembers};
use crate::backend::Backend;
use crate::error::backend_error;
use crate::installation::Installation;
use crate::options::RedisBuilder;
use crate::presence::{RedisPresence, default_limits};
use crate::topics::transport::RedisTransport;

/// The state behind `RedisNode`, which documents the methods. Dropping it is equivalent to a crash.
#[allow(missing_docs)]
pub struct Membership {
    pub me: NodeId,
    /// The key prefix for rooms.
    pub rooms_prefix: String,
    pub presence: RedisPresence,
    pub dispatcher: Arc<Dispatcher>,
    members: Arc<MemberList>,
    transport: Arc<RedisTransport>,
    _tasks: [AbortOnDropHandle<()>; 3],
}

#[allow(missing_docs)]
impl Membership {
    /// The limits apply unless the options have their own.
    pub async fn start(
        me: NodeId,
        cluster: &str,
        mut options: RedisBuilder,
        mut limits: Limits,
    ) -> Result<Self, Error> {
        if limits.max_blocked_pops == Limits::default().max_blocked_pops {
            limits.max_blocked_pops = default_limits().max_blocked_pops;
        }
        options.limits.get_or_insert(limits);
        if options.name.as_ref().is_some_and(|it| it != me.whole()) {
            return Err(backend_error(
                "a node has the name of its own builder; pass the name to `Node::builder`, and \
                 remove `RedisBuilder::name`",
            ));
        }
        options.cluster = Some(cluster.to_owned());
        let options = options.name(me.whole());
        let (poll_interval, rooms_prefix) = (options.lease / 3, options.key.clone());
        // Boxed to keep this method's future small.
        let presence = Box::pin(options.connect()).await?;
        let member_list = MemberList::new();
        let backend = presence.backend();
        member_list.update(
            members::fetch(backend)
                .await
                .map_err(|fault| backend.error(fault))?,
        );
        let polling = AbortOnDropHandle::new(executor::spawn(poll_members(
            Arc::downgrade(backend),
            Arc::clone(&member_list),
            poll_interval,
        )));
        let (transport, dispatcher) = RedisTransport::start(me.clone(), backend).await;
        let following = AbortOnDropHandle::new(executor::spawn(RedisTransport::follow_members(
            Arc::downgrade(&transport),
            member_list.subscribe(),
        )));
        let closing = AbortOnDropHandle::new(executor::spawn(close_when_displaced(
            backend.displaced_by.subscribe(),
            Arc::clone(&dispatcher),
            Arc::clone(&member_list),
        )));
        Ok(Self {
            me,
            rooms_prefix,
            presence,
            dispatcher,
            members: member_list,
            transport,
            _tasks: [polling, following, closing],
        })
    }

    pub fn endpoint(&self) -> &str {
        &self.presence.backend().endpoint
    }

    pub fn members(&self) -> RedisMembers {
        self.members.subscribe()
    }

    pub async fn ask_members(&self) -> Result<Vec<(RedisMember, MemberState)>, Error> {
        self.presence.ask_members().await
    }

    pub async fn ready(&self) -> Result<(), Error> {
        let backend = self.presence.backend();
        backend.check_open()?;
        let mut lease_state = backend.lease_state.subscribe();
        // The sender is owned by the backend, which outlives this call.
        lease_state
            .wait_for(super::lease::RedisLeaseState::is_held)
            .await
            .map_err(|_| Error::Closed)?;
        Ok(())
    }

    pub async fn stopped(&self) {
        self.presence.backend().stopped.cancelled().await;
    }

    pub async fn leave(&self) -> Result<(), Error> {
        let transport = Arc::clone(&self.transport);
        let dispatcher = Arc::clone(&self.dispatcher);
        let presence = self.presence.clone();
        // A task, or a caller that stops polling would keep the lease of a node that has left.
        let leaving = executor::spawn(async move {
            transport.announce_leave().await;
            dispatcher.close();
            presence.leave().await
        });
        leaving.await.unwrap_or(Err(Error::Closed))
    }

    pub fn stop(&self) {
        self.presence.backend().stop();
        self.dispatcher.close();
    }

    pub fn stats(&self) -> RedisStats {
        let backend = self.presence.backend();
        let members = self.members.subscribe().current();
        RedisStats {
            connected: backend.link.is_up(),
            lease_held: backend.lease_state.borrow().is_held()
                && backend
                    .lease_expiry
                    .lock()
                    .is_some_and(|until| tokio::time::Instant::now() < until),
            owned_rows: backend.owned_cache.lock().len() + backend.rosters.connected_count(),
            topics: backend.topics.subscribers.names().len(),
            blocked_pops: backend.pops.active.load(Ordering::Acquire),
            members_up: members
                .iter()
                .filter(|(_, state)| *state == MemberState::Up)
                .count(),
        }
    }
}

impl Drop for Membership {
    fn drop(&mut self) {
        self.stop();
    }
}

async fn close_when_displaced(
    mut displaced_by: watch::Receiver<Option<Installation>>,
    dispatcher: Arc<Dispatcher>,
    member_list: Arc<MemberList>,
) {
    if displaced_by.wait_for(Option::is_some).await.is_ok() {
        dispatcher.close();
        member_list.close();
    }
}

async fn poll_members(
    backend: Weak<Backend>,
    member_list: Arc<MemberList>,
    poll_interval: Duration,
) {
    let mut ticks = tokio::time::interval(poll_interval);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let Some(backend) = backend.upgrade() else {
            return;
        };
        match members::fetch(&backend).await {
            Ok(members) => member_list.update(members),
            Err(fault) => tracing::debug!(
                ?fault,
                "the members cannot be read from Redis at the moment"
            ),
        }
    }
}

/// Metrics of a `RedisNode`. For the number of keys and their memory use, see Redis's `INFO`
/// command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct RedisStats {
    /// Whether the command connection is up.
    pub connected: bool,
    /// Whether this node holds its lease, which is required to own ephemeral entries.
    pub lease_held: bool,
    /// The number of ephemeral entries owned by this node and its sessions.
    pub owned_rows: usize,
    /// The number of topics and patterns that this node subscribes to.
    pub topics: usize,
    /// The number of blocking pops in progress. Each uses its own connection.
    pub blocked_pops: usize,
    /// The number of nodes with a valid lease at the last poll, including this one.
    pub members_up: usize,
}
