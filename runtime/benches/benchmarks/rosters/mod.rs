//! What a roster costs. `cargo bench -p headcount --all-features -- rosters [ARGS]`:
//!
//! - `[PLAYERS]` has a server with 250,000 players, and measures how long calls on another one wait while
//!   it becomes the handler of offline events, and while the first is lost.
//! - `calls` makes plain logins and updates, for Valgrind to count their instructions.

mod calls;
mod crowd;

const PLAYERS: usize = 250_000;

pub(crate) fn run(args: &[String]) {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let runtime = runtime.expect("a runtime");
    let result = match args.first().map(String::as_str) {
        Some("calls") => runtime.block_on(calls::run()),
        players => {
            let parse = |it: &str| it.parse().expect("pass `calls` or a number of players");
            runtime.block_on(crowd::run(players.map_or(PLAYERS, parse)))
        }
    };
    result.expect("a complete run");
}
