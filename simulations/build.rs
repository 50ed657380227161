//! Records the commit in an optimised build, so that the report of a failed seed says what to check
//! out, wherever the binary was copied to. `HEADCOUNT_COMMIT` in the environment overrides git, for
//! a tree without its history.
//!
//! A debug build records only the version. To keep the commit current, cargo would have to rebuild
//! this crate, and every test that depends on it, after each `git add` and each edit of a test.

use std::path::Path;
use std::process::Command;

/// The sources of the binary, relative to this directory.
const SOURCES: [&str; 6] = [
    "../Cargo.lock",
    "../Cargo.toml",
    "../cluster",
    "../presence-actor",
    "../runtime",
    ".",
];

fn main() {
    println!("cargo:rerun-if-env-changed=HEADCOUNT_COMMIT");
    let from_env = std::env::var("HEADCOUNT_COMMIT")
        .ok()
        .filter(|commit| !commit.is_empty());
    if let Some(from_env) = from_env {
        return println!("cargo:rustc-env=HEADCOUNT_COMMIT={from_env}");
    }
    if std::env::var("PROFILE").is_ok_and(|profile| profile == "debug") {
        return println!(
            "cargo:rustc-env=HEADCOUNT_COMMIT=unknown, a debug build of {}",
            env!("CARGO_PKG_VERSION")
        );
    }
    println!(
        "cargo:rustc-env=HEADCOUNT_COMMIT={}",
        commit().as_deref().unwrap_or("unknown")
    );
    // Rerun when git's record of the checkout changes, or any of the sources.
    let git_files = ["HEAD", "logs/HEAD", "index"]
        .into_iter()
        .filter_map(|file| git(&["rev-parse", "--git-path", file]));
    for path in git_files
        .chain(SOURCES.map(str::to_owned))
        .filter(|path| Path::new(path).exists())
    {
        println!("cargo:rerun-if-changed={path}");
    }
}

/// The commit, with a note if the sources have uncommitted changes.
fn commit() -> Option<String> {
    let commit = git(&["rev-parse", "--short=12", "HEAD"])?;
    // Without the flag, git rewrites its index, which makes cargo rebuild this crate and its
    // dependents.
    let mut status = vec!["--no-optional-locks", "status", "--porcelain", "--"];
    status.extend(SOURCES);
    let is_changed = !git(&status)?.is_empty();
    Some(if is_changed {
        format!("{commit}, with changes that are not committed")
    } else {
        commit
    })
}

/// Runs git and returns its output, or `None` if git is missing or this is not a repository.
fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git")
        .args(arguments)
        .output()
        .ok()
        .filter(|output| output.status.success())?;
    Some(String::from_utf8(output.stdout).ok()?.trim().to_owned())
}
