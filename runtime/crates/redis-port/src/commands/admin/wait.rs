//! `WAIT` and `WAITAOF`: the other nodes are the replicas, and the file in `data_dir` is the
//! append-only file.
//!
//! Both cover all earlier writes through this node, including those of the connection. A timeout is
//! not an error: the reply reports how many nodes have acknowledged, and never counts one that has
//! not.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use crate::ServerState;
use crate::commands::arguments::parse_at_least;
use crate::commands::prelude::*;
use crate::connection::clients::Client;
use crate::connection::session::Session;
use crate::store::parse_integer;
use headcount_cluster::primitives::backoff::RETRY_BACKOFF;

#[rustfmt::skip]
pub(in crate::commands) const COMMANDS: &[CommandSpec] = &[
    standalone("wait", 3, Keys::NONE, &[CONNECTION], wait)
        .with(&[ANY_DATABASE, READ_ONLY])
        .in_transaction(Handler::Write(wait_in_transaction)),
    standalone("waitaof", 4, Keys::NONE, &[CONNECTION], waitaof)
        .with(&[ANY_DATABASE, READ_ONLY])
        .in_transaction(Handler::Write(waitaof_in_transaction)),
];

fn wait(session: &mut Session, args: Args<'_>) -> RespResult {
    let (wanted, time_limit) = parse_wait_args(args)?;
    #[allow(clippy::redundant_closure_for_method_calls)] // the method is not generic enough
    let mark = session.server.store.write(|store| store.mark_writes());
    let client = Arc::clone(&session.client);
    session.defer(async move |server, out| {
        let shared = &server.store;
        while_blocked(
            &client,
            shared.wait_until(time_limit, |store| store.count_replicas(&mark) >= wanted),
        )
        .await;
        out.put(shared.read(|store| store.count_replicas(&mark)))
    });
    Ok(())
}

/// As in Redis, it does not block inside `MULTI`.
fn wait_in_transaction(mut call: WriteContext<'_>, args: Args<'_>) -> RespResult {
    parse_wait_args(args)?;
    let mark = call.store.mark_writes();
    call.out.put(call.store.count_replicas(&mark))
}

fn waitaof(session: &mut Session, args: Args<'_>) -> RespResult {
    let (wants_local, wanted, time_limit) = parse_waitaof_args(&session.server, args)?;
    let client = Arc::clone(&session.client);
    session.defer(async move |server, out| {
        let mut is_local_saved = false;
        let mut peers_saved = 0;
        let local = async {
            if !wants_local {
                return;
            }
            let mut backoff = RETRY_BACKOFF;
            while server.node.save(Duration::MAX).await.is_err() {
                sleep(backoff.next_span()).await;
            }
            is_local_saved = true;
        };
        let both =
            futures::future::join(local, server.node.save_on_peers(wanted, &mut peers_saved));
        let _ = while_blocked(&client, timeout(time_limit, both)).await;
        out.put((is_local_saved, peers_saved))
    });
    Ok(())
}

/// It does not block inside `MULTI`, and a disk acknowledges only to a caller that waits.
fn waitaof_in_transaction(call: WriteContext<'_>, args: Args<'_>) -> RespResult {
    parse_waitaof_args(call.server, args)?;
    call.out.put((0_usize, 0_usize))
}

/// Counts the client as blocked while it waits, so that the wait ends with its connection.
pub(in crate::commands) async fn while_blocked<T>(
    client: &Client,
    wait: impl Future<Output = T>,
) -> T {
    client.is_blocked.store(true, Ordering::Relaxed);
    let output = wait.await;
    client.is_blocked.store(false, Ordering::Relaxed);
    output
}

/// `numreplicas timeout`
fn parse_wait_args(args: Args<'_>) -> RespResult<(usize, Duration)> {
    Ok((
        usize::try_from(parse_integer(args[0])?).unwrap_or(0),
        parse_timeout(args[1])?,
    ))
}

/// `numlocal numreplicas timeout`
fn parse_waitaof_args(server: &ServerState, args: Args<'_>) -> RespResult<(bool, usize, Duration)> {
    let wants_local = match parse_integer(args[0])? {
        0 => false,
        1 => true,
        _ => return Err("ERR value is out of range, value must between 0 and 1".into()),
    };
    let wanted = parse_at_least(0, args[1], "ERR value is out of range, must be positive")?;
    let time_limit = parse_timeout(args[2])?;
    if wants_local && server.node.disk().is_none() {
        return Err(
            "ERR WAITAOF cannot be used when numlocal is set but appendonly is disabled. Give \
             this node a `data_dir`"
                .into(),
        );
    }
    Ok((wants_local, wanted, time_limit))
}

/// Parses a timeout in milliseconds. Zero means no timeout.
fn parse_timeout(arg: &[u8]) -> RespResult<Duration> {
    let ms = parse_integer(arg).map_err(|_| "ERR timeout is not an integer or out of range")?;
    let ms = u64::try_from(ms).map_err(|_| "ERR timeout is negative")?;
    Ok(if ms == 0 {
        Duration::MAX
    } else {
        Duration::from_millis(ms)
    })
}
