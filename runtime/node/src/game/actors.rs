//! Calls to actors hosted by Rust nodes. Messages, replies and events are passed through as raw
//! JSON.

use std::collections::HashMap;
use std::sync::Arc;

use futures::{Stream, StreamExt as _};
use headcount::actors::{ActorError, Actors, Calls, Here, Hosted, Update};
use napi_derive::napi;
use serde_json::json;
use serde_json::value::RawValue;
use tokio::sync::oneshot;

use crate::bridge::event_queue::{CallId, EventQueue, QueuedEvent};
use crate::bridge::js_values::{CodedError, ReturnValue, command_error, timeout_from_millis};
use crate::bridge::thread_tables::{Table, clear};
use crate::nodes;
use crate::streams::spawn_stream_on;

type Json = Box<RawValue>;

thread_local! {
    /// Senders that end each seat's task. The value says whether the seat stays reserved for its
    /// player.
    static SEATS: Table<HashMap<CallId, oneshot::Sender<bool>>> = Table::default();
}

/// A placeholder type for an actor of any kind. It is never hosted.
pub(crate) struct AnyActor;

impl actix::Actor for AnyActor {
    type Context = actix::Context<Self>;
}

impl Hosted for AnyActor {
    type Saved = ();
    type Event = Json;

    fn calls(_: &mut Calls<Self>) {}

    fn begin(_: Here<Self>, _: Option<()>) -> Self {
        Self
    }

    fn save(&self) {}
}

/// An actor kind, the node that calls it, and the call timeout.
#[napi(object)]
pub struct Kind {
    pub node: u32,
    pub name: String,
    pub milliseconds: Option<f64>,
    /// Whether its queues may fill game servers.
    pub allows_servers: Option<bool>,
}

impl Kind {
    pub(crate) fn actors(&self) -> Result<Actors<AnyActor>, CodedError> {
        let actors = nodes::lookup(self.node)?.0.actors(&self.name);
        Ok(self
            .milliseconds
            .map(|milliseconds| actors.timeout(timeout_from_millis(milliseconds)))
            .unwrap_or(actors))
    }

    /// Refuses a synchronous read until the node is ready.
    pub(crate) fn check_ready(&self) -> Result<(), CodedError> {
        let ready = nodes::lookup(self.node)?
            .0
            .presence()
            .shared()
            .check_ready();
        ready.map_err(|error| actor_error(error.into()))
    }

    /// Runs a call as a stream, so that JavaScript can cancel it.
    pub(crate) fn spawn_call<F>(
        &self,
        stream: CallId,
        work: impl FnOnce(Actors<AnyActor>, ActorResponder) -> F,
    ) -> Result<(), CodedError>
    where
        F: Future<Output = Result<(), ActorError>> + Send + 'static,
    {
        let (node, queue) = nodes::lookup(self.node)?;
        let work = work(
            self.actors()?,
            ActorResponder {
                queue: Arc::clone(&queue),
                stream,
            },
        );
        spawn_stream_on(stream, &queue, node.runtime(), async {
            work.await.map_err(actor_error)
        });
        Ok(())
    }
}

pub(crate) struct ActorResponder {
    queue: Arc<EventQueue>,
    stream: CallId,
}

impl ActorResponder {
    pub(crate) fn reply(&self, text: impl ToString) {
        self.queue.push(
            self.stream,
            QueuedEvent::Reply(ReturnValue::Text(text.to_string())),
        );
    }

    pub(crate) async fn send(&self, item: String) {
        self.queue.wait_for_capacity().await;
        self.queue
            .push(self.stream, QueuedEvent::Item(ReturnValue::Text(item)));
    }

    /// Forwards updates. An item is an event, null for a gap, or a list with a failure's code and
    /// message.
    async fn forward(&self, mut updates: impl Stream<Item = Update<Json>> + Unpin) {
        let error_item = |code: &str, text| {
            ReturnValue::List(vec![
                ReturnValue::Text(code.to_owned()),
                ReturnValue::Text(text),
            ])
        };
        while let Some(update) = updates.next().await {
            let item = match update {
                Update::Event(json) => ReturnValue::Text(json.to_string()),
                Update::Gap => ReturnValue::Null,
                Update::Failed(reason) => {
                    error_item("FAILED", format!("the actor failed because {reason}"))
                }
                Update::Closed => error_item("CLOSED", nodes::LEFT_MESSAGE.to_owned()),
            };
            self.queue.wait_for_capacity().await;
            self.queue.push(self.stream, QueuedEvent::Item(item));
        }
    }
}

#[napi]
pub fn create_actor(kind: Kind, id: String, stream: CallId) -> Result<(), CodedError> {
    kind.spawn_call(stream, async |actors, responder| {
        actors
            .create(id)
            .await
            .map(|actor| responder.reply(actor.id()))
    })
}

#[napi]
pub fn ask_actor(
    kind: Kind,
    id: String,
    name: String,
    message: String,
    stream: CallId,
) -> Result<(), CodedError> {
    let message = parse_json(message)?;
    kind.spawn_call(stream, async move |actors, responder| {
        actors
            .get(id)
            .ask_by_name::<Json>(&name, &message)
            .await
            .map(|reply| responder.reply(reply))
    })
}

#[napi]
pub fn tell_actor(kind: Kind, id: String, name: String, message: String) -> Result<(), CodedError> {
    kind.actors()?
        .get(id)
        .tell_by_name(&name, &parse_json(message)?)
        .map_err(actor_error)
}

/// The matches of a pool, as JSON.
#[napi]
pub fn list_matches(kind: Kind, pool: String) -> Result<String, CodedError> {
    kind.check_ready()?;
    let matches = kind.actors()?.list(pool).into_iter();
    let matches = matches
        .map(|listed| json!({ "id": listed.id, "node": listed.node.whole(), "free": listed.free }));
    Ok(matches.collect::<serde_json::Value>().to_string())
}

#[napi]
pub fn follow_actor(kind: Kind, id: String, stream: CallId) -> Result<(), CodedError> {
    kind.spawn_call(stream, async move |actors, responder| {
        let updates = actors.get(&id).follow().await?;
        responder.reply(id);
        responder.forward(updates).await;
        Ok(())
    })
}

/// Seats a player in the actor `name` or, if `seats` is given, in a match of the pool `name`. The
/// result is the actor's id.
#[napi]
pub fn take_seat(
    kind: Kind,
    name: String,
    seats: Option<u32>,
    player: String,
    stream: CallId,
) -> Result<(), CodedError> {
    let (leave, left) = oneshot::channel();
    SEATS.with_borrow_mut(|seats| seats.insert(stream, leave));
    kind.spawn_call(stream, async move |actors, responder| {
        let mut seat = match seats {
            Some(seats) => actors.pool(name, seats as usize).join(player).await?,
            None => actors.join(name, player).await?,
        };
        responder.reply(seat.id());
        tokio::select! {
            () = responder.forward(&mut seat) => {}
            holds = left => if holds != Ok(false) { seat.hold() }
        }
        Ok(())
    })
}

#[napi]
pub fn leave_seat(stream: CallId, holds: bool) {
    let _ = SEATS
        .with_borrow_mut(|seats| seats.remove(&stream))
        .map(|leave| leave.send(holds));
}

/// Drops all seats when this JavaScript thread exits.
pub(crate) fn drop_all() {
    clear(&SEATS);
}

fn parse_json(json: String) -> Result<Json, CodedError> {
    RawValue::from_string(json).map_err(|error| {
        CodedError::new(
            "ERR".to_owned(),
            format!("the message is not valid JSON: {error}"),
        )
    })
}

pub(crate) fn actor_error(error: ActorError) -> CodedError {
    match error.code() {
        Ok(code) => CodedError::new(code.to_owned(), error.to_string()),
        Err(error) => command_error(error),
    }
}
