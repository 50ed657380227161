//! The future that runs an `actix` actor, with read access to the actor between polls.
//!
//! While an actor is in `ctx.wait`, `actix` polls nothing but the awaited future, and it has no
//! accessor for the actor. The host must still take snapshots then: in `award(..).wait(ctx)`, the
//! awaited future itself waits for one. An `actix::ActorFuture` would receive the actor at each poll,
//! but an award inside an `async` block does not, and nothing else runs until the wait has ended.
//! No safe design serves those programs, so this module reads the actor inside `actix`'s future.
//! That depends on how `actix` stores the actor, which [`actix_check`](super::actix_check) verifies
//! before a node hosts any.
//!
//! The actor's address is normally the one at which `actix` has lent it to the driver. The driver
//! runs only after `started` and any wait that it begins, however. For that time, the offset is
//! measured beforehand, in the future of a transparent wrapper of the actor. The compiler gives
//! both futures the same layout unless layouts are randomized, in which case such a snapshot panics.

#![allow(unsafe_code)]

use std::cell::Cell;
use std::mem::{ManuallyDrop, offset_of};
use std::ptr;
use std::rc::Rc;
use std::sync::OnceLock;
use std::task::Poll;

use actix::dev::ContextFut;
use actix::{Actor, ActorContext as _, ActorFutureExt as _, AsyncContext as _, Context};
use futures::FutureExt as _;

/// Whether two structs with the same fields have the same layout. With `-Zrandomize-layout`, these
/// two agree once in 20 trillion builds.
const ARE_LAYOUTS_REPEATABLE: bool = {
    macro_rules! compare {
        ($($field:ident)*) => {{
            struct First { $($field: u8),* }
            struct Second { $($field: u8),* }
            $(offset_of!(First, $field) == offset_of!(Second, $field))&&*
        }};
    }
    compare!(a b c d e f g h i j k l m n o p)
};

pub(crate) struct ActorFuture<A: Actor<Context = Context<A>>> {
    future: ContextFut<A, Context<A>>,
    /// The actor's offset in the future of a [`Probe`], unless that future has another layout.
    measured_offset: Option<usize>,
}

/// The layout of `actix`'s future for the actor type `A`, which is measured once.
pub(crate) struct LayoutCache<A>(OnceLock<Layout>, std::marker::PhantomData<fn(A)>);

#[derive(Clone, Copy)]
struct Layout {
    size: usize,
    context_offset: usize,
    actor_offset: usize,
}

/// An actor with the layout of `A` and none of its behaviour.
#[repr(transparent)]
struct Probe<A>(ManuallyDrop<A>);

impl<A: Actor<Context = Context<A>>> ActorFuture<A> {
    pub(crate) fn new(ctx: Context<A>, actor: A, cache: &LayoutCache<A>) -> Self {
        let (actor, layout) = match cache.0.get() {
            Some(layout) => (actor, *layout),
            None => measure(actor),
        };
        cache.0.get_or_init(|| layout);
        let mut future = ctx.into_future(actor);
        let context_offset = address(future.ctx()).wrapping_sub(address(&future));
        let is_same_layout = ARE_LAYOUTS_REPEATABLE
            && size_of_val(&future) == layout.size
            && context_offset == layout.context_offset;
        Self {
            future,
            measured_offset: is_same_layout.then_some(layout.actor_offset),
        }
    }

    pub(crate) fn poll(&mut self, context: &mut std::task::Context<'_>) -> Poll<()> {
        self.future.poll_unpin(context)
    }

    /// Returns the actor. `lent_at` is its address during a poll since which `self` has not moved.
    pub(crate) fn actor(&self, lent_at: Option<usize>) -> &A {
        let offset = lent_at.map(|at| at.wrapping_sub(address(&self.future)));
        let offset = offset.or(self.measured_offset).expect(
            "an actor cannot be saved while it waits in `started`, because struct layouts are \
             randomized; build without -Zrandomize-layout",
        );
        let actor = ptr::from_ref(&self.future).cast::<A>();
        let actor = actor.wrapping_byte_add(offset);
        let last_offset = size_of_val(&self.future).checked_sub(size_of::<A>());
        assert!(
            last_offset.is_some_and(|last| offset <= last)
                && actor.is_aligned()
                && self.measured_offset.is_none_or(|it| it == offset),
            "the actor is not where this version of headcount expects it in actix's future"
        );
        // SAFETY: The future holds the actor at this offset until it is dropped, as `actix_check` has
        // verified. It lends the actor out only during a poll, which the borrow of `self` excludes.
        unsafe { &*actor }
    }
}

impl<A: Actor<Context = Context<A>>> Drop for ActorFuture<A> {
    fn drop(&mut self) {
        // Otherwise `actix` would poll once more and call `stopped` on an actor that is only
        // moving.
        self.future.ctx().terminate();
    }
}

impl<A> Default for LayoutCache<A> {
    fn default() -> Self {
        Self(OnceLock::new(), std::marker::PhantomData)
    }
}

impl<A: Unpin + 'static> Actor for Probe<A> {
    type Context = Context<Self>;
}

/// Moves an actor through the future of a [`Probe`], and returns it with that future's layout.
fn measure<A: Unpin + 'static>(actor: A) -> (A, Layout) {
    let found = Rc::new(Cell::new(None));
    let result = Rc::clone(&found);
    let take = move |(), probe: &mut Probe<A>, ctx: &mut Context<Probe<A>>| {
        let actor_address = address(probe);
        // SAFETY: This closure runs once, and nothing else reads or drops a probe's content.
        let actor = unsafe { ManuallyDrop::take(&mut probe.0) };
        found.set(Some((actor, actor_address)));
        ctx.terminate();
    };
    let mut ctx = Context::new();
    ctx.wait(actix::fut::wrap_future(async {}).map(take));
    let mut future = ctx.into_future(Probe(ManuallyDrop::new(actor)));
    (&mut future).now_or_never();
    let (actor, actor_address) = result
        .take()
        .expect("the first poll completes a wait that is ready");
    let layout = Layout {
        size: size_of_val(&future),
        context_offset: address(future.ctx()).wrapping_sub(address(&future)),
        actor_offset: actor_address.wrapping_sub(address(&future)),
    };
    (actor, layout)
}

pub(crate) fn address<T>(value: &T) -> usize {
    ptr::from_ref(value).addr()
}

#[cfg(test)]
mod tests {
    use std::fmt::Debug;
    use std::task::Waker;

    use super::*;

    /// Sets its second value in `started`, records its address, and then waits for ever.
    struct Waiting<T>(T, Option<T>, Rc<Cell<usize>>);

    impl<T: Unpin + Clone + 'static> Actor for Waiting<T> {
        type Context = Context<Self>;

        fn started(&mut self, ctx: &mut Context<Self>) {
            self.1 = Some(self.0.clone());
            self.2.set(address(self));
            ctx.wait(actix::fut::wrap_future(std::future::pending()));
        }
    }

    fn assert_readable<T: Unpin + Clone + Debug + PartialEq + 'static>(value: &T) {
        let cache = LayoutCache::default();
        for _ in 0..2 {
            let known = Rc::new(Cell::new(0));
            let actor = Waiting(value.clone(), None, Rc::clone(&known));
            let mut future = ActorFuture::new(Context::new(), actor, &cache);
            let mut context = std::task::Context::from_waker(Waker::noop());
            assert!(future.poll(&mut context).is_pending());
            assert_eq!(future.actor(Some(known.get())).1.as_ref(), Some(value));
            if ARE_LAYOUTS_REPEATABLE {
                assert_eq!(future.actor(None).1.as_ref(), Some(value));
            }
            drop(future);
            assert_eq!(Rc::strong_count(&known), 1, "the actor is dropped once");
        }
    }

    #[test]
    #[should_panic(expected = "the actor is not where")]
    fn an_address_outside_the_future_is_refused() {
        let actor = Waiting(7_u64, None, Rc::default());
        let future = ActorFuture::new(Context::new(), actor, &LayoutCache::default());
        future.actor(Some(address(&future.future) + size_of_val(&future.future)));
    }

    #[test]
    fn a_waiting_actor_is_readable_whatever_its_layout() {
        #[derive(Debug, Clone, PartialEq)]
        #[repr(align(256))]
        struct Aligned(u8);

        assert_readable(&());
        assert_readable(&true);
        assert_readable(&'x');
        assert_readable(&u128::MAX);
        assert_readable(&"text".to_owned());
        assert_readable(&[7_u16; 1001]);
        assert_readable(&Aligned(7));
    }
}
