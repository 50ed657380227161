//! The native Node.js module behind the npm package `headcount`.
//!
//! The package's TypeScript code is in `lib/`. This crate exports only functions, which identify
//! nodes and handles by number, because a method call costs Node four times as much as a function
//! call. Immediate results are returned directly. Everything else (deferred results, messages,
//! membership changes) goes into a queue, and JavaScript is woken once for each batch.

// A test binary of this crate could not be linked, and `cargo test --workspace --lib` builds one.
#![cfg(not(test))]

mod bridge;
mod commands;
mod emitters;
mod follower_groups;
mod game;
mod history;
mod listings;
mod members;
mod nodes;
mod offline_events;
mod presence_handles;
mod presence_json;
mod requests;
mod rooms;
mod rosters;
mod shared_watches;
mod steered_stream;
mod streams;
mod subscriptions;
mod testing;
mod tracking;

use std::cell::Cell;
use std::sync::LazyLock;

use napi::Env;
use napi_derive::napi;
use tokio::runtime::{Handle, Runtime};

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

/// Runs all nodes on Redis. The scheduler of a single thread costs less for each wake-up.
static REDIS_RUNTIME: LazyLock<Handle> = LazyLock::new(|| {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let runtime = runtime.expect("failed to create the tokio runtime");
    let handle = runtime.handle().clone();
    let thread = std::thread::Builder::new().name("headcount-redis".to_owned());
    let run = move || runtime.block_on(std::future::pending::<()>());
    thread
        .spawn(run)
        .expect("failed to start the tokio runtime's thread");
    handle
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
            game::actors::drop_all();
            streams::abort_all();
            game::durable_rooms::drop_all();
            game::locks::drop_all();
            game::matchmaking::drop_all();
            rooms::drop_all();
            emitters::drop_all();
            game::leaderboards::drop_all();
            presence_handles::drop_all();
            nodes::kill_all();
            testing::drop_all();
        })?;
        bridge::logging::init();
    }
    Ok(copies)
}
