//! The open `tracing` spans of a simulation, whose fields its log lines keep.
//!
//! A span that the program's own subscriber wants has that subscriber's ID, and stays open for as
//! long as it says. Any other has an ID from the top of the range, and is counted here.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt::{self, Write as _};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use tracing_core::Metadata;
use tracing_core::field::{Field, Visit};
use tracing_core::span::{Attributes, Current, Id};

thread_local! {
    /// The spans that this thread has entered, the innermost last.
    static ENTERED: RefCell<Vec<Arc<Span>>> = const { RefCell::new(Vec::new()) };
}

#[derive(Default)]
pub(crate) struct Spans {
    open: Mutex<BTreeMap<u64, Arc<Span>>>,
    own_ids: AtomicU64,
}

pub(crate) struct Span {
    id: Id,
    metadata: &'static Metadata<'static>,
    parent: Option<Arc<Span>>,
    /// `None` unless log lines show the span.
    fields: Option<Mutex<String>>,
    /// `None` if the program's subscriber counts them.
    handles: Option<AtomicU64>,
}

impl Spans {
    /// Opens a span, with the ID that the program's subscriber has given it, if any.
    pub(crate) fn open(&self, attributes: &Attributes<'_>, id: Option<Id>, is_shown: bool) -> Id {
        let own_id = || Id::from_u64(u64::MAX - self.own_ids.fetch_add(1, Ordering::Relaxed));
        let span = Span {
            handles: id.is_none().then(|| AtomicU64::new(1)),
            id: id.unwrap_or_else(own_id),
            metadata: attributes.metadata(),
            parent: self.parent(attributes.parent(), attributes.is_contextual()),
            fields: is_shown.then(Mutex::default),
        };
        span.add_fields(|visitor| attributes.record(visitor));
        let id = span.id.clone();
        self.open.lock().insert(id.into_u64(), Arc::new(span));
        id
    }

    pub(crate) fn get(&self, id: &Id) -> Option<Arc<Span>> {
        self.open.lock().get(&id.into_u64()).cloned()
    }

    /// Whether the program's subscriber does not know this span.
    pub(super) fn is_own(&self, id: &Id) -> bool {
        self.get(id).is_some_and(|it| it.handles.is_some())
    }

    pub(crate) fn close(&self, id: &Id) {
        self.open.lock().remove(&id.into_u64());
    }

    /// The span that an event or another span is in.
    pub(super) fn parent(&self, explicit: Option<&Id>, is_contextual: bool) -> Option<Arc<Span>> {
        if is_contextual {
            innermost()
        } else {
            self.get(explicit?)
        }
    }

    pub(crate) fn enter(&self, id: &Id) {
        // A thread that is exiting logs nothing more.
        let _ = ENTERED.try_with(|entered| entered.borrow_mut().extend(self.get(id)));
    }
}

pub(crate) fn exit(id: &Id) {
    let _ = ENTERED.try_with(|entered| {
        let mut entered = entered.borrow_mut();
        if let Some(index) = entered.iter().rposition(|it| it.id == *id) {
            entered.remove(index);
        }
    });
}

pub(crate) fn current() -> Current {
    innermost().map_or_else(Current::none, |it| Current::new(it.id.clone(), it.metadata))
}

fn innermost() -> Option<Arc<Span>> {
    ENTERED.try_with(|it| it.borrow().last().cloned()).ok()?
}

impl Span {
    pub(super) fn add_fields(&self, record: impl FnOnce(&mut dyn Visit)) {
        if let Some(fields) = &self.fields {
            let mut text = String::new();
            record(&mut |field: &Field, value: &dyn fmt::Debug| {
                // Writing to a string cannot fail.
                let _ = write!(text, " {field}={value:?}");
            });
            fields.lock().push_str(&text);
        }
    }

    /// The number of handles, unless the program's subscriber counts them.
    pub(super) fn handles(&self) -> Option<&AtomicU64> {
        self.handles.as_ref()
    }

    /// Formats the span and its parents, as in `match{id=7}: turn: `.
    pub(crate) fn prefix(&self) -> String {
        let mut parts = Vec::new();
        for span in std::iter::successors(Some(self), |it| it.parent.as_deref()) {
            let name = span.metadata.name();
            parts.extend(span.fields.as_ref().map(|it| match it.lock().trim_start() {
                "" => format!("{name}: "),
                fields => format!("{name}{{{fields}}}: "),
            }));
        }
        parts.into_iter().rev().collect()
    }
}
