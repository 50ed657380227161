//! Line output that handles a closed pipe.
//!
//! If the reader exits early, as `head` does, the CLI exits silently. It uses the exit code that shells show for
//! SIGPIPE, because the lower codes report test results. Restoring the signal's default action would need `unsafe`.

use std::fmt;
use std::io::{self, ErrorKind, Write};
use std::process;

/// 128 plus the number of SIGPIPE.
const NOBODY_READS: i32 = 141;

/// The exit code for any other write error.
const CANNOT_SAY: i32 = 2;

/// Prints a line. Unlike `println!`, it does not panic if the pipe is closed.
macro_rules! say {
    ($($words:tt)*) => { $crate::program::stdout::say_line(format_args!($($words)*)) };
}
pub(super) use say;

pub(super) fn say_line(words: fmt::Arguments) {
    let Err(error) = writeln!(io::stdout().lock(), "{words}") else { return };
    if error.kind() == ErrorKind::BrokenPipe {
        process::exit(NOBODY_READS);
    }
    complain(&format!("standard output cannot be written: {error}"));
    process::exit(CANNOT_SAY);
}

/// Prints an error message. A failure to write to standard error is ignored, since it cannot be reported.
pub(super) fn complain(words: &str) {
    let _ = writeln!(io::stderr().lock(), "error: {words}");
}
