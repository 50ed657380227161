//! A worker thread's connection to Redis, and its players' subscriptions.
//!
//! Each worker has its own, so that no message passes between threads. With RESP3, commands and
//! messages share it, so that one read returns a publish's reply and its message.

use std::collections::HashMap;
use std::convert::Infallible;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, Client, Msg, PushInfo, RedisResult};
use tokio::sync::mpsc;

/// A player's queue. Messages are published as the JSON that browsers receive.
pub(crate) type Inbox = mpsc::Sender<String>;

pub(crate) struct Hub {
    connection: MultiplexedConnection,
    channels: Arc<Channels>,
}

#[derive(Default)]
struct Channels(Mutex<HashMap<String, Vec<Inbox>>>);

impl Hub {
    pub(crate) async fn connect(client: Client) -> RedisResult<Self> {
        let channels = Arc::<Channels>::default();
        let receivers = Arc::clone(&channels);
        let config = AsyncConnectionConfig::new().set_push_sender(move |push: PushInfo| {
            if let Some(message) = Msg::from_push_info(push) {
                receivers.deliver(&message);
            }
            Ok::<_, Infallible>(())
        });
        let connecting = client.get_multiplexed_async_connection_with_config(&config);
        Ok(Self {
            connection: connecting.await?,
            channels,
        })
    }

    pub(crate) fn redis(&self) -> MultiplexedConnection {
        self.connection.clone()
    }

    pub(crate) async fn subscribe(&self, channel: &str, inbox: &Inbox) -> RedisResult<()> {
        let is_first = {
            let mut channels = self.channels.lock();
            let inboxes = channels.entry(channel.to_owned()).or_default();
            inboxes.push(inbox.clone());
            inboxes.len() == 1
        };
        if is_first {
            self.redis().subscribe(channel).await?;
        }
        Ok(())
    }

    pub(crate) async fn unsubscribe(&self, channel: &str, inbox: &Inbox) -> RedisResult<()> {
        let was_last = {
            let mut channels = self.channels.lock();
            let inboxes = channels.entry(channel.to_owned()).or_default();
            inboxes.retain(|it| !it.same_channel(inbox));
            inboxes.is_empty() && channels.remove(channel).is_some()
        };
        if was_last {
            self.redis().unsubscribe(channel).await?;
        }
        Ok(())
    }
}

impl Channels {
    fn lock(&self) -> MutexGuard<'_, HashMap<String, Vec<Inbox>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn deliver(&self, message: &Msg) {
        let text = String::from_utf8_lossy(message.get_payload_bytes());
        let channels = self.lock();
        let inboxes = channels.get(message.get_channel_name());
        for inbox in inboxes.into_iter().flatten() {
            // A slow player misses it.
            let _ = inbox.try_send(text.clone().into_owned());
        }
    }
}
