//! In what backends differ, in the words that users are told: the cells of the table in `docs/redis.md`.
//!
//! A case that has to know asks for these, so a cell that is wrong fails a case, and a difference that is not told
//! cannot be tested.

/// Makes an enum of each question: its answers and their words.
macro_rules! answers {
    ($($(#[$about:meta])* $question:ident { $($answer:ident => $words:literal),+ $(,)? })+) => {$(
        $(#[$about])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        #[cfg_attr(not(feature = "redis"), allow(dead_code))] // what only a Redis answers, and the table
        pub(crate) enum $question { $($answer),+ }

        #[cfg(feature = "redis")]
        impl $question {
            pub(crate) fn told(self) -> &'static str {
                match self { $(Self::$answer => $words),+ }
            }
        }
    )+};
}

answers! {
    /// What becomes of what several nodes write at once.
    Writes { InTurn => "yes", Merged => "yes, merged" }
    /// What counting answers.
    Counts { Unique => "atomic", AsSeen => "returns the local sum" }
    /// Who gives answers that must be given once.
    Exchanges { Unique => "atomic", AtHome => "atomic, on the key's home node" }
    /// How a pop waits.
    Waits { InPlace => "yes", AtHomes => "on the keys' home nodes", OnConnections => "yes, one connection each" }
    /// What `atomic()` changes.
    Homed { Nothing => "no effect", Counts => "makes counters atomic", NothingAsRedisIsOne => "no effect: already atomic" }
    /// Who can be waited for.
    Acknowledges { Nobody => "no replicas to wait for", Peers => "all levels", OnlyItself => "only `Ack::Local`; other levels are an error" }
    /// What `publish` counts.
    Addresses { Subscriptions => "counts subscriptions", Processes => "counts each process once per topic or pattern" }
    /// What becomes of rows whose node has died.
    Owned { Alone => "yes", HiddenThenDropped => "hidden when the owner is Down, deleted when it is Gone", Leased => "deleted when the lease expires" }
    /// Whether an element of a list can have an owner.
    OwnedElements { Yes => "yes", Refused => "an error: Redis list elements have no identity" }
    /// Whether there is `track` and `watch`.
    Watches {
        Yes => "yes",
        NotThere => "compile error: `RedisPresence` does not implement these traits",
    }
}

/// What a backend answers.
#[derive(Debug, Clone, Copy)]
#[cfg_attr(not(feature = "redis"), allow(dead_code))]
pub(crate) struct Differs {
    pub(crate) writes: Writes,
    pub(crate) counts: Counts,
    pub(crate) exchanges: Exchanges,
    pub(crate) waits: Waits,
    pub(crate) homed: Homed,
    pub(crate) acknowledges: Acknowledges,
    pub(crate) addresses: Addresses,
    pub(crate) owned: Owned,
    pub(crate) owned_elements: OwnedElements,
    pub(crate) watches: Watches,
    /// Whether `max_memory_bytes` holds; otherwise the backend has a cap of its own.
    pub(crate) caps_memory: bool,
}
