//! Users of the release `913a2d2`, frozen: what worked then works in every later release.
//!
//! A later release adds files and lines for what it adds, and changes none that are here. Frozen are values, error codes,
//! settings, flags, exit codes, and the columns of `MEMBERS` and `STATS`. Explanatory texts may change, and new columns come behind
//! the old ones.
//!
//! - `examples/`, `readme`: the programs that the release showed, word for word but for the `pub` before each `main`
//! - `console/*.txt`: lines for the program's console and the replies of the release; `console`: how they are compared
//! - `settings.toml`, `settings.env`: every setting; `settings`: what they mean, and that the program takes them
//! - `program`: flags and exit codes
//! - `library`: every exported name, and a `Presence` of a program's own
//! - `second`: users of the release `8e51a8f`
//! - `third`: users of the release `813fd2a`, and a data file that it wrote
//! - `fourth`: users of the release `28a0c01b`, and data files that it wrote
//! - `fifth`: users of the release `c76576fe`, and data directories and a backup that it wrote
//! - `sixth`: users of the release `d810fc1e`, and data directories and plans that it wrote
//! - `seventh`: users of the release `fbc877f1`, and data directories, entries and plans that it wrote
//! - `eighth`: users of the release `66d5626e`, and entries and a data file that it wrote
//! - `ninth`: users of the release `acbdcd80`, and a data file, Redis keys and plans that it wrote
//! - `api/`: the released Rust API, which `../api/check.py` compares with the current one

#![cfg(unix)]
// What is frozen changes neither for a new lint nor because a later release deprecates what it uses.
#![allow(warnings)]

// The examples call the crate with their helper by this name.
extern crate self as headcount_examples;

mod console;
mod eighth;
mod fifth;
mod fourth;
mod library;
mod ninth;
mod program;
#[rustfmt::skip]
mod readme;
mod second;
mod settings;
mod seventh;
mod sixth;
mod third;

use cluster_harness::ports;
use runtime_harness::process;
#[cfg(feature = "redis")]
use runtime_harness::redis_server as server;

mod examples {
    #[rustfmt::skip]
    pub mod hello;
    #[rustfmt::skip]
    pub mod lobby;
    #[rustfmt::skip]
    pub mod seats;
    #[rustfmt::skip]
    pub mod who_is_here;
}

/// The examples' helper: asks again and again until the answer is yes, and returns how long that took.
async fn until(
    what: &str,
    yes: impl AsyncFn() -> Result<bool, headcount::Error>,
) -> Result<std::time::Duration, headcount::Error> {
    let asked = std::time::Instant::now();
    while !yes().await? {
        assert!(asked.elapsed() < process::PATIENCE, "still not: {what}");
        tokio::time::sleep(std::time::Duration::from_millis(1)).await;
    }
    Ok(asked.elapsed())
}

#[test]
fn the_examples_still_show_what_they_tell() {
    examples::hello::main().unwrap();
    examples::lobby::main().unwrap();
    examples::who_is_here::main().unwrap();
}

/// It stands alone because it takes longest.
#[test]
#[ignore = "slow"]
fn the_example_of_a_simulated_server_still_holds() {
    examples::seats::main();
}

#[test]
fn the_readme_s_programs_still_run() {
    readme::first_ten_lines::main().unwrap();
    readme::at_a_home::main().unwrap();
    readme::test_your_own_server::main();
}
