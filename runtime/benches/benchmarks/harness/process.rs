//! The CPU time, wake-ups and memory of another process, as Linux reports them.

use std::process::Child;

/// The CPU time of all running threads, in microseconds.
pub(crate) fn cpu_micros(process: &Child) -> f64 {
    sum_over_threads(process, "schedstat", |stat| stat.split(' ').next()) / 1e3
}

/// The CPU time of the thread that has started the process, in microseconds.
pub(crate) fn main_thread_micros(process: &Child) -> f64 {
    let stat = std::fs::read_to_string(format!("/proc/{}/schedstat", process.id()));
    let stat = stat.expect("this needs Linux");
    let nanos = stat.split(' ').next().and_then(|it| it.parse::<f64>().ok());
    nanos.expect("a running process") / 1e3
}

/// The packets that all processes have sent over loopback.
pub(crate) fn loopback_packets() -> f64 {
    let devices = std::fs::read_to_string("/proc/net/dev").expect("this needs Linux");
    let counters = devices.split_once(" lo:").map(|it| it.1.split_whitespace());
    let packets = counters.and_then(|mut it| it.nth(1)?.parse().ok());
    packets.expect("a loopback device")
}

/// How often the running threads have gone to sleep, and so have been woken.
pub(crate) fn wake_ups(process: &Child) -> f64 {
    sum_over_threads(process, "status", |status| {
        let mut lines = status.lines();
        lines.find_map(|line| line.strip_prefix("voluntary_ctxt_switches:"))
    })
}

fn sum_over_threads(process: &Child, file: &str, find: fn(&str) -> Option<&str>) -> f64 {
    let threads = std::fs::read_dir(format!("/proc/{}/task", process.id()));
    let texts = threads
        .expect("this needs Linux")
        .flatten()
        .filter_map(|thread| std::fs::read_to_string(thread.path().join(file)).ok());
    texts
        .filter_map(|text| find(&text)?.trim().parse::<f64>().ok())
        .sum()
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
