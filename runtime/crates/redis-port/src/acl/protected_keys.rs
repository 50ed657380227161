//! The keys that the cluster depends on. Only a user with `@dangerous` may write them.
//!
//! The names are protected in every database, because `MOVE` and `COPY` can write to database 0 from
//! any other. `docs/guides/deploy/access-control.md` lists them.

/// Each follows `headcount:`, and ends the key or is followed by a colon.
const NAMES: &[&str] = &[
    "actor:1",
    "config:1",
    "disks",
    "epoch_floor:1",
    "epochs:1",
    "failed:1",
    "hosts:1",
    "lease",
    "leases:1",
    "lock:1",
    "outlived:1",
    "restored:1",
    "saved:1",
    "scripts:1",
    "sorted-sets:1",
    "wait:1",
];

#[inline]
pub(super) fn is_protected(key: &[u8]) -> bool {
    key.strip_prefix(b"headcount:").is_some_and(|rest| {
        let mut endings = NAMES
            .iter()
            .filter_map(|it| rest.strip_prefix(it.as_bytes()));
        endings.any(|it| matches!(it, [] | [b':', ..]))
    })
}
