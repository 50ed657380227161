//! Nodes by the numbers that JavaScript has for them: their start, their members, their end.

use std::sync::{Arc, OnceLock};

use headcount::config::Layers;
use headcount::{Config, Member, MemberState, Node, NodeBuilder, SaveError};
use napi_derive::napi;
use serde_json::{Value, json};
use tokio::task::AbortHandle;

use crate::RUNTIME;
use crate::data::{Failure, Piece, closed, within};
use crate::handles::{self, Handle};
use crate::mail::{Address, Mail, News, Wake};
use crate::table::{Table, empty};

/// What the node itself brings: members that come and go, and that it has stopped.
const OF_NODE: Address = 0;

pub(crate) const LEFT: &str = "this node has left the cluster";

struct Open {
    mail: Arc<Mail>,
    /// From when it has started.
    node: Arc<OnceLock<Node>>,
    /// Starts it and follows it.
    task: AbortHandle,
}

thread_local! {
    static NODES: Table<Vec<Option<Open>>> = Table::default();
}

fn with<R>(number: u32, ask: impl FnOnce(&Node) -> R) -> Result<R, Failure> {
    NODES.with_borrow(|nodes| {
        let open = nodes.get(number as usize).and_then(Option::as_ref);
        let node = open.and_then(|open| open.node.get()).map(ask);
        node.ok_or_else(|| closed(LEFT))
    })
}

/// Starts a node and returns its number. `options` are settings as a TOML file has them. The answer for `call` comes
/// when the node listens.
#[napi]
pub fn start(options: String, wake: Wake, call: Address) -> Result<u32, Failure> {
    let config = Layers::new().text("options", &options).and_then(Layers::finish);
    let config = config.map_err(|error| Failure::new("BADOPTION".to_owned(), error.to_string()))?;
    let (mail, node) = (Mail::new(wake), Arc::new(OnceLock::new()));
    let task = RUNTIME.spawn(live(config, Arc::clone(&mail), Arc::clone(&node), call)).abort_handle();
    Ok(NODES.with_borrow_mut(|nodes| {
        nodes.push(Some(Open { mail, node, task }));
        nodes.len() as u32 - 1
    }))
}

async fn live(config: Config, mail: Arc<Mail>, node: Arc<OnceLock<Node>>, call: Address) {
    match NodeBuilder::from(config).start().await {
        Ok(started) => {
            let told = follow(started.clone(), Arc::clone(&mail));
            drop(node.set(started));
            mail.answer(call, Ok(Piece::Nothing));
            told.await;
        }
        Err(error) => {
            mail.answer(call, Err(Failure::new("NOSTART".to_owned(), error.to_string())));
            mail.close();
        }
    }
}

/// Tells of members until the node ends. The node's own handle is let go, so that the program decides.
fn follow(node: Node, mail: Arc<Mail>) -> impl Future<Output = ()> + Send {
    let mut members = node.members();
    async move {
        drop(node);
        while let Some(event) = members.recv().await {
            let told = member(&event.member, event.state).to_string();
            mail.put(OF_NODE, News::Item(Piece::Text(told)));
        }
        mail.put(OF_NODE, News::End);
    }
}

fn member(member: &Member, state: MemberState) -> Value {
    json!({
        "name": member.node.whole(),
        "address": member.addr.to_string(),
        "incarnation": member.incarnation.to_string(),
        "state": format!("{state:?}").to_lowercase(),
    })
}

/// A handle to the node's data.
#[napi]
pub fn presence(number: u32) -> Result<u32, Failure> {
    let (node, mail) = open(number)?;
    Ok(handles::add(Handle { presence: node.presence(), mail, thread: node.runtime().clone(), is_raw: false }))
}

/// All news for the node's program.
#[napi]
pub fn take(number: u32) -> Vec<Piece> {
    NODES.with_borrow(|nodes| match nodes.get(number as usize) {
        Some(Some(open)) => open.mail.take(),
        _ => Vec::new(),
    })
}

/// The members that are up or down, as JSON, this node first.
#[napi]
pub fn members(number: u32) -> Result<String, Failure> {
    with(number, |node| {
        let members = node.members().current().into_iter();
        Value::Array(members.map(|(of, state)| member(&of, state)).collect()).to_string()
    })
}

/// Where the node answers Redis clients.
#[napi]
pub fn resp_address(number: u32) -> Result<Option<String>, Failure> {
    with(number, |node| node.resp_address().map(|address| address.to_string()))
}

/// Counters and gauges, as JSON.
#[napi]
pub fn stats(number: u32) -> Result<String, Failure> {
    // Plain numbers are always JSON.
    with(number, |node| serde_json::to_string(&node.stats()).unwrap_or_default())
}

/// The answer comes when the node has what the cluster knew as it joined.
#[napi]
pub fn ready(number: u32, call: Address) -> Result<(), Failure> {
    let (node, mail) = open(number)?;
    RUNTIME.spawn(async move {
        let ready = async { node.ready().await.map(|ready| Piece::Text(ready.to_string())) };
        let answer = ready.await.map_err(closed);
        drop(node);
        mail.answer(call, answer);
    });
    Ok(())
}

/// The answer comes when so many nodes have on disk what this one has now.
#[napi]
pub fn save(number: u32, nodes: u32, milliseconds: f64, call: Address) -> Result<(), Failure> {
    let (node, mail) = open(number)?;
    RUNTIME.spawn(async move {
        let saved = node.save(nodes as usize, within(milliseconds)).await;
        let failure = |error: SaveError| Failure::new("NOTSAVED".to_owned(), error.to_string());
        mail.answer(call, saved.map(|()| Piece::Text(String::new())).map_err(failure));
    });
    Ok(())
}

/// A node and its queue.
pub(crate) fn open(number: u32) -> Result<(Node, Arc<Mail>), Failure> {
    Ok((with(number, Node::clone)?, mail(number)?))
}

fn mail(number: u32) -> Result<Arc<Mail>, Failure> {
    let mail = NODES.with_borrow(|nodes| Some(Arc::clone(&nodes.get(number as usize)?.as_ref()?.mail)));
    mail.ok_or_else(|| closed(LEFT))
}

/// Leaves the cluster gracefully. The answer is how it went, in words; after it the node keeps the process no longer.
#[napi]
pub fn leave(number: u32, call: Address) -> Result<(), Failure> {
    let (node, mail) = open(number)?;
    RUNTIME.spawn(async move {
        let report = node.leave().await;
        mail.answer(call, Ok(Piece::Text(report.to_string())));
        mail.close();
    });
    Ok(())
}

/// Stops the node at once, as in a crash.
#[napi]
pub fn kill(number: u32) {
    let open = NODES.with_borrow_mut(|nodes| nodes.get_mut(number as usize).and_then(Option::take));
    if let Some(open) = open {
        open.mail.close();
        open.task.abort();
        if let Some(node) = open.node.get() {
            node.clone().kill();
        }
    }
}

/// This thread of JavaScript ends, and its nodes with it, also those that somebody still waits for.
pub(crate) fn end_all() {
    let count = NODES.with_borrow(|nodes| nodes.len() as u32);
    (0..count).for_each(kill);
    empty(&NODES);
}
