//! A `tracing` subscriber that copies log lines to the timeline, and passes everything on to the
//! program's own subscriber.

use std::fmt::{self, Write as _};

use tracing_core::dispatcher::{self, DefaultGuard};
use tracing_core::field::Field;
use tracing_core::span::{Attributes, Current, Id, Record};
use tracing_core::{Dispatch, Event, Interest, Level, Metadata, Subscriber};

use super::context;
use super::timeline::EntryKind;

/// Lines of a node that would only repeat a start or a membership change.
const ROUTINE_LINES: [&str; 2] = ["linked with ", " is listening on "];

/// The module that logs the moves of actors, at the level `DEBUG`.
const PLACEMENT_TARGET: &str = "headcount_game::actors::host::placement";

struct LogCapture(Dispatch);

/// Captures this thread's log until the guard is dropped.
pub(super) fn install(is_quiet: bool) -> DefaultGuard {
    let next = if is_quiet {
        Dispatch::none()
    } else {
        dispatcher::get_default(Dispatch::clone)
    };
    dispatcher::set_default(&Dispatch::new(LogCapture(next)))
}

fn is_captured(metadata: &Metadata<'_>) -> bool {
    metadata.is_event()
        && (*metadata.level() <= Level::INFO || metadata.target() == PLACEMENT_TARGET)
        && !metadata.target().starts_with("chitchat")
}

fn capture(event: &Event<'_>) {
    let metadata = event.metadata();
    let (mut message, mut fields) = (String::new(), String::new());
    event.record(&mut |field: &Field, value: &dyn fmt::Debug| {
        // Writing to a string cannot fail.
        let _ = match field.name() {
            "message" => write!(message, "{value:?}"),
            name => write!(fields, " {name}={value:?}"),
        };
    });
    let (kind, text) = if metadata.target() == PLACEMENT_TARGET {
        (EntryKind::Actor, message)
    } else if metadata.target().starts_with("headcount") {
        if ROUTINE_LINES.iter().any(|it| message.contains(it)) {
            return;
        }
        // The rest is advice for operators.
        let end = [". ", "; "].iter().filter_map(|it| message.find(it)).min();
        message.truncate(end.unwrap_or(message.len()));
        (EntryKind::Node, message)
    } else if *metadata.level() == Level::INFO {
        (EntryKind::Log, message + &fields)
    } else {
        (
            EntryKind::Log,
            format!("{}: {message}{fields}", metadata.level()),
        )
    };
    context::report(move |context| context.record(kind, context.machine.get(), text));
}

impl Subscriber for LogCapture {
    fn register_callsite(&self, _: &'static Metadata<'static>) -> Interest {
        Interest::sometimes()
    }

    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        is_captured(metadata) || self.0.enabled(metadata)
    }

    fn event(&self, event: &Event<'_>) {
        if is_captured(event.metadata()) {
            capture(event);
            if !self.0.enabled(event.metadata()) {
                return;
            }
        }
        self.0.event(event);
    }

    fn new_span(&self, span: &Attributes<'_>) -> Id {
        self.0.new_span(span)
    }

    fn record(&self, span: &Id, values: &Record<'_>) {
        self.0.record(span, values);
    }

    fn record_follows_from(&self, span: &Id, follows: &Id) {
        self.0.record_follows_from(span, follows);
    }

    fn enter(&self, span: &Id) {
        self.0.enter(span);
    }

    fn exit(&self, span: &Id) {
        self.0.exit(span);
    }

    fn clone_span(&self, span: &Id) -> Id {
        self.0.clone_span(span)
    }

    fn try_close(&self, span: Id) -> bool {
        self.0.try_close(span)
    }

    fn current_span(&self) -> Current {
        self.0.current_span()
    }
}
