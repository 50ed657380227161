//! The I/O loop of one client connection: read all available input, run the session, and write
//! once.
//!
//! Many clients send a whole pipeline before they read, so the connection keeps reading while
//! replies are pending. Once the pending replies exceed `resp.max_unread_bytes`, it stops executing
//! commands until the client reads.
//!
//! Some clients close the connection without reading at all. As in Redis, the commands already
//! received are still executed, so a failed read or write does not end the connection until they
//! have run.

mod client_memory;
pub(crate) mod clients;
pub(crate) mod direct_writes;
pub(crate) mod ownership;
pub(crate) mod session;

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use headcount_rpc::client::budget::{Account, EVICTION_REASON};
use parking_lot::Mutex;
use tokio::io::AsyncWriteExt as _;
use tokio::time::{Instant, Sleep, sleep_until, timeout};
use tokio_util::io::poll_read_buf;

use self::clients::{ClientGuard, DisconnectReason};
use self::session::Session;
use super::CLIENT_TIMEOUT;
use crate::execution::transaction::Transaction;
use crate::monitoring::latency::LatencyTimer;
use crate::protocol::output::LARGE_BYTES;
use crate::protocol::parser::RequestParser;
use crate::protocol::stream::Stream;

/// The number of read, execute and write rounds before yielding to other connections.
const MAX_ROUNDS_PER_POLL: usize = 4;

/// How long the last replies may take to reach a client that keeps sending.
const LINGER_TIMEOUT: Duration = Duration::from_secs(1);

#[allow(clippy::struct_excessive_bools)] // they are independent of each other
struct Connection<'a> {
    /// Shared with the session, which asks whether the client has closed it, and lent to publishers.
    stream: &'a Arc<Mutex<Box<dyn Stream>>>,
    parser: RequestParser,
    session: Session,
    /// False after end of input, or once the node is leaving.
    is_reading: bool,
    /// False once a write has failed. Replies are discarded from then on.
    is_writing: bool,
    /// Whether the last parse found no complete request and no input has arrived since.
    needs_input: bool,
    /// Whether TLS may have buffered data that the socket has not accepted.
    needs_flush: bool,
    /// When a command was last executed, or the client last accepted output.
    last_active: Instant,
    timer: Option<Pin<Box<Sleep>>>,
    latency: LatencyTimer,
}

/// Why a connection is closed before all requests are answered.
enum AbortReason {
    /// It was idle, or an operator killed it.
    Silent,
    /// The client misbehaved. The reason is logged.
    Logged(&'static str),
}

/// Serves a client until either side ends the connection.
pub(super) async fn serve(stream: Box<dyn Stream>, guard: ClientGuard) {
    let mut account = Account::open(&guard.usage);
    let stream = Arc::new(Mutex::new(stream));
    let mut connection = Connection {
        stream: &stream,
        parser: RequestParser::default(),
        session: Session::new(&guard),
        is_reading: true,
        is_writing: true,
        needs_input: true,
        needs_flush: false,
        last_active: Instant::now(),
        timer: None,
        latency: guard.server.handle.latency.timer(),
    };
    connection.session.ownership.stream = Arc::downgrade(&stream);
    let result = poll_fn(|context| {
        ready!(account.poll_turn(context)).map_err(|_| AbortReason::Logged(EVICTION_REASON))?;
        let polled = connection.poll(context);
        connection.report_activity();
        client_memory::report(
            &mut account,
            &mut connection.session,
            &mut connection.parser,
        );
        polled
    })
    .await;
    drop(connection);
    guard.discard_messages();
    drop(account);
    match result {
        Ok(()) => drop(guard),
        Err(AbortReason::Silent) => return,
        Err(AbortReason::Logged(reason)) => {
            return guard.server.record_dropped(&guard.peer_addr(), reason);
        }
    }
    // Closing a socket with unread bytes resets it, and the client might lose the last replies.
    let linger = async {
        let stream =
            Arc::into_inner(stream).expect("the loan has ended, and other references are weak");
        let mut stream = stream.into_inner();
        stream.shutdown().await?;
        tokio::io::copy(&mut stream, &mut tokio::io::sink()).await
    };
    let _ = timeout(LINGER_TIMEOUT, linger).await;
}

impl Connection<'_> {
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<Result<(), AbortReason>> {
        if self.is_waiting_for_cluster() {
            self.session.ownership.record_activity();
        }
        self.session
            .ownership
            .check()
            .map_err(AbortReason::Logged)?;
        for _ in 0..MAX_ROUNDS_PER_POLL {
            self.poll_inbox(context)?;
            let has_read = self.read(context);
            if !self.is_reading || !self.is_writing {
                self.abandon_blocked();
            }
            let (has_executed, was_held) = (self.execute(), self.session.is_subscribe_pending());
            let has_progressed = has_executed | self.session.poll_pending(context);
            if has_read || has_progressed {
                self.session.ownership.record_activity();
            }
            let is_active = has_progressed | self.write(context, was_held);
            if is_active {
                self.last_active = Instant::now();
            }
            self.latency
                .update(&self.session, &self.parser, self.last_active);
            if !is_active && self.is_done() {
                return Poll::Ready(Ok(()));
            }
            if !is_active && !has_read {
                self.lend_stream_if_idle();
                return self.poll_deadline(context);
            }
        }
        context.waker().wake_by_ref();
        Poll::Pending
    }

    fn report_activity(&self) {
        let session = &self.session;
        let mut activity = session.client.activity.lock();
        activity.at = Some(self.last_active);
        activity.queued = session.transaction.as_ref().map(Transaction::len);
        activity.input_bytes = self.parser.backlog();
        activity.output_bytes = session.out.output.len();
    }

    fn poll_inbox(&mut self, context: &Context<'_>) -> Result<(), AbortReason> {
        let session = &mut self.session;
        let polled = session
            .client
            .poll(&mut session.out.output, context.waker());
        if polled.was_written {
            self.needs_flush = true;
            self.last_active = Instant::now();
        }
        match polled.close_reason {
            None => {}
            Some(DisconnectReason::Reconnect) => self.is_reading = false,
            Some(DisconnectReason::Killed) => return Err(AbortReason::Silent),
            Some(DisconnectReason::SlowReader) => {
                return Err(AbortReason::Logged(
                    "read its messages too slowly (resp.max_unread_bytes)",
                ));
            }
            Some(DisconnectReason::MissedMessages) => {
                return Err(AbortReason::Logged(
                    "missed messages that were published on another node",
                ));
            }
        }
        Ok(())
    }

    /// Lets publishers write to a subscriber that has no other output, until the next poll.
    fn lend_stream_if_idle(&self) {
        let session = &self.session;
        let has_output = !session.out.output.is_empty() || self.needs_flush || session.is_waiting();
        if !session.subscriptions.is_empty() && self.is_writing && !has_output {
            session.client.lend(Arc::downgrade(self.stream));
        }
    }

    fn read(&mut self, context: &mut Context<'_>) -> bool {
        let is_stalled = self.session.is_output_full() || self.session.client.is_blocked();
        let max_backlog = if is_stalled {
            self.session.parse_limits().bytes
        } else {
            LARGE_BYTES
        };
        if !self.is_reading
            || self.session.is_closed
            || !self.needs_input && self.parser.backlog() >= max_backlog
        {
            return false;
        }
        let Poll::Ready(read) = poll_read_buf(
            Pin::new(&mut **self.stream.lock()),
            context,
            self.parser.read_buffer(),
        ) else {
            return false;
        };
        let bytes = read.unwrap_or(0) as u64;
        self.session
            .client
            .bytes_in
            .fetch_add(bytes, Ordering::Relaxed);
        self.is_reading = bytes > 0;
        self.needs_input = false;
        true
    }

    /// Ends a blocked command, and with it the session. As in Redis, the commands behind it are not
    /// executed.
    fn abandon_blocked(&mut self) {
        let session = &mut self.session;
        if session.abandon_blocked(&mut self.parser)
            && (self.parser.has_request() || self.parser.backlog() > 0)
        {
            let reason = "was blocked when its connection ended, so the commands that it sent \
                          later were not executed";
            session
                .server
                .record_dropped(&session.client.peer_addr(), reason);
        }
    }

    fn execute(&mut self) -> bool {
        if self.needs_input || !self.session.can_execute() {
            return false;
        }
        self.latency.start();
        let has_executed = self.session.execute(&mut self.parser);
        self.needs_input =
            !has_executed || !self.parser.has_request() && self.parser.backlog() == 0;
        has_executed
    }

    /// Writes once the session has no more output to add. Output that was held back is written
    /// immediately, because the next `SUBSCRIBE` would hold it back again.
    fn write(&mut self, context: &mut Context<'_>, was_held: bool) -> bool {
        let has_more = !self.needs_input
            && self.session.can_execute()
            && self.session.out.output.len() < LARGE_BYTES;
        if has_more && !was_held || self.session.is_subscribe_pending() {
            return false;
        }
        if self.is_writing
            && let Ok(has_written) = self.send(context)
        {
            return has_written;
        }
        self.is_writing = false;
        self.needs_flush = false;
        !std::mem::take(&mut self.session.out.output).is_empty()
    }

    fn send(&mut self, context: &mut Context<'_>) -> io::Result<bool> {
        let (output, mut has_written) = (&mut self.session.out.output, false);
        while !output.is_empty()
            && let Poll::Ready(sent) =
                output.poll_write(Pin::new(&mut **self.stream.lock()), context)?
        {
            if sent == 0 {
                return Err(io::ErrorKind::WriteZero.into());
            }
            output.advance(sent);
            self.session
                .client
                .bytes_out
                .fetch_add(sent as u64, Ordering::Relaxed);
            has_written = true;
        }
        if has_written || self.needs_flush {
            self.needs_flush = Pin::new(&mut **self.stream.lock())
                .poll_flush(context)?
                .is_pending();
        }
        Ok(has_written)
    }

    /// Whether a command waits for other nodes. Unlike a blocking command, that is not the client's
    /// choice, so it does not count towards the liveness timeout.
    fn is_waiting_for_cluster(&self) -> bool {
        self.session.is_waiting() && !self.session.client.is_blocked()
    }

    fn is_closing(&self) -> bool {
        (self.session.is_closed || !self.is_reading && self.needs_input)
            && !self.session.is_waiting()
    }

    fn is_done(&self) -> bool {
        self.is_closing() && self.session.out.output.is_empty() && !self.needs_flush
    }

    /// The connection's next timeout, and the reason for it.
    fn deadline(&self) -> Option<(Instant, AbortReason)> {
        let (session, idle) = (&self.session, self.session.server.settings.idle_timeout);
        if let Some(since) = session.unauthenticated_since {
            return Some((
                since + CLIENT_TIMEOUT,
                AbortReason::Logged("did not log in within 10 s"),
            ));
        }
        if session.is_output_full() || self.is_closing() {
            return Some((
                self.last_active + CLIENT_TIMEOUT,
                AbortReason::Logged("did not read its replies (resp.max_unread_bytes)"),
            ));
        }
        let can_idle = idle.is_zero() || session.is_waiting() || !session.subscriptions.is_empty();
        (!can_idle).then(|| (self.last_active + idle, AbortReason::Silent))
    }

    /// Polls the timeouts. The timer is reset when it fires too early, rather than on every command.
    fn poll_deadline(&mut self, context: &mut Context<'_>) -> Poll<Result<(), AbortReason>> {
        // The next poll decides whether the liveness timeout has really expired.
        let liveness = self.session.ownership.deadline();
        let liveness = liveness.filter(|_| !self.is_waiting_for_cluster());
        let timeouts = self.deadline().map(|(at, reason)| (at, Some(reason)));
        let deadlines = timeouts.into_iter().chain(liveness.map(|at| (at, None)));
        let Some((deadline, reason)) = deadlines.min_by_key(|(deadline, _)| *deadline) else {
            return Poll::Pending;
        };
        let timer = self
            .timer
            .get_or_insert_with(|| Box::pin(sleep_until(deadline)));
        if timer.deadline() > deadline || timer.is_elapsed() && timer.deadline() < deadline {
            timer.as_mut().reset(deadline);
        }
        ready!(timer.as_mut().poll(context));
        if let Some(reason) = reason.filter(|_| timer.deadline() >= deadline) {
            return Poll::Ready(Err(reason));
        }
        context.waker().wake_by_ref();
        Poll::Pending
    }
}
