//! Simulation hooks: how a simulator on this thread delays, fails and records a program's calls.
//!
//! Production has no simulator. It looks for one only when it connects, creates a handle or waits
//! for the network, so local calls do not pay for the hooks.

use std::cell::Cell;
use std::fmt;
use std::time::Duration;

/// The simulator of a thread.
pub trait Simulator {
    /// Draws the delays before and after a call.
    fn draw_delays(&self) -> [Delay; 2];

    /// Draws a timeout that replaces that of a wait for another node.
    fn draw_timeout(&self) -> Option<Duration>;

    /// Draws how a call fails, if its server has an outage.
    fn draw_failure(&self) -> Option<FailedCall>;

    /// Whether records are wanted. That must not change the run.
    fn is_recording(&self) -> bool;

    /// Adds a line to the report.
    fn record(&self, record: &Record<'_>);

    /// Fails the run, because the program has tried to reach the real world.
    fn refuse(&self, message: &str);
}

/// A wait that is added to a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Delay {
    /// The call does not wait.
    None,
    /// Other tasks run this many times, without virtual time passing.
    Yields(u8),
    /// Virtual time passes.
    Sleep(Duration),
}

/// How a call fails while the backend is unreachable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FailedCall {
    /// How long the error takes.
    pub wait: Duration,
    /// Whether only the reply is lost.
    pub is_executed: bool,
}

/// Something that the program has done or received.
#[derive(Debug)]
pub struct Record<'a> {
    /// The kind of line in the report.
    pub kind: RecordKind,
    /// The method, or the type of event.
    pub action: &'a str,
    /// Keys, players and values.
    pub args: &'a [&'a [u8]],
    /// The result, which may be empty.
    pub outcome: fmt::Arguments<'a>,
}

/// What a [`Record`] is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RecordKind {
    /// The program has called a method.
    Call,
    /// It has taken an item from a stream.
    Delivery,
    /// That item was a gap.
    Gap,
}

thread_local! {
    static SIMULATOR: Cell<Option<&'static dyn Simulator>> = const { Cell::new(None) };
}

/// Sets the simulator for the rest of this thread's life.
pub fn install(simulator: &'static dyn Simulator) {
    SIMULATOR.set(Some(simulator));
}

/// The simulator of this thread, if it has one.
pub fn current() -> Option<&'static dyn Simulator> {
    SIMULATOR.get()
}

/// Passes a record to this thread's simulator, if that is recording.
pub fn record(kind: RecordKind, action: &str, args: &[&[u8]], outcome: fmt::Arguments<'_>) {
    if let Some(simulator) = current().filter(|it| it.is_recording()) {
        simulator.record(&Record {
            kind,
            action,
            args,
            outcome,
        });
    }
}

/// The timeout of a wait for another node, which a simulator may shorten.
pub(crate) fn timeout(usual: Duration) -> Duration {
    let drawn = current().and_then(Simulator::draw_timeout);
    drawn.map_or(usual, |it| it.min(usual))
}
