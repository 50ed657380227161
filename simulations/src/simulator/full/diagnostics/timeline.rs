//! The timeline of a run: faults, the nodes' log, the user's log, calls and panics, in virtual time.

use std::collections::{BTreeMap, VecDeque};
use std::fmt::Write as _;
use std::time::Duration;

use crate::simulator::full::machine;

/// How many entries of each kind are kept. A chatty server therefore displaces no fault.
const MAX_ENTRIES: usize = 20_000;

/// The length at which the text of an entry is cut.
const MAX_TEXT_BYTES: usize = 1000;

#[derive(Debug, Default)]
pub(crate) struct Timeline {
    /// One for each machine.
    pub(crate) lanes: Vec<Lane>,
    by_kind: BTreeMap<EntryKind, VecDeque<Entry>>,
    /// How many entries of each kind are no longer kept.
    dropped: BTreeMap<EntryKind, usize>,
    /// How many entries were added, including those that are no longer kept.
    pub(crate) total: usize,
}

#[derive(Debug)]
pub(crate) struct Lane {
    pub(crate) name: String,
    /// Each state of its process, with the time at which it began.
    pub(crate) states: Vec<(Duration, ProcessState)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ProcessState {
    Running,
    Paused,
    Stopped,
}

#[derive(Debug)]
pub(crate) struct Entry {
    pub(crate) at: Duration,
    number: usize,
    pub(crate) kind: EntryKind,
    pub(crate) machine: Option<usize>,
    pub(crate) text: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum EntryKind {
    /// A fault, or another action of the scenario.
    Fault,
    /// A log line of headcount, such as a membership change.
    Node,
    /// The move of a hosted actor.
    Actor,
    /// A loss, a duplicate or another surprise for the user's sockets.
    Network,
    /// A log line of the user's code.
    Log,
    /// A `DEBUG` line that was asked for.
    Debug,
    Panic,
    /// A call of the user's code, with its result.
    Call,
    /// A message or an update that the user's code has taken from a stream.
    Delivery,
    /// A gap that it has taken.
    Gap,
}

impl EntryKind {
    /// Whether only the HTML page shows it, where the lines can be filtered.
    pub(crate) fn is_call_log(self) -> bool {
        matches!(self, Self::Call | Self::Delivery | Self::Gap)
    }

    /// How many entries are shown. An old fault can still be the cause, so faults have a higher limit.
    fn limit(self, of_each_kind: usize) -> usize {
        if self == Self::Fault {
            of_each_kind.saturating_mul(4)
        } else {
            of_each_kind
        }
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Fault => "world",
            Self::Node => "node",
            Self::Actor => "actor",
            Self::Network => "net",
            Self::Log => "log",
            Self::Debug => "debug",
            Self::Panic => "PANIC",
            Self::Call => "call",
            Self::Delivery => "recv",
            Self::Gap => "gap",
        }
    }
}

impl Timeline {
    pub(crate) fn add(
        &mut self,
        at: Duration,
        kind: EntryKind,
        machine: Option<usize>,
        mut text: String,
    ) {
        if text.len() > MAX_TEXT_BYTES {
            text = format!("{}..", &text[..text.floor_char_boundary(MAX_TEXT_BYTES)]);
        }
        let entries = self.by_kind.entry(kind).or_default();
        if entries.len() == MAX_ENTRIES {
            entries.pop_front();
            *self.dropped.entry(kind).or_default() += 1;
        }
        entries.push_back(Entry {
            at,
            number: self.total,
            kind,
            machine,
            text,
        });
        self.total += 1;
    }

    /// The last entries of each kind, in the order of their times.
    pub(crate) fn latest(&self, of_each_kind: usize) -> Vec<&Entry> {
        let mut entries: Vec<&Entry> = (self.by_kind.iter())
            .flat_map(|(kind, it)| it.iter().rev().take(kind.limit(of_each_kind)))
            .collect();
        entries.sort_by_key(|entry| (entry.at, entry.number));
        entries
    }

    /// The log lines of a machine's node since its process last began to run.
    pub(crate) fn node_log(&self, machine: usize) -> Vec<String> {
        let states = &self.lanes[machine].states;
        let restart = (states.windows(2)).rfind(|it| it[0].1 == ProcessState::Stopped);
        let since = restart.map_or(Duration::ZERO, |it| it[1].0);
        let entries = self.by_kind.get(&EntryKind::Node).into_iter().flatten();
        entries
            .filter(|it| it.machine == Some(machine) && it.at >= since)
            .map(|it| it.text.clone())
            .collect()
    }

    /// How many entries of a kind were added.
    #[cfg(feature = "script")]
    pub(crate) fn count(&self, kind: EntryKind) -> usize {
        self.by_kind.get(&kind).map_or(0, VecDeque::len) + self.dropped.get(&kind).unwrap_or(&0)
    }

    pub(crate) fn name_of(&self, machine: Option<usize>) -> &str {
        machine.map_or("", |index| &self.lanes[index].name)
    }

    /// Replaces the addresses of machines with their names.
    pub(crate) fn with_names(&self, text: &str) -> String {
        let lanes = self.lanes.iter().enumerate();
        lanes.fold(text.to_owned(), |text, (index, lane)| {
            text.replace(
                &format!("{}:", machine::ip(index)),
                &format!("{}:", lane.name),
            )
        })
    }

    /// Formats the [latest](Self::latest) entries for a terminal, one on each line.
    pub(crate) fn to_text(&self, of_each_kind: usize) -> String {
        let mut entries = self.latest(of_each_kind);
        entries.retain(|it| !it.kind.is_call_log());
        let mut omitted = BTreeMap::new();
        let mut is_cut_off = false;
        for (kind, kept) in self.by_kind.iter().filter(|(it, _)| !it.is_call_log()) {
            let hidden = kept.len().saturating_sub(kind.limit(of_each_kind));
            omitted.insert(*kind, hidden + self.dropped.get(kind).unwrap_or(&0));
            is_cut_off |= hidden > 0;
        }
        let (shown, total) = (
            entries.len(),
            entries.len() + omitted.values().sum::<usize>(),
        );
        let mut text = if shown < total {
            format!("timeline (the last of each kind, {shown} of {total} lines):")
        } else {
            "timeline:".to_owned()
        };
        let width = self.lanes.iter().map(|it| it.name.len()).max().unwrap_or(0);
        for entry in entries {
            let (at, name, kind) = (
                entry.at.as_secs_f64(),
                self.name_of(entry.machine),
                entry.kind.name(),
            );
            // Writing to a string cannot fail.
            if let Some(count @ 1..) = omitted.remove(&entry.kind) {
                let _ = write!(
                    text,
                    "\n{:>11}  {:width$}  {kind:5}  ({count} earlier lines are omitted)",
                    "", ""
                );
            }
            let line = printable(&entry.text);
            let _ = write!(text, "\n{at:>9.3} s  {name:width$}  {kind:5}  {line}");
        }
        if is_cut_off {
            text.push_str(
                "\nEarlier lines are cut off above. A replay and the HTML page show them.",
            );
        }
        text
    }
}

/// Escapes the characters that a terminal would act on.
pub(crate) fn printable(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        if character.is_control() {
            escaped.extend(character.escape_debug());
        } else {
            escaped.push(character);
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_of_log_lines_is_bounded_and_displaces_no_fault() {
        let mut timeline = Timeline::default();
        timeline.add(
            Duration::ZERO,
            EntryKind::Fault,
            None,
            "é".repeat(MAX_TEXT_BYTES),
        );
        for _ in 0..=MAX_ENTRIES {
            timeline.add(
                Duration::ZERO,
                EntryKind::Log,
                None,
                "two\nlines".to_owned(),
            );
        }
        let entries = timeline.latest(usize::MAX);
        assert_eq!(
            (entries.len(), entries[0].text.len()),
            (MAX_ENTRIES + 1, MAX_TEXT_BYTES + 2)
        );
        let text = timeline.to_text(1);
        assert_eq!(text.matches("earlier lines are omitted").count(), 1);
        assert!(text.contains("(20000 earlier lines") && text.contains("cut off"));
        assert!(timeline.to_text(usize::MAX).contains("(1 earlier lines"));
        assert!(
            text.contains("2 of 20002 lines") && text.contains("two\\nlines"),
            "{text}"
        );
    }
}
