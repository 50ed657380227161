//! A non-blocking writer for stderr.
//!
//! A dedicated thread writes the lines. A stalled reader, such as `| less`, Ctrl-S or a hung log
//! shipper, blocks only that thread and never the node. Lines that overflow the buffer are dropped,
//! and their number is logged.

use std::io::{self, Write};
use std::mem;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

/// The buffer size, enough for a few thousand lines.
const BUFFER_BYTES: usize = 1 << 20;

/// How long the CLI waits for the reader at exit.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// A handle for writing lines, one per call. Clones share the same buffer.
#[derive(Clone)]
pub(crate) struct LogWriter(Arc<Shared>);

#[derive(Default)]
struct Shared {
    buffer: Mutex<LogBuffer>,
    changed: Condvar,
}

#[derive(Default)]
struct LogBuffer {
    text: Vec<u8>,
    /// The number of lines dropped after `text`.
    dropped: u64,
    is_writing: bool,
}

impl LogBuffer {
    fn is_empty(&self) -> bool {
        self.text.is_empty() && self.dropped == 0
    }
}

impl LogWriter {
    /// Starts the thread that writes to `sink`.
    ///
    /// # Errors
    /// If the thread cannot be spawned.
    pub(crate) fn spawn(sink: impl Write + Send + 'static) -> io::Result<Self> {
        let shared = Arc::new(Shared::default());
        let for_thread = Arc::clone(&shared);
        thread::Builder::new()
            .name("log".to_owned())
            .spawn(move || for_thread.write_to(sink))?;
        Ok(Self(shared))
    }

    /// Waits until all lines are written, with a timeout in case the reader has stalled.
    pub(crate) fn finish(&self) {
        let mut buffer = self.0.buffer.lock();
        let is_busy = |buffer: &mut LogBuffer| buffer.is_writing || !buffer.is_empty();
        self.0
            .changed
            .wait_while_for(&mut buffer, is_busy, FLUSH_TIMEOUT);
    }
}

impl Write for LogWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let mut buffer = self.0.buffer.lock();
        if buffer.text.len() + line.len() <= BUFFER_BYTES {
            buffer.text.extend_from_slice(line);
        } else {
            buffer.dropped += 1;
        }
        self.0.changed.notify_all();
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Shared {
    fn write_to(&self, mut sink: impl Write) {
        loop {
            let mut buffer = self.buffer.lock();
            buffer.is_writing = false;
            self.changed.notify_all();
            self.changed
                .wait_while(&mut buffer, |buffer| buffer.is_empty());
            let LogBuffer { text, dropped, .. } = mem::replace(
                &mut *buffer,
                LogBuffer {
                    is_writing: true,
                    ..LogBuffer::default()
                },
            );
            drop(buffer);
            // A closed stderr is not fatal.
            let _ = sink.write_all(&text);
            if dropped > 0 {
                let warning = format!(
                    "warning: {dropped} lines of this log were dropped because its reader stalled\n"
                );
                let _ = sink.write_all(warning.as_bytes());
            }
            let _ = sink.flush();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Receiver, Sender, channel};

    use super::*;

    /// A sink that blocks until it is released.
    struct BlockedSink {
        release: Receiver<()>,
        read: Sender<String>,
    }

    impl Write for BlockedSink {
        fn write(&mut self, text: &[u8]) -> io::Result<usize> {
            let _ = self.release.recv();
            self.read
                .send(String::from_utf8_lossy(text).into_owned())
                .unwrap();
            Ok(text.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn a_stalled_reader_does_not_block_writers_and_dropped_lines_are_reported() {
        let ((release, wait), (read, written)) = (channel(), channel());
        let mut lines = LogWriter::spawn(BlockedSink {
            release: wait,
            read,
        })
        .unwrap();
        let line = [b'x'; 1023]
            .iter()
            .chain(b"\n")
            .copied()
            .collect::<Vec<_>>();
        for _ in 0..10_000 {
            lines.write_all(&line).unwrap();
        }
        drop(release);
        let mut all = String::new();
        let (mut kept, mut dropped) = (0, 0);
        while kept + dropped < 10_000 {
            all += &written.recv().unwrap();
            kept = all.lines().filter(|line| line.starts_with('x')).count();
            let warnings = all.lines().filter_map(|line| {
                line.strip_prefix("warning: ")?
                    .split_once(" lines of this log")
            });
            dropped = warnings
                .map(|(count, _)| count.parse::<usize>().unwrap())
                .sum();
        }
        assert_eq!(kept + dropped, 10_000);
        assert!(dropped > 0 && kept >= 1024, "{kept} lines were kept");
    }

    #[test]
    fn finish_waits_for_the_last_line() {
        let (read, written) = channel();
        let ((release, wait), last) = (channel(), "the last line\n");
        let mut lines = LogWriter::spawn(BlockedSink {
            release: wait,
            read,
        })
        .unwrap();
        drop(release);
        lines.write_all(last.as_bytes()).unwrap();
        lines.finish();
        assert_eq!(written.try_recv().unwrap(), last);
    }
}
