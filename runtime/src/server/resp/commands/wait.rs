//! `WAIT` and `WAITAOF`: the other nodes are the replicas, and the file in `data_dir` is the append-only file.
//!
//! Both cover all earlier writes through this node, so also those of the connection. A timeout is no error: the reply
//! says how many nodes have acknowledged, and never counts one that has not.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use headcount_presence::integer::integer;
use tokio::time::{sleep, timeout};

use super::arguments::at_least;
use crate::game::lease::RETRY_BACKOFF;
use crate::server::resp::Door;
use crate::server::resp::clients::Client;
use crate::server::resp::context::{Args, Write};
use crate::server::resp::error::Outcome;
use crate::server::resp::session::Session;

pub(super) fn wait(session: &mut Session, args: Args<'_>) -> Outcome {
    let (wanted, within) = wait_arguments(args)?;
    let mark = session.door.node.shared.write(|state, _| state.mark_writes());
    let client = Arc::clone(&session.client);
    session.wait_for(async move |door, out| {
        let shared = &door.node.shared;
        blocked(&client, shared.wait_until(within, |state| state.replicas_of(&mark) >= wanted)).await;
        out.put(shared.read(|state, _| state.replicas_of(&mark)))
    });
    Ok(())
}

/// As in Redis, it does not block inside `MULTI`.
pub(super) fn wait_in_transaction(call: Write<'_>, args: Args<'_>) -> Outcome {
    wait_arguments(args)?;
    let mark = call.state.mark_writes();
    call.out.put(call.state.replicas_of(&mark))
}

pub(super) fn waitaof(session: &mut Session, args: Args<'_>) -> Outcome {
    let (wants_local, wanted, within) = waitaof_arguments(&session.door, args)?;
    let client = Arc::clone(&session.client);
    session.wait_for(async move |door, out| {
        let mut is_local_saved = false;
        let mut peers_saved = 0;
        let local = async {
            let Some(saver) = door.node.saver.as_ref().filter(|_| wants_local) else { return };
            let mut backoff = RETRY_BACKOFF;
            while saver.save().await.is_err() {
                sleep(backoff.next_span()).await;
            }
            is_local_saved = true;
        };
        let both = futures::future::join(local, door.node.save_on_peers(wanted, &mut peers_saved));
        let _ = blocked(&client, timeout(within, both)).await;
        out.put((is_local_saved, peers_saved))
    });
    Ok(())
}

/// It does not block inside `MULTI`, and a disk acknowledges only to a caller that waits.
pub(super) fn waitaof_in_transaction(call: Write<'_>, args: Args<'_>) -> Outcome {
    waitaof_arguments(call.door, args)?;
    call.out.put((0_usize, 0_usize))
}

/// Counts the client as blocked while it waits, so that the wait ends with its connection.
async fn blocked<T>(client: &Client, wait: impl Future<Output = T>) -> T {
    client.is_blocked.store(true, Ordering::Relaxed);
    let ended = wait.await;
    client.is_blocked.store(false, Ordering::Relaxed);
    ended
}

/// `numreplicas timeout`
fn wait_arguments(args: Args<'_>) -> Outcome<(usize, Duration)> {
    Ok((usize::try_from(integer(args[0])?).unwrap_or(0), timeout_of(args[1])?))
}

/// `numlocal numreplicas timeout`
fn waitaof_arguments(door: &Door, args: Args<'_>) -> Outcome<(bool, usize, Duration)> {
    let wants_local = match integer(args[0])? {
        0 => false,
        1 => true,
        _ => return Err("ERR value is out of range, value must between 0 and 1".into()),
    };
    let wanted = at_least(0, args[1], "ERR value is out of range, must be positive")?;
    let within = timeout_of(args[2])?;
    if wants_local && door.node.saver.is_none() {
        return Err(
            "ERR WAITAOF cannot be used when numlocal is set but appendonly is disabled. Give this node a `data_dir`"
                .into(),
        );
    }
    Ok((wants_local, wanted, within))
}

/// Parses a timeout in milliseconds. Zero means no timeout.
fn timeout_of(word: &[u8]) -> Outcome<Duration> {
    let ms = integer(word).map_err(|_| "ERR timeout is not an integer or out of range")?;
    let ms = u64::try_from(ms).map_err(|_| "ERR timeout is negative")?;
    Ok(if ms == 0 { Duration::MAX } else { Duration::from_millis(ms) })
}
