//! A machine: an address, a clock, and the process that may run on it.
//!
//! While a process is paused, its input is buffered here as in a kernel: all stream data, and as
//! many datagrams as a socket holds. Its timers are also deferred, and fire late.

use std::collections::VecDeque;
use std::sync::Arc;

use super::clock::{MachineClock, SharedTime};
use super::connection::Endpoint;
use super::event::{Segment, Timer};
use super::gossip::Message;
use super::process::Process;

/// The number of datagrams buffered for a paused process.
const MAX_WAITING_DATAGRAMS: usize = 256;

/// A machine.
#[derive(Debug)]
pub(crate) struct Machine {
    /// A machine without power sends nothing, not even resets.
    pub(crate) has_power: bool,
    pub(crate) clock: Arc<MachineClock>,
    pub(crate) process: Option<Box<Process>>,
    pub(crate) starts: u64,
    pub(crate) is_paused: bool,
    inbox: Inbox,
}

/// The input buffered for a paused process.
#[derive(Debug, Default)]
pub(crate) struct Inbox {
    pub(crate) input: VecDeque<Input>,
    pub(crate) timers: VecDeque<Timer>,
    /// Jobs that were woken.
    pub(crate) jobs: Vec<u64>,
    datagrams: usize,
}

/// Network input for a process.
#[derive(Debug)]
pub(crate) enum Input {
    Segment { to: Endpoint, segment: Segment },
    Datagram { from: u32, message: Message },
}

impl Machine {
    pub(crate) fn new(now: &SharedTime) -> Self {
        Self {
            has_power: true,
            clock: Arc::new(MachineClock::new(now)),
            process: None,
            starts: 0,
            is_paused: false,
            inbox: Inbox::default(),
        }
    }

    pub(crate) fn buffer_input(&mut self, input: Input) {
        if matches!(input, Input::Datagram { .. }) {
            if self.inbox.datagrams == MAX_WAITING_DATAGRAMS {
                return;
            }
            self.inbox.datagrams += 1;
        }
        self.inbox.input.push_back(input);
    }

    pub(crate) fn buffer_timer(&mut self, timer: Timer) {
        self.inbox.timers.push_back(timer);
    }

    pub(crate) fn buffer_job(&mut self, id: u64) {
        self.inbox.jobs.push(id);
    }

    pub(crate) fn take_inbox(&mut self) -> Inbox {
        std::mem::take(&mut self.inbox)
    }
}
