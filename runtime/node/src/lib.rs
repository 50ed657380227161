//! headcount inside a Node process: what the npm package `headcount` calls.
//!
//! The package's own code is in `lib/`. Here are only functions, which take numbers for nodes and handles: a method of
//! a class costs Node four times as much as a function. What is known at once is returned. Everything else (answers
//! that have to be waited for, messages, changes of members) goes into one queue, and JavaScript is woken once for all
//! that is in it.
//!
//! - `data`: what JavaScript passes and gets; `table`: what each of its threads has
//! - `mail`: the queue
//! - `nodes`: starting, asking and ending nodes
//! - `handles`: presences, by number; `commands`: what they are asked; `plain`: the short way there
//! - `streams`: subscriptions, watches and tracked sessions; `rooms`: the sockets of this process; `emitters`: reaching
//!   sockets from outside
//! - `requests`: questions from node to node; `actors`: calls to hosted actors

mod actors;
mod commands;
mod data;
mod emitters;
mod handles;
mod mail;
mod nodes;
mod plain;
mod requests;
mod rooms;
mod streams;
mod table;

use std::cell::Cell;
use std::sync::LazyLock;

use napi::Env;
use napi_derive::napi;
use tokio::runtime::Runtime;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{EnvFilter, Layer as _};

/// Waits for nodes to start and to end, and for emitters. What concerns a running node waits on that node's own thread.
static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .thread_name("headcount-waiting")
        .enable_all()
        .build();
    runtime.expect("a process that can start threads")
});

thread_local! {
    static COPIES: Cell<u32> = const { Cell::new(0) };
}

/// Is called once by each copy of the package's code, before anything else. Returns how many there were before in
/// this thread of JavaScript: test runners load the code again for each test.
#[napi]
pub fn begin(env: Env) -> napi::Result<u32> {
    let copies = COPIES.replace(COPIES.get() + 1);
    if copies == 0 {
        env.add_env_cleanup_hook((), |()| {
            actors::end_all();
            streams::end_all();
            rooms::end_all();
            emitters::end_all();
            handles::end_all();
            nodes::end_all();
        })?;
        log();
    }
    Ok(copies)
}

/// Prints warnings, or what `HEADCOUNT_LOG` says, on stderr. A reader that stands still does not hold a node up: then
/// lines are left out.
fn log() {
    let level = std::env::var("HEADCOUNT_LOG").unwrap_or_else(|_| "warn".to_owned()).to_lowercase();
    let directives = if level == "off" || level.contains('=') { level } else { format!("warn,headcount={level}") };
    let filter = EnvFilter::builder().parse(directives).unwrap_or_else(|_| EnvFilter::new("warn"));
    let (writer, guard) = tracing_appender::non_blocking(std::io::stderr());
    let lines = tracing_subscriber::fmt::layer().with_writer(writer).with_ansi(false).with_filter(filter);
    // Another thread of JavaScript has done it otherwise.
    if tracing_subscriber::registry().with(lines).with(headcount::LastWarnings).try_init().is_ok() {
        // It writes until the process ends.
        std::mem::forget(guard);
    }
}
