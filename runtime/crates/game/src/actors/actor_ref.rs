//! Actor references. Typed messages to an actor on the local node are passed without serialization.

use std::fmt;
use std::sync::Arc;

use actix::{Handler, Message};
use headcount_cluster::NodeId;
use headcount_cluster::platform::executor::timeout_at;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::calls::job::{ActorTurn, Job};
use super::calls::order;
use super::calls::router::ActorRouter;
use super::calls::wire::ActorCall;
use super::instance::cell::Rejection;
use super::{ActorError, Actors, Hosted, Updates, json};

/// A location-transparent reference to one actor. Clones are cheap and can be used from any thread.
pub struct ActorRef<A: Hosted> {
    pub(crate) actors: Actors<A>,
    pub(crate) id: Arc<str>,
}

impl<A: Hosted> ActorRef<A> {
    /// Returns the actor's id.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Returns the node that runs or last ran the actor according to the local replica, or `None`
    /// if the actor does not exist. The node must be ready.
    pub fn node(&self) -> Option<NodeId> {
        let kind = &self.actors.router.kind;
        kind.services.store.warn_unless_ready("ActorRef::node");
        Some(kind.claim(&self.id).ok()??.node)
    }

    /// Sends a message and waits for the reply, retrying while the actor moves. The message is
    /// handled at most once. If the handler calls [`save`](super::Here::save), a crash of its host
    /// after the reply does not undo it.
    ///
    /// # Errors
    /// [`ActorError`], which indicates whether the actor may have handled the message.
    pub async fn ask<M>(&self, mut message: M) -> Result<M::Result, ActorError>
    where
        A: Handler<M>,
        M: Message<Result: DeserializeOwned + Send> + Serialize + Send + 'static,
    {
        let Actors { router, cells, .. } = &self.actors;
        let name = cells.actor_type.calls.name_of::<M>()?;
        let deadline = Instant::now() + router.timeout;
        if let Some(cell) = order::local_cell(cells, &self.id) {
            let (reply, replied) = oneshot::channel();
            cell.push(
                measure(&message)?,
                Job::new::<A>(move |turn| match turn {
                    Ok(turn) if !reply.is_closed() => {
                        turn.ask(message, |value| drop(reply.send(Ok(value))));
                    }
                    Ok(_) | Err(_) => drop(reply.send(Err(message))),
                }),
            );
            let outcome = tokio::select! {
                biased;
                outcome = timeout_at(deadline, replied) => outcome,
                never = router.watch_for_deadlock(&self.id) => match never {},
            };
            message = match outcome {
                Ok(Ok(Ok(reply))) => return reply.map_err(|it| ActorError::unknown(&self.id, it)),
                Ok(Ok(Err(unhandled))) => unhandled,
                Ok(Err(_)) => {
                    return Err(ActorError::unknown(
                        &self.id,
                        "its handler panicked or was stopped",
                    ));
                }
                Err(_) => {
                    return Err(ActorError::unknown(
                        &self.id,
                        format!("timed out after {:?}", router.timeout),
                    ));
                }
            };
        }
        let json = encode(&message)?;
        self.ask_via(&router.timeout(deadline - Instant::now()), name, &json)
            .await
    }

    /// Like [`ask`](Self::ask), for a message given by its registered name and a value that
    /// serializes to its JSON.
    pub async fn ask_by_name<R: DeserializeOwned>(
        &self,
        name: &str,
        message: &impl Serialize,
    ) -> Result<R, ActorError> {
        self.ask_via(&self.actors.router, name, &encode(message)?)
            .await
    }

    /// Sends a message without waiting. Delivery is at most once: the message is lost if the
    /// actor's mailbox is full, or its host crashes or is cut off.
    ///
    /// The caller's later calls do not overtake the message, even if the actor moves or sleeps.
    ///
    /// # Errors
    /// [`ActorError::NoSuchActor`] if the actor is not in the local replica,
    /// [`ActorError::Invalid`], or [`ActorError::Node`], for example until the node is ready.
    pub fn tell<M>(&self, message: M) -> Result<(), ActorError>
    where
        A: Handler<M>,
        M: Message + Serialize + Send + 'static,
    {
        let name = self.actors.cells.actor_type.calls.name_of::<M>()?;
        let Some(cell) = order::local_cell(&self.actors.cells, &self.id) else {
            return self.tell_by_name(name, &message);
        };
        let actor = self.clone();
        let bytes = measure(&message)?;
        let job = move |turn: Result<ActorTurn<'_, A>, Rejection>| match turn {
            Ok(turn) => turn.tell(message),
            Err(rejection) => {
                order::handle_rejected(&actor.actors.router.kind, &actor.id, &rejection, || {
                    Ok(ActorCall::Message(name).encode(&actor.id, &json::encode(&message)?))
                });
            }
        };
        cell.push(bytes, Job::new(job));
        Ok(())
    }

    /// Like [`tell`](Self::tell), for a message given by its registered name and a value that
    /// serializes to its JSON.
    pub fn tell_by_name(&self, name: &str, message: &impl Serialize) -> Result<(), ActorError> {
        let router = &self.actors.router;
        let request = ActorCall::Message(name).encode(&self.id, &encode(message)?);
        router.kind.services.store.check_ready()?;
        order::send(&router.kind, &self.id, request)
    }

    /// Subscribes to the events that the actor emits from now on, without taking a seat.
    ///
    /// # Errors
    /// [`ActorError::NoSuchActor`], [`ActorError::NotReached`], [`ActorError::Node`].
    pub async fn follow(&self) -> Result<Updates<A::Event>, ActorError> {
        Updates::open(&self.actors.router, &self.id, None).await
    }

    async fn ask_via<R: DeserializeOwned>(
        &self,
        router: &ActorRouter,
        name: &str,
        json: &[u8],
    ) -> Result<R, ActorError> {
        let reply = router
            .call(&self.id, ActorCall::Message(name), json)
            .await?;
        let type_mismatch = |error| {
            ActorError::unknown(
                &self.id,
                format!("its reply has an unexpected type: {error}"),
            )
        };
        serde_json::from_slice(&reply).map_err(type_mismatch)
    }
}

impl<A: Hosted> Clone for ActorRef<A> {
    fn clone(&self) -> Self {
        Self {
            actors: self.actors.clone(),
            id: Arc::clone(&self.id),
        }
    }
}

impl<A: Hosted> fmt::Debug for ActorRef<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ActorRef")
            .field("id", &self.id)
            .finish_non_exhaustive()
    }
}

fn encode(message: &impl Serialize) -> Result<Vec<u8>, ActorError> {
    json::encode(message).map_err(|error| not_json(&error))
}

/// The approximate size of a message that is passed without serialization.
fn measure(message: &impl Serialize) -> Result<usize, ActorError> {
    json::measure(message).map_err(|error| not_json(&error))
}

fn not_json(error: &str) -> ActorError {
    ActorError::invalid(format!("the message cannot be serialized as JSON: {error}"))
}
