//! Emitters: clients that send to the sockets of all nodes from a process that is not a node.

use std::sync::{Arc, OnceLock};

use headcount::{ClientError, ClusterKey, Emitter, Selection};
use napi_derive::napi;

use crate::RUNTIME;
use crate::data::{Data, Failure, Piece, closed};
use crate::mail::{Address, Mail, Wake};
use crate::rooms::in_json;
use crate::table::{Table, empty};

struct Open {
    mail: Arc<Mail>,
    emitter: Arc<OnceLock<Emitter>>,
}

thread_local! {
    static EMITTERS: Table<Vec<Option<Open>>> = Table::default();
}

fn failed(error: &ClientError) -> Failure {
    let code = if error.may_have_been_executed() { "UNKNOWN" } else { "NOTSENT" };
    Failure::new(code.to_owned(), error.to_string())
}

/// Connects to the first of these nodes that responds, then completes `call`.
#[napi]
pub fn open_emitter(
    cluster: String,
    key: Option<String>,
    nodes: Vec<String>,
    wake: Wake,
    call: Address,
) -> Result<u32, Failure> {
    let key: Option<ClusterKey> = key
        .map(|key| key.parse())
        .transpose()
        .map_err(|error: headcount::KeyError| Failure::new("BADOPTION".to_owned(), error.to_string()))?;
    let (mail, emitter) = (Mail::new(wake), Arc::new(OnceLock::new()));
    let open = Open { mail: Arc::clone(&mail), emitter: Arc::clone(&emitter) };
    RUNTIME.spawn(async move {
        let connected = match key {
            Some(key) => Emitter::connect_with_key(&cluster, key, nodes).await,
            None => Emitter::connect_to(&cluster, nodes).await,
        };
        let answer = connected.map(|connected| {
            // This is the only place that sets it.
            let _ = emitter.set(connected);
            Piece::Nothing
        });
        mail.answer(call, answer.map_err(|error| failed(&error)));
    });
    Ok(EMITTERS.with_borrow_mut(|all| {
        all.push(Some(open));
        all.len() as u32 - 1
    }))
}

/// Drains an emitter's event queue.
#[napi]
pub fn take_for_emitter(number: u32) -> Vec<Piece> {
    EMITTERS.with_borrow(|all| match all.get(number as usize) {
        Some(Some(open)) => open.mail.take(),
        _ => Vec::new(),
    })
}

fn open(number: u32) -> Result<(Emitter, Arc<Mail>), Failure> {
    EMITTERS.with_borrow(|all| {
        let open = all.get(number as usize).and_then(Option::as_ref);
        let open = open.and_then(|open| Some((open.emitter.get()?.clone(), Arc::clone(&open.mail))));
        open.ok_or_else(|| closed("this emitter is not connected"))
    })
}

/// Selects the sockets in the rooms `to`, or all sockets if it is empty.
fn selection(emitter: &Emitter, namespace: String, to: Vec<String>, except: Vec<String>) -> Selection<Emitter> {
    let all = emitter.namespace(namespace).all().except(except);
    if to.is_empty() { all } else { all.to(to) }
}

/// Sends a request to one of the nodes that serve `name`. The result is 1 if there is such a node, otherwise 0.
#[napi]
pub fn ask_server(number: u32, name: String, request: Data, call: Address) -> Result<(), Failure> {
    let (emitter, mail) = open(number)?;
    RUNTIME.spawn(async move {
        let asked = emitter.ask(&name, &request).await;
        mail.answer(call, asked.map(|asked| Piece::Number(f64::from(u8::from(asked)))).map_err(|error| failed(&error)));
    });
    Ok(())
}

/// Sends a packet to the sockets in the rooms `to`, or to all sockets if it is empty. The result is their number.
#[napi]
pub fn emit_packet(
    number: u32,
    namespace: String,
    to: Vec<String>,
    except: Vec<String>,
    is_volatile: bool,
    packet: Data,
    call: Address,
) -> Result<(), Failure> {
    let (emitter, mail) = open(number)?;
    let chosen = selection(&emitter, namespace, to, except);
    let chosen = if is_volatile { chosen.volatile() } else { chosen };
    RUNTIME.spawn(async move {
        let reached = chosen.broadcast(packet).await;
        mail.answer(call, reached.map(|reached| Piece::Number(reached as f64)).map_err(|error| failed(&error)));
    });
    Ok(())
}

/// Publishes an event on the topic where a namespace's servers listen for emitters.
#[napi]
pub fn emit_to_servers(number: u32, topic: String, event: Data, call: Address) -> Result<(), Failure> {
    let (emitter, mail) = open(number)?;
    RUNTIME.spawn(async move {
        let published = emitter.publish(&topic, &event).await;
        mail.answer(call, published.map(|_| Piece::Nothing).map_err(|error| failed(&error)));
    });
    Ok(())
}

/// The reserved event names, which clients reject.
#[napi]
pub fn reserved_events() -> Vec<String> {
    Emitter::RESERVED_EVENTS.map(ToOwned::to_owned).into()
}

/// Runs `join`, `leave`, `disconnect`, `count` or `fetch` on the sockets in the rooms `to`, or on all sockets if it is
/// empty.
#[napi]
pub fn order(
    number: u32,
    namespace: String,
    to: Vec<String>,
    except: Vec<String>,
    order: String,
    arguments: Vec<String>,
    call: Address,
) -> Result<(), Failure> {
    let (emitter, mail) = open(number)?;
    let chosen = selection(&emitter, namespace, to, except);
    RUNTIME.spawn(async move {
        let answer = match order.as_str() {
            "join" => chosen.join(arguments).await.map(|()| Piece::Nothing),
            "leave" => chosen.leave(arguments).await.map(|()| Piece::Nothing),
            "count" => chosen.count().await.map(|count| Piece::Number(count as f64)),
            "disconnect" => chosen.disconnect().await.map(|()| Piece::Nothing),
            _ => chosen.fetch_sockets().await.map(|sockets| Piece::Text(in_json(&sockets))),
        };
        mail.answer(call, answer.map_err(|error| failed(&error)));
    });
    Ok(())
}

#[napi]
pub fn close_emitter(number: u32) {
    let open = EMITTERS.with_borrow_mut(|all| all.get_mut(number as usize).and_then(Option::take));
    if let Some(open) = open {
        open.mail.close();
    }
}

/// Drops all emitters when this JavaScript thread exits.
pub(crate) fn end_all() {
    empty(&EMITTERS);
}
