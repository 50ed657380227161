//! The acceptor's side of the handshake. An inbound connection must identify itself within a time
//! and size limit, and is then accepted or refused.
//!
//! Anything can connect to the port: peers, clients, port scanners, browsers. Input that is not a
//! hello costs a short read and a counter increment. It gets no reply and is logged only at debug
//! level, so that it cannot fill the disk.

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

use super::client_admission::{Client, ClientSlot};
use super::hub::Hub;
use super::{AddressedStream, Listener, Stream, idle, session};
use crate::encryption::{is_encrypted, key_mismatch};
use crate::link::client_handshake::{self, ClientHelloReply, decode_role};
use crate::link::handshake::{
    Hello, HelloReply, Intent, PREFIX_BYTES, Refusal, Versions, decode_dialer, decode_hello,
    decode_prefix, encode, frame,
};
use crate::link::idle::Direction;
use crate::primitives::limits::{
    CLIENT_FRAME_BYTES, MAX_PENDING_HANDSHAKES, MAX_PENDING_PER_ADDRESS,
};
use crate::primitives::member::Member;

/// The delay after a failed accept. Accept fails when file descriptors run out, and an immediate
/// retry would fail too.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Accepts connections. Never returns.
pub(crate) async fn run(hub: Rc<Hub>, listener: Box<dyn Listener>) {
    loop {
        match listener.accept_addressed().await {
            Ok((stream, from)) => spawn_connection(&hub, stream, from),
            Err(error) => {
                if hub.should_log_once(format!("accept: {error}")) {
                    warn!(node = %hub.config.node, %error, "this node could not accept a connection; it keeps \
                        retrying, and this warning is logged once");
                }
                sleep(ACCEPT_RETRY_DELAY).await;
            }
        }
    }
}

fn spawn_connection(hub: &Rc<Hub>, stream: AddressedStream, from: SocketAddr) {
    let (number, evicted) = hub.pending.begin(from.ip());
    hub.spawn(serve_connection(
        Rc::clone(hub),
        stream,
        from,
        number,
        evicted,
    ));
}

/// Performs the handshake, then runs a node's link or idle connection, or passes a client to the layer above.
async fn serve_connection(
    hub: Rc<Hub>,
    (mut stream, local): AddressedStream,
    from: SocketAddr,
    number: u64,
    evicted: oneshot::Receiver<()>,
) {
    let handshaking = async {
        hub.events.drained().await;
        timeout(
            hub.config.connect_timeout,
            handshake(&hub, &mut stream, from),
        )
        .await
    };
    let outcome = tokio::select! {
        biased;
        _ = evicted => {
            hub.update_stats(|stats| stats.dropped_connections += 1);
            return;
        }
        outcome = handshaking => outcome,
    };
    hub.pending.end(number);
    match outcome {
        Ok(Ok(HandshakeOutcome::Node(identity, hello, version))) => match hello.intent {
            Intent::Join | Intent::GoneNotice => {
                let _ = timeout(hub.config.connect_timeout, stream.shutdown()).await;
            }
            Intent::Idle => {
                idle::run(
                    &hub,
                    stream,
                    &hello.member,
                    Direction::Inbound,
                    (local, from),
                )
                .await;
            }
            Intent::Link => {
                if let Some(link) = hub
                    .drive(|core, now| core.handle_accepted(now, &identity, &hello.member, version))
                {
                    session::run(&hub, stream, &link).await;
                }
            }
        },
        Ok(Ok(HandshakeOutcome::Client(slot))) => {
            hub.admission.admit(Client {
                stream,
                addr: from,
                max_frame_bytes: CLIENT_FRAME_BYTES,
                slot,
            });
        }
        Ok(Ok(HandshakeOutcome::Refused)) => {}
        Ok(Err(reason)) => {
            hub.update_stats(|stats| stats.garbage_handshakes += 1);
            debug!(node = %hub.config.node, addr = %from, reason, "a connection was closed during its handshake");
        }
        Err(_) => {
            hub.update_stats(|stats| stats.garbage_handshakes += 1);
            debug!(node = %hub.config.node, addr = %from, "a connection did not finish its handshake in time");
        }
    }
}

/// The connections with an unfinished handshake, by number, oldest first. Dropping a connection's
/// sender evicts it.
#[derive(Debug, Default)]
pub(crate) struct PendingHandshakes {
    connections: RefCell<BTreeMap<u64, (IpAddr, oneshot::Sender<()>)>>,
    last: Cell<u64>,
}

impl PendingHandshakes {
    /// Registers a new connection. If its address is at the per-address limit, evicts that
    /// address's oldest connection. Otherwise, if the total is at the limit, evicts the oldest of
    /// all.
    fn begin(&self, from: IpAddr) -> (u64, oneshot::Receiver<()>) {
        let mut connections = self.connections.borrow_mut();
        let from_address = || {
            connections
                .iter()
                .filter(|(_, (address, _))| *address == from)
                .map(|(number, _)| *number)
        };
        let too_many = from_address()
            .nth(MAX_PENDING_PER_ADDRESS - 1)
            .and_then(|_| from_address().next());
        if let Some(oldest) = too_many {
            connections.remove(&oldest);
        } else if connections.len() >= MAX_PENDING_HANDSHAKES {
            connections.pop_first();
        }
        let number = self.last.get() + 1;
        self.last.set(number);
        let (keep, evicted) = oneshot::channel();
        connections.insert(number, (from, keep));
        (number, evicted)
    }

    fn end(&self, number: u64) {
        self.connections.borrow_mut().remove(&number);
    }
}

/// The outcome of a handshake.
enum HandshakeOutcome {
    /// A node was accepted. Holds this node's identity at that time, the hello and the negotiated
    /// protocol version.
    Node(Member, Box<Hello>, u16),
    /// A client was accepted.
    Client(ClientSlot),
    /// The dialer was refused and notified.
    Refused,
}

async fn handshake(
    hub: &Rc<Hub>,
    stream: &mut Box<dyn Stream>,
    from: SocketAddr,
) -> Result<HandshakeOutcome, String> {
    let mut prefix = [0; PREFIX_BYTES];
    let describe = |error: std::io::Error| error.to_string();
    match stream.read_exact(&mut prefix).await {
        Ok(_) => {}
        // The encryption layer has already sent the refusal.
        Err(error) if error.kind() == ErrorKind::PermissionDenied => {
            hub.update_stats(|stats| stats.refused.no_key += 1);
            if hub.should_log_once(format!("refused {} for its key: {error}", from.ip())) {
                info!(node = %hub.config.node, addr = %from, "refused a connection from {}: {error}", from.ip());
            }
            return Ok(HandshakeOutcome::Refused);
        }
        Err(error) => return Err(describe(error)),
    }
    let (versions, length) = decode_prefix(&prefix).map_err(|error| error.to_string())?;
    let mut body = vec![0; length];
    stream.read_exact(&mut body).await.map_err(describe)?;
    let Some(version) = Versions::OURS.common(versions) else {
        if client_handshake::VERSIONS.common(versions).is_some() {
            return client_handshake(hub, stream, from, &body).await;
        }
        if client_handshake::is_client(versions) {
            return refuse_client_version(hub, stream, from, versions).await;
        }
        if is_encrypted(versions) {
            let refusal = key_mismatch("not set", "set");
            hub.drive(|core, _| core.record_refusal(&from.to_string(), &refusal));
            return refuse(stream, &encode(&HelloReply::Refused(refusal))).await;
        }
        let dialer = decode_dialer(&body);
        hub.drive(|core, now| core.handle_incompatible_hello(now, from, versions, dialer));
        let Versions { min, max } = Versions::OURS;
        let refusal = Refusal::IncompatibleVersion { min, max };
        return refuse(stream, &encode(&HelloReply::Refused(refusal))).await;
    };
    let hello = decode_hello(&body).map_err(|error| error.to_string())?;
    let reply = hub.drive(|core, _| core.handle_hello(&hello, version));
    let HelloReply::Accepted { member: me, .. } = &reply else {
        return refuse(stream, &encode(&reply)).await;
    };
    stream.write_all(&encode(&reply)).await.map_err(describe)?;
    stream.flush().await.map_err(describe)?;
    Ok(HandshakeOutcome::Node(me.clone(), Box::new(hello), version))
}

/// Replies with the client versions of this build, from which the client makes its error.
async fn refuse_client_version(
    hub: &Hub,
    stream: &mut Box<dyn Stream>,
    from: SocketAddr,
    Versions { min, max }: Versions,
) -> Result<HandshakeOutcome, String> {
    hub.update_stats(|stats| stats.refused_clients += 1);
    if hub.should_log_once(format!("refused a client at {}: {min} {max}", from.ip())) {
        warn!(node = %hub.config.node, addr = %from, "refused a client of an incompatible release at {}, which \
            supports protocol versions {min} to {max}; give emitters and the CLI the release of the nodes", from.ip());
    }
    refuse(stream, &frame(client_handshake::VERSIONS, &[])).await
}

async fn client_handshake(
    hub: &Hub,
    stream: &mut Box<dyn Stream>,
    from: SocketAddr,
    body: &[u8],
) -> Result<HandshakeOutcome, String> {
    let role = decode_role(body).map_err(|error| error.to_string())?;
    let (reply, outcome) = match hub.admission.try_reserve(&hub.config.cluster, &role) {
        Ok(slot) => {
            let node = hub.config.node.clone();
            (
                ClientHelloReply::Accepted {
                    node,
                    max_frame_bytes: CLIENT_FRAME_BYTES,
                },
                HandshakeOutcome::Client(slot),
            )
        }
        Err(refusal) => {
            hub.update_stats(|stats| stats.refused_clients += 1);
            // A console retries as an operator and is then accepted, so this refusal is not logged.
            let will_retry = refusal == client_handshake::ClientRefusal::Unready
                && hub.admission.only_operators.get();
            if !will_retry
                && hub.should_log_once(format!("refused a client at {}: {refusal:?}", from.ip()))
            {
                info!(node = %hub.config.node, addr = %from, "refused a client at {} with the reason: \
                    \"{refusal}\"", from.ip());
            }
            (
                ClientHelloReply::Refused(refusal),
                HandshakeOutcome::Refused,
            )
        }
    };
    let describe = |error: std::io::Error| error.to_string();
    stream
        .write_all(&client_handshake::encode(&reply))
        .await
        .map_err(describe)?;
    stream.flush().await.map_err(describe)?;
    Ok(outcome)
}

async fn refuse(stream: &mut Box<dyn Stream>, reply: &[u8]) -> Result<HandshakeOutcome, String> {
    stream
        .write_all(reply)
        .await
        .map_err(|error| error.to_string())?;
    stream.shutdown().await.map_err(|error| error.to_string())?;
    Ok(HandshakeOutcome::Refused)
}
