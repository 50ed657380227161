//! Command-line arguments.
//!
//! Flags that are node settings remain strings here and are parsed by [`headcount::config::Layers`], so that a value
//! has the same meaning and the same error message whether it comes from a flag, a variable or a file.

use std::path::PathBuf;

use clap::{Args, Parser, Subcommand};

/// Who is here, on which node, and who must hear about it: presence for a fleet of game servers.
#[derive(Debug, Parser)]
#[command(name = "headcount", version, propagate_version = true, arg_required_else_help = true)]
pub(crate) struct Arguments {
    /// How much to log on stderr: error, warn, info, debug, trace, off, or directives such as `warn,headcount=debug`
    /// [default: info; error for the demo]
    #[arg(long, global = true, env = "HEADCOUNT_LOG", hide_env_values = true, value_name = "LEVEL")]
    pub(crate) log: Option<String>,
    #[command(subcommand)]
    pub(crate) task: Task,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Task {
    /// Run one node, with a console on standard input
    #[command(after_long_help = NODE_NOTES)]
    Node(Box<NodeTask>),
    /// Copy the strings, sets, hashes and lists of a Redis into a running cluster
    #[command(after_long_help = IMPORT_NOTES)]
    Import(Box<ImportTask>),
    /// Send a packet to the sockets of a running cluster, without becoming a node
    #[command(after_long_help = EMIT_NOTES)]
    Emit(EmitTask),
    /// Ask a running node: MEMBERS, STATS, GET key, and whatever else its console knows
    #[command(after_long_help = ASK_NOTES)]
    Ask(AskTask),
    /// Make a key for a cluster: only nodes that have it take part
    #[command(after_long_help = KEYGEN_NOTES)]
    Keygen,
    /// Show a whole cluster at work: nodes, players, a crash, and a check of everything at the end
    Demo(DemoTask),
}

const NODE_NOTES: &str = "\
A node reads its settings from the configuration file, then from HEADCOUNT_* variables (HEADCOUNT_NAME, HEADCOUNT_SEEDS, \
HEADCOUNT_LIMITS_MAX_KEY_BYTES, ..), then from flags. A later source overrides an earlier one.

Standard input is a console: it takes one command per line, written as for Redis, and HELP lists the commands. On a terminal \
Ctrl-D makes the node leave. When any other input ends, the console closes and the node runs on. On SIGINT or SIGTERM the node \
leaves gracefully; on a second signal it stops at once.

Two nodes on one machine. Both have the same seeds, so that either finds the other when it starts again:
  headcount node --name a --listen 127.0.0.1:7946 --seeds 127.0.0.1:7946,127.0.0.1:7947
  headcount node --name b --listen 127.0.0.1:7947 --seeds 127.0.0.1:7946,127.0.0.1:7947

A node that answers Redis clients:
  headcount node --name a --resp-listen 127.0.0.1:6379

A node that keeps its data in a Redis:
  headcount node --name a --backend redis://127.0.0.1:6379/0";

#[derive(Debug, Default, Args)]
pub(crate) struct NodeTask {
    /// The node's name, unique among live nodes, at most 63 bytes [default: host name and port; over a Redis, host name
    /// and a random number]
    #[arg(long)]
    pub(crate) name: Option<String>,
    /// Where to listen, UDP and TCP alike; of a range of ports, such as 127.0.0.1:7946-7955, the first that is free,
    /// which is then added to the name [default: 127.0.0.1:7946]
    #[arg(long, value_name = "IP:PORT")]
    pub(crate) listen: Option<String>,
    #[command(flatten)]
    pub(crate) cluster: ClusterFlags,
    /// Where to answer HTTP: /health, /ready, /metrics, /members and /stats [default: nowhere]
    #[arg(long, value_name = "IP:PORT")]
    pub(crate) http: Option<String>,
    /// Where to answer Redis clients, such as 127.0.0.1:6379. Where other machines reach it, it needs a password in
    /// `HEADCOUNT_RESP_PASSWORD` or the configuration file [default: nowhere]
    #[arg(long, value_name = "IP:PORT")]
    pub(crate) resp_listen: Option<String>,
    /// Exit when no seed is reached, instead of going on alone
    #[arg(long, value_name = "true|false", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) require_join: Option<String>,
    /// How many nodes belong together; this one is ready once more than half of them have met [default: it waits for
    /// no number]
    #[arg(long, value_name = "NODES")]
    pub(crate) fleet_size: Option<String>,
    /// Keep the data on disk, in a folder with the node's name below this directory [default: in memory only]
    #[arg(long, value_name = "DIRECTORY")]
    pub(crate) data_dir: Option<String>,
    /// Where the data is: `cluster`, or a Redis as redis://user:password@host:port/database. Other users of the machine
    /// can see flags, so put a password into `HEADCOUNT_BACKEND` or the configuration file [default: cluster]
    #[arg(long, value_name = "cluster|REDIS-URL")]
    pub(crate) backend: Option<String>,
    /// Do not read standard input; a node in the background of a terminal needs this
    #[arg(long)]
    pub(crate) no_console: bool,
}

/// How to become a member of a cluster.
#[derive(Debug, Default, Args)]
pub(crate) struct ClusterFlags {
    /// The address at which other nodes reach this one; without a port that is the same [default: the listen address]
    #[arg(long, value_name = "IP[:PORT]")]
    pub(crate) advertise: Option<String>,
    /// Nodes through which to find the cluster, separated by commas, also with a range of ports; a few are enough,
    /// and all nodes should have the same
    #[arg(long, value_name = "HOST:PORT,..")]
    pub(crate) seeds: Option<String>,
    /// The cluster's name; nodes of different clusters refuse each other [default: headcount]
    #[arg(long)]
    pub(crate) cluster: Option<String>,
    /// A TOML file with settings
    #[arg(long, value_name = "FILE", env = "HEADCOUNT_CONFIG", hide_env_values = true)]
    pub(crate) config: Option<PathBuf>,
    /// How long to look for a seed before going on alone [default: 10s]
    #[arg(long, value_name = "TIME")]
    pub(crate) join_timeout: Option<String>,
    /// Whether pops, locks and homed counters need a majority of the nodes to be up; the same on all nodes
    /// [default: any]
    #[arg(long, value_name = "any|majority")]
    pub(crate) home_requires: Option<String>,
    /// The nodes that a majority is counted among, by name, separated by commas [default: all]
    #[arg(long, value_name = "NAMES")]
    pub(crate) voters: Option<String>,
}

const IMPORT_NOTES: &str = "\
The import joins the cluster as a node named `import`, copies the keys, waits until other nodes have all of them, and leaves. It \
only reads the Redis. Keys keep their expiry, rounded up to a second. What headcount nodes own in that Redis becomes shared data, so \
stop those nodes first.

These settings of [redis] apply: `key_prefix` (the import takes only keys that begin with it, and removes it), `root_certificates`, \
`connect_timeout`, `command_timeout` (at least 30s) and `wait_for_redis`.

After an interruption, run the same import again: it skips keys that are complete, and adds what others lack. It refuses a key that holds \
something else in the cluster, unless --replace is given. The exit code is 0 when every key was copied, 1 when a key could not be copied or \
something failed, and 130 when the import was stopped.

  headcount import redis://127.0.0.1:6379/0 --dry-run
  headcount import redis://127.0.0.1:6379/0 --seeds 127.0.0.1:7946 --cluster demo --pattern 'room*'";

// Without the feature `redis`, the CLI accepts these arguments only to report that it cannot import.
#[cfg_attr(not(feature = "redis"), allow(dead_code))]
#[derive(Debug, Args)]
pub(crate) struct ImportTask {
    /// The Redis to copy from: redis://user:password@host:port/database; rediss:// is TLS. Other users of the machine
    /// can see arguments, so put an address with a password into `HEADCOUNT_IMPORT_FROM`
    #[arg(env = "HEADCOUNT_IMPORT_FROM", hide_env_values = true, value_name = "REDIS-URL")]
    pub(crate) from: String,
    /// Copy only the keys that match this glob
    #[arg(long, value_name = "GLOB")]
    pub(crate) pattern: Option<String>,
    /// Copy nothing, and report which keys could be copied; needs no cluster
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Replace what the cluster holds under a key by what the Redis holds
    #[arg(long)]
    pub(crate) replace: bool,
    /// Copy sorted sets of whole numbers too, as the hashes that rankings and Redis clients read
    #[arg(long)]
    pub(crate) sorted_sets: bool,
    /// Where to listen while copying, UDP and TCP alike [default: a free port of the address that reaches the seeds]
    #[arg(long, value_name = "IP:PORT")]
    pub(crate) listen: Option<String>,
    #[command(flatten)]
    pub(crate) cluster: ClusterFlags,
}

const KEYGEN_NOTES: &str = "\
Give the key to all nodes as `keys` in the configuration file, as HEADCOUNT_KEYS, or as a line of the file that `keys_file` names. A running \
fleet gets its first key, and another one later, without a standstill: docs/keys.md has the steps.";

const EMIT_NOTES: &str = "\
In a cluster with a key the program reads it from HEADCOUNT_KEYS or HEADCOUNT_KEYS_FILE.

The exit code is 0 when every node that has such sockets has given them the packet, and 1 otherwise, with the reason on stderr.

  headcount emit --connect 127.0.0.1:7946 --cluster demo --room game-1 --event score '{\"n\":1}'";

#[derive(Debug, Args)]
pub(crate) struct EmitTask {
    /// Nodes to send it through, separated by commas; the first that answers is used
    #[arg(long, required = true, value_delimiter = ',', value_name = "HOST:PORT,..")]
    pub(crate) connect: Vec<String>,
    /// The cluster's name
    #[arg(long, env = "HEADCOUNT_CLUSTER", hide_env_values = true, default_value = "headcount")]
    pub(crate) cluster: String,
    /// The namespace of the sockets
    #[arg(long, default_value = "/")]
    pub(crate) namespace: String,
    /// Only sockets in this room; with several, those in any of them
    #[arg(long)]
    pub(crate) room: Vec<String>,
    /// No socket in this room; may be repeated
    #[arg(long, value_name = "ROOM")]
    pub(crate) except: Vec<String>,
    /// The event's name. The packet is then the JSON array of the name and DATA
    #[arg(long, value_name = "NAME")]
    pub(crate) event: Option<String>,
    /// The packet; with --event a JSON value, which may be left out
    #[arg(required_unless_present = "event", allow_negative_numbers = true)]
    pub(crate) data: Option<String>,
}

const ASK_NOTES: &str = "\
Without COMMAND the program answers line after line of its standard input, until that ends or a line says QUIT. After a \
SUBSCRIBE it prints messages until it is stopped, or the node is. In a cluster with a key the program reads it from HEADCOUNT_KEYS or HEADCOUNT_KEYS_FILE. The exit code is 1 when the node's last answer is an error, or when \
there is none.

  headcount ask 127.0.0.1:7946 MEMBERS
  headcount ask --cluster demo 127.0.0.1:7946 SADD lobby 'alice b.'";

#[derive(Debug, Args)]
pub(crate) struct AskTask {
    /// The node to ask; of several, separated by commas, the first that answers
    #[arg(value_name = "HOST:PORT,..")]
    pub(crate) nodes: String,
    /// The cluster's name
    #[arg(long, env = "HEADCOUNT_CLUSTER", hide_env_values = true, default_value = "headcount")]
    pub(crate) cluster: String,
    /// What to ask, as it is typed at the console. Options go before the node: what follows it is the command
    #[arg(trailing_var_arg = true, allow_hyphen_values = true, value_name = "COMMAND")]
    pub(crate) command: Vec<String>,
}

#[derive(Debug, Args)]
pub(crate) struct DemoTask {
    /// How many nodes, 2 to 16
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(2..=16))]
    pub(crate) nodes: u8,
    /// How many seconds the players play, 4 to 3600; the crash and the checks take additional time
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u16).range(4..=3600))]
    pub(crate) seconds: u16,
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;
    use clap::error::ErrorKind;

    use super::*;

    fn node(line: &str) -> NodeTask {
        match Arguments::try_parse_from(line.split(' ')).unwrap().task {
            Task::Node(task) => *task,
            Task::Import(_) | Task::Emit(_) | Task::Ask(_) | Task::Keygen | Task::Demo(_) => panic!("not node: {line}"),
        }
    }

    #[test]
    fn the_flags_are_consistent() {
        Arguments::command().debug_assert();
    }

    #[test]
    fn a_node_takes_the_flags_of_the_readme() {
        let task = node(
            "headcount node --name a --listen 127.0.0.1:7946 --advertise 127.0.0.1:7946 \
             --seeds 127.0.0.1:7947,127.0.0.1:7948 --cluster demo",
        );
        assert_eq!(task.name.as_deref(), Some("a"));
        assert_eq!(task.cluster.seeds.as_deref(), Some("127.0.0.1:7947,127.0.0.1:7948"));
        assert_eq!(task.require_join, None);
    }

    #[test]
    fn require_join_is_a_switch_that_also_accepts_false() {
        assert_eq!(node("headcount node --require-join").require_join.as_deref(), Some("true"));
        assert_eq!(node("headcount node --require-join=false").require_join.as_deref(), Some("false"));
        assert!(node("headcount node --require-join --no-console").no_console);
    }

    #[test]
    fn wrong_usage_is_refused() {
        let table = [
            ("headcount", ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand),
            ("headcount nod", ErrorKind::InvalidSubcommand),
            ("headcount node --nmae a", ErrorKind::UnknownArgument),
            ("headcount node --name", ErrorKind::InvalidValue),
            ("headcount emit --event a", ErrorKind::MissingRequiredArgument),
            ("headcount emit --connect a:1", ErrorKind::MissingRequiredArgument),
            ("headcount demo --nodes 1", ErrorKind::ValueValidation),
            ("headcount demo --nodes 17", ErrorKind::ValueValidation),
            ("headcount demo --seconds soon", ErrorKind::ValueValidation),
        ];
        for (line, expected) in table {
            assert_eq!(Arguments::try_parse_from(line.split(' ')).unwrap_err().kind(), expected, "{line}");
        }
    }
}
