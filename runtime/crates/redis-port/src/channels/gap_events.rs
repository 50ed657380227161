//! `__headcount__:gap`: an empty message whenever the node's subscribers may have missed messages.
//!
//! A listener would get a gap as a message, which it could not tell from a published one. So each
//! client has an ordinary subscription instead, whose gaps are events of their own.

use std::sync::Arc;

use futures::FutureExt as _;
use tokio_util::task::AbortOnDropHandle;

use crate::ServerState;
use crate::connection::clients::Client;
use crate::protocol::error::RespResult;
use crate::store::{Event, ListenerMessage, Presence as _};

pub(super) const CHANNEL: &[u8] = b"__headcount__:gap";

/// Reports gaps to a client until the result is dropped. The task runs on the client's thread, so
/// no event follows the confirmation of an `UNSUBSCRIBE`.
pub(super) fn forward(
    server: &ServerState,
    client: &Arc<Client>,
) -> RespResult<AbortOnDropHandle<()>> {
    let (presence, client) = (server.presence.clone(), Arc::clone(client));
    let mut opening = async move { presence.subscribe(CHANNEL).await }.boxed();
    // The first poll subscribes or fails. The rest only waits for the other nodes.
    if let Some(opened) = (&mut opening).now_or_never().transpose()? {
        opening = std::future::ready(Ok(opened)).boxed();
    }
    let task = tokio::task::spawn_local(async move {
        let Ok(mut events) = opening.await else {
            return; // the node has stopped
        };
        while let Some(event) = events.recv().await {
            if matches!(event, Event::Gap { .. }) {
                client.deliver(&mut ListenerMessage {
                    topic: CHANNEL,
                    pattern: None,
                    payload: b"",
                    encoded: Default::default(),
                });
            } else {
                client.filter.log_rejection(CHANNEL);
            }
            tokio::task::consume_budget().await;
        }
    });
    Ok(AbortOnDropHandle::new(task))
}
