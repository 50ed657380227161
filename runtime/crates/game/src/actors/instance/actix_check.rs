//! A check that the linked version of `actix` stores an actor as [`actor_future`](super::actor_future)
//! requires.
//!
//! Users choose that version, and an upper bound would conflict with their own requirement. So the
//! first host in a process runs test actors, and observes in safe code that each stays at one address
//! inside its future: while it waits, after it has stopped, and until the future is dropped.

use std::cell::RefCell;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::LazyLock;
use std::task::Waker;

use actix::{Actor, ActorContext as _, ActorFutureExt as _, AsyncContext as _, Context};
use futures::channel::oneshot;

use super::actor_future::address;
use crate::actors::ActorError;

/// A size in bytes at which a library might box the actor instead.
const LARGE_ACTOR_BYTES: usize = 32 * 1024;

pub(crate) fn check() -> Result<(), ActorError> {
    static IS_SUPPORTED: LazyLock<bool> = LazyLock::new(|| {
        stays_in_place::<0, _>(Context::into_future)
            && stays_in_place::<LARGE_ACTOR_BYTES, _>(Context::into_future)
    });
    if *IS_SUPPORTED {
        return Ok(());
    }
    Err(ActorError::invalid(
        "headcount cannot take snapshots of actors with this version of actix; upgrade headcount, \
         or require actix = \"=0.13.6\" in your Cargo.toml",
    ))
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    Started,
    Resumed,
    Stopped,
    Dropped,
}

/// Records its address at each stage. It waits when it has started, and stops when it is resumed.
struct TestActor<const BYTES: usize> {
    stages: Rc<RefCell<Vec<(Stage, usize)>>>,
    resume: Option<oneshot::Receiver<()>>,
    _padding: [u8; BYTES],
}

fn stays_in_place<const BYTES: usize, F: Future>(
    into_future: impl FnOnce(Context<TestActor<BYTES>>, TestActor<BYTES>) -> F,
) -> bool {
    let (resume, resumed) = oneshot::channel();
    let stages = Rc::default();
    let actor = TestActor {
        stages: Rc::clone(&stages),
        resume: Some(resumed),
        _padding: [0; BYTES],
    };
    let mut future = Box::pin(into_future(Context::new(), actor));
    let start = address(&*future);
    let has_waited = !is_ready(future.as_mut());
    drop(resume);
    let has_completed = has_waited && is_ready(future.as_mut());
    let stages_before_drop = stages.borrow().len();
    drop(future);

    let stages = stages.take();
    let Some(&(_, at)) = stages.first() else {
        return false;
    };
    let is_inline = start <= at && at + size_of::<TestActor<BYTES>>() <= start + size_of::<F>();
    let expected = [
        Stage::Started,
        Stage::Resumed,
        Stage::Stopped,
        Stage::Dropped,
    ];
    has_completed
        && is_inline
        && stages == expected.map(|stage| (stage, at))
        && stages_before_drop == expected.len() - 1
}

fn is_ready(future: Pin<&mut impl Future>) -> bool {
    let mut context = std::task::Context::from_waker(Waker::noop());
    future.poll(&mut context).is_ready()
}

impl<const BYTES: usize> TestActor<BYTES> {
    fn record(&self, stage: Stage) {
        self.stages.borrow_mut().push((stage, address(self)));
    }
}

impl<const BYTES: usize> Actor for TestActor<BYTES> {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        self.record(Stage::Started);
        if let Some(resume) = self.resume.take() {
            let wait = actix::fut::wrap_future(resume);
            ctx.wait(wait.map(|_, actor: &mut Self, ctx: &mut Context<Self>| {
                actor.record(Stage::Resumed);
                ctx.stop();
            }));
        }
    }

    fn stopped(&mut self, _: &mut Context<Self>) {
        self.record(Stage::Stopped);
    }
}

impl<const BYTES: usize> Drop for TestActor<BYTES> {
    fn drop(&mut self) {
        self.record(Stage::Dropped);
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn the_linked_version_of_actix_is_supported() {
        check().unwrap();
    }

    #[test]
    fn a_future_that_boxes_the_actor_is_refused() {
        assert!(!stays_in_place::<0, _>(|ctx, actor| Box::pin(
            ctx.into_future(actor)
        )));
    }

    #[test]
    fn a_future_that_drops_the_actor_when_it_completes_is_refused() {
        assert!(!stays_in_place::<0, _>(|ctx, actor| ctx
            .into_future(actor)
            .fuse()));
    }

    #[test]
    fn a_future_that_moves_the_actor_out_when_it_completes_is_refused() {
        assert!(!stays_in_place::<0, _>(|ctx, actor| {
            let mut places = (Some(ctx.into_future(actor)), None);
            std::future::poll_fn(move |context| {
                let (inline, boxed) = &mut places;
                let polled = inline.as_mut().unwrap().poll_unpin(context);
                polled.map(|()| *boxed = inline.take().map(Box::new))
            })
        }));
    }
}
