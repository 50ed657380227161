//! The rosters with a prefix, which is the name of the [`RosterName`] in each call.
//!
//! As with players, results are JSON, in which the rosters are pairs of a name and its listing.

use std::sync::Arc;

use headcount::roster::Rosters;
use napi_derive::napi;

use crate::bridge::event_queue::{CallId, QueuedEvent};
use crate::bridge::js_values::{CodedError, ReturnValue, to_json};
use crate::presence_handles::with_handle;
use crate::rosters::RosterName;
use crate::streams::spawn_stream;

/// Returns one roster's listing, or null.
#[napi]
pub fn listing(prefix: RosterName, name: String, call: CallId) -> Result<ReturnValue, CodedError> {
    prefix.query(call, |it| async move {
        Rosters::with_prefix_of(it).get(name).await
    })
}

/// Returns all listings.
#[napi]
pub fn listings(prefix: RosterName, call: CallId) -> Result<ReturnValue, CodedError> {
    prefix.query(call, |it| async move {
        Ok(Vec::from_iter(Rosters::with_prefix_of(it).list().await?))
    })
}

/// Returns a page of listings, and the next cursor.
#[napi]
pub fn listing_page(
    prefix: RosterName,
    after: Option<String>,
    size: u32,
    call: CallId,
) -> Result<ReturnValue, CodedError> {
    prefix.query(call, |it| async move {
        let rosters = Rosters::with_prefix_of(it);
        let page = rosters.page(after.as_deref(), size as usize).await?;
        Ok((Vec::from_iter(page.rosters), page.next))
    })
}

/// Streams the updates, each as a list of its fields. The call completes after the first.
#[napi]
pub fn watch_listings(prefix: RosterName, stream: CallId) -> Result<(), CodedError> {
    let rosters = Rosters::with_prefix_of(prefix.open()?);
    with_handle(prefix.handle, |handle| {
        let queue = Arc::clone(&handle.queue);
        spawn_stream(stream, handle, async move {
            let mut updates = rosters.watch().await?;
            while let Some(it) = updates.recv().await {
                let json = to_json(&(
                    it.snapshot,
                    Vec::from_iter(it.rosters),
                    it.arrived,
                    it.gone,
                    it.count,
                ));
                queue.push(stream, QueuedEvent::Item(ReturnValue::Text(json)));
                if it.snapshot {
                    queue.push(stream, QueuedEvent::Reply(ReturnValue::Null));
                }
                queue.wait_for_capacity().await;
            }
            Ok(())
        });
        Ok(())
    })
}
