//! Looks for `redis-server`. Cargo compiles the tests again when it is installed or removed.

use std::env;
use std::path::PathBuf;

fn main() {
    println!("cargo::rustc-check-cfg=cfg(has_redis)");
    let path = env::var_os("PATH").unwrap_or_default();
    // Cargo would run this script in every build if it had to watch a missing directory.
    let directories: Vec<PathBuf> = env::split_paths(&path).filter(|it| it.is_dir()).collect();
    let programs = directories.iter().map(|it| it.join("redis-server"));
    let chosen = env::var_os("HEADCOUNT_REDIS_SERVER").map(PathBuf::from);
    if let Some(program) = programs.chain(chosen).find(|it| it.is_file()) {
        println!("cargo::rustc-cfg=has_redis");
        println!("cargo::rerun-if-changed={}", program.display());
        return;
    }
    println!("cargo::rerun-if-env-changed=PATH");
    println!("cargo::rerun-if-env-changed=HEADCOUNT_REDIS_SERVER");
    // Cargo scans a directory recursively, and others on the PATH can be large.
    for directory in directories.iter().filter(|it| it.ends_with("bin")) {
        println!("cargo::rerun-if-changed={}", directory.display());
    }
}
