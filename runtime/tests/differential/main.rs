//! Differential tests: the same random commands run on a real Redis and on `LocalPresence`, and
//! every reply is compared.
//!
//! A failing sequence is shrunk to a minimal one and reported with its seed. `PROPTEST_CASES` raises
//! the number of sequences. Advancing time is a step of a sequence, independent of real time: it
//! sets headcount's clock and shifts all expiry times in Redis. Intentional differences are listed
//! only in `differences`.

#![allow(clippy::unwrap_used)] // The helpers are test code too.

mod differences;
mod local;
mod patterns;
#[cfg(feature = "resp")]
mod redis_port;
mod reference;
mod reply;
mod sequence;

use proptest::test_runner::{Config, TestCaseError, TestRunner};
use runtime_harness::redis_server;

use crate::differences::is_documented;
use crate::local::Local;
use crate::reference::Redis;
use crate::sequence::{Sequence, Step, sequences};

/// A runner for `cases` cases, unless `PROPTEST_CASES` asks for more.
fn runner(cases: u32) -> TestRunner {
    let mut config = Config::default();
    if std::env::var_os("PROPTEST_CASES").is_none() || config.cases < cases {
        config.cases = cases;
    }
    config.max_shrink_iters = 100_000;
    config.failure_persistence = None;
    TestRunner::new(config)
}

#[macro_harness::needs_redis]
#[test]
fn local_presence_replies_like_redis() {
    let redis = Redis::start();
    let outcome = runner(500).run(&sequences(), |sequence: Sequence| {
        let mut local = Local::new();
        let theirs = redis.execute(sequence.steps());
        let steps: Vec<&Step> = sequence.steps().collect();
        for (n, theirs) in theirs.into_iter().enumerate() {
            let step = steps[n];
            let ours = local.execute(step);
            if is_documented(&steps[..=n], &ours, &theirs) {
                return Ok(()); // The two states have diverged.
            }
            if ours != theirs {
                return Err(TestCaseError::fail(format!(
                    "{step}\nhere:     {ours}\nin Redis: {theirs}"
                )));
            }
        }
        Ok(())
    });
    if let Err(failure) = outcome {
        panic!("{failure}");
    }
}
