//! Questions from node to node. Their values are bytes here, and JSON in JavaScript.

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

/// Replies that JavaScript owes, by the numbers that it was given for them.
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
        _ if error.may_have_been_carried_out() => Failure::new("UNKNOWN".to_owned(), error.to_string()),
        _ => Failure::new("NOTSENT".to_owned(), error.to_string()),
    }
}

fn not_served(error: &ServeError) -> Failure {
    match error {
        ServeError::Closed => closed(error),
        _ => Failure::new("ERR".to_owned(), error.to_string()),
    }
}

/// Serves a name until the stream is ended. Each item has a number for [`reply`], the asking node, and the value: as
/// text, or as it is.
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
                // A handler that has thrown gives no reply; nothing is printed of it here.
                async move { replied.await.unwrap_or_else(|_| resume_unwind(Box::new(()))) }
            }
        };
        let _serving = requests.serve_bytes(&name, handler).await.map_err(|error| not_served(&error))?;
        items.put(stream, News::Answer(Piece::Nothing));
        std::future::pending().await
    });
    Ok(())
}

/// Replies to a request; without a value, that its handler has failed.
#[napi]
pub fn reply(number: u32, value: Option<Data>) {
    let owed = OWED.lock().replies.remove(&number);
    if let (Some(owed), Some(value)) = (owed, value) {
        // The asking node may have given up.
        let _ = owed.send(value.into());
    }
}

/// Asks a node.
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
    let requests = node.requests().within(within(milliseconds));
    node.runtime().spawn(async move {
        let reply = requests.ask_bytes(other, &name, value).await;
        mail.answer(call, reply.map(|reply| Piece::stored(&reply, false)).map_err(|error| failed(&error)));
    });
    Ok(())
}

/// Asks all nodes that serve a name. The answer has three pieces for each: its name, its reply, and what went wrong.
#[napi]
pub fn ask_all(node: u32, name: String, value: Data, milliseconds: f64, call: Address) -> Result<(), Failure> {
    let (node, mail) = nodes::open(node)?;
    let requests = node.requests().within(within(milliseconds));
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
