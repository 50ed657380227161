//! Line output that handles a closed pipe.
//!
//! If the reader exits early, as `head` does, the CLI exits silently. It uses the exit code that
//! shells show for SIGPIPE, because the lower codes report test results. Restoring the signal's
//! default action would need `unsafe`.

use std::fmt;
use std::io::{self, ErrorKind, Write};
use std::process;

/// 128 plus the number of SIGPIPE.
const EXIT_BROKEN_PIPE: i32 = 141;

/// The exit code for any other write error.
const EXIT_WRITE_ERROR: i32 = 2;

/// Prints a line. Unlike `println!`, it does not panic if the pipe is closed.
macro_rules! outln {
    ($($args:tt)*) => { $crate::cli::stdout::print_line(format_args!($($args)*)) };
}
pub(super) use outln;

pub(super) fn print_line(text: fmt::Arguments) {
    let Err(error) = writeln!(io::stdout().lock(), "{text}") else {
        return;
    };
    if error.kind() == ErrorKind::BrokenPipe {
        process::exit(EXIT_BROKEN_PIPE);
    }
    print_error(&format!("standard output cannot be written: {error}"));
    process::exit(EXIT_WRITE_ERROR);
}

/// Prints an error message. A failure to write to standard error is ignored, since it cannot be
/// reported.
pub(super) fn print_error(text: &str) {
    let _ = writeln!(io::stderr().lock(), "error: {text}");
}
