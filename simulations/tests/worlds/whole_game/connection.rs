//! A player's calls, and the two properties that all features share: graceful operations fail no
//! call, and once the faults end, everything works again without an operator.

use std::fmt;
use std::ops::Range;
use std::time::Duration;

use headcount::Node;
use headcount::actors::ActorError;
use headcount_simulations::net::TcpStream;
use headcount_simulations::{Client, World};
use tokio::io::AsyncReadExt as _;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use super::ledger::{count, ledger, promises};
use super::server::{PORT, Request};
use crate::inspect::secs;

/// Longer than headcount's own timeouts.
const CALL_TIMEOUT: Duration = Duration::from_secs(20);

/// Longer than the longest wait in the manual, which is a minute for missing data files.
pub(super) const RECOVERY_TIMEOUT: Duration = Duration::from_secs(90);

pub(super) enum CallError {
    /// The player's own server has stopped.
    Disconnected,
    Failed(String),
}

/// Plays rounds with random pauses, until one that began after the faults has succeeded.
pub(super) async fn repeat(
    client: &Client,
    activity: &'static str,
    pause_ms: Range<u64>,
    mut round: impl AsyncFnMut() -> Result<(), CallError>,
) {
    let mut last_error = String::from("none");
    let rounds = async {
        loop {
            let is_last = !client.is_running();
            match round().await {
                Ok(()) if is_last => return count(activity),
                Ok(()) => count(activity),
                Err(error) => {
                    error.check(activity);
                    last_error = error.to_string();
                }
            }
            pause(if client.is_running() {
                pause_ms.clone()
            } else {
                200..500
            })
            .await;
        }
    };
    let deadline = async {
        while client.is_running() {
            sleep(secs(5)).await;
        }
        sleep(RECOVERY_TIMEOUT).await;
    };
    tokio::select! {
        () = rounds => {}
        () = deadline => panic!("{activity} do not work after the faults; the last error: {last_error}"),
    }
}

pub(super) async fn pause(ms: Range<u64>) {
    sleep(Duration::from_millis(rand::random_range(ms))).await;
}

/// Runs a handler on a random server. Dropping the future cancels it.
pub(super) async fn call<T: 'static>(
    client: &Client,
    handler: impl AsyncFnOnce(Node) -> Result<T, ActorError> + 'static,
) -> Result<T, CallError> {
    call_within(client, CALL_TIMEOUT, handler).await
}

pub(super) async fn call_within<T: 'static>(
    client: &Client,
    limit: Duration,
    handler: impl AsyncFnOnce(Node) -> Result<T, ActorError> + 'static,
) -> Result<T, CallError> {
    let process = connect(client).await;
    let (server, requests) = ledger(|it| it.processes[process].clone());
    let (mut sender, reply) = oneshot::channel();
    let request: Request = Box::new(|node| {
        Box::pin(async move {
            tokio::select! {
                biased;
                () = sender.closed() => {}
                outcome = handler(node) => drop(sender.send(outcome)),
            }
        })
    });
    requests.send(request).or(Err(CallError::Disconnected))?;
    match timeout(limit, reply).await {
        Ok(Ok(outcome)) => outcome.map_err(|it| CallError::Failed(format!("on {server}, {it}"))),
        Ok(Err(_)) => Err(CallError::Disconnected),
        Err(_) => Err(CallError::Failed(format!("{server} has not replied"))),
    }
}

/// Finds a server that responds, and returns the number of its process.
async fn connect(client: &Client) -> usize {
    loop {
        let greeting = async {
            TcpStream::connect(client.any_server(PORT))
                .await?
                .read_u64()
                .await
        };
        match timeout(secs(1) / 2, greeting).await {
            Ok(Ok(process)) => return process as usize,
            _ => pause(100..300).await,
        }
    }
}

/// Runs a handler of a final check, which must succeed.
#[track_caller]
pub(super) fn call_on<T: 'static>(
    world: &mut World,
    server: &str,
    handler: impl AsyncFnOnce(Node) -> Result<T, ActorError> + 'static,
) -> T {
    let node = world.node(server);
    match world.on(server, async move |_| handler(node).await) {
        Ok(reply) => reply,
        Err(error) => panic!("on {server}, {error}"),
    }
}

pub(super) fn servers(world: &World) -> Vec<String> {
    world.running().into_iter().map(String::from).collect()
}

/// Waits until a final check has nothing left to list.
#[track_caller]
pub(super) fn wait_until_empty<T: fmt::Debug>(world: &mut World, list: impl Fn(&World) -> Vec<T>) {
    let deadline = world.now() + RECOVERY_TIMEOUT;
    while !list(world).is_empty() {
        assert!(world.now() < deadline, "these remain: {:?}", list(world));
        world.run_for(secs(1));
    }
}

impl CallError {
    /// Fails the run if there were only graceful operations, and the player's server still runs.
    pub(super) fn check(&self, activity: &str) {
        tracing::info!("{activity}: {self}");
        let is_allowed = !promises().calls_succeed || matches!(self, Self::Disconnected);
        assert!(
            is_allowed,
            "a graceful operation has failed {activity}: {self}"
        );
    }
}

impl fmt::Display for CallError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Disconnected => "the server has stopped",
            Self::Failed(reason) => reason,
        })
    }
}
