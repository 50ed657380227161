//! Call routing: delivers a call to the node that hosts the actor.
//!
//! The caller looks up the actor's host in its local replica, which may be stale. A node that does
//! not run the actor rejects the call, and the caller retries until its deadline. Invariant: a
//! message that may have reached a handler is never resent.

use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use headcount_cluster::NodeId;
use headcount_cluster::platform::executor::{sleep, sleep_until, timeout_at};
use headcount_cluster::primitives::backoff::RETRY_BACKOFF;
use headcount_presence::Error;
use headcount_presence::types::reserved_keys::CLAIM_PREFIX;
use tokio::time::Instant;

use super::order;
use super::wire::{ActorCall, CallStatus};
use crate::actors::ActorError;
use crate::actors::backups::fetch::describe_outage;
use crate::actors::error::check_name;
use crate::actors::instance::cell::ActorCell;
use crate::actors::placement::host_status::Hosts;
use crate::actors::placement::kind::ActorKind;
use crate::actors::placement::placement_record::PlacementClaim;
use headcount_rpc::{RequestError, Requests, envelope};

/// The default call timeout. It is longer than a failover with the default settings.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(15);

/// No retry starts this close to the deadline, because it could turn a definite failure into an
/// unknown outcome.
const RETRY_MARGIN: Duration = Duration::from_millis(150);

/// How often an idempotent call is retried after an unknown outcome. It may be what makes the actor
/// panic.
const MAX_UNKNOWN_RETRIES: u32 = 3;

#[derive(Clone)]
pub(crate) struct ActorRouter {
    pub(crate) kind: Arc<ActorKind>,
    pub(crate) timeout: Duration,
    /// Whether new actors start on this node if it has room.
    creates_locally: bool,
    /// The actor that makes the calls, if any.
    pub(crate) caller: Option<Weak<ActorCell>>,
}

impl ActorRouter {
    pub(crate) fn new(kind: Arc<ActorKind>) -> Self {
        Self {
            kind,
            timeout: DEFAULT_TIMEOUT,
            creates_locally: false,
            caller: None,
        }
    }

    pub(in crate::actors) fn creating_locally(self) -> Self {
        Self {
            creates_locally: true,
            ..self
        }
    }

    pub(crate) fn timeout(&self, timeout: Duration) -> Self {
        Self {
            timeout: timeout.min(Duration::from_hours(24 * 365)),
            ..self.clone()
        }
    }

    /// Makes a call, with retries. Calls other than messages are idempotent, so they are also
    /// retried after an unknown outcome.
    pub(crate) async fn call(
        &self,
        id: &str,
        call: ActorCall<'_>,
        value: &[u8],
    ) -> Result<Bytes, ActorError> {
        check_name("the actor id", id)?;
        let calls = &self.kind.services.calls;
        let _open = (!calls.is_closed()).then(|| calls.token());
        let (deadline, request) = (Instant::now() + self.timeout, call.encode(id, value));
        let (mut backoff, mut unknown) = (RETRY_BACKOFF, None);
        let mut unknown_retries = 0;
        let mut watch = self.watch_for_deadlock(id);
        loop {
            let outcome = tokio::select! {
                biased;
                outcome = self.attempt(id, call, request.clone(), deadline) => outcome,
                never = &mut watch => match never {},
            };
            let error = match outcome {
                Err(error @ ActorError::NotReached { .. }) => error,
                Err(error @ ActorError::Unknown { .. })
                    if !matches!(call, ActorCall::Message(_))
                        && unknown_retries < MAX_UNKNOWN_RETRIES =>
                {
                    unknown_retries += 1;
                    unknown.insert(error).clone()
                }
                outcome => return outcome,
            };
            // Check after the sleep, which a busy machine can prolong.
            let retry_at = Instant::now() + backoff.next_span();
            if retry_at + RETRY_MARGIN < deadline {
                sleep_until(retry_at).await;
            }
            if retry_at.max(Instant::now()) + RETRY_MARGIN >= deadline {
                let refusal = self.kind.services.store.check_majority();
                let refusal = refusal.err().map(|it| it.to_string());
                let outage = || {
                    let reason = refusal.or_else(|| describe_outage(&self.kind, id));
                    reason.map(|it| not_reached(id, it))
                };
                return Err(unknown.or_else(outage).unwrap_or(error));
            }
        }
    }

    /// Returns an actor's claim, waiting for it to replicate if necessary.
    pub(in crate::actors) async fn wait_for_claim(
        &self,
        id: &str,
    ) -> Result<PlacementClaim, ActorError> {
        let (deadline, mut backoff) = (Instant::now() + self.timeout, RETRY_BACKOFF);
        loop {
            match self.lookup_claim(id, deadline).await {
                Err(ActorError::NotReached { .. }) if Instant::now() < deadline => {
                    sleep(backoff.next_span()).await;
                }
                outcome => return outcome,
            }
        }
    }

    async fn lookup_claim(
        &self,
        id: &str,
        deadline: Instant,
    ) -> Result<PlacementClaim, ActorError> {
        if let Some(claim) = self.kind.claim(id)? {
            return Ok(claim);
        }
        // The actor may just have been created, so ask the leader. Boxed to keep this rare path
        // out of every call's future.
        Err(
            match Box::pin(timeout_at(deadline, self.kind.swap_claim(id, None, None))).await {
                Ok(Ok(true)) => ActorError::NoSuchActor { id: id.to_owned() },
                Ok(Err(Error::Closed)) => Error::Closed.into(),
                Ok(Err(error)) => not_reached(id, error),
                Ok(Ok(false)) | Err(_) => {
                    not_reached(id, "this node does not know yet where it runs")
                }
            },
        )
    }

    async fn target_host(
        &self,
        id: &str,
        call: ActorCall<'_>,
        deadline: Instant,
    ) -> Result<NodeId, ActorError> {
        match call {
            ActorCall::Create if self.kind.services.store.is_closed() => Err(Error::Closed.into()),
            ActorCall::Create => self.host_for_create(id),
            ActorCall::Message(_)
            | ActorCall::Seat(..)
            | ActorCall::Admit
            | ActorCall::Wake
            | ActorCall::Forward => {
                let claim = self.lookup_claim(id, deadline).await?;
                if !claim.is_asleep() {
                    return Ok(claim.node);
                }
                let hosts = Hosts::read(&self.kind);
                let host = hosts.for_actor(&self.kind, id, &claim, None).cloned();
                host.ok_or_else(|| self.no_host(id))
            }
        }
    }

    pub(in crate::actors) fn host_for_create(&self, id: &str) -> Result<NodeId, ActorError> {
        let hosts = Hosts::read(&self.kind);
        let key = self.kind.key(CLAIM_PREFIX, id);
        let me = &self.kind.services.me;
        let host = match self.kind.claim(id)? {
            // Only its own host knows at once that an actor has ended.
            Some(claim) if hosts.contains(&claim.node) => return Ok(claim.node),
            Some(claim) => hosts.for_actor(&self.kind, id, &claim, None),
            None if self.creates_locally && hosts.has_room(|node| node == me) => Some(me),
            None => hosts.for_new(&key),
        };
        match host {
            Some(host) => Ok(host.clone()),
            None if hosts.statuses.is_empty() => Err(self.no_host(id)),
            None => Err(not_reached(
                id,
                "all hosts are draining or at their capacity; add a host",
            )),
        }
    }

    async fn attempt(
        &self,
        id: &str,
        call: ActorCall<'_>,
        request: Bytes,
        deadline: Instant,
    ) -> Result<Bytes, ActorError> {
        let host = self.target_host(id, call, deadline).await?;
        if !order::may_call(&self.kind, id, &host) {
            let reason = "an earlier message is still on its way from another host";
            return Err(not_reached(id, reason));
        }
        let requests =
            Requests::new(&self.kind.services.dispatcher).timeout(deadline - Instant::now());
        let reply = requests
            .ask_bytes(host, &self.kind.request_name, request)
            .await
            .map_err(|error| match error {
                RequestError::Closed => Error::Closed.into(),
                RequestError::TooLarge { .. } => ActorError::invalid(error),
                // The request had only what earlier attempts left of the timeout.
                RequestError::DeadlineOver { node, .. } => {
                    let within = self.timeout;
                    ActorError::unknown(id, RequestError::DeadlineOver { node, within })
                }
                _ if error.may_have_been_executed() => ActorError::unknown(id, error),
                _ if self.kind.hosts().is_empty() => self.no_host(id),
                _ => not_reached(id, error),
            })?;
        let (status, value) = envelope::decode::<CallStatus>(&reply)
            .map_err(|error| ActorError::unknown(id, error))?;
        if matches!(status, CallStatus::NoSeat)
            && let Ok(reason) = serde_json::from_slice(&value)
        {
            return Err(ActorError::Refused {
                id: id.to_owned(),
                reason,
            });
        }
        status.into_result(id).map(|()| value)
    }

    pub(crate) fn no_host(&self, id: &str) -> ActorError {
        let kind = &self.kind.match_kind().name;
        not_reached(
            id,
            format!(
                "no reachable node hosts {kind:?}; call `host()` on a Rust node, and keep the \
                 value that it returns. To queue for game servers or Colyseus rooms, use \
                 `node.matchmaking` instead of `node.actors`"
            ),
        )
    }
}

fn not_reached(id: &str, reason: impl std::fmt::Display) -> ActorError {
    ActorError::NotReached {
        id: id.to_owned(),
        reason: reason.to_string(),
    }
}
