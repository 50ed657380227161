//! Line input from standard input, on a dedicated thread.
//!
//! A read blocks until there is input and cannot be cancelled, so it runs on a plain thread that is
//! never joined. Lines are buffered in a short queue. When that is full, the thread stops reading,
//! which blocks a pipe's writer.

use std::io::{self, BufRead, IsTerminal as _, Read as _};

use tokio::sync::mpsc;
use tracing::warn;

use super::prompt::Prompt;

/// The longest line, in bytes: a command of the largest size, with every byte written as `\xHH`.
pub(super) const MAX_LINE_BYTES: usize = 16 << 20;

/// The maximum number of lines queued for execution.
const MAX_QUEUED_LINES: usize = 16;

/// Windows programs put this at the start of a UTF-8 file, and several files may have been joined.
const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

/// One line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Line {
    /// Its bytes, with or without the line break.
    Text(Vec<u8>),
    /// It is longer than [`MAX_LINE_BYTES`]; the rest of it was skipped.
    TooLong,
}

/// Lines of standard input.
#[derive(Debug)]
pub(crate) struct Input {
    lines: mpsc::Receiver<Line>,
    is_terminal: bool,
    /// Restores the terminal when the input is dropped.
    _prompt: Option<Prompt>,
}

impl Input {
    /// Starts reading. On a terminal, `label` is shown as the prompt, and the caller must have
    /// installed its signal handlers, because the editor reinstates those that it finds.
    pub(crate) fn start(label: &str) -> Self {
        if let Some((prompt, lines)) = Prompt::start(label) {
            return Self {
                lines,
                is_terminal: true,
                _prompt: Some(prompt),
            };
        }
        let (sender, lines) = mpsc::channel(MAX_QUEUED_LINES);
        let read = move || {
            read_all(&mut io::stdin().lock(), MAX_LINE_BYTES, |line| {
                sender.blocking_send(line).is_ok()
            });
        };
        if let Err(reason) = std::thread::Builder::new()
            .name("console-input".to_owned())
            .spawn(read)
        {
            warn!(
                "the console is disabled: cannot start a thread to read standard input: {reason}"
            );
        }
        Self {
            lines,
            is_terminal: io::stdin().is_terminal(),
            _prompt: None,
        }
    }

    /// The next line; `None` at the end of the input.
    pub(crate) async fn next(&mut self) -> Option<Line> {
        self.lines.recv().await
    }

    /// Whether standard input is a terminal.
    pub(crate) fn is_terminal(&self) -> bool {
        self.is_terminal
    }
}

/// Passes each line to `on_line` until it returns false or the input ends. A read error counts as
/// end of input.
fn read_all(input: &mut impl BufRead, max_bytes: usize, mut on_line: impl FnMut(Line) -> bool) {
    loop {
        match read_line(input, max_bytes) {
            Ok(Some(line)) => {
                if !on_line(line) {
                    return;
                }
            }
            Ok(None) => return,
            Err(reason) => {
                warn!("the console is closed: cannot read standard input: {reason}");
                return;
            }
        }
    }
}

fn read_line(input: &mut impl BufRead, max_bytes: usize) -> io::Result<Option<Line>> {
    let mut line = Vec::new();
    input
        .by_ref()
        .take(max_bytes as u64 + 1)
        .read_until(b'\n', &mut line)?;
    if line.is_empty() {
        return Ok(None);
    }
    if line.len() <= max_bytes || line.ends_with(b"\n") {
        if line.starts_with(BYTE_ORDER_MARK) {
            line.drain(..BYTE_ORDER_MARK.len());
        }
        return Ok(Some(Line::Text(line)));
    }
    input.skip_until(b'\n')?;
    Ok(Some(Line::TooLong))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(mut text: &[u8], max_bytes: usize) -> Vec<Line> {
        let mut lines = Vec::new();
        read_all(&mut text, max_bytes, |line| {
            lines.push(line);
            true
        });
        lines
    }

    fn text(line: &str) -> Line {
        Line::Text(line.as_bytes().to_vec())
    }

    #[test]
    fn the_last_line_is_read_without_a_trailing_newline() {
        assert_eq!(read(b"a\n\nb", 10), [text("a\n"), text("\n"), text("b")]);
        assert_eq!(read(b"", 10), []);
    }

    #[test]
    fn a_byte_order_mark_is_dropped_only_before_a_command() {
        let lines = read("\u{feff}a\n\u{feff}b \u{feff}".as_bytes(), 10);
        assert_eq!(lines, [text("a\n"), text("b \u{feff}")]);
    }

    #[test]
    fn a_line_is_accepted_at_the_limit_and_skipped_one_byte_over() {
        assert_eq!(read(b"12345\nb\n", 5), [text("12345\n"), text("b\n")]);
        assert_eq!(read(b"123456\nb\n", 5), [Line::TooLong, text("b\n")]);
        assert_eq!(read(b"1234567890123", 5), [Line::TooLong]);
    }
}
