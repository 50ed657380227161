//! Watches of a topic's players, whose listeners share one stream and its JSON text.
//!
//! An item is either the text of a change, for all listeners so far, or a list that adds a listener:
//! its id and its snapshot. The snapshot is null if it equals the previous one. Items are queued under
//! the watch's lock, so a listener gets exactly the changes that follow its snapshot.

use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};

use futures::FutureExt as _;
use headcount::{Error, TryAgain};
use napi_derive::napi;

use crate::bridge::event_queue::{CallId, EventQueue, QueuedEvent};
use crate::bridge::js_values::{CodedError, ReturnValue, closed_error, command_error};
use crate::nodes::LEFT_MESSAGE;
use crate::presence_handles::with_handle;
use crate::steered_stream::Steered;
use crate::streams::{spawn_steered, steered};

/// A stream of changes as JSON, whose first item is a snapshot and is available immediately.
pub(crate) trait Changes: Send + 'static {
    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Option<String>>;

    /// The sum of the items so far, in the form of the first.
    fn snapshot(&self) -> String;
}

struct Watch {
    changes: Box<dyn Changes>,
    stream: CallId,
    queue: Arc<EventQueue>,
    has_changed: bool,
}

impl Watch {
    fn forward(&mut self, context: &mut Context<'_>) -> Poll<Option<()>> {
        let change = ready!(self.changes.poll_next(context));
        Poll::Ready(change.map(|text| {
            self.has_changed = true;
            let item = QueuedEvent::Item(ReturnValue::Text(text));
            self.queue.push(self.stream, item);
        }))
    }

    fn add_listener(&mut self, listener: CallId, snapshot: Option<String>) {
        self.has_changed = false;
        let item = ReturnValue::List(vec![
            ReturnValue::Number(listener as f64),
            snapshot.map_or(ReturnValue::Null, ReturnValue::Text),
        ]);
        self.queue.push(self.stream, QueuedEvent::Item(item));
    }
}

/// Starts a watch with its first listener. Opening it only reads this node's replica.
pub(crate) fn open(
    handle_id: u32,
    stream: CallId,
    listener: CallId,
    opening: impl Future<Output = Result<impl Changes, Error>>,
) -> Result<(), CodedError> {
    with_handle(handle_id, |handle| {
        let _runtime = handle.runtime.enter();
        let first = async {
            let mut changes = opening.await?;
            let snapshot = std::future::poll_fn(|context| changes.poll_next(context)).await;
            Ok((changes, snapshot.ok_or(Error::Closed)?))
        };
        let (changes, snapshot) = (first.now_or_never())
            .unwrap_or(Err(Error::TryAgain(TryAgain::NoAnswer)))
            .map_err(|error| command_error(&error))?;
        let queue = Arc::clone(&handle.queue);
        let mut watch = Watch {
            changes: Box::new(changes),
            stream,
            queue: Arc::clone(&queue),
            has_changed: false,
        };
        watch.add_listener(listener, Some(snapshot));
        let watch = Steered::new(watch);
        spawn_steered(stream, handle, &Arc::clone(&watch), async move {
            watch.run(&queue, Watch::forward).await;
            Ok(())
        });
        Ok(())
    })
}

/// Adds a listener to a watch. Its snapshot includes this node's earlier writes, and no later ones.
#[napi]
pub fn join_watch(handle_id: u32, stream: CallId, listener: CallId) -> Result<(), CodedError> {
    with_handle(handle_id, |handle| {
        let _runtime = handle.runtime.enter();
        let watch = steered::<Watch>(stream).ok_or_else(|| closed_error(LEFT_MESSAGE))?;
        watch.steer(|watch| {
            let _ = watch.forward(&mut Context::from_waker(Waker::noop()));
            let snapshot = watch.has_changed.then(|| watch.changes.snapshot());
            watch.add_listener(listener, snapshot);
        });
        Ok(())
    })
}
