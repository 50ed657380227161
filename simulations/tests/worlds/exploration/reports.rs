//! What the report of a failure contains.

use std::process::Command;

use headcount_simulations::{Server, ServerResult, Simulation};
use tokio::time::sleep;
use tracing::{Instrument as _, field, info_span};
use tracing_subscriber::filter::filter_fn;
use tracing_subscriber::layer::SubscriberExt as _;

use crate::inspect::secs;
use crate::simulator::servers::panic_message;

async fn play(_: Server) -> ServerResult {
    for id in [7, 8] {
        let span = info_span!("room", id, winner = field::Empty);
        let room = async move {
            sleep(secs(id)).await;
            tracing::Span::current().record("winner", "ann");
            let parent = tracing::Span::current();
            info_span!(parent: &parent, "turn").in_scope(|| tracing::warn!(points = 3, "scores"));
            tracing::debug!("a detail");
        };
        tokio::spawn(room.instrument(span));
    }
    sleep(secs(9)).await;
    tracing::info!("closes");
    Err("the end".into())
}

fn simulation() -> Simulation {
    Simulation::new(0).nodes(2).tick(secs(1) / 4).node(play)
}

fn report() -> String {
    let plan = r#"{"version": 1, "seed": 1, "storm_ms": 20000, "steps": [[4000, {"faults": [{"pause": {"node": 1}}]}]]}"#;
    simulation()
        .explore()
        .try_replay(plan)
        .unwrap_err()
        .to_string()
}

#[track_caller]
fn assert_has_spans(report: &str) {
    for line in [
        r#"log    WARN: room{id=7 winner="ann"}: turn: scores points=3"#,
        r#"log    WARN: room{id=8 winner="ann"}: turn: scores points=3"#,
        "log    closes",
    ] {
        assert!(report.contains(line), "{report}");
    }
}

#[test]
fn a_log_line_keeps_the_fields_of_its_spans() {
    assert_has_spans(&report());
}

/// Only a global subscriber reaches a simulation's thread, so this needs a process of its own.
#[test]
fn debug_lines_are_shown_on_request_and_spans_also_beside_another_subscriber() {
    const VARIABLE: &str = "HEADCOUNT_SIMULATION_DEBUG";

    if std::env::var_os(VARIABLE).is_some() {
        let registry = tracing_subscriber::registry().with(filter_fn(|it| it.name() != "room"));
        tracing::subscriber::set_global_default(registry).unwrap();
        let message = panic_message(|| {
            simulation().run(|world| {
                world.start_all();
                world.run_for(secs(10));
            });
        });
        assert_has_spans(&message);
        assert!(report().contains(r#"debug  room{id=7 winner="ann"}: a detail"#));
        return;
    }
    assert!(!report().contains("a detail"));
    let output = Command::new(std::env::current_exe().unwrap())
        .args([std::thread::current().name().unwrap(), "--exact"])
        .env(VARIABLE, "other, worlds")
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(text.contains("1 passed"), "{text}");
}

#[test]
fn the_page_labels_its_faults_and_has_filters() {
    let page = std::fs::read_to_string(report().rsplit_once("report: ").unwrap().1).unwrap();
    for expected in [
        ">n1 is paused</text>",
        "<option>n1</option>",
        "<input id=\"text\"",
    ] {
        assert!(page.contains(expected), "{expected}");
    }
}
