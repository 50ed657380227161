//! Matchmaking queues. Attributes and results are passed as JSON.

use std::time::Duration;

use headcount::actors::Ticket;
use napi_derive::napi;
use serde_json::{Map, Value, json};

use crate::actors::Kind;
use crate::event_queue::CallId;
use crate::js_values::CodedError;

/// A pool and the options of its queue.
#[napi(object)]
pub struct PoolOptions {
    pub name: String,
    pub seats: u32,
    pub teams: u32,
    /// Two numbers, or empty for the default.
    pub widening: Vec<u32>,
    pub equal: Vec<String>,
    pub overlapping: Vec<String>,
    pub rule: Option<String>,
    pub exclusive: bool,
}

#[napi(object)]
pub struct TicketFields {
    pub party: Vec<String>,
    pub rating: i32,
    /// A JSON object.
    pub attributes: String,
    pub waited_milliseconds: u32,
}

/// Queues a party. The result is the match, as JSON.
#[napi]
pub fn queue_party(
    kind: Kind,
    options: PoolOptions,
    fields: TicketFields,
    stream: CallId,
) -> Result<(), CodedError> {
    let attributes: Map<String, Value> =
        serde_json::from_str(&fields.attributes).map_err(|error| {
            let message = format!("the attributes are not a JSON object: {error}");
            CodedError::new("BADOPTION".to_owned(), message)
        })?;
    let waited = Duration::from_millis(fields.waited_milliseconds.into());
    let mut ticket = Ticket::new(fields.party, fields.rating).waited(waited);
    for (name, value) in attributes {
        ticket = ticket.attribute(name, value);
    }
    kind.spawn_call(stream, async move |actors, responder| {
        let mut pool = actors.pool(options.name, options.seats as usize);
        pool = pool.teams(options.teams as usize);
        if let [at_first, each_second] = options.widening[..] {
            pool = pool.widening(at_first, each_second);
        }
        for attribute in options.equal {
            pool = pool.equal(attribute);
        }
        for attribute in options.overlapping {
            pool = pool.overlapping(attribute);
        }
        if let Some(rule) = options.rule {
            pool = pool.rule(rule);
        }
        if options.exclusive {
            pool = pool.exclusive();
        }
        let found = pool.submit(ticket).await?;
        responder.reply(json!(found));
        Ok(())
    })
}
