//! The dialer's side of the handshake: connect, send the hello and read the answer, with timeouts.

use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use super::hub::Hub;
use super::{Network, Stream, session};
use crate::core::Reached;
use crate::link::handshake::{
    Answer, HandshakeError, Hello, PREFIX_BYTES, Refusal, Versions, decode_answer, decode_prefix, encode,
};

/// The reason why a dial produced no valid handshake answer.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CallError {
    #[error("connecting failed: {0}")]
    Connect(io::Error),
    #[error("connecting timed out after {0:?}")]
    ConnectTimeout(Duration),
    #[error("the handshake failed: {0}")]
    Handshake(io::Error),
    #[error("the handshake timed out after {0:?}")]
    HandshakeTimeout(Duration),
    #[error("{0}")]
    NotOurs(#[from] HandshakeError),
}

impl CallError {
    /// Extracts the refusal if the handshake failed because the keys differ.
    fn refusal(&self) -> Option<Refusal> {
        let Self::Handshake(error) = self else { return None };
        error.get_ref()?.downcast_ref().cloned()
    }
}

/// Resolves a seed's name and reports the result to the core.
pub(crate) async fn resolve(hub: Rc<Hub>, seed: usize, name: String) {
    let bound = hub.config.connect_timeout;
    let addrs = match timeout(bound, hub.world.network.resolve(&name)).await {
        Ok(Ok(addrs)) => Ok(addrs),
        Ok(Err(error)) => Err(format!("the name was not resolved: {error}")),
        Err(_) => Err(format!("the name was not resolved within {bound:?}")),
    };
    hub.drive(|core, now| core.handle_resolved(now, seed, addrs));
}

/// Dials a peer, reports the result to the core, and runs the link if one was established.
pub(crate) async fn call(hub: Rc<Hub>, number: u64, to: SocketAddr, hello: Box<Hello>) {
    hub.events.drained().await;
    let (stream, reached) = match shake_hands(&hub, to, &hello).await {
        Ok((stream, Answer::Accepted { member, version })) => (Some(stream), Reached::Accepted(member, version)),
        Ok((_, Answer::Refused(refusal))) => (None, Reached::Refused(refusal)),
        Err(error) => (None, error.refusal().map_or_else(|| Reached::Nobody(error.to_string()), Reached::Refused)),
    };
    let link = hub.drive(|core, now| core.handle_called(now, number, reached));
    if let (Some(stream), Some(link)) = (stream, link) {
        session::run(&hub, stream, &link).await;
    }
}

async fn shake_hands(hub: &Hub, to: SocketAddr, hello: &Hello) -> Result<(Box<dyn Stream>, Answer), CallError> {
    let (stream, versions, body) =
        introduce(&*hub.world.network, to, hub.config.connect_timeout, &encode(hello)).await?;
    let answer = match Versions::OURS.common(versions) {
        Some(_) => decode_answer(&body)?,
        None => Answer::Refused(Refusal::IncompatibleVersion { min: versions.min, max: versions.max }),
    };
    Ok((stream, answer))
}

/// Connects to `addr` and exchanges the handshake, each within `bound`. Returns the stream, and the versions and body
/// of the answer.
pub(super) async fn introduce(
    network: &dyn Network,
    addr: SocketAddr,
    bound: Duration,
    hello: &[u8],
) -> Result<(Box<dyn Stream>, Versions, Vec<u8>), CallError> {
    let connecting = timeout(bound, network.connect(addr)).await;
    let mut stream = connecting.map_err(|_| CallError::ConnectTimeout(bound))?.map_err(CallError::Connect)?;
    let answering = timeout(bound, exchange(&mut stream, hello)).await;
    let (versions, body) = answering.map_err(|_| CallError::HandshakeTimeout(bound))??;
    Ok((stream, versions, body))
}

async fn exchange(stream: &mut Box<dyn Stream>, hello: &[u8]) -> Result<(Versions, Vec<u8>), CallError> {
    stream.write_all(hello).await.map_err(CallError::Handshake)?;
    stream.flush().await.map_err(CallError::Handshake)?;
    let mut prefix = [0; PREFIX_BYTES];
    stream.read_exact(&mut prefix).await.map_err(CallError::Handshake)?;
    let (versions, length) = decode_prefix(&prefix)?;
    let mut body = vec![0; length];
    stream.read_exact(&mut body).await.map_err(CallError::Handshake)?;
    Ok((versions, body))
}
