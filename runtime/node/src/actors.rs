//! Calls to actors hosted by Rust nodes. Messages, replies and events are passed through as raw JSON.

use std::collections::HashMap;
use std::sync::Arc;

use futures::{Stream, StreamExt as _};
use headcount::actors::{ActorError, Actors, Calls, Here, Hosted, Update};
use napi_derive::napi;
use serde_json::json;
use serde_json::value::RawValue;
use tokio::sync::oneshot;

use crate::data::{Failure, Piece, failure, within};
use crate::mail::{Address, Mail, News};
use crate::nodes;
use crate::streams::keep_on;
use crate::table::{Table, empty};

type Json = Box<RawValue>;

thread_local! {
    /// Senders that end each seat's task. The value says whether the seat stays reserved for its player.
    static SEATS: Table<HashMap<Address, oneshot::Sender<bool>>> = Table::default();
}

/// A placeholder type for an actor of any kind. It is never hosted.
struct Foreign;

impl actix::Actor for Foreign {
    type Context = actix::Context<Self>;
}

impl Hosted for Foreign {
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
}

impl Kind {
    fn actors(&self) -> Result<Actors<Foreign>, Failure> {
        let actors = nodes::open(self.node)?.0.actors(&self.name);
        Ok(self.milliseconds.map(|milliseconds| actors.timeout(within(milliseconds))).unwrap_or(actors))
    }

    /// Runs a call as a stream, so that JavaScript can cancel it.
    fn run<F>(&self, stream: Address, work: impl FnOnce(Actors<Foreign>, Caller) -> F) -> Result<(), Failure>
    where
        F: Future<Output = Result<(), ActorError>> + Send + 'static,
    {
        let (node, mail) = nodes::open(self.node)?;
        let work = work(self.actors()?, Caller { mail: Arc::clone(&mail), stream });
        keep_on(stream, &mail, node.runtime(), async { work.await.map_err(failed) });
        Ok(())
    }
}

struct Caller {
    mail: Arc<Mail>,
    stream: Address,
}

impl Caller {
    fn answer(&self, text: impl ToString) {
        self.mail.put(self.stream, News::Answer(Piece::Text(text.to_string())));
    }

    /// Forwards updates. An item is an event, null for a gap, or a list with a failure's code and message.
    async fn pass_on(&self, mut updates: impl Stream<Item = Update<Json>> + Unpin) {
        let failure = |code: &str, text| Piece::List(vec![Piece::Text(code.to_owned()), Piece::Text(text)]);
        while let Some(update) = updates.next().await {
            let item = match update {
                Update::Event(json) => Piece::Text(json.to_string()),
                Update::Gap => Piece::Nothing,
                Update::Failed(reason) => failure("FAILED", format!("the actor failed because {reason}")),
                Update::Closed => failure("CLOSED", nodes::LEFT.to_owned()),
            };
            self.mail.room().await;
            self.mail.put(self.stream, News::Item(item));
        }
    }
}

#[napi]
pub fn create_actor(kind: Kind, id: String, stream: Address) -> Result<(), Failure> {
    kind.run(stream, async |actors, caller| actors.create(id).await.map(|actor| caller.answer(actor.id())))
}

#[napi]
pub fn ask_actor(kind: Kind, id: String, name: String, message: String, stream: Address) -> Result<(), Failure> {
    let message = checked(message)?;
    kind.run(stream, async move |actors, caller| {
        actors.get(id).ask_by_name::<Json>(&name, &message).await.map(|reply| caller.answer(reply))
    })
}

#[napi]
pub fn tell_actor(kind: Kind, id: String, name: String, message: String) -> Result<(), Failure> {
    kind.actors()?.get(id).tell_by_name(&name, &checked(message)?).map_err(failed)
}

/// The matches of a pool, as JSON.
#[napi]
pub fn list_matches(kind: Kind, pool: String) -> Result<String, Failure> {
    let matches = kind.actors()?.list(pool).into_iter();
    let matches = matches.map(|listed| json!({ "id": listed.id, "node": listed.node.whole(), "free": listed.free }));
    Ok(matches.collect::<serde_json::Value>().to_string())
}

#[napi]
pub fn follow_actor(kind: Kind, id: String, stream: Address) -> Result<(), Failure> {
    kind.run(stream, async move |actors, caller| {
        let updates = actors.get(&id).follow().await?;
        caller.answer(id);
        caller.pass_on(updates).await;
        Ok(())
    })
}

/// Seats a player in the actor `name` or, if `seats` is given, in a match of the pool `name`. The result is the actor's
/// id.
#[napi]
pub fn take_seat(kind: Kind, name: String, seats: Option<u32>, player: String, stream: Address) -> Result<(), Failure> {
    let (leave, left) = oneshot::channel();
    SEATS.with_borrow_mut(|seats| seats.insert(stream, leave));
    kind.run(stream, async move |actors, caller| {
        let mut seat = match seats {
            Some(seats) => actors.pool(name, seats as usize).join(player).await?,
            None => actors.join(name, player).await?,
        };
        caller.answer(seat.id());
        tokio::select! {
            () = caller.pass_on(&mut seat) => {}
            holds = left => if holds != Ok(false) { seat.hold() }
        }
        Ok(())
    })
}

#[napi]
pub fn leave_seat(stream: Address, holds: bool) {
    let _ = SEATS.with_borrow_mut(|seats| seats.remove(&stream)).map(|leave| leave.send(holds));
}

/// Queues a party. The result is the match, as JSON. `widening` has two numbers, or is empty for the default.
#[napi]
pub fn queue_party(
    kind: Kind,
    pool: String,
    seats: u32,
    widening: Vec<u32>,
    party: Vec<String>,
    rating: i32,
    stream: Address,
) -> Result<(), Failure> {
    kind.run(stream, async move |actors, caller| {
        let mut pool = actors.pool(pool, seats as usize);
        if let [at_first, each_second] = widening[..] {
            pool = pool.widening(at_first, each_second);
        }
        pool.queue(party, rating).await.map(|found| caller.answer(json!(found)))
    })
}

/// Drops all seats when this JavaScript thread exits.
pub(crate) fn end_all() {
    empty(&SEATS);
}

fn checked(json: String) -> Result<Json, Failure> {
    RawValue::from_string(json)
        .map_err(|error| Failure::new("ERR".to_owned(), format!("the message is not valid JSON: {error}")))
}

fn failed(error: ActorError) -> Failure {
    let code = match &error {
        ActorError::NoSuchActor { .. } => "NOACTOR",
        ActorError::NotReached { .. } => "NOTSENT",
        ActorError::Unknown { .. } => "UNKNOWN",
        ActorError::NoSeat { .. } => "NOSEAT",
        ActorError::Replaced => "REPLACED",
        ActorError::Node(error) => return failure(error),
        _ => "ERR",
    };
    Failure::new(code.to_owned(), error.to_string())
}
