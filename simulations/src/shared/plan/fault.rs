//! Faults, and the steps that end them.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A fault, or the end of one. Nodes are identified by number. A fault that does not apply to a
/// node's state, such as a crash of a stopped node, has no effect and is not counted. Network
/// faults are one-way, and affect traffic from `from` to `to`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[allow(missing_docs)] // Each variant's comment covers its fields.
pub enum Fault {
    /// Starts a process on a stopped node, with the same name and a new incarnation. All nodes
    /// start automatically at time 0.
    Start { node: usize },
    /// The process dies, and its machine closes its connections.
    Crash { node: usize },
    /// The machine loses power, so its connections are not closed.
    PowerOff { node: usize },
    /// The process leaves gracefully.
    Leave { node: usize },
    /// Pauses the process (SIGSTOP). Its connections stay open, nothing is read or written, and
    /// timers fire late.
    Pause { node: usize },
    /// Resumes a paused process.
    Resume { node: usize },
    /// Cuts all traffic in this direction. Datagrams are lost, and streams stall until they time
    /// out, as in TCP.
    Cut { from: usize, to: usize },
    /// Ends a cut.
    Mend { from: usize, to: usize },
    /// Loses this percentage of datagrams, and delays the same percentage of stream segments as a
    /// retransmission would. At 100, a filter drops all datagrams and streams are unaffected.
    Lose { from: usize, to: usize, percent: u8 },
    /// Duplicates this percentage of datagrams.
    Repeat { from: usize, to: usize, percent: u8 },
    /// Sets the latency range in milliseconds. Varying latency reorders datagrams.
    Delay {
        from: usize,
        to: usize,
        min_ms: u32,
        max_ms: u32,
    },
    /// Holds traffic for `ms` milliseconds from now on, and then delivers it all at once.
    Clog { from: usize, to: usize, ms: u32 },
    /// Limits the bandwidth, so that outboxes fill. At 0, a filter drops all streams and datagrams
    /// are unaffected.
    Narrow {
        from: usize,
        to: usize,
        bytes_per_second: u32,
    },
    /// Removes the bandwidth limit.
    Widen { from: usize, to: usize },
    /// Sets the machine's wall clock `ahead_ms` ahead of the true time, or behind it if negative.
    SetClock { node: usize, ahead_ms: i64 },
    /// Breaks the connection once, when it next carries a snapshot chunk.
    BreakSnapshot { from: usize, to: usize },
}

/// The kind of a fault, without its parameters. Reports count faults by kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[allow(missing_docs)] // `Fault` documents them.
pub enum FaultKind {
    Start,
    Crash,
    PowerOff,
    Leave,
    Pause,
    Resume,
    Cut,
    Mend,
    Lose,
    Repeat,
    Delay,
    Clog,
    Narrow,
    Widen,
    SetClock,
    BreakSnapshot,
}

impl FaultKind {
    /// All kinds.
    pub const ALL: [Self; 16] = [
        Self::Start,
        Self::Crash,
        Self::PowerOff,
        Self::Leave,
        Self::Pause,
        Self::Resume,
        Self::Cut,
        Self::Mend,
        Self::Lose,
        Self::Repeat,
        Self::Delay,
        Self::Clog,
        Self::Narrow,
        Self::Widen,
        Self::SetClock,
        Self::BreakSnapshot,
    ];

    /// Whether the fault is counted once for each message that it affects. Other kinds are counted
    /// once for each fault.
    pub fn is_met_by_messages(self) -> bool {
        match self {
            Self::Cut | Self::Lose | Self::Repeat | Self::Delay | Self::Clog | Self::Narrow => true,
            Self::Start
            | Self::Crash
            | Self::PowerOff
            | Self::Leave
            | Self::Pause
            | Self::Resume
            | Self::Mend
            | Self::Widen
            | Self::SetClock
            | Self::BreakSnapshot => false,
        }
    }

    /// The name used in reports.
    pub fn name(self) -> &'static str {
        match self {
            Self::Start => "start",
            Self::Crash => "crash",
            Self::PowerOff => "power off",
            Self::Leave => "leave",
            Self::Pause => "pause",
            Self::Resume => "resume",
            Self::Cut => "cut",
            Self::Mend => "mend",
            Self::Lose => "loss",
            Self::Repeat => "repetition",
            Self::Delay => "delay",
            Self::Clog => "clog",
            Self::Narrow => "narrow link",
            Self::Widen => "widened link",
            Self::SetClock => "clock set",
            Self::BreakSnapshot => "broken snapshot",
        }
    }
}

impl Fault {
    /// Its kind.
    pub fn kind(&self) -> FaultKind {
        match self {
            Self::Start { .. } => FaultKind::Start,
            Self::Crash { .. } => FaultKind::Crash,
            Self::PowerOff { .. } => FaultKind::PowerOff,
            Self::Leave { .. } => FaultKind::Leave,
            Self::Pause { .. } => FaultKind::Pause,
            Self::Resume { .. } => FaultKind::Resume,
            Self::Cut { .. } => FaultKind::Cut,
            Self::Mend { .. } => FaultKind::Mend,
            Self::Lose { .. } => FaultKind::Lose,
            Self::Repeat { .. } => FaultKind::Repeat,
            Self::Delay { .. } => FaultKind::Delay,
            Self::Clog { .. } => FaultKind::Clog,
            Self::Narrow { .. } => FaultKind::Narrow,
            Self::Widen { .. } => FaultKind::Widen,
            Self::SetClock { .. } => FaultKind::SetClock,
            Self::BreakSnapshot { .. } => FaultKind::BreakSnapshot,
        }
    }

    /// The sender and the receiver that the fault affects. A fault of a single node returns that
    /// node twice.
    pub fn ends(&self) -> (usize, usize) {
        match *self {
            Self::Start { node }
            | Self::Crash { node }
            | Self::PowerOff { node }
            | Self::Leave { node }
            | Self::Pause { node }
            | Self::Resume { node }
            | Self::SetClock { node, .. } => (node, node),
            Self::Cut { from, to }
            | Self::Mend { from, to }
            | Self::Lose { from, to, .. }
            | Self::Repeat { from, to, .. }
            | Self::Delay { from, to, .. }
            | Self::Clog { from, to, .. }
            | Self::Narrow { from, to, .. }
            | Self::Widen { from, to, .. }
            | Self::BreakSnapshot { from, to } => (from, to),
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.describe(&|node| format!("n{node}")))
    }
}

impl Fault {
    pub(crate) fn describe(&self, name_of: &dyn Fn(usize) -> String) -> String {
        let [from, to] = <[usize; 2]>::from(self.ends()).map(name_of);
        match self {
            Self::Start { .. } => format!("{to} starts"),
            Self::Crash { .. } => format!("{to} crashes"),
            Self::PowerOff { .. } => format!("{to} loses power"),
            Self::Leave { .. } => format!("{to} leaves"),
            Self::Pause { .. } => format!("{to} is paused"),
            Self::Resume { .. } => format!("{to} resumes"),
            Self::Cut { .. } => format!("{to} no longer receives from {from}"),
            Self::Mend { .. } => format!("{to} receives from {from} again"),
            Self::Lose { percent: 100, .. } => {
                format!("all datagrams from {from} to {to} are lost")
            }
            Self::Lose { percent, .. } => {
                format!("{percent} % of the traffic from {from} to {to} is lost")
            }
            Self::Repeat { percent, .. } => {
                format!("{percent} % of the datagrams from {from} to {to} are duplicated")
            }
            Self::Delay { min_ms, max_ms, .. } => {
                format!("the latency from {from} to {to} is {min_ms} to {max_ms} ms")
            }
            Self::Clog { ms, .. } => {
                format!("the traffic from {from} to {to} stalls for {ms} ms")
            }
            Self::Narrow {
                bytes_per_second: 0,
                ..
            } => format!("TCP from {from} to {to} is blocked"),
            Self::Narrow {
                bytes_per_second, ..
            } => {
                format!("the bandwidth from {from} to {to} is limited to {bytes_per_second} B/s")
            }
            Self::Widen { .. } => format!("the bandwidth from {from} to {to} is no longer limited"),
            Self::SetClock { ahead_ms, .. } => {
                format!("{to}'s clock is offset by {ahead_ms:+} ms")
            }
            Self::BreakSnapshot { .. } => {
                format!("{from}'s next snapshot to {to} is interrupted")
            }
        }
    }
}
