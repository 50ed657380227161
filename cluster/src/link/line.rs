//! Direct writes. While a link is idle, any thread may write to its socket without waking the node's thread.
//!
//! The link's task lends out the writer when it has written everything, and takes it back together with any bytes that
//! the socket did not accept. Invariant: a thread takes frames from the layer above only while it holds the open line
//! or has [shut](super::Link::shut_line) it. Frames therefore reach the socket in the order in which they were taken.

use std::fmt;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::io::AsyncWrite;
use tokio::sync::Notify;

use super::frame::header;
use crate::clock::WallMs;
use crate::event::Class;

/// How long direct writes are suspended after a burst.
const BURST_MS: u64 = 5;

/// How long direct writes may continue without the node's thread running. If that thread hangs, the node must stop
/// sending so that its peers detect the failure.
const LOAN_MS: u64 = 500;

pub(crate) type Writer = Pin<Box<dyn AsyncWrite + Send>>;

/// A handle through which any thread can write directly to one peer.
#[derive(Default)]
pub struct Line {
    inside: Mutex<Inside>,
    /// The time of the last attempted direct write. Reset when the peer sends data.
    tried_at: AtomicU64,
    burst_at: AtomicU64,
    /// Wakes the link's task.
    pub(super) changed: Notify,
}

#[derive(Default)]
struct Inside {
    writer: Option<Writer>,
    is_open: bool,
    used_since: Option<WallMs>,
    left: Left,
}

/// What direct writers hand back to the link's task.
#[derive(Default)]
pub(crate) struct Left {
    pub(crate) unsent: Vec<u8>,
    /// For the counters.
    pub(crate) frames: u64,
    pub(crate) bytes: u64,
}

impl Line {
    /// Writes the frames that `take` returns on the stream class, without blocking. Does not call `take` if the link is
    /// busy.
    ///
    /// A second call within one clock tick, with nothing received from the peer in between, also counts as busy. It
    /// indicates a burst, which the node's thread can batch into far fewer system calls.
    pub fn write(&self, now: WallMs, take: impl FnOnce() -> Vec<Bytes>) {
        if self.tried_at.swap(now.0, Ordering::Relaxed) == now.0 {
            self.burst_at.store(now.0, Ordering::Relaxed);
        }
        if self.burst_at.load(Ordering::Relaxed).abs_diff(now.0) < BURST_MS {
            return;
        }
        let Some(mut inside) = self.inside.try_lock() else { return };
        let Inside { writer: Some(writer), is_open: true, used_since, left } = &mut *inside else { return };
        if used_since.get_or_insert(now).0.abs_diff(now.0) > LOAN_MS {
            return;
        }
        for frame in take() {
            left.unsent.extend(header(Class::Stream, frame.len()));
            left.unsent.extend_from_slice(&frame);
            left.frames += 1;
        }
        if left.unsent.is_empty() {
            return;
        }
        left.bytes += left.unsent.len() as u64;
        // Errors are ignored here: the link's task hits the same error and reports it.
        let context = &mut Context::from_waker(Waker::noop());
        if let Poll::Ready(Ok(written)) = writer.as_mut().poll_write(context, &left.unsent) {
            left.unsent.drain(..written);
        }
        if !left.unsent.is_empty() || !matches!(writer.as_mut().poll_flush(context), Poll::Ready(Ok(()))) {
            inside.is_open = false;
            self.changed.notify_one();
        }
    }

    /// Lends the writer out until the link's task is woken. Dropping the future drops the writer.
    pub(crate) async fn lend(&self, writer: Writer) -> (Writer, Left) {
        struct Lent<'a>(&'a Mutex<Inside>);

        impl Drop for Lent<'_> {
            fn drop(&mut self) {
                self.0.lock().writer = None;
            }
        }

        let lent = Lent(&self.inside);
        *lent.0.lock() = Inside { writer: Some(writer), is_open: true, ..Inside::default() };
        self.changed.notified().await;
        let Inside { writer, left, .. } = std::mem::take(&mut *lent.0.lock());
        (writer.expect("only the task that lent the writer takes it back"), left)
    }

    /// Disables direct writes, waiting for one that is in progress. The link's task enables them again when it has
    /// written everything.
    pub(super) fn shut(&self) {
        self.inside.lock().is_open = false;
        self.changed.notify_one();
    }

    pub(super) fn heard(&self) {
        self.tried_at.store(0, Ordering::Relaxed);
    }
}

impl fmt::Debug for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Line").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use tokio::io::{AsyncReadExt as _, duplex};

    use super::*;

    fn writes(line: &Line, at: u64) -> bool {
        let mut frames = vec![Bytes::from_static(b"0123456789")];
        line.write(WallMs(at * BURST_MS), || std::mem::take(&mut frames));
        frames.is_empty()
    }

    #[test]
    fn callers_write_while_the_link_is_idle_and_leave_a_burst_to_the_node() {
        let (line, (near, mut far)) = (Line::default(), duplex(1000));
        assert!(!writes(&line, 1));
        let mut lent = Box::pin(line.lend(Box::pin(near)));
        assert!((&mut lent).now_or_never().is_none());
        assert_eq!([2, 2, 3].map(|at| writes(&line, at)), [true, false, true]);
        line.heard();
        assert!(writes(&line, 3));
        assert!(!writes(&line, 1000), "the loan has run out");
        line.shut();
        assert!(!writes(&line, 4));
        drop(lent);
        assert_eq!(far.read_to_end(&mut Vec::new()).now_or_never().unwrap().unwrap(), 3 * 15);
    }

    #[test]
    fn what_the_socket_refuses_goes_to_the_task_and_nothing_passes_it() {
        let (line, (near, _far)) = (Line::default(), duplex(12));
        let mut lent = Box::pin(line.lend(Box::pin(near)));
        assert!((&mut lent).now_or_never().is_none());
        assert_eq!([1, 2].map(|at| writes(&line, at)), [true, false]);
        assert_eq!(lent.now_or_never().unwrap().1.unsent, b"789");
    }
}
