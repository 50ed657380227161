//! The documented differences between backends: the cells of the table in `docs/guides/backend/differences.md`.
//!
//! Cases branch on these values, so a wrong cell fails a case, and an undocumented difference
//! cannot be tested.

/// Defines an enum for each aspect, with the manual's text for each variant.
macro_rules! aspects {
    ($($(#[$about:meta])* $aspect:ident { $($variant:ident => $text:literal),+ $(,)? })+) => {$(
        $(#[$about])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        #[cfg_attr(not(feature = "redis"), allow(dead_code))] // some variants are only for Redis
        pub(crate) enum $aspect { $($variant),+ }

        #[cfg(feature = "redis")]
        impl $aspect {
            pub(crate) fn doc(self) -> &'static str {
                match self { $(Self::$variant => $text),+ }
            }
        }
    )+};
}

aspects! {
    /// How concurrent writes are resolved.
    Writes { Serialized => "yes", Merged => "yes, merged" }
    /// What an increment returns.
    Increments { Atomic => "atomic", LocalSum => "returns the local sum" }
    /// Where atomic commands run.
    AtomicCommands { Native => "atomic", OnLeader => "atomic, on the leader" }
    /// Where a blocking pop waits.
    BlockingPops { InProcess => "yes", OnLeader => "on the leader", OnConnections => "yes, one connection each" }
    /// What `atomic()` changes.
    AtomicMode { NoEffect => "no effect", AtomicCounters => "makes counters atomic", AlreadyAtomic => "no effect: already atomic" }
    /// Which acknowledgement levels are supported.
    AckLevels { NoReplicas => "no replicas to wait for", Peers => "all levels", LocalOnly => "only `Ack::Local`; other levels are an error" }
    /// What `publish` counts.
    PublishCount { Subscriptions => "counts subscriptions", Processes => "counts each process once per topic or pattern" }
    /// What happens to the ephemeral entries of a crashed node.
    Owned { SingleNode => "yes", HiddenThenDropped => "hidden when the owner is Down, deleted when it is Gone", Leased => "deleted when the lease expires" }
    /// Whether an element of a list can have an owner.
    OwnedElements { Yes => "yes", Refused => "an error: Redis list elements have no identity" }
    /// Whether `watch` is available.
    Watches {
        Yes => "yes",
        Unsupported => "compile error: `RedisPresence` does not implement `Watching`",
    }
    /// What answers presence queries.
    PresenceQueries { Indexed => "yes, from an index", WholeTopic => "yes; all but `presences_of` read the whole topic" }
}

/// The behaviour of one backend.
#[derive(Debug, Clone, Copy)]
#[cfg_attr(not(feature = "redis"), allow(dead_code))]
pub(crate) struct Behaviour {
    pub(crate) writes: Writes,
    pub(crate) increments: Increments,
    pub(crate) atomic_commands: AtomicCommands,
    pub(crate) blocking_pops: BlockingPops,
    pub(crate) atomic_mode: AtomicMode,
    pub(crate) ack_levels: AckLevels,
    pub(crate) publish_count: PublishCount,
    pub(crate) owned: Owned,
    pub(crate) owned_elements: OwnedElements,
    pub(crate) watches: Watches,
    pub(crate) presence_queries: PresenceQueries,
    /// Whether `max_memory_bytes` is enforced. Otherwise the backend has its own limit.
    pub(crate) limits_memory: bool,
}
