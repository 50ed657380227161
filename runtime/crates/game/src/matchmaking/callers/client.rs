//! Calls to a pool's matchmaker, which is created on demand.
//!
//! A kind with actor hosts has its matchmakers on those hosts, which have the game's rules. For any
//! other kind, each node that calls a matchmaker also hosts them.

use std::sync::Arc;

use actix::{Handler, Message};
use headcount_presence::Error;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::actors::host::{HostOptions, HostSignals, Runner, start_host};
use crate::actors::placement::kind::{ActorKind, SERVER_POOLS};
use crate::actors::{ActorError, ActorRef, Actors};
use crate::matchmaking::protocol::Cancel;
use crate::matchmaking::{Matchmaker, Matchmaking};

/// For how many kinds a node hosts the matchmakers of game servers. It never stops hosting one.
const MAX_SERVER_KINDS: usize = 256;

pub(in crate::matchmaking) struct MatchmakerRef {
    pub(in crate::matchmaking) kind: Arc<ActorKind>,
    for_actors: ActorRef<Matchmaker>,
    for_servers: Option<ActorRef<Matchmaker>>,
}

impl MatchmakerRef {
    pub(in crate::matchmaking) fn new(matchmaking: &Matchmaking, pool: &str) -> Self {
        Self {
            kind: Arc::clone(matchmaking.kind()),
            for_actors: matchmaking.actor_pools.get(pool),
            for_servers: matchmaking.server_pools.as_ref().map(|it| it.get(pool)),
        }
    }

    pub(in crate::matchmaking) fn pool(&self) -> &str {
        self.for_actors.id()
    }

    fn for_servers(&self) -> Option<&ActorRef<Matchmaker>> {
        self.for_servers
            .as_ref()
            .filter(|_| self.kind.hosts().is_empty())
    }

    /// Sends a message. Returns `None` if the caller should retry.
    pub(in crate::matchmaking) async fn ask<M>(
        &self,
        message: M,
    ) -> Result<Option<M::Result>, ActorError>
    where
        Matchmaker: Handler<M>,
        M: Message<Result: DeserializeOwned + Send> + Serialize + Send + Sync + 'static,
    {
        let matchmaker = match self.for_servers() {
            Some(matchmaker) => Box::pin(self.host(&matchmaker.actors))
                .await
                .map(|()| matchmaker)?,
            None => &self.for_actors,
        };
        let create = || Box::pin(matchmaker.actors.create(self.pool()));
        let request = async {
            if matchmaker.node().is_none() {
                create().await?;
            }
            match matchmaker.ask(message).await {
                Err(ActorError::NoSuchActor { .. }) => create().await.map(|_| None),
                Err(ActorError::Invalid { reason }) => Err(ActorError::invalid(format!(
                    "the matchmaker of the pool {:?} cannot execute this call: {reason}",
                    self.pool()
                ))),
                reply => reply.map(Some),
            }
        };
        match request.await {
            Err(ActorError::NotReached { .. }) if self.lacks_hosts() => Err(self.not_reached()),
            Err(ActorError::NotReached { .. } | ActorError::Unknown { .. }) => Ok(None),
            reply => reply,
        }
    }

    /// If this message is lost, the ticket times out.
    pub(in crate::matchmaking) fn cancel(&self, ticket: String) {
        drop(
            self.for_servers()
                .unwrap_or(&self.for_actors)
                .tell(Cancel { ticket }),
        );
    }

    async fn host(&self, matchmakers: &Actors<Matchmaker>) -> Result<(), ActorError> {
        let kind = &matchmakers.router.kind;
        let services = &kind.services;
        if kind.hosts().contains(&services.me) {
            return Ok(());
        }
        self.kind.check_name()?;
        if !services.wait_until_ready().await {
            return Err(Error::Closed.into());
        }
        let is_other = |name: &&String| name.ends_with(SERVER_POOLS) && **name != kind.name;
        if services
            .kind_counters
            .lock()
            .keys()
            .filter(is_other)
            .count()
            >= MAX_SERVER_KINDS
        {
            return Err(ActorError::invalid(format!(
                "this node already queues for {MAX_SERVER_KINDS} kinds of game server, which is the \
                 limit; use several pools of one kind instead"
            )));
        }
        kind.counters();
        let signals = HostSignals::new(services.leaving.child_token());
        let runner = Runner::new::<Matchmaker>(Arc::clone(kind));
        match start_host(
            runner,
            Arc::new(()),
            HostOptions::for_matchmakers(),
            signals,
        )
        .await
        {
            // Another caller was first.
            Err(_) if kind.hosts().contains(&services.me) => Ok(()),
            started => started,
        }
    }

    fn lacks_hosts(&self) -> bool {
        self.for_servers.is_none() && self.kind.hosts().is_empty()
    }

    pub(in crate::matchmaking) fn not_reached(&self) -> ActorError {
        if self.lacks_hosts() {
            return self.for_actors.actors.router.no_host(self.pool());
        }
        ActorError::NotReached {
            id: self.pool().to_owned(),
            reason: "the pool found no seat; check the logs of its hosts".to_owned(),
        }
    }
}
