//! Seed selection for simulation tests.
//!
//! A test lists the few seeds that it normally runs. An environment variable overrides them, to run
//! more seeds or to repeat one without editing the test.
//!
//! `HEADCOUNT_SIMULATION_OFFSET=1000` instead gives every test other random draws, also a test with a
//! literal seed. It is added to the seed where a world is created, so a test still chooses the same
//! cases, and an exploration the same faults.

use std::env::VarError;
use std::ops::Range;

/// The environment variable that overrides the seeds: `HEADCOUNT_SIMULATION_SEEDS=1..1000` for a
/// range, or `HEADCOUNT_SIMULATION_SEEDS=7` for one. It is unrelated to `HEADCOUNT_SEEDS`, which
/// lists a node's seed nodes.
pub const SEEDS_VARIABLE: &str = "HEADCOUNT_SIMULATION_SEEDS";

/// The environment variable with a number that is added to the seed of every world.
pub(crate) const OFFSET_VARIABLE: &str = "HEADCOUNT_SIMULATION_OFFSET";

/// Returns the seeds to run: those in [`SEEDS_VARIABLE`] if it is set, otherwise `default`.
///
/// # Panics
/// If the variable is neither a number nor a range, or the range is empty, which would let a test
/// pass without running.
pub fn seeds(default: Range<u64>) -> Range<u64> {
    from_env().unwrap_or(default)
}

/// Returns the seeds in [`SEEDS_VARIABLE`], if it is set.
///
/// # Panics
/// In the same cases as [`seeds`].
pub fn from_env() -> Option<Range<u64>> {
    let value = read_variable(SEEDS_VARIABLE)?;
    Some(parse(&value).unwrap_or_else(|why| panic!("{SEEDS_VARIABLE} is {value:?}: {why}")))
}

/// Returns the number in [`OFFSET_VARIABLE`], or 0.
///
/// # Panics
/// If it is not a number.
pub(crate) fn offset() -> u64 {
    read_variable(OFFSET_VARIABLE).map_or(0, |value| {
        let offset = value.trim().parse();
        offset.unwrap_or_else(|_| {
            panic!("{OFFSET_VARIABLE} is {value:?}: expected a number such as 1000")
        })
    })
}

fn read_variable(name: &str) -> Option<String> {
    match std::env::var(name) {
        Ok(value) => Some(value),
        Err(VarError::NotPresent) => None,
        Err(VarError::NotUnicode(value)) => {
            panic!("{name} is {}, which is not UTF-8", value.display())
        }
    }
}

/// Parses a seed or a range of seeds.
fn parse(value: &str) -> Result<Range<u64>, &'static str> {
    const EXPECTED_FORMAT: &str = "expected a seed such as 7, or a range such as 1..1000";
    let number = |text: &str| text.trim().parse::<u64>().map_err(|_| EXPECTED_FORMAT);
    let range = match value.split_once("..") {
        Some((first, end)) => number(first)?..number(end)?,
        None => number(value)?..number(value)?.checked_add(1).ok_or(EXPECTED_FORMAT)?,
    };
    if range.is_empty() {
        Err("the range is empty: its end is exclusive")
    } else {
        Ok(range)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_single_seed_and_a_range_are_parsed() {
        assert_eq!(parse("7"), Ok(7..8));
        assert_eq!(parse("1..1000"), Ok(1..1000));
    }

    #[test]
    fn an_invalid_or_empty_range_is_an_error() {
        for value in [
            "",
            "some",
            "1..",
            "..5",
            "1..=5",
            "-3",
            "18446744073709551615",
        ] {
            assert_eq!(
                parse(value),
                Err("expected a seed such as 7, or a range such as 1..1000"),
                "{value}"
            );
        }
        for value in ["5..5", "9..3"] {
            assert!(
                parse(value).unwrap_err().starts_with("the range is empty"),
                "{value}"
            );
        }
    }
}
