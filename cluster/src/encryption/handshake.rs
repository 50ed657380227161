//! The Noise handshake: two messages in which both sides prove that they have a cluster key.
//!
//! The messages use the link handshake's framing with their own version number, so that a side
//! without a key can report why it refuses. Unauthenticated text is never shown to an operator: the
//! error messages come from this file.

use std::io::{self, ErrorKind};

use snow::{Builder, HandshakeState, TransportState};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::{ClusterKey, Crypto, KeyMode};
use crate::link::client_handshake::{self, ClientHelloReply, ClientRefusal};
use crate::link::handshake::{
    HelloReply, PREFIX_BYTES, Refusal, Versions, decode_prefix, encode, frame,
};
use crate::network::Stream;

/// The version range that marks an encrypted connection. Nodes and clients use other ranges.
pub const ENCRYPTED_VERSIONS: Versions = Versions { min: 201, max: 201 };

const PATTERN: &str = "Noise_NNpsk0_25519_ChaChaPoly_BLAKE2s";

/// The size of each handshake message: a public key and a tag.
const MESSAGE_BYTES: usize = 32 + 16;

/// Whether a connection that begins with these versions is encrypted.
pub fn is_encrypted(versions: Versions) -> bool {
    ENCRYPTED_VERSIONS.common(versions).is_some()
}

/// A connection after the handshake.
pub(super) struct Established {
    pub(super) stream: Box<dyn Stream>,
    /// Bytes that were already read and belong to the following stream.
    pub(super) head: Vec<u8>,
    /// `None` for a plaintext connection.
    pub(super) cipher: Option<TransportState>,
}

fn noise_error(error: snow::Error) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, error)
}

fn refusal_error(why: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(ErrorKind::PermissionDenied, why)
}

/// Creates the refusal for a process whose key settings differ.
pub fn key_mismatch(theirs: &str, ours: &str) -> Refusal {
    Refusal::OtherSetting {
        setting: "keys".into(),
        theirs: theirs.into(),
        ours: ours.into(),
    }
}

/// Proves to an acceptor that this process has the key.
pub(super) async fn dial(mut stream: Box<dyn Stream>, crypto: Crypto) -> io::Result<Established> {
    let key = crypto.keyring.keys()[0].clone();
    let mut state = builder(&crypto, &key)?
        .build_initiator()
        .map_err(noise_error)?;
    let mut message = [0; MESSAGE_BYTES];
    state
        .write_message(&[], &mut message)
        .map_err(noise_error)?;
    stream
        .write_all(&frame(ENCRYPTED_VERSIONS, &message))
        .await?;
    stream.flush().await?;
    let mut prefix = [0; PREFIX_BYTES];
    stream.read_exact(&mut prefix).await?;
    let (versions, length) = decode_prefix(&prefix).map_err(io::Error::other)?;
    if !is_encrypted(versions) {
        return Err(refusal_error(key_mismatch("not set", "set")));
    }
    if length != MESSAGE_BYTES {
        return Err(refusal_error(Refusal::OtherKey));
    }
    stream.read_exact(&mut message).await?;
    state.read_message(&message, &mut []).map_err(noise_error)?;
    Ok(Established {
        stream,
        head: Vec::new(),
        cipher: Some(state.into_transport_mode().map_err(noise_error)?),
    })
}

/// Verifies that the dialer has a key. A plaintext connection is accepted if the key mode allows
/// it.
pub(super) async fn accept(mut stream: Box<dyn Stream>, crypto: Crypto) -> io::Result<Established> {
    let mut prefix = [0; PREFIX_BYTES];
    stream.read_exact(&mut prefix).await?;
    let (versions, length) = decode_prefix(&prefix).map_err(io::Error::other)?;
    if !is_encrypted(versions) {
        if crypto.keyring.mode() != KeyMode::Require {
            return Ok(Established {
                stream,
                head: prefix.to_vec(),
                cipher: None,
            });
        }
        // Read the request first: closing with unread data would reset the connection and lose the
        // reply.
        stream.read_exact(&mut vec![0; length]).await?;
        send_reply(&mut stream, &missing_key_reply(versions)).await?;
        return Err(refusal_error("it has no cluster key"));
    }
    if length != MESSAGE_BYTES {
        return Err(io::Error::other(
            "the first message of an encrypted connection has an invalid length",
        ));
    }
    let mut message = [0; MESSAGE_BYTES];
    stream.read_exact(&mut message).await?;
    let Some(mut state) = crypto
        .keyring
        .keys()
        .iter()
        .find_map(|key| read_first(&crypto, key, &message))
    else {
        send_reply(&mut stream, &frame(ENCRYPTED_VERSIONS, &[])).await?;
        return Err(refusal_error(
            "it encrypts with a key that this node does not have, or it belongs to another cluster",
        ));
    };
    state
        .write_message(&[], &mut message)
        .map_err(noise_error)?;
    send_reply(&mut stream, &frame(ENCRYPTED_VERSIONS, &message)).await?;
    Ok(Established {
        stream,
        head: Vec::new(),
        cipher: Some(state.into_transport_mode().map_err(noise_error)?),
    })
}

async fn send_reply(stream: &mut Box<dyn Stream>, bytes: &[u8]) -> io::Result<()> {
    stream.write_all(bytes).await?;
    stream.flush().await
}

fn read_first(crypto: &Crypto, key: &ClusterKey, message: &[u8]) -> Option<HandshakeState> {
    let mut state = builder(crypto, key).ok()?.build_responder().ok()?;
    state.read_message(message, &mut []).ok().map(|_| state)
}

fn builder<'a>(crypto: &'a Crypto, key: &'a ClusterKey) -> io::Result<Builder<'a>> {
    let pattern = PATTERN.parse().map_err(noise_error)?;
    Builder::new(pattern)
        .prologue(crypto.cluster.as_bytes())
        .and_then(|builder| builder.psk(0, key.bytes()))
        .map_err(noise_error)
}

/// Encodes the refusal for a process without a key, in the protocol that it uses.
fn missing_key_reply(versions: Versions) -> Vec<u8> {
    if client_handshake::is_client(versions) {
        return client_handshake::encode(&ClientHelloReply::Refused(ClientRefusal::NeedsKey));
    }
    encode(&HelloReply::Refused(key_mismatch(
        "set",
        "not set, or not used yet (`key_mode`)",
    )))
}
