//! Standard output, on a dedicated thread.
//!
//! Text is written in order, and flushed whenever the queue is empty. A slow reader blocks the
//! tasks that print, but never the node. If standard output is closed, text is discarded and the
//! node keeps running.

use std::io::{self, Write};
use std::time::Duration;

use headcount::console::subscriptions;
use tokio::sync::{mpsc, oneshot};
use tracing::warn;

use super::AbovePrompt;

/// The capacity of the output queue.
const MAX_QUEUED_TEXTS: usize = 256;

/// Where the console prints. A clone prints to the same place.
#[derive(Debug, Clone)]
pub(crate) struct Output {
    texts: mpsc::Sender<OutputRequest>,
}

#[derive(Debug)]
enum OutputRequest {
    Text(String),
    /// Requests a notification once all earlier text is written.
    Flush(oneshot::Sender<()>),
}

impl Output {
    /// Starts writing.
    pub(crate) fn start() -> Self {
        let (texts, queue) = mpsc::channel(MAX_QUEUED_TEXTS);
        let write = move || write_all(&mut AbovePrompt::new(io::stdout().lock()), queue);
        if let Err(reason) = std::thread::Builder::new()
            .name("console-output".to_owned())
            .spawn(write)
        {
            warn!(
                "the console is disabled: cannot start a thread to write standard output: {reason}"
            );
        }
        Self { texts }
    }

    /// Prints text, which must include its own line endings. Waits while the queue is full.
    pub(crate) async fn print(&self, text: String) {
        if !text.is_empty() {
            // This fails only if standard output is closed, which `write_all` has already logged.
            let _ = self.texts.send(OutputRequest::Text(text)).await;
        }
    }

    /// Waits until what was printed is written. Returns whether it was.
    pub(crate) async fn flush(&self) -> bool {
        let (done, written) = oneshot::channel();
        self.texts.send(OutputRequest::Flush(done)).await.is_ok() && written.await.is_ok()
    }

    /// Waits until standard output is closed.
    pub(crate) async fn closed(&self) {
        self.texts.closed().await;
    }

    /// Waits until what was printed is written, but not longer than `timeout`.
    pub(crate) async fn finish(&self, timeout: Duration) {
        if tokio::time::timeout(timeout, self.flush()).await.is_err() {
            warn!("standard output is not being read; exiting without printing the last replies");
        }
    }
}

impl subscriptions::LineSink for Output {
    async fn write_lines(&self, text: String) {
        self.print(text).await;
    }
}

fn write_all(output: &mut impl Write, mut queue: mpsc::Receiver<OutputRequest>) {
    while let Some(message) = queue.blocking_recv() {
        let written = match message {
            OutputRequest::Text(text) => output
                .write_all(text.as_bytes())
                .and_then(|()| flush_if_idle(output, &queue)),
            OutputRequest::Flush(done) => output.flush().map(|()| {
                // The requester may have stopped waiting.
                let _ = done.send(());
            }),
        };
        if let Err(reason) = written {
            warn!("standard output is closed ({reason}); further output is discarded");
            return;
        }
    }
}

fn flush_if_idle(output: &mut impl Write, queue: &mpsc::Receiver<OutputRequest>) -> io::Result<()> {
    if queue.is_empty() {
        output.flush()
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    fn queue_with(texts: &[&str]) -> mpsc::Receiver<OutputRequest> {
        let (sender, queue) = mpsc::channel(MAX_QUEUED_TEXTS);
        for text in texts {
            sender
                .try_send(OutputRequest::Text((*text).to_owned()))
                .unwrap();
        }
        queue
    }

    #[test]
    fn text_is_written_in_order() {
        let mut out = Vec::new();
        write_all(&mut out, queue_with(&["a\n", "b\n", "c\n"]));
        assert_eq!(out, b"a\nb\nc\n");
    }

    #[test]
    fn a_closed_output_stops_the_writer_and_drops_later_text() {
        struct Closed(Vec<u8>);
        impl Write for Closed {
            fn write(&mut self, attempted: &[u8]) -> io::Result<usize> {
                self.0.extend(attempted);
                Err(io::ErrorKind::BrokenPipe.into())
            }
            fn flush(&mut self) -> io::Result<()> {
                Ok(())
            }
        }
        let (texts, queue) = mpsc::channel(2);
        let (output, mut closed) = (Output { texts }, Closed(Vec::new()));
        let print = |text: &str| output.print(text.to_owned()).now_or_never();
        assert_eq!(["a\n", "b\n"].map(print), [Some(()); 2]);
        write_all(&mut closed, queue);
        assert_eq!(closed.0, b"a\n");
        // More than the queue holds, and none waits.
        assert_eq!(["c\n"; 3].map(print), [Some(()); 3]);
        assert_eq!(output.flush().now_or_never(), Some(false));
        assert_eq!(output.closed().now_or_never(), Some(()));
    }
}
