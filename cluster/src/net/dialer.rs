//! The dialer's side of the handshake: connect, send the hello and read the answer, with timeouts.

use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use super::hub::Hub;
use super::{AddressedStream, Network, Stream, idle, session};
use crate::core::DialResult;
use crate::link::handshake::{
    HandshakeError, Hello, HelloReply, Intent, PREFIX_BYTES, Refusal, Versions, decode_prefix,
    decode_reply, encode,
};
use crate::link::idle::Direction;
use crate::primitives::addr::canonical;

/// The reason why a dial produced no valid handshake answer.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DialError {
    #[error("connecting failed: {0}")]
    Connect(io::Error),
    #[error("connecting timed out after {0:?}")]
    ConnectTimeout(Duration),
    #[error("the handshake failed: {0}")]
    Handshake(io::Error),
    #[error("the handshake timed out after {0:?}")]
    HandshakeTimeout(Duration),
    #[error("{0}")]
    Protocol(#[from] HandshakeError),
}

impl DialError {
    fn into_result(self) -> DialResult {
        match &self {
            Self::Connect(error) if error.kind() == io::ErrorKind::ConnectionRefused => {
                DialResult::PortClosed(self.to_string())
            }
            // The handshake failed because the keys differ.
            Self::Handshake(error)
                if let Some(refusal) = error.get_ref().and_then(|inner| inner.downcast_ref()) =>
            {
                DialResult::Refused(Refusal::clone(refusal))
            }
            Self::Connect(_)
            | Self::ConnectTimeout(_)
            | Self::Handshake(_)
            | Self::HandshakeTimeout(_)
            | Self::Protocol(_) => DialResult::Unreachable(self.to_string()),
        }
    }
}

/// Dials a peer, reports the result to the core, and runs the link or idle connection if one was
/// established.
pub(crate) async fn dial(hub: Rc<Hub>, number: u64, to: SocketAddr, hello: Box<Hello>) {
    hub.events.drained().await;
    let (stream, result) = match handshake(&hub, to, &hello).await {
        Ok((stream, reply)) => (Some(stream), reply.into()),
        Err(error) => (None, error.into_result()),
    };
    let idle_peer = match (&result, hello.intent) {
        (DialResult::Accepted { member, .. }, Intent::Idle) => Some(member.clone()),
        _ => None,
    };
    let link = hub.drive(|core, now| core.handle_dial_result(now, number, result));
    let Some((stream, local)) = stream else {
        return;
    };
    if let Some(link) = link {
        session::run(&hub, stream, &link).await;
    } else if let Some(peer) = idle_peer {
        let addrs = (local, canonical(to));
        idle::run(&hub, stream, &peer, Direction::Outbound, addrs).await;
    }
}

async fn handshake(
    hub: &Hub,
    to: SocketAddr,
    hello: &Hello,
) -> Result<(AddressedStream, HelloReply), DialError> {
    let (stream, versions, body) = connect_and_exchange(
        &*hub.world.network,
        to,
        hub.config.connect_timeout,
        &encode(hello),
    )
    .await?;
    let reply = match Versions::OURS.common(versions) {
        Some(_) => decode_reply(&body)?,
        None => HelloReply::Refused(Refusal::IncompatibleVersion {
            min: versions.min,
            max: versions.max,
        }),
    };
    Ok((stream, reply))
}

/// Connects to `addr` and exchanges the handshake, each within `limit`. Returns the stream, and the
/// versions and body of the answer.
pub(super) async fn connect_and_exchange(
    network: &dyn Network,
    addr: SocketAddr,
    limit: Duration,
    hello: &[u8],
) -> Result<(AddressedStream, Versions, Vec<u8>), DialError> {
    let connecting = timeout(limit, network.connect_addressed(addr)).await;
    let (mut stream, local) = connecting
        .map_err(|_| DialError::ConnectTimeout(limit))?
        .map_err(DialError::Connect)?;
    let exchanged = timeout(limit, exchange(&mut stream, hello)).await;
    let (versions, body) = exchanged.map_err(|_| DialError::HandshakeTimeout(limit))??;
    Ok(((stream, local), versions, body))
}

/// Sends a handshake message, and reads the other end's.
pub(super) async fn exchange(
    stream: &mut Box<dyn Stream>,
    hello: &[u8],
) -> Result<(Versions, Vec<u8>), DialError> {
    stream
        .write_all(hello)
        .await
        .map_err(DialError::Handshake)?;
    stream.flush().await.map_err(DialError::Handshake)?;
    let mut prefix = [0; PREFIX_BYTES];
    stream
        .read_exact(&mut prefix)
        .await
        .map_err(DialError::Handshake)?;
    let (versions, length) = decode_prefix(&prefix)?;
    let mut body = vec![0; length];
    stream
        .read_exact(&mut body)
        .await
        .map_err(DialError::Handshake)?;
    Ok((versions, body))
}
