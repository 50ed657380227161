//! The social workload in Rust under load: headcount against the crate `redis` on one Valkey.
//!
//! `cargo bench -p headcount --all-features -- capacity [MODE] [OPTIONS]` needs Linux and `valkey-server`. Without
//! a mode, it runs all three. `--help` lists the options.

mod comparisons;
mod fleet;
mod protocol;
mod same_notices;
mod server;

use clap::{Parser, ValueEnum};

use self::comparisons::Load;
use self::fleet::{Fleet, Rate};
use self::protocol::{Operation, StoreKind, weights};

const SERVER_FLAG: &str = "--server";
const WARM_UP_RATE: f64 = 6_000.0;
const WARM_UP_SECONDS: f64 = 0.5;

#[derive(Parser)]
#[command(no_binary_name = true)]
struct Options {
    mode: Option<Mode>,
    /// Ratios are to the last one.
    #[arg(long, value_delimiter = ',', default_value = "cluster,valkey")]
    stores: Vec<StoreKind>,
    #[arg(long, value_delimiter = ',', default_value = "3,12")]
    servers: Vec<usize>,
    /// The players who are online, on all servers together.
    #[arg(long, default_value_t = 3_000)]
    players: usize,
    /// Runs each of these operations alone, instead of the mix.
    #[arg(long, value_delimiter = ',')]
    only: Vec<Operation>,
    /// Operations a second. `most` saturates the servers.
    #[arg(long, value_delimiter = ',', default_value = "6000,most")]
    rates: Vec<Rate>,
    /// The length of a round.
    #[arg(long, default_value_t = 1.5)]
    seconds: f64,
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u16).range(1..))]
    rounds: u16,
}

#[derive(Clone, Copy, PartialEq, ValueEnum)]
enum Mode {
    /// Checks that all stores send each player the same notices.
    Notices,
    /// Measures the processor time of an operation.
    Cost,
    /// Finds the highest rate with a 99th percentile under 50 ms.
    Limit,
}

pub(crate) fn run(args: &[String]) {
    if let [flag, settings] = args
        && flag == SERVER_FLAG
    {
        return server::run(settings).expect("a complete run");
    }
    let options = Options::parse_from(args);
    let has = |mode| options.mode.is_none_or(|it| it == mode);
    if has(Mode::Notices) {
        same_notices::check();
    }
    if options.mode == Some(Mode::Notices) {
        return;
    }
    for &servers in &options.servers {
        let start = |&store| start_fleet(store, servers, options.players);
        let mut fleets: Vec<Fleet> = options.stores.iter().map(start).collect();
        for (name, load) in options.loads() {
            println!("\n{name}, {servers} servers, {} players", options.players);
            if has(Mode::Cost) {
                comparisons::print_costs(&mut fleets, &load, &options.rates);
            }
            if has(Mode::Limit) {
                comparisons::print_limits(&mut fleets, &load);
            }
        }
        fleets.iter_mut().for_each(Fleet::print_summary);
    }
}

fn start_fleet(store: StoreKind, servers: usize, players: usize) -> Fleet {
    let mut fleet = Fleet::start(store, servers, players, false);
    fleet.fill();
    fleet.measure(&weights(), Rate::Fixed(WARM_UP_RATE), WARM_UP_SECONDS);
    fleet
}

impl Options {
    fn loads(&self) -> Vec<(String, Load)> {
        let load = |weights| Load {
            weights,
            seconds: self.seconds,
            rounds: self.rounds.into(),
        };
        if self.only.is_empty() {
            return vec![("The mix".into(), load(weights()))];
        }
        let alone = |&it| (format!("{it:?}"), load(vec![(it, 1)]));
        self.only.iter().map(alone).collect()
    }
}
