//! The log, which a separate thread writes to stderr. If the reader stalls, lines are dropped rather
//! than blocking a node.
//!
//! JavaScript writes the warnings of a leave instead. The process usually exits before that thread
//! would, and pm2's cluster mode shows an application only what it writes to `process.stderr`.

use std::io::{self, Write};
use std::sync::{Mutex, PoisonError};

use napi_derive::napi;
use tracing_subscriber::fmt::writer::MakeWriterExt as _;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{EnvFilter, Layer as _};

const LEAVE_TARGET: &str = "headcount::leave";

static LEAVE_LINES: Mutex<String> = Mutex::new(String::new());

/// Logs at the level in `HEADCOUNT_LOG` (warnings by default).
pub(crate) fn init() {
    let level = std::env::var("HEADCOUNT_LOG")
        .unwrap_or_else(|_| "warn".to_owned())
        .to_lowercase();
    let directives = if level == "off" || level.contains('=') {
        level
    } else {
        format!("warn,headcount={level}")
    };
    let filter = EnvFilter::builder()
        .parse(directives)
        .unwrap_or_else(|_| EnvFilter::new("warn"));
    let (writer, guard) = tracing_appender::non_blocking(io::stderr());
    let lines = tracing_subscriber::fmt::layer()
        .with_writer(
            writer
                .with_filter(|event| event.target() != LEAVE_TARGET)
                .or_else(|| LeaveWriter),
        )
        .with_ansi(false)
        .with_filter(filter);
    // This fails if another JavaScript thread has already installed the logger.
    if tracing_subscriber::registry()
        .with(lines)
        .with(headcount::LastWarnings)
        .try_init()
        .is_ok()
    {
        // Keep the writer running until the process exits.
        std::mem::forget(guard);
    }
}

/// Removes and returns the lines that leaving nodes have logged.
#[napi]
pub fn take_leave_log() -> String {
    std::mem::take(&mut LEAVE_LINES.lock().unwrap_or_else(PoisonError::into_inner))
}

struct LeaveWriter;

impl Write for LeaveWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let mut lines = LEAVE_LINES.lock().unwrap_or_else(PoisonError::into_inner);
        lines.push_str(&String::from_utf8_lossy(line));
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
