//! The bridge to JavaScript: values, events, handles and the log.

pub(crate) mod event_queue;
pub(crate) mod fast_path;
mod held_events;
pub(crate) mod js_values;
pub(crate) mod logging;
pub(crate) mod stream_waker;
pub(crate) mod thread_tables;
