//! A `tracing` subscriber that copies log lines to the timeline, and passes everything on to the
//! program's own subscriber.

use std::fmt::{self, Write as _};
use std::sync::atomic::Ordering;

use tracing_core::dispatcher::{self, DefaultGuard};
use tracing_core::field::Field;
use tracing_core::span::{Attributes, Current, Id, Record};
use tracing_core::{Dispatch, Event, Interest, Level, Metadata, Subscriber};

use super::failure::DEBUG_VARIABLE;
use super::spans::{self, Spans};
use super::timeline::EntryKind;
use crate::simulator::full::context;

/// Lines of a node that would only repeat a start or a membership change.
const ROUTINE_LINES: [&str; 2] = ["linked with ", " is listening on "];

/// The module that logs the moves of actors, at the level `DEBUG`.
const PLACEMENT_TARGET: &str = "headcount_game::actors::host::placement";

struct LogCapture {
    next: Dispatch,
    spans: Spans,
    /// The prefixes of the targets whose `DEBUG` lines are captured too.
    debug_targets: Vec<String>,
}

/// Captures this thread's log until the guard is dropped.
pub(crate) fn install(is_quiet: bool) -> DefaultGuard {
    let next = if is_quiet {
        Dispatch::none()
    } else {
        dispatcher::get_default(Dispatch::clone)
    };
    let debug_targets = std::env::var(DEBUG_VARIABLE).unwrap_or_default();
    let debug_targets = debug_targets
        .split(',')
        .map(str::trim)
        .filter(|it| !it.is_empty());
    dispatcher::set_default(&Dispatch::new(LogCapture {
        next,
        spans: Spans::default(),
        // A crate's target has underscores where its name has hyphens.
        debug_targets: debug_targets.map(|it| it.replace('-', "_")).collect(),
    }))
}

impl LogCapture {
    fn is_captured(&self, metadata: &Metadata<'_>) -> bool {
        let (level, target) = (*metadata.level(), metadata.target());
        let is_selected = |it: &String| it == "all" || target.starts_with(it.as_str());
        let is_wanted = level <= Level::INFO
            || target == PLACEMENT_TARGET
            || level == Level::DEBUG && self.debug_targets.iter().any(is_selected);
        is_wanted && !target.starts_with("chitchat")
    }

    fn capture(&self, event: &Event<'_>) {
        let (level, target) = (*event.metadata().level(), event.metadata().target());
        let (mut message, mut fields) = (String::new(), String::new());
        event.record(&mut |field: &Field, value: &dyn fmt::Debug| {
            // Writing to a string cannot fail.
            let _ = match field.name() {
                "message" => write!(message, "{value:?}"),
                name => write!(fields, " {name}={value:?}"),
            };
        });
        let (kind, text) = if target == PLACEMENT_TARGET {
            (EntryKind::Actor, message)
        } else if target.starts_with("headcount") && level != Level::DEBUG {
            if ROUTINE_LINES.iter().any(|it| message.contains(it)) {
                return;
            }
            // The rest is advice for operators.
            let end = [". ", "; "].iter().filter_map(|it| message.find(it)).min();
            message.truncate(end.unwrap_or(message.len()));
            (EntryKind::Node, message)
        } else {
            let span = self.spans.parent(event.parent(), event.is_contextual());
            let text = span.map_or_default(|it| it.prefix()) + &message + &fields;
            match level {
                Level::DEBUG => (EntryKind::Debug, text),
                Level::INFO => (EntryKind::Log, text),
                _ => (EntryKind::Log, format!("{level}: {text}")),
            }
        };
        context::report(move |context| context.record(kind, context.machine.get(), text));
    }
}

impl Subscriber for LogCapture {
    fn register_callsite(&self, _: &'static Metadata<'static>) -> Interest {
        Interest::sometimes()
    }

    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        self.is_captured(metadata) || self.next.enabled(metadata)
    }

    fn event(&self, event: &Event<'_>) {
        if self.is_captured(event.metadata()) {
            self.capture(event);
            if !self.next.enabled(event.metadata()) {
                return;
            }
        }
        self.next.event(event);
    }

    fn new_span(&self, span: &Attributes<'_>) -> Id {
        let is_shown = self.is_captured(span.metadata());
        let id = (!is_shown || self.next.enabled(span.metadata())).then(|| {
            if span.parent().is_some_and(|it| self.spans.is_own(it)) {
                self.next
                    .new_span(&Attributes::new_root(span.metadata(), span.values()))
            } else {
                self.next.new_span(span)
            }
        });
        self.spans.open(span, id, is_shown)
    }

    fn record(&self, id: &Id, values: &Record<'_>) {
        if let Some(span) = self.spans.get(id) {
            span.add_fields(|visitor| values.record(visitor));
        }
        if !self.spans.is_own(id) {
            self.next.record(id, values);
        }
    }

    fn record_follows_from(&self, id: &Id, follows: &Id) {
        if !self.spans.is_own(id) && !self.spans.is_own(follows) {
            self.next.record_follows_from(id, follows);
        }
    }

    fn enter(&self, id: &Id) {
        self.spans.enter(id);
        if !self.spans.is_own(id) {
            self.next.enter(id);
        }
    }

    fn exit(&self, id: &Id) {
        spans::exit(id);
        if !self.spans.is_own(id) {
            self.next.exit(id);
        }
    }

    fn clone_span(&self, id: &Id) -> Id {
        let span = self.spans.get(id);
        let Some(handles) = span.as_ref().and_then(|it| it.handles()) else {
            return self.next.clone_span(id);
        };
        handles.fetch_add(1, Ordering::Relaxed);
        id.clone()
    }

    fn try_close(&self, id: Id) -> bool {
        let span = self.spans.get(&id);
        let is_closed = match span.as_ref().and_then(|it| it.handles()) {
            Some(handles) => handles.fetch_sub(1, Ordering::Relaxed) == 1,
            None => self.next.try_close(id.clone()),
        };
        if is_closed {
            self.spans.close(&id);
        }
        is_closed
    }

    fn current_span(&self) -> Current {
        spans::current()
    }
}
