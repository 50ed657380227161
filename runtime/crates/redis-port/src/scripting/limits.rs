//! The time, memory and nesting limits of a script.
//!
//! A script holds the node's state lock, so everything that it can start must notice its deadline.
//! Lua code does so in an instruction hook, and Rust code through a [`Meter`].

use std::cell::Cell;
use std::time::Duration;

use mlua::state::{GcIncParams, GcMode};
use mlua::{Error, HookTriggers, Lua, Result, VmState};
use tokio::time::Instant;

/// The maximum size of a thread's Lua heap, and of a string that a library function builds. At most
/// half of the heap is garbage.
pub(super) const MAX_MEMORY_BYTES: usize = 128 * 1024 * 1024;

/// The maximum nesting of tables in a reply, in JSON and in `MessagePack`. It bounds the recursion
/// of their encoders and decoders.
pub(super) const MAX_DEPTH: usize = 128;

/// The maximum number of values that a function returns. It is the size of Lua's stack.
pub(super) const MAX_RESULTS: usize = 8000;

/// The number of Lua instructions between checks of the deadline, while the heap is small.
const MAX_HOOK_INTERVAL: usize = 100;

/// One instruction can scan the whole heap, for example to compare two strings. The hook interval
/// shrinks as the heap grows, so that about this many bytes can be scanned between two checks.
const BYTES_PER_CHECK: usize = 256 * 1024 * 1024;

/// The number of small steps that Rust code takes between checks of the deadline.
const STEPS_PER_CHECK: usize = 4096;

thread_local! {
    static DEADLINE: Cell<Option<Deadline>> = const { Cell::new(None) };
    static IS_OUT_OF_MEMORY: Cell<bool> = const { Cell::new(false) };
    /// Whether any coroutine may have a hook interval below the maximum.
    static IS_HOOK_SHORTENED: Cell<bool> = const { Cell::new(false) };
}

/// The last tenth of the timeout begins only when the script is seen to have used up the rest. A
/// short script therefore survives a pause of the process.
#[derive(Clone, Copy)]
struct Deadline {
    at: Instant,
    last_tenth: Option<Duration>,
}

#[derive(Debug, thiserror::Error)]
#[error("the script timed out")]
pub(super) struct TimedOut;

/// A library function has reached a limit that Redis does not have.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct LimitExceeded(String);

pub(super) fn exceeded(message: String) -> Error {
    Error::external(LimitExceeded(message))
}

/// Ends the running script as its timeout would, so that `pcall` cannot keep it running.
pub(super) fn stop() -> Error {
    DEADLINE.set(Some(Deadline {
        at: Instant::now(),
        last_tenth: None,
    }));
    Error::external(TimedOut)
}

/// Ends the running script because an allocation has failed, even if the script caught that.
pub(super) fn stop_for_memory() -> Error {
    IS_OUT_OF_MEMORY.set(true);
    stop()
}

/// Whether the script was ended by [`stop_for_memory`].
pub(super) fn is_stopped_for_memory() -> bool {
    IS_OUT_OF_MEMORY.get()
}

/// Starts the timeout of this thread's next script.
pub(super) fn start_timeout(timeout: Duration) {
    IS_OUT_OF_MEMORY.set(false);
    DEADLINE.set(Some(Deadline {
        at: Instant::now() + timeout * 9 / 10,
        last_tenth: Some(timeout / 10),
    }));
}

/// Fails from the deadline on, so a script that catches the error gets it again.
#[inline]
pub(super) fn check_deadline() -> Result<()> {
    let now = Instant::now();
    let Some(deadline) = DEADLINE.get().filter(|deadline| now >= deadline.at) else {
        return Ok(());
    };
    let Some(last_tenth) = deadline.last_tenth else {
        return Err(Error::external(TimedOut));
    };
    DEADLINE.set(Some(Deadline {
        at: now + last_tenth,
        last_tenth: None,
    }));
    Ok(())
}

/// Installs the hook in a new Lua state. Coroutines inherit it.
pub(super) fn install(lua: &Lua) -> Result<()> {
    DEADLINE.set(None);
    lua.set_memory_limit(MAX_MEMORY_BYTES)?;
    // Lua 5.1 does not collect when an allocation fails, and its incremental collector advances by
    // the number of allocations, not by their size. With a multiplier of zero, it runs a whole
    // cycle whenever the heap has doubled.
    lua.gc_set_mode(GcMode::Incremental(
        GcIncParams::default().step_multiplier(0),
    ));
    set_hook(lua, MAX_HOOK_INTERVAL)
}

/// Adapts the hook interval to the heap before a script starts.
pub(super) fn reset_hook(lua: &Lua) -> Result<()> {
    adapt_hook(lua)?;
    IS_HOOK_SHORTENED.set(hook_interval(lua) < MAX_HOOK_INTERVAL);
    Ok(())
}

/// Checks the deadline, and adapts the hook interval of the running coroutine to the heap.
pub(super) fn poll(lua: &Lua) -> Result<()> {
    check_deadline()?;
    adapt_hook(lua)
}

fn adapt_hook(lua: &Lua) -> Result<()> {
    let interval = hook_interval(lua);
    if interval == MAX_HOOK_INTERVAL && !IS_HOOK_SHORTENED.get() {
        return Ok(());
    }
    IS_HOOK_SHORTENED.set(true);
    set_hook(lua, interval)
}

fn hook_interval(lua: &Lua) -> usize {
    (BYTES_PER_CHECK / lua.used_memory().max(1)).clamp(1, MAX_HOOK_INTERVAL)
}

fn set_hook(lua: &Lua, interval: usize) -> Result<()> {
    let triggers = HookTriggers::new().every_nth_instruction(interval as u32);
    lua.set_global_hook(triggers, |lua, _| poll(lua).map(|()| VmState::Continue))
}

/// Fails if a string of this size could not be stored in the Lua heap.
#[inline]
pub(super) fn check_size(bytes: usize) -> Result<()> {
    if bytes > MAX_MEMORY_BYTES {
        return Err(Error::MemoryError(String::new()));
    }
    Ok(())
}

/// Counts the steps of a loop in Rust, and checks the deadline at intervals.
#[derive(Default)]
pub(super) struct Meter {
    steps: usize,
}

impl Meter {
    #[inline]
    pub(super) fn charge(&mut self, steps: usize) -> Result<()> {
        self.steps += steps;
        if self.steps < STEPS_PER_CHECK {
            return Ok(());
        }
        self.steps = 0;
        check_deadline()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_script_gets_a_tenth_of_the_timeout_after_a_pause_of_any_length() {
        start_timeout(Duration::from_millis(500));
        tokio::time::advance(Duration::from_mins(1)).await;
        assert!(check_deadline().is_ok());
        tokio::time::advance(Duration::from_millis(49)).await;
        assert!(check_deadline().is_ok());
        tokio::time::advance(Duration::from_millis(1)).await;
        assert!(check_deadline().is_err());
        assert!(check_deadline().is_err());
    }
}
