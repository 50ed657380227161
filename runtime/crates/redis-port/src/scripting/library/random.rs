//! `math.random` and `math.randomseed`. The C library's generator is shared by the whole process,
//! so one script's seed would affect all others.

use std::cell::RefCell;

use mlua::{Lua, Result, Table};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use super::super::current;
use super::{Library, bad_argument};

thread_local! {
    /// The generator of a script that has set a seed.
    static SEEDED: RefCell<Option<SmallRng>> = const { RefCell::new(None) };
}

pub(super) fn library(lua: &Lua) -> Result<Table> {
    Ok(Library::new(lua)?
        .function("random", |_, (first, second)| random(first, second))?
        .function("randomseed", |_, seed: f64| {
            SEEDED.set(Some(SmallRng::seed_from_u64(seed as i64 as u64)));
            Ok(())
        })?
        .table)
}

pub(super) fn reset() {
    SEEDED.set(None);
}

fn random(first: Option<f64>, second: Option<f64>) -> Result<f64> {
    let (range, position) = match (first, second) {
        (None, _) => return generate(SmallRng::random),
        (Some(high), None) => (1..=high as i64, 1),
        (Some(low), Some(high)) => (low as i64..=high as i64, 2),
    };
    if range.is_empty() {
        return Err(bad_argument(position, "random", "interval is empty"));
    }
    generate(|rng| rng.random_range(range) as f64)
}

fn generate(sample: impl FnOnce(&mut SmallRng) -> f64) -> Result<f64> {
    SEEDED.with_borrow_mut(|seeded| match seeded {
        Some(rng) => Ok(sample(rng)),
        None => current::with(|host| Ok(sample(&mut host.session.rng))),
    })
}
