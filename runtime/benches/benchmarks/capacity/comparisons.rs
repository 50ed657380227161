//! The tables. A shared machine's speed drifts, so the stores take turns, and a ratio is the median of the
//! rounds' ratios to the last store.

use super::fleet::{Fleet, Rate, Round};
use super::protocol::Weights;
use crate::harness::measure::median;

const MAX_LATENCY_MS: f64 = 50.0;
const BISECTIONS: usize = 6;
/// The search for the highest rate begins between these multiples of the rate at saturation.
const SEARCH_RANGE: (f64, f64) = (1.0 / 12.0, 1.3);

pub(super) struct Load {
    pub(super) weights: Weights,
    pub(super) seconds: f64,
    pub(super) rounds: usize,
}

type Figure = fn(&Round) -> f64;

/// Each with its title, its decimals, and whether it has a ratio.
const COSTS: [(&str, Figure, usize, bool); 8] = [
    ("done a second", |it| it.rate, 0, false),
    ("CPU us", |it| it.cpu, 1, true),
    ("of it application", |it| it.application, 1, false),
    ("a node's or Valkey's thread", |it| it.ceiling, 1, true),
    ("99 % ms", |it| it.p99_ms, 1, false),
    ("notices", |it| it.notices, 2, false),
    ("wake-ups", |it| it.wake_ups, 2, false),
    ("packets", |it| it.packets, 2, false),
];

pub(super) fn print_costs(fleets: &mut [Fleet], load: &Load, rates: &[Rate]) {
    let titles = COSTS.map(|it| it.0).join(" | ");
    println!(
        "\n| store | {titles} | failures |\n{}|",
        "|---".repeat(COSTS.len() + 2)
    );
    for &rate in rates {
        let mut results = vec![Vec::new(); fleets.len()];
        for round in 0..load.rounds {
            for index in turns(fleets.len(), round) {
                results[index].push(fleets[index].measure(&load.weights, rate, load.seconds));
            }
        }
        let rival = &results[fleets.len() - 1];
        for (fleet, own) in fleets.iter().zip(&results) {
            let cells = COSTS.map(|(_, figure, decimals, has_ratio)| {
                let values = |rounds: &[Round]| rounds.iter().map(figure).collect::<Vec<_>>();
                let rival = (has_ratio && !std::ptr::eq(own, rival)).then(|| values(rival));
                cell(&values(own), rival.as_deref(), decimals)
            });
            let failures: f64 = own.iter().map(|it| it.failures).sum();
            println!("| {:?} | {} | {failures} |", fleet.store, cells.join(" | "));
        }
    }
}

pub(super) fn print_limits(fleets: &mut [Fleet], load: &Load) {
    let mut results = vec![Vec::new(); fleets.len()];
    for round in 0..load.rounds {
        for index in turns(fleets.len(), round) {
            results[index].push(highest_rate(&mut fleets[index], load));
        }
    }
    println!("\n| store | highest rate under {MAX_LATENCY_MS} ms |\n|---|---|");
    let rival = &results[fleets.len() - 1];
    for (fleet, own) in fleets.iter().zip(&results) {
        let rival = (!std::ptr::eq(own, rival)).then_some(&rival[..]);
        println!("| {:?} | {} |", fleet.store, cell(own, rival, 0));
    }
}

/// The highest rate at which nothing fails, and each kind of operation is fast enough. Zero if none was found.
fn highest_rate(fleet: &mut Fleet, load: &Load) -> f64 {
    let saturated = fleet
        .measure(&load.weights, Rate::Most, load.seconds / 3.0)
        .rate;
    let (mut low, mut high) = (saturated * SEARCH_RANGE.0, saturated * SEARCH_RANGE.1);
    let mut highest = 0.0;
    for _ in 0..BISECTIONS {
        let rate = (low * high).sqrt();
        let round = fleet.measure(&load.weights, Rate::Fixed(rate), load.seconds);
        if round.failures == 0.0 && round.p99_ms < MAX_LATENCY_MS {
            (low, highest) = (rate, rate);
        } else {
            high = rate;
        }
    }
    highest
}

/// The order of the stores in a round.
fn turns(stores: usize, round: usize) -> impl Iterator<Item = usize> {
    (0..stores).map(move |turn| (turn + round) % stores)
}

/// The median, and the median and the range of the ratios.
fn cell(values: &[f64], rival: Option<&[f64]>, decimals: usize) -> String {
    let middle = format!("{:.decimals$}", median(values.to_vec()));
    let Some(rival) = rival else {
        return middle;
    };
    let mut ratios: Vec<f64> = values
        .iter()
        .zip(rival)
        .map(|(own, other)| own / other)
        .collect();
    ratios.sort_by(f64::total_cmp);
    let (least, most) = (ratios[0], ratios[ratios.len() - 1]);
    format!("{middle}: {:.2} ({least:.2} to {most:.2})", median(ratios))
}
