use futures::executor::block_on;
use proptest::prelude::*;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};

use super::*;
use crate::keyring::{KeyError, MAX_KEYS};

fn crypto(keys: &[&ClusterKey], mode: KeyMode, cluster: &str) -> Crypto {
    let keys = keys.iter().map(|key| (*key).clone()).collect();
    Crypto {
        keyring: Keyring::new(keys, mode).unwrap(),
        cluster: cluster.into(),
    }
}

fn key(byte: u8) -> ClusterKey {
    use base64::Engine;
    base64::engine::general_purpose::STANDARD
        .encode([byte; 32])
        .parse()
        .unwrap()
}

fn dialer(stream: DuplexStream, crypto: &Crypto) -> EncryptedStream {
    EncryptedStream::new(handshake::dial(Box::new(stream), crypto.clone()))
}

fn acceptor(stream: DuplexStream, crypto: &Crypto) -> EncryptedStream {
    EncryptedStream::new(handshake::accept(Box::new(stream), crypto.clone()))
}

/// The results on both sides when the dialer sends a message and the acceptor replies.
async fn round_trip(ours: &Crypto, theirs: &Crypto) -> [Result<Vec<u8>, String>; 2] {
    let (here, there) = duplex(1 << 20);
    let exchange = async |mut stream: EncryptedStream, speaks_first: bool| {
        let mut received = vec![0; 5];
        let exchanged = async {
            if speaks_first {
                stream.write_all(b"hello").await?;
                stream.flush().await?;
                stream.read_exact(&mut received).await?;
            } else {
                stream.read_exact(&mut received).await?;
                stream.write_all(b"there").await?;
                stream.flush().await?;
            }
            io::Result::Ok(())
        };
        exchanged
            .await
            .map(|()| received)
            .map_err(|error| error.to_string())
    };
    let (dialled, accepted) = tokio::join!(
        exchange(dialer(here, ours), true),
        exchange(acceptor(there, theirs), false)
    );
    [dialled, accepted]
}

#[test]
fn each_key_has_a_stable_and_distinct_fingerprint() {
    let [one, other] = [ClusterKey::generate(), ClusterKey::generate()];
    assert_eq!(
        one.fingerprint(),
        one.to_base64().parse::<ClusterKey>().unwrap().fingerprint()
    );
    assert_ne!(one.fingerprint(), other.fingerprint());
    assert_eq!(one.fingerprint().len(), 8);
}

#[test]
fn a_key_is_32_bytes_in_base64_and_is_not_shown() {
    let generated = ClusterKey::generate();
    assert_eq!(generated.to_base64().parse(), Ok(generated.clone()));
    assert_ne!(generated, ClusterKey::generate());
    assert_eq!(format!("{generated:?}"), "Key(..)");
    assert_eq!("not a key!".parse::<ClusterKey>(), Err(KeyError::NotBase64));
    assert_eq!(
        "c2hvcnQ=".parse::<ClusterKey>(),
        Err(KeyError::Length { bytes: 5 })
    );
    assert_eq!(
        Keyring::new(vec![], KeyMode::Require).unwrap_err(),
        KeyError::Count { count: 0 }
    );
    assert!(Keyring::new(vec![generated; MAX_KEYS + 1], KeyMode::Require).is_err());
}

#[tokio::test]
async fn the_acceptor_can_use_any_of_its_keys() {
    let (old, new) = (key(1), key(2));
    for theirs in [&[&old][..], &[&new, &old], &[&old, &new]] {
        let sent = round_trip(
            &crypto(&[&old], KeyMode::Require, "a"),
            &crypto(theirs, KeyMode::Require, "a"),
        )
        .await;
        assert_eq!(sent, [Ok(b"there".to_vec()), Ok(b"hello".to_vec())]);
    }
}

#[tokio::test]
async fn another_key_or_cluster_is_refused_with_an_explanation_on_both_sides() {
    let ours = crypto(&[&key(1)], KeyMode::Require, "a");
    for theirs in [
        crypto(&[&key(2)], KeyMode::Require, "a"),
        crypto(&[&key(1)], KeyMode::Require, "b"),
    ] {
        let [dialled, accepted] = round_trip(&ours, &theirs).await;
        assert!(
            dialled
                .unwrap_err()
                .contains("compare `keys` and `cluster` on both sides")
        );
        assert!(
            accepted
                .unwrap_err()
                .contains("encrypts with a key that this node does not have")
        );
    }
}

#[tokio::test]
async fn a_plaintext_connection_is_refused_only_in_require_mode() {
    let hello = plaintext_hello();
    for (mode, is_accepted) in [
        (KeyMode::Accept, true),
        (KeyMode::Send, true),
        (KeyMode::Require, false),
    ] {
        let (mut here, there) = duplex(1 << 16);
        here.write_all(&hello).await.unwrap();
        let mut stream = acceptor(there, &crypto(&[&key(1)], mode, "a"));
        let mut received = vec![0; hello.len()];
        let read = stream.read_exact(&mut received).await;
        if is_accepted {
            read.unwrap();
            assert_eq!(received, hello);
            stream.write_all(b"plain").await.unwrap();
            here.read_exact(&mut received[..5]).await.unwrap();
            assert_eq!(&received[..5], b"plain");
        } else {
            assert_eq!(read.unwrap_err().kind(), io::ErrorKind::PermissionDenied);
            let mut reply = vec![0; 512];
            let length = here.read(&mut reply).await.unwrap();
            let body = crate::link::handshake::decode_reply(
                &reply[crate::link::handshake::PREFIX_BYTES..length],
            )
            .unwrap();
            assert!(format!("{body:?}").contains("keys"), "{body:?}");
        }
    }
}

fn plaintext_hello() -> Vec<u8> {
    crate::link::handshake::frame(crate::link::handshake::Versions::OURS, b"a node's hello")
}

/// The second message of a recorded handshake belongs to that handshake only, so replaying the
/// first gains nothing.
#[tokio::test]
async fn a_replayed_connection_delivers_no_data() {
    let shared_crypto = crypto(&[&key(1)], KeyMode::Require, "a");
    let (here, mut wire) = duplex(1 << 16);
    let (mut wire_on, there) = duplex(1 << 16);
    let mut recorded = Vec::new();
    let talking = async {
        let (mut dialled, mut accepted) = (
            dialer(here, &shared_crypto),
            acceptor(there, &shared_crypto),
        );
        let sent = async {
            dialled.write_all(b"secret").await.unwrap();
            dialled.flush().await.unwrap();
        };
        let mut received = [0; 6];
        let receiving = accepted.read_exact(&mut received);
        tokio::join!(sent, async { receiving.await.unwrap() });
    };
    let relaying = async {
        let (mut there, mut back) = ([0; 4096], [0; 4096]);
        loop {
            tokio::select! {
                read = wire.read(&mut there) => {
                    let Ok(length @ 1..) = read else { return };
                    recorded.extend_from_slice(&there[..length]);
                    wire_on.write_all(&there[..length]).await.unwrap();
                }
                read = wire_on.read(&mut back) => {
                    let Ok(length @ 1..) = read else { return };
                    wire.write_all(&back[..length]).await.unwrap();
                }
            }
        }
    };
    tokio::select! { () = talking => {}, () = relaying => unreachable!() }
    assert!(!recorded.windows(6).any(|part| part == b"secret"));
    let (mut again, there) = duplex(1 << 16);
    again.write_all(&recorded).await.unwrap();
    let mut received = [0; 6];
    let error = acceptor(there, &shared_crypto)
        .read_exact(&mut received)
        .await
        .unwrap_err();
    assert_eq!(
        (error.kind(), received),
        (io::ErrorKind::InvalidData, [0; 6])
    );
}

#[test]
fn datagrams_decrypt_only_with_the_right_key_and_cluster_name() {
    let (old, new) = (key(1), key(2));
    let ours = crypto(&[&new, &old], KeyMode::Require, "a");
    let ciphertext = ours.encrypt(b"gossip").unwrap();
    assert_ne!(
        ciphertext,
        ours.encrypt(b"gossip").unwrap(),
        "nonces are not reused"
    );
    assert_eq!(
        crypto(&[&old, &new], KeyMode::Require, "a").decrypt(&ciphertext),
        Some(b"gossip".to_vec())
    );
    assert_eq!(
        crypto(&[&old], KeyMode::Require, "a").decrypt(&ciphertext),
        None
    );
    assert_eq!(
        crypto(&[&new], KeyMode::Require, "b").decrypt(&ciphertext),
        None
    );
    assert_eq!(ours.decrypt(b"gossip"), None);
    assert_eq!(
        crypto(&[&old], KeyMode::Send, "a").decrypt(b"gossip"),
        Some(b"gossip".to_vec())
    );
}

/// Both sides of a connection after the handshake, and the bytes that the first side has written.
fn write_encrypted(parts: &[Vec<u8>], crypto: &Crypto) -> (Vec<u8>, EncryptedStream, DuplexStream) {
    let work = async {
        let (here, mut wire) = duplex(1 << 22);
        let (mut wire_on, there) = duplex(1 << 22);
        let (mut dialled, mut accepted) = (dialer(here, crypto), acceptor(there, crypto));
        // Two handshake messages of the same length pass.
        let mut message = vec![0; crate::link::handshake::PREFIX_BYTES + 48];
        let mut relay = async || {
            wire.read_exact(&mut message).await.unwrap();
            wire_on.write_all(&message).await.unwrap();
            wire_on.read_exact(&mut message).await.unwrap();
            wire.write_all(&message).await.unwrap();
        };
        let (sent, (), flushed) = tokio::join!(dialled.flush(), relay(), accepted.flush());
        sent.and(flushed).unwrap();
        for part in parts {
            dialled.write_all(part).await.unwrap();
        }
        dialled.shutdown().await.unwrap();
        let mut frames = Vec::new();
        wire.read_to_end(&mut frames).await.unwrap();
        (frames, accepted, wire_on)
    };
    block_on(work)
}

fn read_encrypted(
    bytes: &[u8],
    mut stream: EncryptedStream,
    mut wire: DuplexStream,
) -> (Vec<u8>, bool) {
    let work = async {
        wire.write_all(bytes).await.unwrap();
        drop(wire);
        let mut received = Vec::new();
        let is_complete = stream.read_to_end(&mut received).await.is_ok();
        (received, is_complete)
    };
    block_on(work)
}

proptest! {
    #[test]
    fn data_round_trips_however_the_writes_are_split(
        parts in proptest::collection::vec(proptest::collection::vec(any::<u8>(), 0..3000), 0..8),
        large in 0_usize..300_000,
    ) {
        let shared_crypto = crypto(&[&key(1)], KeyMode::Require, "a");
        let parts: Vec<Vec<u8>> = parts.into_iter().chain([vec![7; large]]).collect();
        let (frames, stream, wire) = write_encrypted(&parts, &shared_crypto);
        prop_assert_eq!(read_encrypted(&frames, stream, wire), (parts.concat(), true));
    }

    /// If a frame is altered, truncated, replayed, dropped or reordered, the data before it is read
    /// and the connection then ends.
    #[test]
    fn tampered_frames_end_the_connection(
        count in 2_usize..6, which in any::<prop::sample::Index>(), at in any::<prop::sample::Index>(), kind in 0..5,
    ) {
        let shared_crypto = crypto(&[&key(1)], KeyMode::Require, "a");
        let parts: Vec<Vec<u8>> = (0..count as u8).map(|n| vec![n; 50]).collect();
        let (bytes, stream, wire) = write_encrypted(&parts, &shared_crypto);
        let mut frames: Vec<Vec<u8>> = bytes.chunks(2 + 50 + 16).map(<[u8]>::to_vec).collect();
        let which = which.index(count - 1);
        match kind {
            0 => {
                let at = 2 + at.index(frames[which].len() - 2);
                frames[which][at] ^= 1;
            }
            1 => {
                frames.truncate(which + 1);
                let at = 1 + at.index(frames[which].len() - 1);
                frames[which].truncate(at);
            }
            2 => frames.insert(which + 1, frames[which].clone()),
            3 => drop(frames.remove(which)),
            _ => frames.swap(which, which + 1),
        }
        let (received, is_complete) = read_encrypted(&frames.concat(), stream, wire);
        prop_assert!(!is_complete);
        prop_assert!(parts.concat().starts_with(&received));
    }

    #[test]
    fn random_bytes_are_rejected(bytes in proptest::collection::vec(any::<u8>(), 0..300)) {
        let shared_crypto = crypto(&[&key(1)], KeyMode::Require, "a");
        prop_assert_eq!(shared_crypto.decrypt(&bytes), None);
        let (mut here, there) = duplex(1 << 16);
        let work = async {
            here.write_all(&bytes).await.unwrap();
            drop(here);
            acceptor(there, &shared_crypto).read_u8().await.is_err()
        };
        prop_assert!(block_on(work));
    }
}
