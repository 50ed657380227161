//! The CPU time and memory of another process, as Linux reports them.

use std::process::Child;

/// The CPU time of all running threads, in microseconds.
pub(crate) fn cpu_micros(process: &Child) -> f64 {
    let threads = std::fs::read_dir(format!("/proc/{}/task", process.id()));
    let stats = threads
        .expect("this needs Linux")
        .flatten()
        .filter_map(|thread| std::fs::read_to_string(thread.path().join("schedstat")).ok());
    let nanos = stats.filter_map(|stat| stat.split(' ').next()?.parse::<f64>().ok());
    nanos.sum::<f64>() / 1e3
}

/// The resident size, in megabytes.
pub(crate) fn resident_mb(process: &Child) -> f64 {
    status_mb(process, "VmRSS:")
}

/// The largest resident size so far, in megabytes.
pub(crate) fn peak_resident_mb(process: &Child) -> f64 {
    status_mb(process, "VmHWM:")
}

fn status_mb(process: &Child, name: &str) -> f64 {
    let status = std::fs::read_to_string(format!("/proc/{}/status", process.id()));
    let status = status.expect("this needs Linux");
    let line = status.lines().find_map(|line| line.strip_prefix(name));
    let kilobytes = line.and_then(|line| line.trim_end_matches("kB").trim().parse::<f64>().ok());
    kilobytes.expect("a running process") * 1024.0 / 1e6
}
