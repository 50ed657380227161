//! Compares the table of reserved keys with the released rules, which are spelled out here.

use std::collections::BTreeSet;

use headcount_cluster::WallMs;

use crate::format::dot::Owner;
use crate::protocol::State;
use crate::types::error::{Error, Result};
use crate::types::limits::Limits;
use crate::types::reserved_keys::{RestoreClass, all_rows, is_protected};

const NOW: WallMs = WallMs(1_000_000);

const PROTECTED: [&str; 23] = [
    "headcount:absent:1",
    "headcount:actor:1",
    "headcount:config:1",
    "headcount:disks",
    "headcount:epoch_floor:1",
    "headcount:epochs:1",
    "headcount:failed:1",
    "headcount:hosts:1",
    "headcount:identity:1",
    "headcount:kicks:1",
    "headcount:lease",
    "headcount:leases:1",
    "headcount:linger:1",
    "headcount:lock:1",
    "headcount:offline-handler:1",
    "headcount:offline:1",
    "headcount:outlived:1",
    "headcount:restored:1",
    "headcount:roster-info:1",
    "headcount:saved:1",
    "headcount:scripts:1",
    "headcount:sorted-sets:1",
    "headcount:wait:1",
];

/// Each row, the keys below it, and those that almost match it.
fn keys() -> BTreeSet<String> {
    let rows = all_rows().map(|(it, _)| str::from_utf8(it).unwrap());
    let mut keys = BTreeSet::new();
    for row in rows.chain(PROTECTED) {
        keys.insert(format!("headcount:db:1:1:{row}"));
        for end in 1..=row.len() {
            keys.extend(["", "x", ":", ":x", "2:x"].map(|ending| [&row[..end], ending].concat()));
        }
    }
    keys
}

#[test]
fn acl_protection_ends_at_a_colon() {
    for key in keys() {
        let covers = |name: &&str| key == *name || key.starts_with(&format!("{name}:"));
        assert_eq!(
            is_protected(key.as_bytes()),
            PROTECTED.iter().any(covers),
            "{key}"
        );
    }
}

/// A restore goes by the second part of a key, so rows that share it must agree.
#[test]
fn each_row_is_restored_as_it_says() {
    for (name, class) in all_rows() {
        assert_eq!(RestoreClass::of(name), class, "{}", name.escape_ascii());
    }
}

fn is_accepted<T>(outcome: Result<T>) -> bool {
    match outcome {
        Ok(_) => true,
        Err(Error::OutOfMemory { .. }) => false,
        Err(error) => panic!("{error}"),
    }
}

#[test]
fn only_the_exempt_keys_are_written_when_memory_is_full() {
    let mut node = State::local(Limits::default(), 0);
    let replica = &mut node.replica;
    replica.set(Owner::SHARED, b"k", b"v", None, NOW).unwrap();
    replica.limits.max_memory_bytes = 0;
    for key in keys() {
        let may_set = ["lease", "offline-handler:1:", "absent:1", "kicks:1"]
            .iter()
            .any(|name| key.starts_with(&format!("headcount:{name}")));
        let may_create = may_set || key.starts_with("headcount:lock:1:");
        let may_grow = may_create || key.starts_with("headcount:actor:1:");
        let may_replace = may_grow || key.starts_with("headcount:awarded:1:");

        let outcome = replica.set(Owner::SHARED, key.as_bytes(), b"v", None, NOW);
        assert_eq!(is_accepted(outcome), may_set, "{key}");
        for (old, is_exempt) in [
            (None, may_create),
            (Some("a"), may_grow),
            (Some("ab"), may_replace),
            (Some("abc"), may_replace),
        ] {
            let expected = old.map(str::as_bytes);
            let outcome =
                replica.compare_and_set(key.as_bytes(), expected, Some(b"xy"), None, None, NOW);
            assert_eq!(is_accepted(outcome), is_exempt, "{key} from {old:?}");
        }
    }
}
