//! The Rust code of the README, the manual and the rustdoc, word for word but for the test that runs each program.
//!
//! Those that wait for a signal, read the environment or have fixed ports are only compiled.

mod imports;
mod matches;
mod operate;
mod players;
mod rustdoc;
mod setup;
mod simulation;
mod start;

use std::env;
use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};

/// The program reads the environment, so the test runs itself in a process of its own.
#[test]
fn the_program_of_the_readme_takes_its_settings_from_the_environment() {
    if env::var_os("RUN_README").is_some() {
        return start::readme::main().unwrap();
    }
    let name = "manual::the_program_of_the_readme_takes_its_settings_from_the_environment";
    let others =
        env::vars_os().filter(|(name, _)| !name.to_string_lossy().starts_with("HEADCOUNT_"));
    let mut program = Command::new(env::current_exe().unwrap())
        .args([name, "--exact", "--nocapture"])
        .env_clear()
        .envs(others)
        .env("RUN_README", "1")
        .env("HEADCOUNT_NAME", "game-1")
        .env("HEADCOUNT_LISTEN", "127.0.0.1:0")
        .env("HEADCOUNT_DETECTION_TIME", "20s")
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(program.stdout.take().unwrap())
        .lines()
        .map_while(Result::ok);
    let greeting = lines.find(|line| line.contains("hello from game-1"));
    // It would wait ten seconds for another message.
    program.kill().unwrap();
    program.wait().unwrap();
    let greeting = greeting.expect("the program prints its greeting");
    assert!(greeting.contains("Player { level: 7 }"), "{greeting}");
}
