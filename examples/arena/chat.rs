//! The chat: a topic with history. A browser that reconnects to any server resumes after the last
//! message that it has shown.

use std::time::Duration;

use axum::extract::ws::{Message, WebSocket, WebSocketUpgrade};
use axum::extract::{Query, State};
use axum::response::Response;
use axum::routing::{MethodRouter, any};
use headcount::pubsub::History;
use headcount::{HistoryEvent, MessageId, Node};
use headcount_examples::launcher::BoxError;
use serde::Deserialize;
use serde_json::json;

#[derive(Deserialize)]
struct Resume {
    after: Option<MessageId>,
}

pub(crate) fn route<S>(node: &Node) -> MethodRouter<S> {
    let chat = node.presence().history("chat");
    any(connect).with_state(chat.max_len(50).max_age(Duration::from_hours(1)))
}

async fn connect(
    State(chat): State<History>,
    Query(Resume { after }): Query<Resume>,
    upgrade: WebSocketUpgrade,
) -> Response {
    // On an error the socket closes, and the browser tries the next server.
    let upgrade = upgrade.max_message_size(1024);
    upgrade.on_upgrade(async move |socket| drop(relay(&chat, after, socket).await))
}

async fn relay(
    chat: &History,
    after: Option<MessageId>,
    mut socket: WebSocket,
) -> Result<(), BoxError> {
    let mut messages = chat.subscribe(after).await?;
    loop {
        tokio::select! {
            event = messages.recv() => {
                let line = match event.ok_or("this server is shutting down")? {
                    HistoryEvent::Message(message) => {
                        json!({ "id": message.id, "text": String::from_utf8_lossy(&message.payload) })
                    }
                    _ => json!({ "text": "Some messages may be missing here." }),
                };
                socket.send(Message::text(line.to_string())).await?;
            }
            message = socket.recv() => {
                // A real game would add the sender's name here, from the login.
                if let Message::Text(text) = message.ok_or("the page has closed")?? {
                    chat.publish(text.as_str()).await?;
                }
            }
        }
    }
}
