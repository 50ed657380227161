//! The answering side: connections come in, say who they are within a bounded time and size, and get a verdict.
//!
//! Whatever connects to the port is met here: peers, clients, port scanners, browsers. Anything that is not a hello
//! costs a few bytes of reading and a count, never a log line above debug and never an answer, so that nobody can fill
//! the disk from outside.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};
use tracing::{debug, info, warn};

use super::admission::{Client, Place};
use super::hub::Hub;
use super::{Listener, Stream, session};
use crate::event::Member;
use crate::limits::{CLIENT_FRAME_BYTES, MAX_PENDING_HANDSHAKES, MAX_PENDING_OF_ADDRESS};
use crate::link::client::{self, Reception, decode_role};
use crate::link::handshake::{
    Answer, Hello, Intent, PREFIX_BYTES, PROTOCOL_MAX, PROTOCOL_MIN, Refusal, Versions, decode_hello, decode_prefix,
    encode,
};
use crate::seal::{is_sealed, other_keys};

/// Pause after a failed accept: it fails when file descriptors run out, and would fail again at once.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Takes connections for ever.
pub(crate) async fn run(hub: Rc<Hub>, listener: Box<dyn Listener>) {
    loop {
        match listener.accept().await {
            Ok((stream, from)) => receive(&hub, stream, from),
            Err(error) => {
                if hub.is_news(format!("accept: {error}")) {
                    warn!(node = %hub.config.node, %error, "this node could not accept a connection; it keeps trying, and warns once");
                }
                sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

fn receive(hub: &Rc<Hub>, stream: Box<dyn Stream>, from: SocketAddr) {
    let (number, gives_way) = hub.pending.begin(from.ip());
    hub.spawn(meet(Rc::clone(hub), stream, from, number, gives_way));
}

/// Shakes hands, and does what the dialer wants and gets: runs a node's link, or hands a client up.
async fn meet(
    hub: Rc<Hub>,
    mut stream: Box<dyn Stream>,
    from: SocketAddr,
    number: u64,
    gives_way: oneshot::Receiver<()>,
) {
    let greeting = async {
        hub.events.drained().await;
        timeout(hub.config.connect_timeout, greet(&hub, &mut stream, from)).await
    };
    let met = tokio::select! {
        biased;
        _ = gives_way => {
            hub.count(|stats| stats.dropped_connections += 1);
            return;
        }
        met = greeting => met,
    };
    hub.pending.end(number);
    match met {
        Ok(Ok(Met::Node(as_me, hello, version))) => match hello.intent {
            Intent::Join | Intent::Notice => {
                let _ = timeout(hub.config.connect_timeout, stream.shutdown()).await;
            }
            Intent::Link => {
                if let Some(link) = hub.drive(|core, now| core.handle_answered(now, &as_me, &hello.member, version)) {
                    session::run(&hub, stream, &link).await;
                }
            }
        },
        Ok(Ok(Met::Client(place))) => {
            hub.admission.admit(Client { stream, addr: from, max_frame_bytes: CLIENT_FRAME_BYTES, place });
        }
        Ok(Ok(Met::Refused)) => {}
        Ok(Err(reason)) => {
            hub.count(|stats| stats.garbage_handshakes += 1);
            debug!(node = %hub.config.node, addr = %from, reason, "a connection was closed in its handshake");
        }
        Err(_) => {
            hub.count(|stats| stats.garbage_handshakes += 1);
            debug!(node = %hub.config.node, addr = %from, "a connection did not finish its handshake in time");
        }
    }
}

/// The connections that have not finished their handshake, by number, the oldest first. One whose sender is dropped
/// gives way to others.
#[derive(Debug, Default)]
pub(crate) struct PendingHandshakes {
    connections: RefCell<BTreeMap<u64, (IpAddr, oneshot::Sender<()>)>>,
    last: Cell<u64>,
}

impl PendingHandshakes {
    /// A connection from this address begins. Where there are too many of the address it costs the oldest of those, and
    /// else the oldest of all.
    fn begin(&self, from: IpAddr) -> (u64, oneshot::Receiver<()>) {
        let mut connections = self.connections.borrow_mut();
        let of_address = || connections.iter().filter(|(_, (address, _))| *address == from).map(|(number, _)| *number);
        let too_many = of_address().nth(MAX_PENDING_OF_ADDRESS - 1).and_then(|_| of_address().next());
        if let Some(oldest) = too_many {
            connections.remove(&oldest);
        } else if connections.len() >= MAX_PENDING_HANDSHAKES {
            connections.pop_first();
        }
        let number = self.last.get() + 1;
        self.last.set(number);
        let (keep, gives_way) = oneshot::channel();
        connections.insert(number, (from, keep));
        (number, gives_way)
    }

    fn end(&self, number: u64) {
        self.connections.borrow_mut().remove(&number);
    }
}

/// What came of a handshake.
enum Met {
    /// A node was accepted, under this identity of ours, and with this version of the protocol.
    Node(Member, Box<Hello>, u16),
    /// A client was accepted.
    Client(Place),
    /// The dialer was refused, and told so.
    Refused,
}

async fn greet(hub: &Rc<Hub>, stream: &mut Box<dyn Stream>, from: SocketAddr) -> Result<Met, String> {
    let mut prefix = [0; PREFIX_BYTES];
    let words = |error: std::io::Error| error.to_string();
    match stream.read_exact(&mut prefix).await {
        Ok(_) => {}
        // It was told so.
        Err(error) if error.kind() == ErrorKind::PermissionDenied => {
            hub.count(|stats| stats.refused.no_key += 1);
            if hub.is_news(format!("refused {} for its key: {error}", from.ip())) {
                info!(node = %hub.config.node, addr = %from, "refused a connection from {}: {error}", from.ip());
            }
            return Ok(Met::Refused);
        }
        Err(error) => return Err(words(error)),
    }
    let (versions, length) = decode_prefix(&prefix).map_err(|error| error.to_string())?;
    let mut body = vec![0; length];
    stream.read_exact(&mut body).await.map_err(words)?;
    let Some(version) = Versions::OURS.common(versions) else {
        if client::VERSIONS.common(versions).is_some() {
            return greet_client(hub, stream, from, &body).await;
        }
        let refusal = if is_sealed(versions) {
            other_keys("not set", "set")
        } else {
            Refusal::IncompatibleVersion { min: PROTOCOL_MIN, max: PROTOCOL_MAX }
        };
        hub.drive(|core, _| core.note_refusal(&from.to_string(), &refusal));
        return refuse(stream, &Answer::Refused(refusal)).await;
    };
    let hello = decode_hello(&body).map_err(|error| error.to_string())?;
    match hub.drive(|core, _| core.handle_hello(&hello, version)) {
        Answer::Accepted { member: me, version } => {
            stream.write_all(&encode(&Answer::Accepted { member: me.clone(), version })).await.map_err(words)?;
            stream.flush().await.map_err(words)?;
            Ok(Met::Node(me, Box::new(hello), version))
        }
        refused @ Answer::Refused(_) => refuse(stream, &refused).await,
    }
}

async fn greet_client(hub: &Hub, stream: &mut Box<dyn Stream>, from: SocketAddr, body: &[u8]) -> Result<Met, String> {
    let role = decode_role(body).map_err(|error| error.to_string())?;
    let (reception, met) = match hub.admission.judge(&hub.config.cluster, &role) {
        Ok(place) => {
            let node = hub.config.node.clone();
            (Reception::Accepted { node, max_frame_bytes: CLIENT_FRAME_BYTES }, Met::Client(place))
        }
        Err(refusal) => {
            hub.count(|stats| stats.refused_clients += 1);
            // A console comes again as an operator, and is answered.
            let comes_again = refusal == client::ClientRefusal::Unready && hub.admission.only_operators.get();
            if !comes_again && hub.is_news(format!("refused a client at {}: {refusal:?}", from.ip())) {
                info!(node = %hub.config.node, addr = %from, "refused a client at {}, and told it: \"{refusal}\"", from.ip());
            }
            (Reception::Refused(refusal), Met::Refused)
        }
    };
    let words = |error: std::io::Error| error.to_string();
    stream.write_all(&client::encode(&reception)).await.map_err(words)?;
    stream.flush().await.map_err(words)?;
    Ok(met)
}

async fn refuse(stream: &mut Box<dyn Stream>, answer: &Answer) -> Result<Met, String> {
    stream.write_all(&encode(answer)).await.map_err(|error| error.to_string())?;
    stream.shutdown().await.map_err(|error| error.to_string())?;
    Ok(Met::Refused)
}
