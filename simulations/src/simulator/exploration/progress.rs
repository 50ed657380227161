//! The progress of a long exploration, on standard error.

use std::io::{self, Write as _};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// An exploration that takes less real time stays silent.
const INTERVAL: Duration = Duration::from_secs(10);

pub(super) struct Progress {
    started_at: Instant,
    /// The time since the start at which the next line is due.
    due_at: Mutex<Duration>,
}

impl Progress {
    #[allow(clippy::disallowed_methods)] // it decides only how many seeds run, and what is printed
    pub(super) fn start() -> Self {
        Self {
            started_at: Instant::now(),
            due_at: Mutex::new(INTERVAL),
        }
    }

    pub(super) fn elapsed(&self) -> Duration {
        self.started_at.elapsed()
    }

    /// Prints a line if one is due. The test harness would hide an `eprintln!` until the test has ended.
    pub(super) fn report(&self, text: &str) {
        if let Some(line) = self.line(self.elapsed(), text) {
            let _ = writeln!(io::stderr(), "{line}");
        }
    }

    fn line(&self, elapsed: Duration, text: &str) -> Option<String> {
        let mut due_at = self.due_at.lock();
        (elapsed >= *due_at).then(|| {
            *due_at = elapsed + INTERVAL;
            format!("after {} s: {text}", elapsed.as_secs())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_prints_a_line_at_most_every_ten_seconds() {
        let progress = Progress::start();
        let lines = [9, 11, 20, 21].map(|it| progress.line(Duration::from_secs(it), "busy"));
        let expected = [
            None,
            Some("after 11 s: busy"),
            None,
            Some("after 21 s: busy"),
        ];
        assert_eq!(lines, expected.map(|it| it.map(str::to_owned)));
    }
}
