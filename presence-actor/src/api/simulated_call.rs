//! One call in a simulation: its injected delays and failures, and its lines in the report.
//!
//! The result is recorded when the command executes, and not when its caller resumes, so the report
//! shows concurrent calls in the order in which they took effect.

use std::fmt;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use crate::{
    Arg, Args, CountUpdates, HistoryMessage, MessageId, PresenceCount, PresenceDiffs, PresencePage,
    Presences, Present, Result, Subscription, Tracked, Ttl, Values,
};
use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use headcount_cluster::platform::executor;
use headcount_cluster::platform::sync_stream::SyncStream;
use tokio::time::Instant;

use crate::simulation::{Delay, FailedCall, RecordKind, Simulator, current, record};

/// More than a line of the report can show.
const MAX_ARGS: usize = 100;
const MAX_ARG_BYTES: usize = 256;

pub struct SimulatedCall {
    method: &'static str,
    /// `None` if nothing is recorded.
    args: Option<Vec<Vec<u8>>>,
    delays: [Delay; 2],
    failure: Option<FailedCall>,
    /// What to record if the caller drops the call now.
    if_cancelled: Option<&'static str>,
}

/// The result of a call, as the report shows it.
pub trait Outcome {
    fn describe(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result;

    /// Makes a stream or a guard record what later happens to it.
    fn observe(&mut self, _name: &[u8]) {}
}

impl SimulatedCall {
    pub fn new(method: &'static str, is_delayed: bool) -> Self {
        let simulator = current();
        let delays = simulator.filter(|_| is_delayed).map(Simulator::draw_delays);
        Self {
            method,
            args: simulator
                .is_some_and(Simulator::is_recording)
                .then(Vec::new),
            delays: delays.unwrap_or([Delay::None; 2]),
            failure: None,
            if_cancelled: None,
        }
    }

    /// Makes it fail if its server has an outage. `may_execute` allows it to take effect all the same.
    pub fn draw_failure(&mut self, may_execute: bool) {
        self.failure = (current().and_then(Simulator::draw_failure)).map(|it| FailedCall {
            is_executed: it.is_executed && may_execute,
            ..it
        });
    }

    pub fn arg(&mut self, arg: &impl Arg) {
        self.push(&arg.arg_bytes());
    }

    pub fn args(&mut self, args: &impl Args) {
        args.with(|args| args.iter().for_each(|it| self.push(it)));
    }

    pub fn pairs(&mut self, pairs: &[(impl Arg, impl Arg)]) {
        for (field, value) in pairs {
            self.arg(field);
            self.arg(value);
        }
    }

    pub fn optional(&mut self, arg: Option<&(impl AsRef<[u8]> + ?Sized)>) {
        self.push(arg.map_or(b"(none)", AsRef::as_ref));
    }

    pub fn duration(&mut self, duration: Duration) {
        self.push(format!("{duration:?}").as_bytes());
    }

    fn push(&mut self, arg: &[u8]) {
        if let Some(args) = self.args.as_mut().filter(|it| it.len() < MAX_ARGS) {
            args.push(arg[..arg.len().min(MAX_ARG_BYTES)].to_vec());
        }
    }

    pub async fn run<T: Outcome>(mut self, command: impl Future<Output = Result<T>>) -> Result<T> {
        let [before, after] = self.delays;
        self.if_cancelled = Some("cancelled before it was executed");
        wait(before).await;
        self.if_cancelled = Some("cancelled while it was waiting");
        let failure = self.failure;
        let mut command = pin!(async {
            let Some(FailedCall { wait, is_executed }) = failure else {
                return command.await;
            };
            if is_executed {
                drop(command.await);
            }
            executor::sleep(wait).await;
            Err(outage_error(is_executed))
        });
        let (mut result, waited) = match futures::poll!(&mut command) {
            Poll::Ready(result) => (result, Duration::ZERO),
            Poll::Pending => {
                self.record(format_args!("waits"));
                let began_at = Instant::now();
                (command.await, began_at.elapsed())
            }
        };
        self.finish(result.as_mut().map(|it| it as _).map_err(|it| &*it), waited);
        self.if_cancelled = Some("the same call is cancelled before it returns, but has executed");
        wait(after).await;
        self.if_cancelled = None;
        result
    }

    fn finish(&self, result: Result<&mut dyn Outcome, &crate::Error>, waited: Duration) {
        let Some(args) = &self.args else { return };
        let timing = fmt::from_fn(|f| {
            let [before, after] = self.delays;
            if !waited.is_zero() {
                write!(f, " [waited {waited:?}]")?;
            }
            describe_delay(f, before, "before")?;
            describe_delay(f, after, "afterwards")
        });
        match result {
            Ok(outcome) => {
                outcome.observe(args.first().map_or(&[], Vec::as_slice));
                let outcome = fmt::from_fn(|f| outcome.describe(f));
                self.record(format_args!("{outcome}{timing}"));
            }
            Err(error) => self.record(format_args!("failed{timing}: {error}")),
        }
    }

    fn record(&self, outcome: fmt::Arguments<'_>) {
        if let Some(args) = &self.args {
            let args: Vec<&[u8]> = args.iter().map(Vec::as_slice).collect();
            record(RecordKind::Call, self.method, &args, outcome);
        }
    }
}

impl Drop for SimulatedCall {
    fn drop(&mut self) {
        if let Some(outcome) = self.if_cancelled {
            self.record(format_args!("{outcome}"));
        }
    }
}

/// Fails a call that is otherwise neither delayed nor recorded here, if its server has an outage.
pub fn fail_in_outage(method: &'static str, name: &str) -> BoxFuture<'static, Result<()>> {
    let mut call = SimulatedCall::new(method, false);
    call.draw_failure(false);
    if call.failure.is_none() {
        return std::future::ready(Ok(())).boxed();
    }
    call.arg(&name);
    call.run(std::future::ready(Ok(()))).boxed()
}

fn outage_error(is_executed: bool) -> crate::Error {
    let (backend, message) = ("redis", "a simulated outage (the fault `FailedCalls`)");
    if is_executed {
        crate::Error::unknown_outcome(backend, message)
    } else {
        crate::Error::backend(backend, message)
    }
}

async fn wait(delay: Delay) {
    match delay {
        Delay::None => {}
        Delay::Yields(count) => {
            for _ in 0..count {
                tokio::task::yield_now().await;
            }
        }
        Delay::Sleep(duration) => executor::sleep(duration).await,
    }
}

fn describe_delay(f: &mut fmt::Formatter<'_>, delay: Delay, when: &str) -> fmt::Result {
    match delay {
        Delay::None => Ok(()),
        Delay::Yields(_) => write!(f, " [other tasks run {when}]"),
        Delay::Sleep(duration) => write!(f, " [slowed by {duration:?} {when}]"),
    }
}

/// Implements [`Outcome`] with a closure that returns what to print with `Debug`.
macro_rules! outcomes {
    ($($($type:ty),+ => |$outcome:pat_param| $shown:expr;)*) => {$($(
        impl Outcome for $type {
            fn describe(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                let $outcome = self;
                write!(f, "{:?}", $shown)
            }
        }
    )+)*};
}

outcomes! {
    bool, i64, usize, Ttl => |it| it;
    () => |()| format_args!("ok");
    PresenceDiffs, CountUpdates => |_| format_args!("ok");
    Bytes => |it| String::from_utf8_lossy(&it[..it.len().min(MAX_ARG_BYTES)]);
    Values => |it| list(it.iter().map(|value| Bytes::copy_from_slice(value.as_ref())));
    Presences => |it| list(it.keys().cloned());
    PresencePage => |it| list(it.presences.keys().cloned());
    Present => |it| shown(&it.meta);
    MessageId => |it| format_args!("{it}");
    HistoryMessage => |it| format_args!("{}: {:?}", it.id, shown(&it.payload));
    PresenceCount => |it| format_args!("{:?}: {} players", shown(&it.topic), it.players);
    (Bytes, Bytes) => |(name, value)| format_args!("{:?}: {:?}", shown(name), shown(value));
}

impl<T: Outcome> Outcome for Vec<T> {
    fn describe(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter().map(shown)).finish()
    }
}

impl<T: Outcome> Outcome for Option<T> {
    fn describe(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Some(outcome) => outcome.describe(f),
            None => f.write_str("none"),
        }
    }

    fn observe(&mut self, name: &[u8]) {
        if let Some(outcome) = self {
            outcome.observe(name);
        }
    }
}

impl<T> Outcome for SyncStream<T> {
    fn describe(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("subscribed")
    }
}

impl Outcome for Subscription {
    fn describe(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("subscribed")
    }

    fn observe(&mut self, name: &[u8]) {
        self.record_as(name);
    }
}

impl Outcome for Tracked {
    fn describe(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("tracked")
    }

    fn observe(&mut self, _: &[u8]) {
        self.record_changes();
    }
}

fn shown(outcome: &impl Outcome) -> impl fmt::Debug {
    fmt::from_fn(|f| outcome.describe(f))
}

fn list(values: impl Iterator<Item = Bytes>) -> impl fmt::Debug {
    let values: Vec<Bytes> = values.take(MAX_ARGS).collect();
    fmt::from_fn(move |f| values.describe(f))
}
