//! Requests between nodes. Values are bytes here, and JSON in JavaScript.

use std::collections::BTreeMap;
use std::panic::resume_unwind;

use bytes::Bytes;
use headcount::{Asked, RequestError, ServeError};
use napi_derive::napi;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::data::within;
use crate::data::{Data, Failure, Piece, closed};
use crate::mail::{Address, News};
use crate::nodes;
use crate::streams::keep_on;

/// Requests that await a reply from JavaScript, by request number.
struct Owed {
    last: u32,
    replies: BTreeMap<u32, oneshot::Sender<Bytes>>,
}

static OWED: Mutex<Owed> = Mutex::new(Owed { last: 0, replies: BTreeMap::new() });

fn owe(reply: oneshot::Sender<Bytes>) -> u32 {
    let mut owed = OWED.lock();
    owed.last = owed.last.wrapping_add(1);
    let number = owed.last;
    owed.replies.insert(number, reply);
    number
}

fn failed(error: &RequestError) -> Failure {
    match error {
        RequestError::Closed => closed(error),
        _ if error.may_have_been_executed() => Failure::new("UNKNOWN".to_owned(), error.to_string()),
        _ => Failure::new("NOTSENT".to_owned(), error.to_string()),
    }
}

fn not_served(error: &ServeError) -> Failure {
    match error {
        ServeError::Closed => closed(error),
        _ => Failure::new("ERR".to_owned(), error.to_string()),
    }
}

/// Serves requests for `name` until the stream is ended. Each item holds a number for [`reply`], the requesting node,
/// and the value as a string or as raw bytes.
#[napi]
pub fn serve(node: u32, name: String, is_raw: bool, stream: Address) -> Result<(), Failure> {
    let (node, mail) = nodes::open(node)?;
    let thread = node.runtime().clone();
    let (requests, items) = (node.requests(), mail.clone());
    drop(node);
    keep_on(stream, &mail, &thread, async move {
        let handler = {
            let items = items.clone();
            move |Asked { value, from, .. }: Asked<Bytes>| {
                let (reply, replied) = oneshot::channel();
                let from = Piece::Text(from.whole().to_owned());
                let question = vec![Piece::Number(f64::from(owe(reply))), from, Piece::stored(&value, is_raw)];
                items.put(stream, News::Item(Piece::List(question)));
                // If the JavaScript handler threw, unwind without a reply and without printing a panic.
                async move { replied.await.unwrap_or_else(|_| resume_unwind(Box::new(()))) }
            }
        };
        let _serving = requests.serve_bytes(&name, handler).await.map_err(|error| not_served(&error))?;
        items.put(stream, News::Answer(Piece::Nothing));
        std::future::pending().await
    });
    Ok(())
}

/// Replies to a request. `None` reports that the handler failed.
#[napi]
pub fn reply(number: u32, value: Option<Data>) {
    let owed = OWED.lock().replies.remove(&number);
    if let (Some(owed), Some(value)) = (owed, value) {
        // The request may have timed out.
        let _ = owed.send(value.into());
    }
}

/// Sends a request to one node.
#[napi]
pub fn ask(
    node: u32,
    other: String,
    name: String,
    value: Data,
    milliseconds: f64,
    call: Address,
) -> Result<(), Failure> {
    let (node, mail) = nodes::open(node)?;
    let requests = node.requests().timeout(within(milliseconds));
    node.runtime().spawn(async move {
        let reply = requests.ask_bytes(other, &name, value).await;
        mail.answer(call, reply.map(|reply| Piece::stored(&reply, false)).map_err(|error| failed(&error)));
    });
    Ok(())
}

/// Sends a request to all nodes that serve `name`. The result has three elements for each: name, reply and error.
#[napi]
pub fn ask_all(node: u32, name: String, value: Data, milliseconds: f64, call: Address) -> Result<(), Failure> {
    let (node, mail) = nodes::open(node)?;
    let requests = node.requests().timeout(within(milliseconds));
    node.runtime().spawn(async move {
        let mut replies = match requests.ask_all_bytes(&name, value) {
            Ok(replies) => replies,
            Err(error) => return mail.answer(call, Err(failed(&error))),
        };
        let mut told = Vec::new();
        while let Some((node, reply)) = replies.recv().await {
            let (reply, error) = match reply {
                Ok(reply) => (Piece::stored(&reply, false), Piece::Nothing),
                Err(error) => (Piece::Nothing, Piece::Text(error.to_string())),
            };
            told.extend([Piece::Text(node.whole().to_owned()), reply, error]);
        }
        mail.answer(call, Ok(Piece::List(told)));
    });
    Ok(())
}
