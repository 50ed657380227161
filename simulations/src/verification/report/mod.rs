//! The HTML report of a run: its plan, the checkers' results and a timeline.
//!
//! The report is one self-contained file, with no scripts and no external fonts or images, so it
//! can be mailed, kept as a build artifact and opened years later. It supports light and dark
//! themes and narrow screens. All data from a history is escaped: `Page` accepts text, and only
//! this module writes markup.

mod charts;
pub(crate) mod timeline;

use crate::shared::html::page::Page;

use crate::shared::plan::Event;
use crate::verification::history::{History, RequestRecord};
use crate::verification::sometimes;
use crate::verification::trial::Trial;

pub use crate::shared::html::chart::format_time;

/// How many milliseconds of events are listed before and after a violation.
const CONTEXT_MS: (u64, u64) = (15_000, 3_000);
/// The maximum number of lines in a list.
const MAX_LINES: usize = 400;

/// Renders the report of a trial. `command` is the command that replays it, and `commit` identifies
/// the code.
pub fn html(trial: &Trial, command: &str, commit: &str) -> String {
    let plan = &trial.plan;
    let mut page = Page::new(&format!("{} · seed {}", plan.scenario, plan.seed));
    page.status(trial.is_good());
    page.properties(&[
        ("world", trial.world.to_string()),
        ("nodes", plan.nodes.to_string()),
        (
            "length",
            format!(
                "{} + {} without faults",
                format_time(plan.storm_ms),
                format_time(plan.calm_ms)
            ),
        ),
        ("steps", plan.steps.len().to_string()),
        ("trace", format!("{:016x}", trial.trace_hash())),
        ("commit", commit.to_owned()),
    ]);
    page.code(command);
    add_results(&mut page, trial);
    if let Some(history) = &trial.history {
        page.section("Nodes and faults", &timeline::svg(history));
        page.section("Convergence", &charts::convergence(history));
        page.section(
            "Ephemeral entries visible on each node",
            &charts::owned_entries(history),
        );
        page.section("Bytes between nodes", &charts::traffic(history));
        add_occurrences(&mut page, history);
    }
    add_violation_context(&mut page, trial);
    add_settings(&mut page, trial);
    page.finish()
}

fn add_results(page: &mut Page, trial: &Trial) {
    let rows = trial.verdicts.iter().map(|verdict| {
        let outcome = match (verdict.broken.len(), verdict.judged) {
            (0, 0) => "not exercised".to_owned(),
            (0, _) => "held".to_owned(),
            (times, _) => format!("violated {times} times"),
        };
        vec![
            verdict.promise.to_owned(),
            verdict.words.to_owned(),
            verdict.judged.to_string(),
            outcome,
        ]
    });
    page.table("Guarantees", &["", "guarantee", "checks", "result"], rows);
    let lines = trial.broken().flat_map(|verdict| {
        let line = |violation: &crate::verification::checkers::Violation| {
            format!(
                "{}  {}: {}",
                format_time(violation.at),
                verdict.promise,
                violation.words
            )
        };
        verdict.broken.iter().take(MAX_LINES).map(line)
    });
    page.lines("Violations", lines);
}

fn add_occurrences(page: &mut Page, history: &History) {
    let rows = sometimes::in_history(history)
        .into_iter()
        .map(|(what, count)| vec![what.to_string(), count.to_string()]);
    page.table("Events", &["", "times"], rows);
}

/// Lists the events around the first violation, if there is one.
fn add_violation_context(page: &mut Page, trial: &Trial) {
    let Some(at) = trial
        .broken()
        .flat_map(|verdict| &verdict.broken)
        .map(|violation| violation.at)
        .min()
    else {
        return;
    };
    let (from, until) = (at.saturating_sub(CONTEXT_MS.0), at + CONTEXT_MS.1);
    let mut lines = Vec::new();
    for step in trial
        .plan
        .steps
        .iter()
        .filter(|step| (from..=until).contains(&step.at_ms))
    {
        lines.push((step.at_ms, describe_step(&step.event)));
    }
    if let Some(history) = &trial.history {
        for request in &history.requests {
            let (at, text) = describe_reply(request);
            if (from..=until).contains(&at) {
                lines.push((
                    at,
                    format!(
                        "n{} replies to client {}: {text}",
                        request.node, request.client
                    ),
                ));
            }
        }
        for received in history
            .events
            .iter()
            .filter(|received| (from..=until).contains(&received.at))
        {
            lines.push((
                received.at,
                format!(
                    "client {} receives on n{}: {:?}",
                    received.client, received.node, received.event
                ),
            ));
        }
    }
    lines.sort_by_key(|(at, _)| *at);
    let lines = lines
        .into_iter()
        .take(MAX_LINES)
        .map(|(at, text)| format!("{}  {}", format_time(at), truncate(&text)));
    page.lines(&format!("Around {}", format_time(at)), lines);
}

fn add_settings(page: &mut Page, trial: &Trial) {
    let settings = format!("{:#?}", trial.plan.settings);
    page.lines("Settings", settings.lines().map(str::to_owned));
}

/// Describes a request and its outcome, and returns the time at which the outcome was known.
pub fn describe_reply(request: &RequestRecord) -> (u64, String) {
    let (at, outcome) = match (&request.answer, request.given_up, request.process) {
        (Some((at, Ok(reply))), ..) => (*at, format!("{reply:?}")),
        (Some((at, Err(error))), ..) => (*at, error.to_string()),
        (None, Some(at), _) => (at, "cancelled".to_owned()),
        (None, None, Some(_)) => (request.at, "never answered".to_owned()),
        (None, None, None) => (request.at, "the node was not running".to_owned()),
    };
    (at, format!("{} -> {outcome}", request.ask))
}

/// Describes a step.
pub fn describe_step(event: &Event) -> String {
    match event {
        Event::Fault(fault) => fault.to_string(),
        Event::Ask { client, node, ask } => format!("client {client} sends to n{node}: {ask}"),
    }
}

/// Truncates text to 240 characters and marks the cut. Commands that fill a room can be pages long.
pub fn truncate(text: &str) -> String {
    const MAX_CHARS: usize = 240;
    if text.chars().count() <= MAX_CHARS {
        return text.to_owned();
    }
    text.chars().take(MAX_CHARS).chain("..".chars()).collect()
}

/// Renders a page that plots growth against the number of nodes. Each series has a name and (nodes,
/// value) points.
pub fn growth(title: &str, notes: &[String], series: &[(&str, Vec<(f64, f64)>)]) -> String {
    let mut page = Page::new(title);
    for (name, points) in series {
        page.section(name, &charts::growth(points));
    }
    page.lines("Summary", notes.iter().cloned());
    page.finish()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::time::Duration;

    use headcount::membership::Origin;
    use headcount::node::Stats;

    use super::*;
    use crate::shared::plan::{FaultKind, Plan};
    use crate::shared::stage::Traffic;
    use crate::verification::checkers::{Verdict, Violation};
    use crate::verification::history::{Keys, NodeSample, Process, ProcessEnd, Sample};
    use crate::verification::scenarios;
    use crate::verification::trial::WorldKind;

    fn trial(text: &str) -> Trial {
        let plan = scenarios::by_name("storm")
            .unwrap()
            .plan(1, 3, Duration::from_mins(1));
        let broken = vec![Violation {
            at: 20_000,
            words: text.to_owned(),
        }];
        let verdicts = vec![
            Verdict {
                promise: "G1",
                words: "all agree",
                judged: 3,
                broken,
            },
            Verdict {
                promise: "G2",
                words: "no orphan",
                judged: 0,
                broken: Vec::new(),
            },
        ];
        Trial {
            plan,
            world: WorldKind::Core,
            history: None,
            verdicts,
        }
    }

    #[test]
    fn a_report_names_the_violation_and_the_replay_command() {
        let page = html(&trial("n1 differs from n2"), "replay --seed 1", "abc");
        for part in [
            "G1",
            "n1 differs from n2",
            "00:20.000",
            "replay --seed 1",
            "not exercised",
            "violated 1 times",
        ] {
            assert!(page.contains(part), "{part}");
        }
    }

    #[test]
    fn text_from_a_history_is_escaped() {
        let page = html(&trial("<script>alert(1)</script> & \"quotes\""), "<b>", "'");
        assert!(!page.contains("<script>") && !page.contains("<b>"));
        assert!(page.contains("&lt;script&gt;alert(1)&lt;/script&gt; &amp; &quot;quotes&quot;"));
    }

    /// A history of two nodes that briefly differ, one of which dies.
    fn history(plan: Plan) -> History {
        let origin = |node: usize| Origin(node as u64);
        let seen = |node: usize, digest| NodeSample {
            origin: origin(node),
            ready: true,
            paused: false,
            loading: false,
            members: BTreeMap::new(),
            suspicions: 0,
            linked: Vec::new(),
            digest,
            changes: 0,
            vector: BTreeMap::new(),
            forgotten: BTreeMap::new(),
            held: false,
            expects_strangers: false,
            stats: Stats::default(),
            dropped_for: BTreeMap::new(),
            dropped_of: BTreeMap::new(),
            keys: Keys::default(),
            topics: Vec::new(),
        };
        let traffic = |bytes| Traffic {
            frames: 1,
            frame_bytes: bytes,
            ..Traffic::default()
        };
        let samples = [(0, 1, 1), (1_000, 1, 2), (2_000, 2, 2)];
        let sample = |(at, one, other)| Sample {
            at,
            nodes: vec![Some(seen(0, one)), Some(seen(1, other)), None],
            traffic: traffic(at),
            received: Vec::new(),
            broken_snapshots: 0,
        };
        let processes = (0..2).map(|node| Process {
            node,
            origin: origin(node),
            from: 0,
            until: (node == 1).then_some((1_500, ProcessEnd::Died)),
        });
        History {
            plan,
            requests: Vec::new(),
            events: Vec::new(),
            copies: Vec::new(),
            processes: processes.collect(),
            ready_records: Vec::new(),
            samples: samples.map(sample).to_vec(),
            calm_at: 60_000,
            occurred: [
                (FaultKind::Crash, 1),
                (FaultKind::Cut, 4646),
                (FaultKind::Mend, 100),
            ]
            .into(),
            traffic: traffic(2_000),
            trace_hash: 1,
        }
    }

    #[test]
    fn a_report_shows_process_lifetimes_and_convergence_delay() {
        let mut trial = trial("x");
        trial.history = Some(history(trial.plan.clone()));
        let page = html(&trial, "c", "c");
        for part in [
            "n1 00:00.000 to 00:01.500: died",
            "had an effect: crash 1, mend 100<",
            "affected by a fault: cut 4646<",
            "seconds since all nodes agreed",
            "In total: 1 frames (2000 bytes)",
        ] {
            assert!(page.contains(part), "{part}");
        }
    }

    #[test]
    fn a_report_is_self_contained() {
        let page = html(&trial("x"), "c", "c");
        assert!(
            !page.contains("http://")
                && !page.contains("https://")
                && !page.contains("src=")
                && !page.contains("@import")
        );
    }
}
