//! The manual's simulations pass, and with their planted bugs fail as the manual says.

use headcount::Tracking as _;
use headcount_simulations::{Simulation, reached};

#[allow(clippy::used_underscore_binding)] // the guide replaces a guard
mod guide {
    include!(concat!(env!("OUT_DIR"), "/guide.rs"));
}

#[allow(clippy::used_underscore_binding)]
mod guide_with_bug {
    include!(concat!(env!("OUT_DIR"), "/guide_with_bug.rs"));
}

mod readme {
    include!(concat!(env!("OUT_DIR"), "/readme.rs"));
}

fn report_of(test: fn()) -> String {
    let panic = std::panic::catch_unwind(test).unwrap_err();
    let report = *panic.downcast::<String>().unwrap();
    println!("{report}");
    report
}

#[test]
fn the_readme_s_program_passes_and_sees_three_players() {
    (Simulation::new(0).main(readme::main).explore())
        .always("a count", |world| {
            for name in world.running() {
                let count = world.read(name, async |it| it.presences("lobby").await);
                if count.is_ok_and(|it| it.len() == 3) {
                    reached("three players");
                }
            }
        })
        .sometimes("three players")
        .run(0..2);
}

#[test]
fn the_guide_s_server_passes() {
    guide::everyone_is_greeted();
}

#[test]
fn the_guide_s_bug_is_found_and_reported_as_the_guide_says() {
    let report = report_of(guide_with_bug::everyone_is_greeted);
    let page = std::fs::read_to_string(report.rsplit_once("report: ").unwrap().1).unwrap();
    let shown = report + &page.replace("<button>", "").replace("</button>", "");
    let guide = include_str!("../../docs/start/simulation.md");
    // Times and names shift with each change to a protocol.
    for expected in [
        " faults:",
        "the property \"everyone is greeted\" does not hold",
        "has not greeted",
        "has slow calls for",
        "replay: ",
        "track online n",
        "arrived online n",
        "publish inbox:n",
        "→ subscribed",
    ] {
        assert!(
            guide.contains(expected) && shown.contains(expected),
            "{expected}"
        );
    }
}

#[test]
fn the_shop_sells_an_item_twice_without_an_atomic_command() {
    let report = report_of(|| include!(concat!(env!("OUT_DIR"), "/shop_with_a_race.rs")));
    assert!(report.contains("have bought item"), "{report}");
}
