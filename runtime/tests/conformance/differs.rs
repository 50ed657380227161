//! The documented differences between backends: the cells of the table in `docs/redis.md`.
//!
//! Cases branch on these values, so a wrong cell fails a case, and an undocumented difference cannot be tested.

/// Defines an enum for each aspect, with the manual's text for each variant.
macro_rules! answers {
    ($($(#[$about:meta])* $question:ident { $($answer:ident => $words:literal),+ $(,)? })+) => {$(
        $(#[$about])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        #[cfg_attr(not(feature = "redis"), allow(dead_code))] // some variants are only for Redis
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
    /// How concurrent writes are resolved.
    Writes { InTurn => "yes", Merged => "yes, merged" }
    /// What an increment returns.
    Counts { Unique => "atomic", AsSeen => "returns the local sum" }
    /// Where atomic commands run.
    Exchanges { Unique => "atomic", AtHome => "atomic, on the key's home node" }
    /// Where a blocking pop waits.
    Waits { InPlace => "yes", AtHomes => "on the keys' home nodes", OnConnections => "yes, one connection each" }
    /// What `atomic()` changes.
    Homed { Nothing => "no effect", Counts => "makes counters atomic", NothingAsRedisIsOne => "no effect: already atomic" }
    /// Which acknowledgement levels are supported.
    Acknowledges { Nobody => "no replicas to wait for", Peers => "all levels", OnlyItself => "only `Ack::Local`; other levels are an error" }
    /// What `publish` counts.
    Addresses { Subscriptions => "counts subscriptions", Processes => "counts each process once per topic or pattern" }
    /// What happens to the ephemeral entries of a crashed node.
    Owned { Alone => "yes", HiddenThenDropped => "hidden when the owner is Down, deleted when it is Gone", Leased => "deleted when the lease expires" }
    /// Whether an element of a list can have an owner.
    OwnedElements { Yes => "yes", Refused => "an error: Redis list elements have no identity" }
    /// Whether `track` and `watch` are available.
    Watches {
        Yes => "yes",
        NotThere => "compile error: `RedisPresence` does not implement these traits",
    }
}

/// The behaviour of one backend.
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
    /// Whether `max_memory_bytes` is enforced. Otherwise the backend has its own limit.
    pub(crate) caps_memory: bool,
}
