//! The page for a failed run of a user's server. It opens at the failure, below a chart with a lane
//! for each machine, and can follow one player or key.

use std::fmt::Write as _;
use std::time::Duration;

use crate::shared::html::chart::{Chart, MAX_FAULT_MARKS, colour_key};
use crate::shared::html::page::{Page, escape};
use crate::simulator::full::diagnostics::call_log::{self, CALLS_VARIABLE};
use crate::simulator::full::diagnostics::failure::FailedRun;
use crate::simulator::full::diagnostics::timeline::{Entry, EntryKind, ProcessState};

const STYLE: &str = "<style>
.top { position: sticky; top: 0; padding-bottom: .4rem; background: var(--paper); }
.lanes { max-height: 45vh; overflow: auto; }
.top label { margin-right: 1rem; }
.log { font: 13px/1.3 ui-monospace, monospace; }
.log td { white-space: nowrap; }
.log td:last-child, #failure pre { width: 100%; white-space: pre-wrap; overflow-wrap: anywhere; }
.log tr { scroll-margin-top: 60vh; }
.log tr:target { background: var(--line); }
tr.world, tr.PANIC { color: var(--fault); font-weight: bold; }
tr.node, tr.net, tr.debug { color: var(--soft); }
tr.gap { color: var(--pause); font-weight: bold; }
.log button { all: unset; color: var(--a); cursor: pointer; text-decoration: underline dotted; }
.log button:focus-visible { outline: 2px solid var(--a); }
#failure { outline: none; }
</style>";

/// Hides the lines that do not match. Faults of the whole cluster belong to every machine, and faults
/// and gaps to every player. Names match as in `call_log::mentions`.
const FILTER_SCRIPT: &str = r"<script>
const [machine, text, follow] = ['machine', 'text', 'follow'].map(id => document.getElementById(id));
const log = document.querySelector('.log');
function filter() {
  const wanted = text.value.toLowerCase();
  const literal = follow.value.trim().replace(/[$()*+./?[\\\]^{|}]/g, '\\$&');
  const followed = new RegExp(`(?<![\\p{L}\\p{N}_-])${literal}(?![\\p{L}\\p{N}_-])`, 'u');
  const rows = [...log.rows].map(row => [row, ...[...row.cells].map(cell => cell.textContent)]);
  // Who subscribed when decides who got a message.
  const published = rows.filter(([, , , , line]) => line.startsWith('publish ') && followed.test(line));
  const topics = new Set(published.map(([, , , , line]) => line.split(' ')[1]));
  for (const [row, , name, kind, line] of rows) {
    const isRelated = line.startsWith('subscribe ') && topics.has(line.split(' ')[1]);
    const isOtherMachine = machine.value && name && name !== machine.value;
    const isOtherName = literal && !isRelated && !['world', 'gap', 'PANIC'].includes(kind) && !followed.test(line);
    row.hidden = isOtherMachine || isOtherName || !`${kind} ${line}`.toLowerCase().includes(wanted);
  }
}
machine.onchange = text.oninput = follow.oninput = filter;
log.onclick = ({ target }) => {
  if (target.tagName !== 'BUTTON') return;
  follow.value = follow.value === target.textContent ? '' : target.textContent;
  filter();
  target.scrollIntoView({ block: 'center' });
};
</script>";

pub(crate) fn html(run: &FailedRun, title: &str, command: &str) -> String {
    let entries = run.timeline.latest(usize::MAX);
    let mut page = Page::new(title);
    page.push(format_args!(
        "{STYLE}<div class=\"top\"><div class=\"lanes\">{}</div>{}</div>\n",
        chart(run, &entries),
        filters(run)
    ));
    if entries.len() < run.timeline.total {
        let dropped = run.timeline.total - entries.len();
        page.push(format_args!(
            "<p>{dropped} earlier lines were not kept. For the earlier calls of one player or key, \
             replay with <code>{CALLS_VARIABLE}=alice</code>.</p>\n"
        ));
    }
    let mut rows = String::new();
    for (number, entry) in entries.iter().enumerate() {
        // Writing to a string cannot fail.
        let _ = writeln!(
            rows,
            "<tr id=\"e{number}\" class=\"{kind}\"><td>{:.3} s<td>{}<td>{kind}<td>{}",
            entry.at.as_secs_f64(),
            escape(run.timeline.name_of(entry.machine)),
            line(entry),
            kind = entry.kind.name()
        );
    }
    // The focus scrolls the page without a script.
    page.push(format_args!(
        "<table class=\"log\">\n{rows}</table>\n<div id=\"failure\" tabindex=\"-1\" autofocus>\
         <h2 class=\"{}\">{title}</h2>",
        if run.message.is_empty() {
            "good"
        } else {
            "bad"
        }
    ));
    page.code(format!("{}\n\n{command}", run.message).trim_end());
    page.push(format_args!("</div>\n{FILTER_SCRIPT}\n"));
    page.finish()
}

/// The text of an entry, with a button for each key and player.
fn line(entry: &Entry) -> String {
    if !entry.kind.is_call_log() {
        return escape(&entry.text);
    }
    let (action, names, rest) = call_log::split(&entry.text);
    let mut markup = escape(action);
    for name in names {
        let _ = write!(markup, " <button>{}</button>", escape(name));
    }
    markup + &escape(rest)
}

fn filters(run: &FailedRun) -> String {
    let mut options = String::new();
    for lane in &run.timeline.lanes {
        let _ = write!(options, "<option>{}</option>", escape(&lane.name));
    }
    format!(
        "<label>Machine <select id=\"machine\"><option value=\"\">all</option>{options}</select></label>\
         <label>Player or key <input id=\"follow\" type=\"search\"></label>\
         <label>Text <input id=\"text\" type=\"search\"></label>\
         <p class=\"legend\">Click a key or a player to follow it, or type its exact name. Injected \
         delays are in brackets. Calls of <code>ClusterPresence</code>, rooms, requests and actors \
         are not shown.</p>"
    )
}

fn chart(run: &FailedRun, entries: &[&Entry]) -> String {
    let ms = |time: Duration| time.as_millis() as u64;
    let lanes = &run.timeline.lanes;
    let names: Vec<String> = lanes.iter().map(|it| it.name.clone()).collect();
    let mut chart = Chart::new(&names, ms(run.at));
    for (index, lane) in lanes.iter().enumerate() {
        let ends = lane
            .states
            .iter()
            .skip(1)
            .map(|(at, _)| *at)
            .chain([run.at]);
        for ((from, state), until) in lane.states.iter().zip(ends) {
            let colour = match state {
                ProcessState::Running => "--up",
                ProcessState::Paused => "--pause",
                ProcessState::Stopped => continue,
            };
            chart.bar(
                index,
                ms(*from)..ms(until),
                colour,
                &format!("{} from {from:?} to {until:?}", lane.name),
            );
        }
    }
    let faults = entries
        .iter()
        .enumerate()
        .filter(|(_, it)| matches!(it.kind, EntryKind::Fault | EntryKind::Panic));
    for (number, entry) in faults.clone().take(MAX_FAULT_MARKS) {
        let marked = entry.machine.map_or(0..lanes.len(), |it| it..it + 1);
        chart.mark(
            marked,
            ms(entry.at),
            &entry.text,
            Some(&format!("e{number}")),
        );
    }
    if !run.message.is_empty() {
        chart.mark(0..lanes.len(), ms(run.at), "the failure", Some("failure"));
    }
    // The latest faults are the likeliest causes, and every run begins with the same starts.
    let labelled = faults.rev().filter(|(_, it)| !it.at.is_zero());
    let labels = chart
        .labels(labelled.map(|(number, it)| (ms(it.at), it.text.as_str(), format!("e{number}"))));
    chart.finish() + &labels + &colour_key()
}
