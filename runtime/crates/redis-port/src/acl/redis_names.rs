//! The names of Redis 7 that a rule may use although headcount lacks the command.
//!
//! Such a rule has no effect. Any other unknown name is an error, because a misspelt `-flushall`
//! would leave the command allowed.

use crate::commands;

/// The missing commands for which [`commands::advice_for`] has no advice.
const COMMANDS: &str = "asking cluster lolwut pfdebug pfselftest replconf restore-asking substr";

/// The subcommands that Redis has.
const SUBCOMMANDS: &[(&str, &str)] = &[
    (
        "acl",
        "cat deluser dryrun genpass getuser help list load log save setuser users whoami",
    ),
    (
        "client",
        "caching getname getredir help id info kill list no-evict no-touch pause reply setinfo \
         setname tracking trackinginfo unblock unpause",
    ),
    (
        "cluster",
        "addslots addslotsrange bumpepoch count-failure-reports countkeysinslot delslots \
         delslotsrange failover flushslots forget getkeysinslot help info keyslot links meet \
         myid myshardid nodes replicas replicate reset saveconfig set-config-epoch setslot \
         shards slaves slots",
    ),
    (
        "command",
        "count docs getkeys getkeysandflags help info list",
    ),
    ("config", "get help resetstat rewrite set"),
    ("memory", "doctor help malloc-stats purge stats usage"),
    (
        "pubsub",
        "channels help numpat numsub shardchannels shardnumsub",
    ),
    ("script", "debug exists flush help kill load"),
    (
        "sentinel",
        "ckquorum config debug failover flushconfig get-master-addr-by-name help info-cache \
         is-master-down-by-addr master masters monitor myid pending-scripts remove replicas \
         reset sentinels set simulate-failure slaves",
    ),
    ("slowlog", "get help len reset"),
    ("xinfo", "consumers groups help stream"),
];

/// Whether Redis has this command, or its subcommand if one is given.
pub(super) fn is_known(name: &str, subcommand: Option<&str>) -> bool {
    let contains = |names: &str, name| names.split(' ').any(|it| it == name);
    match (SUBCOMMANDS.iter().find(|it| it.0 == name), subcommand) {
        (Some((_, names)), Some(subcommand)) => contains(names, subcommand),
        _ => contains(COMMANDS, name) || commands::advice_for(name.as_bytes()).is_some(),
    }
}
