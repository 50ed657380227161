//! The round trips of each call, counted from the steps in its implementation.
//!
//! They bound a call beside a node that is healthy but far away, as if each of them went to that node.

/// The most round trips that some calls make one after another.
pub(super) struct RoundTrips {
    /// What the manual calls them.
    pub(super) label: &'static str,
    calls: &'static [&'static str],
    pub(super) count: u32,
}

/// A request or a confirmation of writes. The peer may first need a commit, which the leader sends only after the peer has
/// answered its previous `Append`.
const EXCHANGE: u32 = 2;

/// To the leader and back, the round that is in flight, and the command's own round.
const COMMAND: u32 = 3;

pub(super) const ROUND_TRIPS: [RoundTrips; 9] = [
    RoundTrips {
        label: "`track`",
        calls: &["track"],
        count: 0,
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
        count: EXCHANGE,
    },
    // The request, and the confirmation of the join that the socket's node awaits.
    RoundTrips {
        label: "`join` for another server's socket",
        calls: &["room join"],
        count: 2 * EXCHANGE,
    },
    RoundTrips {
        label: "an atomic command, a free lock",
        calls: &["set_nx", "try_lock", "lock"],
        count: COMMAND,
    },
    // The predecessor's release, which its `drop` does not await, and the acquisition.
    RoundTrips {
        label: "a lock that was just released, `try_track`",
        calls: &["lock after a release", "try_track"],
        count: 2 * COMMAND,
    },
    // Between those two, the waiter's acquisition and release.
    RoundTrips {
        label: "the same lock behind one waiter",
        calls: &["lock behind a waiter"],
        count: 4 * COMMAND,
    },
    // An award is two commands: one commits it, and one marks the record as copied. Each of the
    // winner's two can make an attempt of the other node fail.
    RoundTrips {
        label: "two servers' concurrent awards to one player",
        calls: &["award"],
        count: 4 * COMMAND,
    },
    // The request, and then the commit of the snapshot or record.
    RoundTrips {
        label: "a call to an actor that awaits a save, cancelling a ticket",
        calls: &["save_and_wait", "MATCH CANCEL"],
        count: EXCHANGE + COMMAND,
    },
    // A confirmation and a request, both before and after the deletion.
    RoundTrips {
        label: "`FLUSHDB`",
        calls: &["FLUSHDB"],
        count: 4 * EXCHANGE,
    },
];

pub(super) fn of(call: &str) -> u32 {
    let counted = ROUND_TRIPS.iter().find(|it| it.calls.contains(&call));
    let counted = counted.unwrap_or_else(|| panic!("count the round trips of {call:?}"));
    counted.count
}
