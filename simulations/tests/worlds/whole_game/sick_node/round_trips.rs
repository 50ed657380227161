//! The round trips of each call, counted from the steps in its implementation.
//!
//! They bound a call beside a node that is healthy but far away, as if each of them went to that node.

use headcount::HomeRequires;

/// The most round trips that some calls make one after another.
pub(super) struct RoundTrips {
    /// What the manual calls them.
    pub(super) label: &'static str,
    calls: &'static [&'static str],
    pub(super) any: u32,
    pub(super) majority: u32,
}

/// With `any`, a request or a confirmation of writes takes one round trip, and so does an atomic command.
const EXCHANGE: u32 = 1;
const COMMAND: u32 = 1;

/// A home node that was idle first asks for its lease.
const LEASE: u32 = 1;

/// With `majority`, the peer may first need a commit, which the leader sends only after the peer has
/// answered its previous `Append`.
const RAFT_EXCHANGE: u32 = 2;

/// To the leader and back, the round that is in flight, and the command's own round.
const RAFT_COMMAND: u32 = 3;

pub(super) const ROUND_TRIPS: [RoundTrips; 9] = [
    RoundTrips {
        label: "`track`",
        calls: &["track"],
        any: 0,
        majority: 0,
    },
    RoundTrips {
        label: "an exclusive login, `end`, `subscribe`, an acknowledged write, a request, most room operations",
        calls: &[
            "Ack::All",
            "CONFIG SET",
            "MATCH QUEUE",
            "SUBSCRIBE",
            "Socket::join",
            "WAIT",
            "ask",
            "ask_all",
            "end",
            "login",
            "opening rooms",
            "room ask",
            "room connect",
            "room disconnect",
            "room leave",
            "serve",
            "subscribe",
        ],
        any: EXCHANGE,
        majority: RAFT_EXCHANGE,
    },
    // The request, and the confirmation of the join that the socket's node awaits.
    RoundTrips {
        label: "`join` for another server's socket",
        calls: &["room join"],
        any: 2 * EXCHANGE,
        majority: 2 * RAFT_EXCHANGE,
    },
    RoundTrips {
        label: "an atomic command, a free lock",
        calls: &["set_nx", "try_lock", "lock"],
        any: LEASE + COMMAND,
        majority: RAFT_COMMAND,
    },
    // The predecessor's release, which its `drop` does not await, and the acquisition.
    RoundTrips {
        label: "a lock that was just released, `try_track`",
        calls: &["lock after a release", "try_track"],
        any: LEASE + 2 * COMMAND,
        majority: 2 * RAFT_COMMAND,
    },
    // Between those two, the waiter's acquisition and release.
    RoundTrips {
        label: "the same lock behind one waiter",
        calls: &["lock behind a waiter"],
        any: LEASE + 4 * COMMAND,
        majority: 4 * RAFT_COMMAND,
    },
    // An award is two commands: one commits it, and one marks the record as copied. Each of the
    // winner's two can make an attempt of the other node fail.
    RoundTrips {
        label: "two servers' concurrent awards to one player",
        calls: &["award"],
        any: LEASE + 4 * COMMAND,
        majority: 4 * RAFT_COMMAND,
    },
    // The request, and then the confirmation of the snapshot or record, or with `majority` its commit.
    RoundTrips {
        label: "a call to an actor that awaits a save, cancelling a ticket",
        calls: &["save_and_wait", "MATCH CANCEL"],
        any: 2 * EXCHANGE,
        majority: RAFT_EXCHANGE + RAFT_COMMAND,
    },
    // A confirmation and a request, both before and after the deletion.
    RoundTrips {
        label: "`FLUSHDB`",
        calls: &["FLUSHDB"],
        any: 4 * EXCHANGE,
        majority: 4 * RAFT_EXCHANGE,
    },
];

pub(super) fn of(call: &str, home_requires: HomeRequires) -> u32 {
    let counted = ROUND_TRIPS.iter().find(|it| it.calls.contains(&call));
    let counted = counted.unwrap_or_else(|| panic!("count the round trips of {call:?}"));
    if home_requires == HomeRequires::Majority {
        counted.majority
    } else {
        counted.any
    }
}
