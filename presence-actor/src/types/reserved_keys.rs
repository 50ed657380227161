//! Reserved names: the keys, topics, requests and locks that headcount itself uses.
//!
//! Other releases and stored data use these names, so none may change. A number in a name is the
//! version of its format. `runtime/tests/structure.rs` rejects such literals elsewhere in the crates,
//! and `docs/internals/actors.md` describes the keys of game features. The npm package defines its own
//! names, which have no rules, below `colyseus`, `followed`, `gap` and `socket.io`.

use super::database::Database;

/// The prefix of the keys that are hidden from database 0: those of the other databases, and those
/// of rooms, actors, leases and the like.
pub const RESERVED_PREFIX: &[u8] = b"headcount:";

/// Defines a constant for each row, and the rules of its columns. No column has a default, so that a new
/// key cannot get a rule by omission. The rules of `acl` and `memory` expand to comparisons with
/// constants, so that a write never searches the table.
macro_rules! keys {
    ($(
        $(#[$doc:meta])*
        $name:ident: $type:ty = $text:literal,
            restore: $restore:ident, acl: $acl:ident, memory: $memory:ident;
    )*) => {
        $($(#[$doc])* pub const $name: $type = $text;)*

        impl Acl {
            /// Whether a key belongs to the [family](is_in_family) of a row with this rule.
            fn covers(self, key: &[u8]) -> bool {
                $(self == Self::$acl && is_in_family(key, $name.as_ref()))||*
            }
        }

        impl MemoryExemption {
            /// Whether a key begins with a row that has this exemption.
            #[inline]
            pub(crate) fn covers(self, key: &[u8]) -> bool {
                $(self == Self::$memory && key.starts_with($name.as_ref()))||*
            }
        }

        /// Each row's name, and what a restore does with its keys.
        pub(crate) fn all_rows() -> impl Iterator<Item = (&'static [u8], RestoreClass)> {
            [$(($name.as_ref(), RestoreClass::$restore)),*].into_iter()
        }
    };
}

keys! {
    // Tracking and rosters
    /// Followed by a topic, the hash of its tracked sessions.
    PRESENCE_PREFIX: &[u8] = b"headcount:presence:",
        restore: Skipped, acl: Open, memory: Limited;
    /// The prefix of the hash with a topic's offline marks.
    MARKS_PREFIX: &[u8] = b"headcount:offline:1:",
        restore: Marks, acl: Protected, memory: OwnWrites;
    /// A hash with the deadline of each lingering session, in milliseconds of cluster time. Its fields are
    /// the length of the topic's key, a colon, that key, and the session's field.
    DEADLINES_KEY: &[u8] = b"headcount:linger:1",
        restore: Skipped, acl: Protected, memory: OwnWrites;
    /// Followed by a roster, the lease of the stream that gets its offline events.
    OFFLINE_HANDLER_PREFIX: &str = "headcount:offline-handler:1:",
        restore: Skipped, acl: Protected, memory: Always;
    /// A hash from each lost origin that has sessions with a reconnect window, as 16 hexadecimal digits,
    /// to the time of its loss in milliseconds.
    LOSSES_KEY: &[u8] = b"headcount:absent:1",
        restore: Skipped, acl: Protected, memory: Always;
    /// A hash of kick orders. Its fields are the length of a roster's name, a colon, that name, and a
    /// player. A value is the login time up to which that player's sessions end. A field without a
    /// colon names one session or one visit that has been ended.
    KICKS_KEY: &[u8] = b"headcount:kicks:1",
        restore: Skipped, acl: Protected, memory: Always;
    /// A hash from a roster's name to its info.
    ROSTER_INFO_KEY: &[u8] = b"headcount:roster-info:1",
        restore: Skipped, acl: Protected, memory: Limited;

    // Topic history
    HISTORY_PREFIX: &[u8] = b"headcount:history:1:",
        restore: Auxiliary, acl: Open, memory: Limited;

    // Persistence and backups
    /// The key of the hash that lists the nodes with a `data_dir`.
    PERSISTENT_NODES_KEY: &[u8] = b"headcount:disks",
        restore: Skipped, acl: Protected, memory: Limited;
    /// A hash with the ids of the cluster, and the seed lists with which it has run.
    IDENTITY_KEY: &[u8] = b"headcount:identity:1",
        restore: Skipped, acl: Protected, memory: Limited;
    /// A string with the time of the last restore, in milliseconds.
    RESTORED_KEY: &[u8] = b"headcount:restored:1",
        restore: Skipped, acl: Protected, memory: Limited;
    /// A set with some origins of each backup whose actors were restored.
    RESTORED_ORIGINS_KEY: &str = "headcount:restored:1:origins",
        restore: Skipped, acl: Protected, memory: Limited;

    // The Redis port
    CONFIG_PREFIX: &[u8] = b"headcount:config:1:",
        restore: Auxiliary, acl: Protected, memory: Limited;
    /// The letters of the flags. It exists only while one is set, so that nodes need not look it up
    /// otherwise.
    FLAGS_KEY: &[u8] = b"headcount:config:1:notify-keyspace-events",
        restore: Auxiliary, acl: Protected, memory: Limited;
    /// The set of the keys that are sorted sets.
    SORTED_SETS_KEY: &[u8] = b"headcount:sorted-sets:1",
        restore: Skipped, acl: Protected, memory: Limited;
    /// A string whose timestamp says since when a cluster in primary mode has marked all sorted sets.
    MARKED_SINCE_KEY: &[u8] = b"headcount:sorted-sets:1:since",
        restore: Skipped, acl: Protected, memory: Limited;
    /// A hash from each script's digest to its body.
    SCRIPTS_KEY: &[u8] = b"headcount:scripts:1",
        restore: Auxiliary, acl: Protected, memory: Limited;
    /// A hash whose fields are the digests that only `EVAL` has stored. They are evicted first, so a
    /// program that builds a new script for each call cannot displace those of `SCRIPT LOAD`.
    EVICTABLE_KEY: &[u8] = b"headcount:scripts:1:evictable",
        restore: Auxiliary, acl: Protected, memory: Limited;

    // Rooms
    /// The prefix of all namespaces' keys in a cluster.
    ROOMS_PREFIX: &str = "headcount:rooms:",
        restore: Skipped, acl: Open, memory: Limited;
    /// The prefix of the sockets hash, the only key that socket.io-redis does not have.
    SOCKETS_PREFIX: &str = "headcount:sockets:1:",
        restore: Skipped, acl: Open, memory: Limited;

    // Leases and locks
    /// It covers the next three rows. Without leases all hosted actors would pause, and none could
    /// stop and free its snapshot.
    LEASES_COMMON_PREFIX: &str = "headcount:lease",
        restore: Skipped, acl: Open, memory: Always;
    /// The leases of every format version.
    ANY_LEASE_PREFIX: &[u8] = b"headcount:lease:",
        restore: Skipped, acl: Protected, memory: Limited;
    /// Followed by a term, the key of its lease.
    LEASE_PREFIX: &str = "headcount:lease:1:",
        restore: Skipped, acl: Protected, memory: Limited;
    /// The set of all terms, so that stale ones are cleaned up even if no claim refers to them.
    TERMS_KEY: &str = "headcount:leases:1",
        restore: Skipped, acl: Protected, memory: Limited;
    LOCK_PREFIX: &str = "headcount:lock:1:",
        restore: Skipped, acl: Protected, memory: CompareAndSet;
    LOCK_QUEUE_PREFIX: &str = "headcount:wait:1:",
        restore: Skipped, acl: Protected, memory: Limited;

    // Players and leaderboards
    /// The player sessions that releases up to 0.1.9 have stored, in a key for each account.
    LOGIN_PREFIX: &str = "headcount:player:1:",
        restore: Skipped, acl: Open, memory: Limited;
    /// The replica runs `update_award_records` when a leaderboard is written, also by a Redis client.
    AWARD_PREFIX: &str = "headcount:awarded:1:",
        restore: Award, acl: Open, memory: NoGrowth;
    RECEIPTS_PREFIX: &str = "headcount:receipts:1:",
        restore: Award, acl: Open, memory: Limited;
    SEASON_END_PREFIX: &[u8] = b"headcount:season_end:1:",
        restore: ActorState, acl: Open, memory: Limited;
    TURNS_PREFIX: &str = "headcount:turns:1:",
        restore: Skipped, acl: Open, memory: Limited;

    // Hosted actors
    /// The replica reports concurrent values of a claim: see `conflicting_claims.rs`.
    CLAIM_PREFIX: &str = "headcount:actor:1:",
        restore: Actor, acl: Protected, memory: Replace;
    SAVED_PREFIX: &str = "headcount:saved:1:",
        restore: ActorState, acl: Protected, memory: Limited;
    EPOCHS_PREFIX: &str = "headcount:epochs:1:",
        restore: ActorIndex, acl: Protected, memory: Limited;
    EPOCH_FLOOR_PREFIX: &str = "headcount:epoch_floor:1:",
        restore: ActorIndex, acl: Protected, memory: Limited;
    FAILED_KEY: &str = "headcount:failed:1",
        restore: ActorIndex, acl: Protected, memory: Limited;
    HOSTS_KEY: &str = "headcount:hosts:1",
        restore: Skipped, acl: Protected, memory: Limited;
    OUTLIVED_KEY: &str = "headcount:outlived:1",
        restore: Skipped, acl: Protected, memory: Limited;
    DISCARDED_PREFIX: &str = "headcount:discarded:1:",
        restore: ActorState, acl: Open, memory: Limited;
    WAITS_PREFIX: &str = "headcount:waits:1:",
        restore: Skipped, acl: Open, memory: Limited;
    EARLY_PREFIX: &str = "headcount:early:1:",
        restore: Skipped, acl: Open, memory: Limited;
    SEATS_PREFIX: &str = "headcount:seats:1:",
        restore: ActorIndex, acl: Open, memory: Limited;
    SEATED_PREFIX: &str = "headcount:seated:1:",
        restore: Skipped, acl: Open, memory: Limited;

    // Durable rooms of release 0.1.3
    OLD_CLAIM_PREFIX: &str = "headcount:colyseus:durable:1:claim:",
        restore: ActorState, acl: Open, memory: Limited;
    /// Followed by `BIRTH:ID`, a hash of snapshots by epoch.
    OLD_SNAPSHOTS_PREFIX: &str = "headcount:colyseus:durable:1:saved:",
        restore: ActorState, acl: Open, memory: Limited;
    /// The set of `BIRTH:ID` for all rooms with snapshots.
    OLD_INDEX_KEY: &str = "headcount:colyseus:durable:1:rooms",
        restore: ActorState, acl: Open, memory: Limited;
    /// The hash of the running hosts of release 0.1.3.
    OLD_HOSTS_KEY: &str = "headcount:colyseus:durable:1:hosts",
        restore: ActorState, acl: Open, memory: Limited;

    // Matchmaking
    POOL_PREFIX: &str = "headcount:pool:1:",
        restore: ActorIndex, acl: Open, memory: Limited;
    OPEN_PREFIX: &str = "headcount:open:1:",
        restore: ActorIndex, acl: Open, memory: Limited;
    BACKFILL_PREFIX: &str = "headcount:backfill:1:",
        restore: ActorIndex, acl: Open, memory: Limited;
    TICKET_PREFIX: &str = "headcount:ticket:1:",
        restore: ActorState, acl: Open, memory: Limited;
    TIMESTAMP_PREFIX: &str = "headcount:timestamp:1:",
        restore: ActorState, acl: Open, memory: Limited;
    OFFER_PREFIX: &str = "headcount:offer:1:",
        restore: ActorState, acl: Open, memory: Limited;
    OPEN_TICKETS_PREFIX: &str = "headcount:open_tickets:1:",
        restore: ActorState, acl: Open, memory: Limited;
    CANCELLED_PREFIX: &str = "headcount:cancelled:1:",
        restore: ActorState, acl: Open, memory: Limited;
    DETACHED_PREFIX: &str = "headcount:detached:1:",
        restore: ActorState, acl: Open, memory: Limited;
    RESULT_PREFIX: &str = "headcount:result:1:",
        restore: ActorState, acl: Open, memory: Limited;
    STATUS_PREFIX: &str = "headcount:status:1:",
        restore: ActorState, acl: Open, memory: Limited;
    QUEUES_KEY: &str = "headcount:queues:1",
        restore: Skipped, acl: Open, memory: Limited;
    DEMANDS_PREFIX: &str = "headcount:demands:1:",
        restore: Skipped, acl: Open, memory: Limited;
    SHORTAGES_PREFIX: &str = "headcount:shortages:1:",
        restore: Skipped, acl: Open, memory: Limited;

    // Matchmaking for game servers
    SERVERS_PREFIX: &str = "headcount:servers:1:",
        restore: Skipped, acl: Open, memory: Limited;
    INBOX_PREFIX: &str = "headcount:inbox:1:",
        restore: Skipped, acl: Open, memory: Limited;
    PROPOSAL_PREFIX: &str = "headcount:proposal:1:",
        restore: ActorState, acl: Open, memory: Limited;
    PROPOSED_PREFIX: &str = "headcount:proposed:1:",
        restore: ActorState, acl: Open, memory: Limited;
    COUNTED_PREFIX: &str = "headcount:counted:1:",
        restore: ActorState, acl: Open, memory: Limited;
    EXTENDED_PREFIX: &str = "headcount:extended:1:",
        restore: ActorState, acl: Open, memory: Limited;
    MATCH_PREFIX: &str = "headcount:match:1:",
        restore: ActorState, acl: Open, memory: Limited;
    RUNNING_PREFIX: &str = "headcount:running:1:",
        restore: ActorState, acl: Open, memory: Limited;
    WANTS_BACKFILL_PREFIX: &str = "headcount:wants_backfill:1:",
        restore: ActorState, acl: Open, memory: Limited;
}

/// The prefix of each numbered database of the Redis port.
pub(super) const DATABASE_PREFIXES: [&str; 16] = [
    "",
    "headcount:db:1:1:",
    "headcount:db:1:2:",
    "headcount:db:1:3:",
    "headcount:db:1:4:",
    "headcount:db:1:5:",
    "headcount:db:1:6:",
    "headcount:db:1:7:",
    "headcount:db:1:8:",
    "headcount:db:1:9:",
    "headcount:db:1:10:",
    "headcount:db:1:11:",
    "headcount:db:1:12:",
    "headcount:db:1:13:",
    "headcount:db:1:14:",
    "headcount:db:1:15:",
];

// Topics
/// The prefix of every direct topic.
pub const DIRECT_PREFIX: &[u8] = b"\0headcount:";
/// The direct topic for replies. Each reply identifies its request, so they need no ordering.
pub const REPLY_TOPIC: &[u8] = b"\0headcount:reply";
/// The Redis port and the console send the counts of the topics with a prefix here.
pub const COUNTS_CHANNEL_PREFIX: &[u8] = b"headcount:presence-counts:";
/// It is followed by `KIND:PLAYER`. In the kind, `%` and `:` are written as `%25` and `%3A`.
pub const STATUS_CHANNEL_PREFIX: &[u8] = b"headcount:match-status:";
pub const EVENTS_PREFIX: &str = "headcount:events:1:";

// Topics of the Redis backend
/// A node publishes here when it has followed a failover. What it has published until then went to
/// the old primary, so subscribers get a gap. It does the same, with a message that is not empty,
/// when it has restored its ephemeral entries, which concerns no roster.
pub const FAILOVER_TOPIC: &[u8] = b"\0headcount:failover:1";
/// The prefix of the keys of rosters (format 2). Its hash tag is that of a single Redis' only part.
pub const ROSTERS_PREFIX: &[u8] = b"headcount:2:{0}:";
/// The prefix of their channels.
pub const ROSTERS_TOPIC_PREFIX: &[u8] = b"\0headcount:2:{0}:";
/// The prefix of a history's stream, and of the channel of its notifications.
pub const HISTORY_STREAM_PREFIX: &[u8] = b"headcount:history-stream:1:";
/// The broadcast topic. Its message format is version 1; a new format needs a new topic.
pub const BROADCAST_TOPIC: &[u8] = b"\0headcount:all:1";
pub const NODE_TOPIC_PREFIX: &str = "\0headcount:to:";
pub const PROBE_TOPIC_PREFIX: &str = "\0headcount:probe:";
/// Followed by a database, and by `:` and a cluster name, the channel that marks an installation.
pub const INSTALLATION_TOPIC_PREFIX: &[u8] = b"\0headcount:installation:1:";
/// A node publishes its start time and its installation here.
pub const ANNOUNCEMENTS_TOPIC: &[u8] = b"\0headcount:announcements:1";

// Requests
/// Asks a node to sync its data file.
pub const SAVE_REQUEST: &str = "headcount:save";
pub const REPORT_REQUEST: &str = "headcount:doctor:1";
pub const STATUS_REQUEST: &str = "headcount:facts";
pub const FLUSH_REQUEST: &str = "headcount:flush:1";
pub const RESP_REQUEST: &str = "headcount:resp:1";
pub const ACTOR_REQUEST_PREFIX: &str = "headcount:actors:";
/// Its value is the key of a claim, and its reply a `Vote`.
pub const VOTE_REQUEST: &str = "headcount:claims:vote";
/// Served by the nodes that accept copies. A request is a flag that asks for a disk sync, followed
/// by records, and its reply is `Result<(), String>`.
pub const PUT_COPY_REQUEST: &str = "headcount:copies:1:put";
/// Served by all nodes. A request is a record without a snapshot, and its reply is the stored
/// record, or empty.
pub const GET_COPY_REQUEST: &str = "headcount:copies:1:get";
/// Served by all nodes. A request is a kind and an actor's id. Its empty reply comes once the node has
/// no one-way message for that actor from before the request.
pub const FLUSH_ACTOR_REQUEST: &str = "headcount:messages:1:flush";

// Names of durable rooms
/// Begins the name in a claim of release 0.1.3 while its room is migrated.
pub const MIGRATING_PREFIX: &str = "headcount:migrating:";

/// What a restore does with a key. It restores the classes in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum RestoreClass {
    /// A key in one of the databases.
    User,
    /// It is restored with its leaderboard, and after it, because a new field removes its record.
    Award,
    /// It is restored if it is missing.
    Auxiliary,
    /// A hash that gets the entries that it lacks, so that their players are reported as offline. The
    /// cluster from which the backup was taken has reported them itself.
    Marks,
    /// A set or hash that lists many actors. It gets the entries that it lacks.
    ActorIndex,
    /// Results, failed actors' snapshots and the like. It is restored with the actors, if it is missing.
    ActorState,
    /// A claim, which is restored with its snapshots unless the cluster has had the actor.
    Actor,
    /// It describes the nodes or the connections of the old cluster, or is rebuilt.
    Skipped,
}

impl RestoreClass {
    /// A reserved key has the class of the row with the same second part, whatever its format version.
    /// The npm package's keys, which have no rows, belong to its rooms and tickets.
    pub fn of(key: &[u8]) -> Self {
        if Database::of(key).is_some() {
            return Self::User;
        }
        let row = all_rows().find(|(name, _)| category(name) == category(key));
        row.map_or(Self::ActorState, |(_, class)| class)
    }
}

fn category(key: &[u8]) -> Option<&[u8]> {
    key.split(|byte| *byte == b':').nth(1)
}

/// The writes to a key that succeed although memory or the voters' volumes are full.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum MemoryExemption {
    /// None.
    Limited,
    /// Those that a session makes when it ends, and those of the handler of offline events.
    OwnWrites,
    Always,
    /// Every `compare_and_set`.
    CompareAndSet,
    /// A `compare_and_set` that expects a value.
    Replace,
    /// A `compare_and_set` that expects a value which is at least as long as the new one.
    NoGrowth,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Acl {
    /// A Redis user's key patterns decide.
    Open,
    /// The cluster depends on the key. `docs/guides/deploy/access-control.md` lists these.
    Protected,
}

/// Whether only a Redis user with `@dangerous` may write a key. That applies in every database, because
/// `MOVE` and `COPY` can write to database 0 from any other.
#[inline]
pub fn is_protected(key: &[u8]) -> bool {
    key.starts_with(RESERVED_PREFIX) && Acl::Protected.covers(key)
}

/// Whether a key is `NAME` or begins with `NAME:`, where `NAME` is the row without a final colon.
fn is_in_family(key: &[u8], row: &[u8]) -> bool {
    let name = row.strip_suffix(b":").unwrap_or(row);
    matches!(key.strip_prefix(name), Some([] | [b':', ..]))
}
