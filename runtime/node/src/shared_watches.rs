//! Watches of a topic's players, whose listeners share one stream and its JSON text.
//!
//! An item is either the text of a change, for all listeners so far, or a list that adds a listener:
//! its id and its snapshot. The snapshot is null if it equals the previous one. Items are queued under
//! the watch's lock, so a listener gets exactly the changes that follow its snapshot.

use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};

use futures::FutureExt as _;
use futures::future::poll_fn;
use headcount::Error;
use napi_derive::napi;

use crate::bridge::event_queue::{CallId, EventQueue, QueuedEvent};
use crate::bridge::js_values::{CodedError, ReturnValue, closed_error, command_error};
use crate::nodes::LEFT_MESSAGE;
use crate::presence_handles::with_handle;
use crate::steered_stream::Steered;
use crate::streams::{spawn_steered, steered};

/// A stream of changes as JSON, whose first item is a snapshot.
pub(crate) trait Changes: Send + 'static {
    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Option<String>>;

    /// The sum of the items so far, in the form of the first.
    fn snapshot(&self) -> String;
}

struct Watch {
    /// `None` while it opens, which on Redis loads the topic.
    changes: Option<Box<dyn Changes>>,
    stream: CallId,
    queue: Arc<EventQueue>,
    has_changed: bool,
}

impl Watch {
    fn forward(&mut self, context: &mut Context<'_>) -> Poll<Option<()>> {
        let Some(changes) = &mut self.changes else {
            return Poll::Ready(None);
        };
        let change = ready!(changes.poll_next(context));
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

/// Starts a watch with its first listener. Others may join once that has its snapshot, which in a cluster is
/// at once.
pub(crate) fn open(
    handle_id: u32,
    stream: CallId,
    listener: CallId,
    opening: impl Future<Output = Result<impl Changes, Error>> + Send + 'static,
) -> Result<(), CodedError> {
    with_handle(handle_id, |handle| {
        let queue = Arc::clone(&handle.queue);
        let watch = Steered::new(Watch {
            changes: None,
            stream,
            queue: Arc::clone(&queue),
            has_changed: false,
        });
        let first = async {
            let mut changes = opening.await?;
            let snapshot = poll_fn(|context| changes.poll_next(context)).await;
            Ok((changes, snapshot.ok_or(Error::Closed)?))
        };
        let mut first = first.boxed();
        // An immediate refusal is thrown, so that no listener joins the failed watch.
        let _runtime = handle.runtime.enter();
        if let Some(result) = (&mut first).now_or_never() {
            let opened = result.map_err(|error| command_error(&error))?;
            first = std::future::ready(Ok(opened)).boxed();
        }
        spawn_steered(stream, handle, &Arc::clone(&watch), async move {
            let (changes, snapshot) = first.await?;
            watch.steer(|watch| {
                watch.changes = Some(Box::new(changes));
                watch.add_listener(listener, Some(snapshot));
            });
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
            let changes = watch
                .changes
                .as_ref()
                .ok_or_else(|| closed_error(LEFT_MESSAGE))?;
            let snapshot = watch.has_changed.then(|| changes.snapshot());
            watch.add_listener(listener, snapshot);
            Ok(())
        })
    })
}
