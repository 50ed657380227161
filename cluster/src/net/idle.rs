//! The task that holds an [idle connection](crate::link::idle).
//!
//! Only the end of the node aborts it. In every other case it announces the close.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::Stream;
use super::dialer::exchange;
use super::hub::Hub;
use crate::link::handshake::encode;
use crate::link::idle::{Direction, IdleEnd, STILL_RUNNING};
use crate::primitives::codec;
use crate::primitives::member::Member;

/// The open idle connections, by number. Dropping a connection's sender closes it.
#[derive(Debug, Default)]
pub(crate) struct IdleConnections(RefCell<BTreeMap<u64, oneshot::Sender<()>>>);

impl IdleConnections {
    pub(crate) fn close(&self, number: u64) {
        self.0.borrow_mut().remove(&number);
    }
}

/// Holds a connection whose handshake has finished, until the peer or the core ends it.
pub(crate) async fn run(
    hub: &Rc<Hub>,
    mut stream: Box<dyn Stream>,
    peer: &Member,
    direction: Direction,
    addrs: (Option<SocketAddr>, SocketAddr),
) {
    watch(hub, &mut stream, peer, direction, addrs).await;
    // This fails only if the connection has ended, and then no FIN follows either.
    if stream.write_all(&[STILL_RUNNING]).await.is_ok() {
        drop(stream.shutdown().await);
    }
}

async fn watch(
    hub: &Rc<Hub>,
    stream: &mut Box<dyn Stream>,
    peer: &Member,
    direction: Direction,
    (local, remote): (Option<SocketAddr>, SocketAddr),
) -> Option<()> {
    let ours = hub.drive(|core, _| core.greeting(local, remote));
    let exchanged = timeout(hub.config.connect_timeout, exchange(stream, &encode(&ours))).await;
    let (_, body) = exchanged.ok()?.ok()?;
    let theirs = codec::decode(&body).ok()?;
    let number =
        hub.drive(|core, now| core.handle_greeting(now, peer, direction, &ours, &theirs))?;
    let (keep, closed) = oneshot::channel();
    hub.idle.0.borrow_mut().insert(number, keep);
    let mut byte = [0];
    let end = tokio::select! {
        biased;
        _ = closed => return None,
        read = stream.read(&mut byte) => match read {
            Ok(0) => IdleEnd::Fin,
            Ok(_) => IdleEnd::Announced,
            Err(_) => IdleEnd::Failed,
        },
    };
    hub.idle.close(number);
    hub.drive(|core, now| core.handle_idle_end(now, peer.origin(), number, end));
    Some(())
}
