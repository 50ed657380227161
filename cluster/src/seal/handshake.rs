//! The Noise handshake: two messages in which both sides prove that they have a cluster key.
//!
//! The messages use the link handshake's framing with their own version number, so that a side without a key can report
//! why it refuses. Unauthenticated text is never shown to an operator: the error messages come from this file.

use std::io::{self, ErrorKind};

use snow::{Builder, HandshakeState, TransportState};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::{ClusterKey, KeyMode, Seal};
use crate::link::client::{self, ClientRefusal, Reception};
use crate::link::handshake::{Answer, PREFIX_BYTES, Refusal, Versions, decode_prefix, encode, frame};
use crate::network::Stream;

/// The version range that marks an encrypted connection. Nodes and clients use other ranges.
pub const SEALED_VERSIONS: Versions = Versions { min: 201, max: 201 };

const PATTERN: &str = "Noise_NNpsk0_25519_ChaChaPoly_BLAKE2s";

/// The size of each handshake message: a public key and a tag.
const MESSAGE_BYTES: usize = 32 + 16;

/// Whether a connection that begins with these versions is encrypted.
pub fn is_sealed(versions: Versions) -> bool {
    SEALED_VERSIONS.common(versions).is_some()
}

/// A connection after the handshake.
pub(super) struct Opened {
    pub(super) stream: Box<dyn Stream>,
    /// Bytes that were already read and belong to the following stream.
    pub(super) head: Vec<u8>,
    /// `None` for a plaintext connection.
    pub(super) cipher: Option<TransportState>,
}

fn noise(error: snow::Error) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, error)
}

fn refused(why: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(ErrorKind::PermissionDenied, why)
}

/// Creates the refusal for a process whose key settings differ.
pub fn other_keys(theirs: &str, ours: &str) -> Refusal {
    Refusal::OtherSetting { setting: "keys".into(), theirs: theirs.into(), ours: ours.into() }
}

/// Proves to an acceptor that this process has the key.
pub(super) async fn dial(mut stream: Box<dyn Stream>, seal: Seal) -> io::Result<Opened> {
    let key = seal.keyring.keys()[0].clone();
    let mut state = builder(&seal, &key)?.build_initiator().map_err(noise)?;
    let mut message = [0; MESSAGE_BYTES];
    state.write_message(&[], &mut message).map_err(noise)?;
    stream.write_all(&frame(SEALED_VERSIONS, &message)).await?;
    stream.flush().await?;
    let mut prefix = [0; PREFIX_BYTES];
    stream.read_exact(&mut prefix).await?;
    let (versions, length) = decode_prefix(&prefix).map_err(io::Error::other)?;
    if !is_sealed(versions) {
        return Err(refused(other_keys("not set", "set")));
    }
    if length != MESSAGE_BYTES {
        return Err(refused(Refusal::OtherKey));
    }
    stream.read_exact(&mut message).await?;
    state.read_message(&message, &mut []).map_err(noise)?;
    Ok(Opened { stream, head: Vec::new(), cipher: Some(state.into_transport_mode().map_err(noise)?) })
}

/// Verifies that the dialer has a key. A plaintext connection is accepted if the key mode allows it.
pub(super) async fn accept(mut stream: Box<dyn Stream>, seal: Seal) -> io::Result<Opened> {
    let mut prefix = [0; PREFIX_BYTES];
    stream.read_exact(&mut prefix).await?;
    let (versions, length) = decode_prefix(&prefix).map_err(io::Error::other)?;
    if !is_sealed(versions) {
        if seal.keyring.mode() != KeyMode::Require {
            return Ok(Opened { stream, head: prefix.to_vec(), cipher: None });
        }
        // Read the request first: closing with unread data would reset the connection and lose the reply.
        stream.read_exact(&mut vec![0; length]).await?;
        answer(&mut stream, &needs_key(versions)).await?;
        return Err(refused("it has no cluster key"));
    }
    if length != MESSAGE_BYTES {
        return Err(io::Error::other("the first message of an encrypted connection has an invalid length"));
    }
    let mut message = [0; MESSAGE_BYTES];
    stream.read_exact(&mut message).await?;
    let Some(mut state) = seal.keyring.keys().iter().find_map(|key| read_first(&seal, key, &message)) else {
        answer(&mut stream, &frame(SEALED_VERSIONS, &[])).await?;
        return Err(refused("it encrypts with a key that this node does not have, or it belongs to another cluster"));
    };
    state.write_message(&[], &mut message).map_err(noise)?;
    answer(&mut stream, &frame(SEALED_VERSIONS, &message)).await?;
    Ok(Opened { stream, head: Vec::new(), cipher: Some(state.into_transport_mode().map_err(noise)?) })
}

async fn answer(stream: &mut Box<dyn Stream>, bytes: &[u8]) -> io::Result<()> {
    stream.write_all(bytes).await?;
    stream.flush().await
}

fn read_first(seal: &Seal, key: &ClusterKey, message: &[u8]) -> Option<HandshakeState> {
    let mut state = builder(seal, key).ok()?.build_responder().ok()?;
    state.read_message(message, &mut []).ok().map(|_| state)
}

fn builder<'a>(seal: &'a Seal, key: &'a ClusterKey) -> io::Result<Builder<'a>> {
    let pattern = PATTERN.parse().map_err(noise)?;
    Builder::new(pattern)
        .prologue(seal.cluster.as_bytes())
        .and_then(|builder| builder.psk(0, key.bytes()))
        .map_err(noise)
}

/// Encodes the refusal for a process without a key, in the protocol that it uses.
fn needs_key(versions: Versions) -> Vec<u8> {
    if client::VERSIONS.common(versions).is_some() {
        return client::encode(&Reception::Refused(ClientRefusal::NeedsKey));
    }
    encode(&Answer::Refused(other_keys("set", "not set, or not used yet (`key_mode`)")))
}
