//! Direct writes. While a link is idle, any thread may write to its socket without waking the
//! node's thread.
//!
//! When the link's task has written all queued frames, it lends out the socket's writer. It later
//! takes the writer back, together with any bytes that the socket did not accept. Invariant: a
//! thread takes frames from the layer above only while it holds the lent writer, or has
//! [disabled](super::Link::disable_direct_writes) direct writes. Frames therefore reach the socket
//! in the order in which they were taken.
//!
//! The writer also stays available to other threads while the link's task waits for the socket, so
//! that [`DirectWriter::keep_alive`] can always use it.

use std::future::poll_fn;
use std::ops::RangeInclusive;
use std::pin::Pin;
use std::task::{Context, Poll, Waker, ready};
use std::{fmt, io};

use bytes::{Buf as _, Bytes};
use parking_lot::Mutex;
use tokio::io::AsyncWrite;
use tokio::sync::Notify;

use super::frame::{Class, ControlFrame, header};
use crate::primitives::clock::WallMs;

/// How long direct writes may continue without the node's thread running. If that thread hangs, the
/// node must stop sending so that its peers detect the failure.
const MAX_LOAN_MS: u64 = 500;

pub(crate) type SocketWriter = Pin<Box<dyn AsyncWrite + Send>>;

/// A handle through which any thread can write directly to one peer.
#[derive(Default)]
pub struct DirectWriter {
    inner: Mutex<LoanState>,
    /// Wakes the link's task.
    pub(super) changed: Notify,
}

#[derive(Default)]
struct LoanState {
    writer: Option<SocketWriter>,
    is_open: bool,
    used_since: Option<WallMs>,
    leftover: Leftover,
    /// A payload that follows `leftover.unsent`.
    large: Bytes,
    /// The link's task, while it waits for the socket.
    task: Option<Waker>,
    /// Calls of [`DirectWriter::keep_alive`] since the link's task last ran.
    missed_checks: u32,
}

impl LoanState {
    /// Writes and flushes all pending bytes.
    fn poll_drain(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Some(writer) = &mut self.writer else {
            return Poll::Ready(Ok(()));
        };
        let mut write = |bytes: &[u8]| match ready!(writer.as_mut().poll_write(context, bytes)) {
            Ok(0) => Poll::Ready(Err(io::Error::from(io::ErrorKind::WriteZero))),
            written => Poll::Ready(written),
        };
        while !self.leftover.unsent.is_empty() {
            let written = ready!(write(&self.leftover.unsent))?;
            self.leftover.unsent.drain(..written);
        }
        while !self.large.is_empty() {
            let written = ready!(write(&self.large))?;
            self.large.advance(written);
        }
        writer.as_mut().poll_flush(context)
    }
}

/// Drops the writer if the link's task is cancelled while the writer is lent out.
struct LoanGuard<'a>(&'a Mutex<LoanState>);

impl Drop for LoanGuard<'_> {
    fn drop(&mut self) {
        self.0.lock().writer = None;
    }
}

/// What direct writers hand back to the link's task.
#[derive(Default)]
pub(crate) struct Leftover {
    pub(crate) unsent: Vec<u8>,
    /// For the counters.
    pub(crate) frames: u64,
    pub(crate) bytes: u64,
}

impl DirectWriter {
    /// Writes the frames that `take` returns on the stream class, without blocking. Does not call
    /// `take` if the link is busy.
    pub fn write(&self, now: WallMs, take: impl FnOnce() -> Vec<Bytes>) {
        let Some(mut inner) = self.inner.try_lock() else {
            return;
        };
        let LoanState {
            writer: Some(writer),
            is_open: true,
            used_since,
            leftover,
            ..
        } = &mut *inner
        else {
            return;
        };
        if used_since.get_or_insert(now).0.abs_diff(now.0) > MAX_LOAN_MS {
            return;
        }
        for frame in take() {
            leftover.unsent.extend(header(Class::Stream, frame.len()));
            leftover.unsent.extend_from_slice(&frame);
            leftover.frames += 1;
        }
        if leftover.unsent.is_empty() {
            return;
        }
        leftover.bytes += leftover.unsent.len() as u64;
        // Errors are ignored here: the link's task hits the same error and reports it.
        let context = &mut Context::from_waker(Waker::noop());
        if let Poll::Ready(Ok(written)) = writer.as_mut().poll_write(context, &leftover.unsent) {
            leftover.unsent.drain(..written);
        }
        if !leftover.unsent.is_empty()
            || !matches!(writer.as_mut().poll_flush(context), Poll::Ready(Ok(())))
        {
            inner.is_open = false;
            self.changed.notify_one();
        }
    }

    /// Shows the peer that this process is alive although the link's task does not run. Call it at
    /// a fixed interval from another thread: it writes while the number of calls since the task
    /// last ran is within `overdue`.
    pub fn keep_alive(&self, overdue: &RangeInclusive<u32>) {
        let mut inner = self.inner.lock();
        inner.missed_checks = inner.missed_checks.saturating_add(1);
        if inner.writer.is_none() || !overdue.contains(&inner.missed_checks) {
            return;
        }
        // Pending bytes serve as well as a heartbeat, which must not be written into the middle of
        // a frame.
        if inner.leftover.unsent.is_empty() && inner.large.is_empty() {
            let heartbeat = ControlFrame::Heartbeat.payload();
            inner
                .leftover
                .unsent
                .extend(header(Class::Control, heartbeat.len()));
            inner.leftover.unsent.extend_from_slice(&heartbeat);
        }
        if !matches!(
            inner.poll_drain(&mut Context::from_waker(Waker::noop())),
            Poll::Ready(Ok(()))
        ) {
            inner.is_open = false;
        }
        // The task finishes the write or reports its error, and registers its waker with the socket
        // again.
        match inner.task.take() {
            Some(task) => task.wake(),
            None => self.changed.notify_one(),
        }
    }

    /// Writes and flushes `bytes` and then `large`, leaving `bytes` empty. Dropping the future
    /// drops the writer.
    pub(crate) async fn write_all(
        &self,
        writer: SocketWriter,
        bytes: &mut Vec<u8>,
        large: Bytes,
    ) -> io::Result<SocketWriter> {
        let lent = LoanGuard(&self.inner);
        let pending = Leftover {
            unsent: std::mem::take(bytes),
            ..Leftover::default()
        };
        *lent.0.lock() = LoanState {
            writer: Some(writer),
            leftover: pending,
            large,
            ..LoanState::default()
        };
        let drained = poll_fn(|context| {
            let mut inner = lent.0.lock();
            let drained = inner.poll_drain(context);
            inner.missed_checks = 0;
            inner.task = drained.is_pending().then(|| context.waker().clone());
            // Under the same lock, so that no heartbeat is begun in between.
            drained.map_ok(|()| std::mem::take(&mut *inner))
        });
        let LoanState {
            writer, leftover, ..
        } = drained.await?;
        *bytes = leftover.unsent;
        Ok(writer.expect("only its lender takes the writer"))
    }

    /// Lends the writer out until the link's task is woken. Dropping the future drops the writer.
    pub(crate) async fn lend(&self, writer: SocketWriter) -> (SocketWriter, Leftover) {
        let lent = LoanGuard(&self.inner);
        *lent.0.lock() = LoanState {
            writer: Some(writer),
            is_open: true,
            ..LoanState::default()
        };
        self.changed.notified().await;
        let LoanState {
            writer, leftover, ..
        } = std::mem::take(&mut *lent.0.lock());
        (
            writer.expect("only the task that lent the writer takes it back"),
            leftover,
        )
    }

    /// Disables direct writes, waiting for one that is in progress. The link's task enables them
    /// again when it has written everything.
    pub(super) fn disable(&self) {
        self.inner.lock().is_open = false;
        self.changed.notify_one();
    }
}

impl fmt::Debug for DirectWriter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Line").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use tokio::io::{AsyncReadExt as _, DuplexStream, duplex};

    use super::*;

    fn try_write(direct: &DirectWriter, at: u64) -> bool {
        let mut frames = vec![Bytes::from_static(b"0123456789")];
        direct.write(WallMs(at), || std::mem::take(&mut frames));
        frames.is_empty()
    }

    #[test]
    fn direct_writes_work_on_an_idle_link_while_its_task_runs() {
        let (direct, (near, mut far)) = (DirectWriter::default(), duplex(1000));
        assert!(!try_write(&direct, 1));
        let mut lent = Box::pin(direct.lend(Box::pin(near)));
        assert!((&mut lent).now_or_never().is_none());
        assert_eq!([2, 2, 3].map(|at| try_write(&direct, at)), [true; 3]);
        assert!(!try_write(&direct, 1000), "the loan has expired");
        direct.disable();
        assert!(!try_write(&direct, 4));
        drop(lent);
        assert_eq!(
            far.read_to_end(&mut Vec::new())
                .now_or_never()
                .unwrap()
                .unwrap(),
            3 * 15
        );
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
        let direct = DirectWriter::default();
        let (near, mut far) = duplex(1000);
        let mut lent = Box::pin(direct.lend(Box::pin(near)));
        assert!((&mut lent).now_or_never().is_none());
        direct.disable();
        for is_due in [false, true, true, false, false] {
            direct.keep_alive(&(2..=3));
            assert_eq!(
                received(&mut far),
                if is_due { heartbeat() } else { Vec::new() }
            );
        }
    }

    #[test]
    fn a_write_that_the_task_has_begun_is_completed_before_a_heartbeat() {
        let direct = DirectWriter::default();
        let (near, mut far) = duplex(8);
        let mut bytes = b"0123456789".to_vec();
        let mut writing = Box::pin(direct.write_all(
            Box::pin(near),
            &mut bytes,
            Bytes::from_static(b"abcdefghij"),
        ));
        assert!((&mut writing).now_or_never().is_none());
        for expected in [
            b"01234567".to_vec(),
            b"89abcdef".to_vec(),
            b"ghij".to_vec(),
            heartbeat(),
        ] {
            assert_eq!(received(&mut far), expected);
            direct.keep_alive(&(1..=3));
        }
        let _writer = writing.now_or_never().unwrap().unwrap();
        assert!(bytes.is_empty() && received(&mut far).is_empty());
    }

    #[test]
    fn unsent_bytes_go_to_the_links_task_and_are_not_overtaken() {
        let (direct, (near, _far)) = (DirectWriter::default(), duplex(12));
        let mut lent = Box::pin(direct.lend(Box::pin(near)));
        assert!((&mut lent).now_or_never().is_none());
        assert_eq!([1, 2].map(|at| try_write(&direct, at)), [true, false]);
        assert_eq!(lent.now_or_never().unwrap().1.unsent, b"789");
    }
}
