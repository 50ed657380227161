//! Direct writes. While a link is idle, any thread may write to its socket without waking the node's thread.
//!
//! The link's task lends out the writer when it has written everything, and takes it back together with any bytes that
//! the socket did not accept. Invariant: a thread takes frames from the layer above only while it holds the open line
//! or has [shut](super::Link::shut_line) it. Frames therefore reach the socket in the order in which they were taken.
//!
//! The writer also stays here while the link's task waits for the socket, so that [`Line::keep_alive`] can always use it.

use std::future::poll_fn;
use std::ops::RangeInclusive;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, Waker, ready};
use std::{fmt, io};

use bytes::{Buf as _, Bytes};
use parking_lot::Mutex;
use tokio::io::AsyncWrite;
use tokio::sync::Notify;

use super::frame::{Class, ControlFrame, header};
use crate::clock::WallMs;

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
    /// A payload that follows `left.unsent`.
    large: Bytes,
    /// The link's task, while it waits for the socket.
    task: Option<Waker>,
    /// Calls of [`Line::keep_alive`] since the link's task last ran.
    missed_checks: u32,
}

impl Inside {
    /// Writes and flushes all pending bytes.
    fn poll_drain(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Some(writer) = &mut self.writer else { return Poll::Ready(Ok(())) };
        let mut write = |bytes: &[u8]| match ready!(writer.as_mut().poll_write(context, bytes)) {
            Ok(0) => Poll::Ready(Err(io::Error::from(io::ErrorKind::WriteZero))),
            written => Poll::Ready(written),
        };
        while !self.left.unsent.is_empty() {
            let written = ready!(write(&self.left.unsent))?;
            self.left.unsent.drain(..written);
        }
        while !self.large.is_empty() {
            let written = ready!(write(&self.large))?;
            self.large.advance(written);
        }
        writer.as_mut().poll_flush(context)
    }
}

/// Drops the writer if the link's task is cancelled while the line has it.
struct Lent<'a>(&'a Mutex<Inside>);

impl Drop for Lent<'_> {
    fn drop(&mut self) {
        self.0.lock().writer = None;
    }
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
        let Inside { writer: Some(writer), is_open: true, used_since, left, .. } = &mut *inside else { return };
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

    /// Shows the peer that this process is alive although the link's task does not run. Call it at a fixed interval from
    /// another thread: it writes while the number of calls since the task last ran is within `overdue`.
    pub fn keep_alive(&self, overdue: &RangeInclusive<u32>) {
        let mut inside = self.inside.lock();
        inside.missed_checks = inside.missed_checks.saturating_add(1);
        if inside.writer.is_none() || !overdue.contains(&inside.missed_checks) {
            return;
        }
        // Pending bytes serve as well as a heartbeat, which must not be written into the middle of a frame.
        if inside.left.unsent.is_empty() && inside.large.is_empty() {
            let heartbeat = ControlFrame::Heartbeat.payload();
            inside.left.unsent.extend(header(Class::Control, heartbeat.len()));
            inside.left.unsent.extend_from_slice(&heartbeat);
        }
        if !matches!(inside.poll_drain(&mut Context::from_waker(Waker::noop())), Poll::Ready(Ok(()))) {
            inside.is_open = false;
        }
        // The task finishes the write or reports its error, and registers its waker with the socket again.
        match inside.task.take() {
            Some(task) => task.wake(),
            None => self.changed.notify_one(),
        }
    }

    /// Writes and flushes `bytes` and then `large`, leaving `bytes` empty. Dropping the future drops the writer.
    pub(crate) async fn write_all(&self, writer: Writer, bytes: &mut Vec<u8>, large: Bytes) -> io::Result<Writer> {
        let lent = Lent(&self.inside);
        let pending = Left { unsent: std::mem::take(bytes), ..Left::default() };
        *lent.0.lock() = Inside { writer: Some(writer), left: pending, large, ..Inside::default() };
        let drained = poll_fn(|context| {
            let mut inside = lent.0.lock();
            let drained = inside.poll_drain(context);
            inside.missed_checks = 0;
            inside.task = drained.is_pending().then(|| context.waker().clone());
            // Under the same lock, so that no heartbeat is begun in between.
            drained.map_ok(|()| std::mem::take(&mut *inside))
        });
        let Inside { writer, left, .. } = drained.await?;
        *bytes = left.unsent;
        Ok(writer.expect("only its lender takes the writer"))
    }

    /// Lends the writer out until the link's task is woken. Dropping the future drops the writer.
    pub(crate) async fn lend(&self, writer: Writer) -> (Writer, Left) {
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
    use tokio::io::{AsyncReadExt as _, DuplexStream, duplex};

    use super::*;

    fn writes(line: &Line, at: u64) -> bool {
        let mut frames = vec![Bytes::from_static(b"0123456789")];
        line.write(WallMs(at * BURST_MS), || std::mem::take(&mut frames));
        frames.is_empty()
    }

    #[test]
    fn direct_writes_work_on_an_idle_link_but_not_during_a_burst() {
        let (line, (near, mut far)) = (Line::default(), duplex(1000));
        assert!(!writes(&line, 1));
        let mut lent = Box::pin(line.lend(Box::pin(near)));
        assert!((&mut lent).now_or_never().is_none());
        assert_eq!([2, 2, 3].map(|at| writes(&line, at)), [true, false, true]);
        line.heard();
        assert!(writes(&line, 3));
        assert!(!writes(&line, 1000), "the loan has expired");
        line.shut();
        assert!(!writes(&line, 4));
        drop(lent);
        assert_eq!(far.read_to_end(&mut Vec::new()).now_or_never().unwrap().unwrap(), 3 * 15);
    }

    /// Everything that can be read without waiting.
    fn received(far: &mut DuplexStream) -> Vec<u8> {
        let mut bytes = Vec::new();
        assert!(far.read_to_end(&mut bytes).now_or_never().is_none());
        bytes
    }

    fn heartbeat() -> Vec<u8> {
        let payload = ControlFrame::Heartbeat.payload();
        [&header(Class::Control, payload.len())[..], &payload].concat()
    }

    #[test]
    fn heartbeats_are_sent_only_while_the_task_is_overdue_and_not_for_a_hung_node() {
        let line = Line::default();
        let (near, mut far) = duplex(1000);
        let mut lent = Box::pin(line.lend(Box::pin(near)));
        assert!((&mut lent).now_or_never().is_none());
        line.shut();
        for is_due in [false, true, true, false, false] {
            line.keep_alive(&(2..=3));
            assert_eq!(received(&mut far), if is_due { heartbeat() } else { Vec::new() });
        }
    }

    #[test]
    fn a_write_that_the_task_has_begun_is_completed_before_a_heartbeat() {
        let line = Line::default();
        let (near, mut far) = duplex(8);
        let mut bytes = b"0123456789".to_vec();
        let mut writing = Box::pin(line.write_all(Box::pin(near), &mut bytes, Bytes::from_static(b"abcdefghij")));
        assert!((&mut writing).now_or_never().is_none());
        for expected in [b"01234567".to_vec(), b"89abcdef".to_vec(), b"ghij".to_vec(), heartbeat()] {
            assert_eq!(received(&mut far), expected);
            line.keep_alive(&(1..=3));
        }
        let _writer = writing.now_or_never().unwrap().unwrap();
        assert!(bytes.is_empty() && received(&mut far).is_empty());
    }

    #[test]
    fn unsent_bytes_go_to_the_links_task_and_are_not_overtaken() {
        let (line, (near, _far)) = (Line::default(), duplex(12));
        let mut lent = Box::pin(line.lend(Box::pin(near)));
        assert!((&mut lent).now_or_never().is_none());
        assert_eq!([1, 2].map(|at| writes(&line, at)), [true, false]);
        assert_eq!(lent.now_or_never().unwrap().1.unsent, b"789");
    }
}
