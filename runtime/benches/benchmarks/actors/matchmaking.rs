//! The time of one matchmaking pass over a large queue, five against five.

use std::sync::Arc;
use std::time::{Duration, Instant};

use headcount_game::matchmaking::grouping::{Criteria, Entry, Lineup, Pass, Rule, Site, Ticket};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::json;

const MIXED_SIZES: &[usize] = &[1, 1, 1, 1, 1, 1, 2, 2, 3, 4, 5];

pub(crate) fn bench_pass() {
    let rule = || Some(Arc::new(at_most_two_healers) as Arc<Rule>);
    for (name, sizes, ratings, rule) in [
        ("mixed parties", MIXED_SIZES, 3000, None),
        ("mixed parties and a rule", MIXED_SIZES, 3000, rule()),
        ("sparse ratings", MIXED_SIZES, 1_000_000, None),
        ("only trios, which never fit", &[3], 3000, None),
    ] {
        for count in [10_000, 100_000] {
            let pass = Pass {
                rule: rule.clone(),
                ..queue(count, sizes, ratings)
            };
            let mut matches = 0;
            let mut times = [Duration::ZERO; 3].map(|_| {
                let start = Instant::now();
                matches = pass.run().matches.len();
                start.elapsed()
            });
            times.sort();
            let median = times[1].as_millis();
            println!("one pass, {name}: {count} tickets, {matches} matches, {median} ms");
        }
    }
}

fn at_most_two_healers(lineup: &Lineup<'_>) -> bool {
    let is_healer = |ticket: &&&Ticket| ticket.attributes["healer"] == true;
    let mut teams = lineup.teams().iter();
    teams.all(|team| team.iter().filter(is_healer).count() <= 2)
}

/// Tickets with one of three modes and two of six regions, which have waited for up to 30 s.
fn queue(count: usize, sizes: &[usize], ratings: i32) -> Pass {
    let mut rng = StdRng::seed_from_u64(1);
    let entry = |number: usize| {
        let size = sizes[rng.random_range(0..sizes.len())];
        let region = rng.random_range(0..6);
        let players: Vec<String> = (0..size).map(|at| format!("{number}-{at}")).collect();
        let ticket = Ticket::new(players, rng.random_range(0..ratings))
            .attribute("mode", format!("mode-{}", rng.random_range(0..3)))
            .attribute(
                "regions",
                [region, (region + 1) % 6].map(|at| format!("region-{at}")),
            )
            .attribute("healer", rng.random_bool(0.2));
        Entry {
            ticket: Arc::new(ticket),
            waited: Duration::from_millis(rng.random_range(0..30_000)),
            widening: (50, 25),
            max_tolerance: None,
        }
    };
    Pass {
        criteria: Criteria {
            teams: 2,
            equal: vec!["mode".to_owned()],
            overlapping: vec!["regions".to_owned()],
            ..Criteria::new(10)
        },
        entries: (0..count).map(entry).collect(),
        vacancies: Vec::new(),
        sites: vec![Site {
            attributes: json!(null),
            free: usize::MAX,
        }],
        rule: None,
        wide_from: 0,
        stop: Arc::default(),
    }
}
