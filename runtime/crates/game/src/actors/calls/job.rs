//! Jobs: the calls in a mailbox. A job hides its actor's type, so that mailboxes and hosts are
//! compiled once, and not again for each type in each user's crate.

use std::any::Any;

use crate::actors::instance::cell::Rejection;
use crate::actors::{Here, Hosted};

/// A job's exclusive access to the actor.
pub(crate) struct ActorTurn<'a, A: Hosted> {
    pub(crate) actor: &'a mut A,
    pub(crate) ctx: &'a mut actix::Context<A>,
    pub(crate) here: &'a Here<A>,
}

struct AnyTurn<'a> {
    actor: &'a mut dyn Any,
    ctx: &'a mut dyn Any,
    here: &'a dyn Any,
}

type AnyCall = dyn FnOnce(Result<AnyTurn<'_>, Rejection>) + Send;

pub(crate) struct Job(Box<AnyCall>);

impl Job {
    /// `call` is invoked with access to the actor, or with the reason why it was rejected.
    pub(crate) fn new<A: Hosted>(
        call: impl FnOnce(Result<ActorTurn<'_, A>, Rejection>) + Send + 'static,
    ) -> Self {
        Self(Box::new(move |turn| {
            call(turn.map(|it| it.downcast().expect("each actor type has its own cells")));
        }))
    }

    /// A job that only reports whether the actor has reached it.
    pub(super) fn barrier(report: impl FnOnce(bool) + Send + 'static) -> Self {
        Self(Box::new(|turn| report(turn.is_ok())))
    }

    pub(crate) fn run<A: Hosted>(self, ActorTurn { actor, ctx, here }: ActorTurn<'_, A>) {
        self.0(Ok(AnyTurn { actor, ctx, here }));
    }

    pub(crate) fn reject(self, rejection: Rejection) {
        self.0(Err(rejection));
    }
}

impl<'a> AnyTurn<'a> {
    fn downcast<A: Hosted>(self) -> Option<ActorTurn<'a, A>> {
        Some(ActorTurn {
            actor: self.actor.downcast_mut()?,
            ctx: self.ctx.downcast_mut()?,
            here: self.here.downcast_ref()?,
        })
    }
}
