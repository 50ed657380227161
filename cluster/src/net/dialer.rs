//! The dialer's side of the handshake: connect, send the hello and read the answer, with timeouts.

use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use super::hub::Hub;
use super::{Network, Stream, session};
use crate::core::DialResult;
use crate::link::handshake::{
    HandshakeError, Hello, HelloReply, PREFIX_BYTES, Refusal, Versions, decode_prefix,
    decode_reply, encode,
};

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

/// Dials a peer, reports the result to the core, and runs the link if one was established.
pub(crate) async fn dial(hub: Rc<Hub>, number: u64, to: SocketAddr, hello: Box<Hello>) {
    hub.events.drained().await;
    let (stream, result) = match handshake(&hub, to, &hello).await {
        Ok((stream, reply)) => (Some(stream), reply.into()),
        Err(error) => (None, error.into_result()),
    };
    let link = hub.drive(|core, now| core.handle_dial_result(now, number, result));
    if let (Some(stream), Some(link)) = (stream, link) {
        session::run(&hub, stream, &link).await;
    }
}

async fn handshake(
    hub: &Hub,
    to: SocketAddr,
    hello: &Hello,
) -> Result<(Box<dyn Stream>, HelloReply), DialError> {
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
) -> Result<(Box<dyn Stream>, Versions, Vec<u8>), DialError> {
    let connecting = timeout(limit, network.connect(addr)).await;
    let mut stream = connecting
        .map_err(|_| DialError::ConnectTimeout(limit))?
        .map_err(DialError::Connect)?;
    let exchanged = timeout(limit, exchange(&mut stream, hello)).await;
    let (versions, body) = exchanged.map_err(|_| DialError::HandshakeTimeout(limit))??;
    Ok((stream, versions, body))
}

async fn exchange(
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
