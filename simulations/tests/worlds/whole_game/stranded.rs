//! The saves that pauses can lose, with `any` and without disks.
//!
//! A save is *stranded* if one of the servers that have it has stopped, and the others are paused for
//! so long that a server without it restores the actor. That is a partition in effect, in which the
//! save has lost its majority. The injected faults decide this, and not what the nodes believe.

use std::collections::BTreeSet;
use std::time::Duration;

use headcount_simulations::World;

/// The default `detection_time`. No actor of a paused server is restored earlier.
const TAKEOVER_TIME: Duration = Duration::from_secs(3);

/// The ready servers at one time.
pub(super) struct Servers {
    at: Duration,
    awake: BTreeSet<String>,
    paused: BTreeSet<String>,
}

impl Servers {
    pub(super) fn new(world: &World, ready: &[&str]) -> Self {
        let names = ready.iter().map(|it| (*it).to_owned());
        let (awake, paused) = names.partition(|it| world.is_connected(it, it));
        Self {
            at: world.now(),
            awake,
            paused,
        }
    }
}

/// Whether a save was stranded, in a run without partitions.
pub(super) fn is_stranded(samples: &[Servers], saved_at: Duration) -> bool {
    let mut samples = samples.iter().skip_while(|it| it.at < saved_at);
    let Some(first) = samples.next() else {
        return false;
    };
    let mut holders = first.awake.clone();
    let mut has_lost_holder = false;
    let mut unreachable_since = None;
    for Servers { at, awake, paused } in samples {
        let count = holders.len();
        holders.retain(|it| awake.contains(it) || paused.contains(it));
        has_lost_holder |= holders.len() < count;
        if holders.is_empty() || awake.is_empty() {
            unreachable_since = None;
        } else if holders.is_disjoint(awake) {
            let since = *unreachable_since.get_or_insert(*at);
            if has_lost_holder && *at >= since + TAKEOVER_TIME {
                return true;
            }
        } else {
            holders.extend(awake.iter().cloned());
            has_lost_holder &= !paused.is_subset(&holders);
            unreachable_since = None;
        }
    }
    false
}

#[test]
fn a_save_is_stranded_only_if_a_holder_stops_and_the_others_are_paused() {
    // Each word is one second, in which capital letters are the paused servers.
    for (seconds, expected) in [
        ("Abc Ac aC aC aC aC", true),
        ("Abc aBC aBC aBC aBC aC", true),
        ("Abc Ac aC aC aC ac", false),
        ("Abc aBC aBC aBC aBC", false),
        ("Abc Ac AC AC AC AC", false),
        ("Abc Ac ac aC aC aC aC", false),
        ("abc ac aC aC aC aC", false),
        ("Abc a a a a", false),
    ] {
        let sample = |(second, word): (u64, &str)| {
            let names = |is_paused: bool| {
                let letters = word.chars().filter(|it| it.is_uppercase() == is_paused);
                letters.map(|it| it.to_lowercase().to_string()).collect()
            };
            Servers {
                at: Duration::from_secs(second),
                awake: names(false),
                paused: names(true),
            }
        };
        let samples: Vec<_> = (0..).zip(seconds.split(' ')).map(sample).collect();
        assert_eq!(is_stranded(&samples, Duration::ZERO), expected, "{seconds}");
    }
}
