//! The native Node.js module behind the npm package `headcount`.
//!
//! The package's TypeScript code is in `lib/`. This crate exports only functions, which identify
//! nodes and handles by number, because a method call costs Node four times as much as a function
//! call. Immediate results are returned directly. Everything else (deferred results, messages,
//! membership changes) goes into a queue, and JavaScript is woken once for each batch.
//!
//! - `js_values`: value conversion; `thread_tables`: per-thread tables; `logging`: the log on stderr
//! - `event_queue`: results and events on their way to JavaScript
//! - `nodes`: starting, querying and stopping nodes
//! - `presence_handles`: presence handles; `commands`: their commands; `fast_path`: the fast path
//!   for calling them
//! - `leaderboards`: scores and ranks
//! - `streams`: subscriptions and watches; `tracking`: presence tracking
//! - `rooms`: this process's sockets; `emitters`: sending to sockets from outside the cluster
//! - `requests`: requests between nodes; `actors`: calls to hosted actors; `matchmaking`: queues
//! - `durable_rooms`: the hosts of durable Colyseus rooms
//! - `history`: topic history; `guards`: locks and player sessions; `friends`: online status

// A test binary of this crate could not be linked, and `cargo test --workspace --lib` builds one.
#![cfg(not(test))]

mod actors;
mod commands;
mod durable_rooms;
mod emitters;
mod event_queue;
mod fast_path;
mod friends;
mod guards;
mod history;
mod js_values;
mod leaderboards;
mod logging;
mod matchmaking;
mod nodes;
mod presence_handles;
mod requests;
mod rooms;
mod streams;
mod thread_tables;
mod tracking;

use std::cell::Cell;
use std::sync::LazyLock;

use napi::Env;
use napi_derive::napi;
use tokio::runtime::Runtime;

/// Runs node startup and shutdown, and emitters. Work for a running node runs on that node's own
/// thread.
static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .thread_name("headcount-waiting")
        .enable_all()
        .build();
    runtime.expect("failed to start the tokio runtime's threads")
});

thread_local! {
    static COPIES: Cell<u32> = const { Cell::new(0) };
}

/// Initializes the module. Each copy of the package's code calls it once, first. Returns the number
/// of earlier copies in this JavaScript thread, because test runners reload the code for each test.
#[napi]
pub fn begin(env: Env) -> napi::Result<u32> {
    let copies = COPIES.replace(COPIES.get() + 1);
    if copies == 0 {
        env.add_env_cleanup_hook((), |()| {
            actors::drop_all();
            streams::abort_all();
            durable_rooms::drop_all();
            guards::drop_all();
            matchmaking::drop_all();
            rooms::drop_all();
            emitters::drop_all();
            leaderboards::drop_all();
            presence_handles::drop_all();
            nodes::kill_all();
        })?;
        logging::init();
    }
    Ok(copies)
}
