//! Calls that take several frames.
//!
//! A result becomes a component and not part of the message, because Bevy drops messages after two
//! frames, which would release a lock or a seat.

use std::error::Error;
use std::fmt;

use bevy_ecs::prelude::*;
use headcount::Call;

use crate::messages::CallFinished;

type Outcome = Result<(), Box<dyn Error + Send + Sync>>;
type PollFn = Box<dyn FnMut(&mut EntityCommands<'_>) -> Option<Outcome> + Send + Sync>;

/// A call in progress. When it finishes, the plugin replaces this component with the [`Output`],
/// and writes [`CallFinished`]. Removing or replacing the component cancels the call.
///
/// A frame's calls start in no particular order. If the output is a receiver, such as a seat, read
/// it with `try_recv` in your own system.
#[derive(Component)]
#[must_use = "the call is cancelled unless this is added to an entity"]
pub struct Pending(PollFn);

/// The value that a [`Pending`] call has returned, such as a [`Lock`](headcount::Lock).
#[derive(Component, Debug)]
pub struct Output<T: Send + Sync + 'static>(pub T);

impl Pending {
    /// Wraps a [`call!`](headcount::call!), which starts in the next `PreUpdate`.
    pub fn new<T, E>(mut call: Call<Result<T, E>>) -> Self
    where
        T: Send + Sync + 'static,
        E: Into<Box<dyn Error + Send + Sync>> + Send + 'static,
    {
        Self(Box::new(move |entity| {
            let result = call.poll()?.map_err(Into::into);
            // An observer of the output may start the entity's next call.
            entity.try_remove::<Self>();
            Some(result.map(|value| {
                entity.try_insert(Output(value));
            }))
        }))
    }
}

impl fmt::Debug for Pending {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pending").finish_non_exhaustive()
    }
}

pub(crate) fn poll(
    mut commands: Commands,
    calls: Query<(Entity, &mut Pending)>,
    mut finished: MessageWriter<CallFinished>,
) {
    for (entity, mut call) in calls {
        if let Some(outcome) = call.0(&mut commands.entity(entity)) {
            let error = outcome.err();
            if let Some(error) = &error {
                tracing::warn!(%entity, "a call has failed: {error}");
            }
            finished.write(CallFinished { entity, error });
        }
    }
}
