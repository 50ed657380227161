//! Message registry: maps the names of an actor's messages to its handlers.

use std::any::{TypeId, type_name};
use std::fmt;

use actix::dev::MessageResponse as _;
use actix::{Handler, Message};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::oneshot;

use super::job::ActorTurn;
use super::wire::CallStatus;
use crate::actors::{ActorError, Hosted, json};
use headcount_rpc::Responder;

/// Decodes a message, hands it to the actor, and sends the reply.
pub(crate) type ServeFn<A> = fn(ActorTurn<'_, A>, &[u8], Responder);

/// The messages that callers may send to an actor; see [`Hosted::calls`].
#[doc(alias = "MessageRegistry")]
pub struct Calls<A: Hosted>(Vec<(&'static str, TypeId, ServeFn<A>)>);

impl<A: Hosted> Calls<A> {
    pub(crate) fn for_actor() -> Self {
        let mut calls = Self(Vec::new());
        A::calls(&mut calls);
        calls
    }

    /// Registers a message type. Other nodes and JavaScript identify it by `name`, so keep the name
    /// if you rename the type.
    ///
    /// # Panics
    /// If another message is already registered under this name.
    #[track_caller]
    pub fn on<M>(&mut self, name: &'static str) -> &mut Self
    where
        A: Handler<M>,
        M: Message<Result: Serialize> + DeserializeOwned + 'static,
    {
        assert!(
            self.by_name(name).is_err(),
            "two message types of {} are registered as {name:?}",
            type_name::<A>()
        );
        self.0.push((name, TypeId::of::<M>(), serve::<A, M>));
        self
    }

    pub(in crate::actors) fn name_of<M: 'static>(&self) -> Result<&'static str, ActorError> {
        let found = self
            .0
            .iter()
            .find(|(_, type_id, _)| *type_id == TypeId::of::<M>())
            .map(|(name, ..)| *name);
        found.ok_or_else(|| {
            ActorError::invalid(format!(
                "add `calls.on::<{}>(\"..\")` to `Hosted::calls` of {}",
                type_name::<M>(),
                type_name::<A>()
            ))
        })
    }

    pub(in crate::actors) fn by_name(&self, name: &str) -> Result<ServeFn<A>, String> {
        let found = self
            .0
            .iter()
            .find(|(known, ..)| *known == name)
            .map(|(.., serve)| *serve);
        found.ok_or_else(|| {
            format!("the actor does not handle the message \"{name:.64}\", only {self:?}")
        })
    }
}

impl<A: Hosted> fmt::Debug for Calls<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list()
            .entries(self.0.iter().map(|(name, ..)| name))
            .finish()
    }
}

fn serve<A, M>(turn: ActorTurn<'_, A>, json: &[u8], responder: Responder)
where
    A: Hosted + Handler<M>,
    M: Message<Result: Serialize> + DeserializeOwned + 'static,
{
    match serde_json::from_slice::<M>(json) {
        Ok(message) if responder.expects_reply() => turn.ask(message, |reply| {
            let encode = |reply| {
                json::encode(&reply)
                    .map_err(|error| format!("its reply cannot be serialized as JSON: {error}"))
            };
            match reply.and_then(encode) {
                Ok(json) => CallStatus::Done.send(responder, &json),
                Err(reason) => CallStatus::Failed(reason).send(responder, &[]),
            }
        }),
        Ok(message) => turn.tell(message),
        Err(error) => turn.here.0.cell.kind.reject_invalid(
            responder,
            format!("the message is not a valid {}: {error}", type_name::<M>()),
        ),
    }
}

impl<A: Hosted> ActorTurn<'_, A> {
    /// Handles a message whose caller waits. `reply` gets the result, or why the outcome is unknown.
    ///
    /// An asynchronous handler may call `save` at any time before it replies, so its reply waits for a
    /// snapshot after any such call.
    pub(crate) fn ask<M: Message>(
        self,
        message: M,
        reply: impl FnOnce(Result<M::Result, String>) + 'static,
    ) where
        A: Handler<M>,
    {
        let here = self.here.clone();
        let earlier_saves = here.0.save_requests.get();
        self.handle(message, move |value| {
            if here.0.save_requests.get() == earlier_saves {
                reply(Ok(value));
            } else {
                here.reply_when_saved(Box::new(|saved| reply(saved.map(|()| value))));
            }
        });
    }

    /// Handles a one-way message.
    pub(crate) fn tell<M: Message>(self, message: M)
    where
        A: Handler<M>,
    {
        self.handle(message, drop);
    }

    /// Calls the handler. If it replies synchronously, a snapshot that is due is written before the
    /// reply.
    fn handle<M: Message>(mut self, message: M, reply: impl FnOnce(M::Result) + 'static)
    where
        A: Handler<M>,
    {
        let (sender, mut receiver) = oneshot::channel();
        self.actor
            .handle(message, self.ctx)
            .handle(self.ctx, Some(sender));
        if let Ok(value) = receiver.try_recv() {
            self.prepare_reply();
            return reply(value);
        }
        let guard = self.here.reply_guard();
        tokio::task::spawn_local(async move {
            if let Ok(value) = receiver.await {
                reply(value);
            }
            drop(guard);
        });
    }
}
