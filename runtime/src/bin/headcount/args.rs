//! Command-line arguments.
//!
//! Flags that are node settings remain strings here and are parsed by
//! [`headcount::config::Layers`], so that a value has the same meaning and the same error message
//! whether it comes from a flag, a variable or a file.

use std::path::PathBuf;

use clap::{Args, Parser, Subcommand};

/// Shared presence, pub/sub and match hosting for game servers, with no Redis to run.
#[derive(Debug, Parser)]
#[command(
    name = "headcount",
    version,
    propagate_version = true,
    arg_required_else_help = true
)]
pub(crate) struct Cli {
    /// Log level for stderr: error, warn, info, debug, trace, off, or directives such as
    /// `warn,headcount=debug` [default: info; error for the demo]
    #[arg(
        long,
        global = true,
        env = "HEADCOUNT_LOG",
        hide_env_values = true,
        value_name = "LEVEL"
    )]
    pub(crate) log: Option<String>,
    #[command(subcommand)]
    pub(crate) command: CliCommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum CliCommand {
    /// Run one node, with a console on standard input
    #[command(after_long_help = NODE_NOTES)]
    Node(Box<NodeArgs>),
    /// Check a running cluster or a configuration, and say how to fix each problem
    #[command(after_long_help = DOCTOR_NOTES)]
    Doctor(DoctorArgs),
    /// Write the data of a running cluster to a file, and verify it
    #[command(after_long_help = BACKUP_NOTES)]
    Backup(Box<BackupArgs>),
    /// Write a backup, or some of its keys, into a running cluster
    #[command(after_long_help = BACKUP_NOTES)]
    Restore(Box<RestoreArgs>),
    /// Copy the keys of a running cluster or a backup into Redis
    #[command(after_long_help = BACKUP_NOTES)]
    Export(Box<ExportArgs>),
    /// Copy the keys of a Redis database into a running cluster
    #[command(after_long_help = IMPORT_NOTES)]
    Import(Box<ImportArgs>),
    /// Send a packet to the sockets of a running cluster, without joining it
    #[command(after_long_help = EMIT_NOTES)]
    Emit(EmitArgs),
    /// Send a console command, such as MEMBERS, STATS or GET key, to a running node
    #[command(after_long_help = ASK_NOTES)]
    Ask(AskArgs),
    /// Generate a cluster key, which nodes must then have in order to join
    #[command(after_long_help = KEYGEN_NOTES)]
    Keygen,
    /// Watch a local cluster go through a network partition and a crash, with every claim checked
    Demo(DemoArgs),
    /// Names the command that runs a simulation. The simulator replaces the clock and random numbers
    /// of its process, so it is a program of its own.
    #[command(hide = true, disable_help_flag = true)]
    Simulate {
        #[arg(allow_hyphen_values = true)]
        args: Vec<std::ffi::OsString>,
    },
}

const NODE_NOTES: &str = "\
A node reads its settings from the configuration file, then from HEADCOUNT_* variables \
                          (HEADCOUNT_NAME, HEADCOUNT_SEEDS, HEADCOUNT_LIMITS_MAX_KEY_BYTES, ..), \
                          then from flags. A later source overrides an earlier one.

Standard input is a console: it takes one command per line, in Redis syntax, and HELP lists the \
                          commands. On a terminal it has line editing and history, and Ctrl-D \
                          makes the node leave. When any other input ends, the console closes \
                          and the node keeps running. On SIGINT or SIGTERM the node leaves \
                          gracefully; on a second signal it stops immediately.

Two nodes on one machine. Both have the same seeds, so that either finds the other after a restart:
  headcount node --name a --listen 127.0.0.1:7946 --seeds 127.0.0.1:7946,127.0.0.1:7947
  headcount node --name b --listen 127.0.0.1:7947 --seeds 127.0.0.1:7946,127.0.0.1:7947

A node that serves Redis clients:
  headcount node --name a --resp-listen 127.0.0.1:6379

A node that stores its data in Redis:
  headcount node --name a --backend redis://127.0.0.1:6379/0";

#[derive(Debug, Default, Args)]
pub(crate) struct NodeArgs {
    /// The node's name, unique among live nodes, at most 63 bytes [default: host name and port; on
    /// the Redis backend, host name and a random number]
    #[arg(long)]
    pub(crate) name: Option<String>,
    /// The address to listen on, for both UDP and TCP. With a range of ports, such as
    /// 127.0.0.1:7946-7955, the first free port is used and appended to the name
    /// [default: 127.0.0.1:7946]
    #[arg(long, value_name = "IP:PORT")]
    pub(crate) listen: Option<String>,
    #[command(flatten)]
    pub(crate) cluster: ClusterFlags,
    /// The address for HTTP: the dashboard, /health, /ready, /metrics, /members and /stats
    /// [default: disabled]
    #[arg(long, value_name = "IP:PORT")]
    pub(crate) http: Option<String>,
    /// The address for Redis clients, such as 127.0.0.1:6379. A non-loopback address requires a
    /// password in `HEADCOUNT_RESP_PASSWORD` or the configuration file [default: disabled]
    #[arg(long, value_name = "IP:PORT")]
    pub(crate) resp_listen: Option<String>,
    /// Where the commands of Redis clients are executed. With `primary`, all nodes act as one Redis,
    /// with Lua and transactions [default: primary]
    #[arg(long, value_name = "local|primary")]
    pub(crate) resp_mode: Option<String>,
    /// Whether a node on a network address needs a cluster key in `HEADCOUNT_KEYS` or the
    /// configuration file. Without one, anyone who reaches it can read and delete all data
    /// [default: true]
    #[arg(long, value_name = "true|false", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) require_key: Option<String>,
    /// Exit if no seed is reached, instead of waiting for one
    #[arg(long, value_name = "true|false", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) require_join: Option<String>,
    /// The expected number of nodes; this node is ready once more than half of them have connected
    /// [default: do not wait for a quorum]
    #[arg(long, value_name = "NODES")]
    pub(crate) cluster_size: Option<String>,
    /// This node's failure domain, such as a, or eu/a with a region [default: its IP address]
    #[arg(long, value_name = "[REGION/]ZONE")]
    pub(crate) zone: Option<String>,
    /// Persist the data in a subdirectory of this directory, named after the node
    /// [default: in memory only]
    #[arg(long, value_name = "DIRECTORY")]
    pub(crate) data_dir: Option<String>,
    /// Whether the last node of a cluster on loopback without --data-dir saves the data below
    /// .headcount/ for the next start [default: true]
    #[arg(long, value_name = "true|false", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) save_on_leave: Option<String>,
    /// Where the data is stored: `cluster`, or a Redis URL,
    /// redis://user:password@host:port/database. Other users of the machine can see flags, so put a
    /// URL with a password in `HEADCOUNT_BACKEND` or the configuration file [default: cluster]
    #[arg(long, value_name = "cluster|REDIS-URL")]
    pub(crate) backend: Option<String>,
    /// Do not read standard input; required when the node runs as a background job of a terminal
    #[arg(long)]
    pub(crate) no_console: bool,
    /// Leave when standard input ends, so that the demo's nodes cannot outlive it
    #[arg(long, hide = true)]
    pub(crate) leave_at_eof: bool,
}

/// Options for joining a cluster.
#[derive(Debug, Default, Args)]
pub(crate) struct ClusterFlags {
    /// The address at which other nodes reach this one: an IP address, `auto`, an interface, a
    /// subnet or a host name. The port defaults to the listen port [default: the listen address]
    #[arg(long, value_name = "ADDRESS[:PORT]")]
    pub(crate) advertise: Option<String>,
    /// Comma-separated nodes through which to join the cluster; port ranges are allowed. A few are
    /// enough, and all nodes should use the same list
    #[arg(long, value_name = "HOST:PORT,..")]
    pub(crate) seeds: Option<String>,
    /// The cluster's name; nodes of different clusters refuse each other [default: headcount]
    #[arg(long)]
    pub(crate) cluster: Option<String>,
    /// A TOML configuration file
    #[arg(
        long,
        value_name = "FILE",
        env = "HEADCOUNT_CONFIG",
        hide_env_values = true
    )]
    pub(crate) config: Option<PathBuf>,
    /// How long to try to reach a seed; a node then warns, and other commands fail
    /// [default: 10s]
    #[arg(long, value_name = "TIME")]
    pub(crate) join_timeout: Option<String>,
    /// Whether atomic commands (pops, locks and atomic counters) wait for a majority, or with `any`
    /// continue on every side of a partition after 30 s; must be the same on all nodes [default: majority]
    #[arg(long, value_name = "any|majority")]
    pub(crate) home_requires: Option<String>,
    /// Comma-separated names of the nodes that count towards a majority [default: up to five,
    /// which the cluster chooses]
    #[arg(long, value_name = "NAMES")]
    pub(crate) voters: Option<String>,
}

const IMPORT_NOTES: &str = "\
The import joins the cluster as a temporary node, copies the keys, waits until they are replicated to other \
nodes, and leaves. It only reads from Redis. Keys keep their types and deadlines. Ephemeral entries that \
headcount nodes own in that Redis become shared data, so stop those nodes first.

These settings of [redis] apply: `key_prefix` (only keys with this prefix are copied, and the prefix is removed), \
`user`, `password`, `tls`, `tls_server_name`, the certificates and `client_key`, `connect_timeout`, `command_timeout` (at least 30s) and `wait_for_redis`.

After an interruption, run the same import again: it skips complete keys and completes partial ones. It refuses a \
key that has a different value in the cluster, unless --replace is given. The exit code is 0 if every key was \
copied, 1 if a key could not be copied or an error occurred, and 130 if the import was interrupted.

  headcount import redis://127.0.0.1:6379/0 --dry-run
  headcount import redis://127.0.0.1:6379/0 --seeds 127.0.0.1:7946 --cluster demo --pattern 'room*'";

// Without the feature `redis`, the CLI accepts these arguments only to report that it cannot
// import.
#[cfg_attr(not(feature = "redis"), allow(dead_code))]
#[derive(Debug, Args)]
#[allow(clippy::struct_excessive_bools)] // they are flags
pub(crate) struct ImportArgs {
    /// The Redis server to copy from: redis://user:password@host:port/database, or rediss:// for
    /// TLS. Other users of the machine can see arguments, so put a URL with a password in
    /// `HEADCOUNT_IMPORT_FROM`
    #[arg(
        env = "HEADCOUNT_IMPORT_FROM",
        hide_env_values = true,
        value_name = "REDIS-URL"
    )]
    pub(crate) from: String,
    /// Copy only the keys that match this glob
    #[arg(long, value_name = "GLOB")]
    pub(crate) pattern: Option<String>,
    /// Copy nothing, and report which keys could be copied; needs no cluster
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Overwrite keys that have a different value in the cluster
    #[arg(long)]
    pub(crate) replace: bool,
    /// Write even during an outage. Keys that only the missing nodes have may be overwritten or
    /// doubled
    #[arg(long)]
    pub(crate) force: bool,
    /// Also copy sorted sets
    #[arg(long)]
    pub(crate) sorted_sets: bool,
    /// The cluster's database that receives the keys, from 0 to 15, whichever database the URL
    /// names. Rust and Node.js programs see only 0
    #[arg(long, value_name = "NUMBER", default_value_t = 0)]
    pub(crate) target_database: u8,
    #[command(flatten)]
    pub(crate) tool: ToolFlags,
}

const BACKUP_NOTES: &str = "\
The command joins the cluster as a temporary node, so it needs the cluster's settings, and memory for all its data. \
A node's own configuration file or environment will do. See docs/guides/operate/backups.md.

  headcount backup monday.backup --seeds 127.0.0.1:7946
  headcount restore monday.backup --seeds 127.0.0.1:7946 --prefix player: --replace
  headcount export redis://127.0.0.1:6379/0 --seeds 127.0.0.1:7946";

#[derive(Debug, Args)]
pub(crate) struct BackupArgs {
    /// The file to write, or - for standard output
    pub(crate) file: PathBuf,
    /// Replace the file if it exists, once the new backup is verified
    #[arg(long)]
    pub(crate) replace: bool,
    /// Replace it even with data that may be stale or incomplete. The last good backup may be lost
    #[arg(long, requires = "replace")]
    pub(crate) force: bool,
    #[command(flatten)]
    pub(crate) tool: ToolFlags,
}

#[derive(Debug, Args)]
#[allow(clippy::struct_excessive_bools)] // they are flags
pub(crate) struct RestoreArgs {
    /// A backup, or a copy of a node's data file; - reads standard input
    pub(crate) file: PathBuf,
    /// Restore only the keys that begin with this text, in any database
    #[arg(long, value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub(crate) prefix: Option<String>,
    /// Overwrite keys that have a different value in the cluster
    #[arg(long)]
    pub(crate) replace: bool,
    /// Delete keys that the backup lacks; with --prefix, only those that begin with it
    #[arg(long, requires = "replace")]
    pub(crate) delete: bool,
    /// Write even during an outage. All writes that only the missing nodes have are lost
    #[arg(long)]
    pub(crate) force: bool,
    /// Only verify the file and count its keys and actors; it is not compared with a cluster
    #[arg(long, conflicts_with_all = ["replace", "delete"])]
    pub(crate) dry_run: bool,
    #[command(flatten)]
    pub(crate) tool: ToolFlags,
}

#[cfg_attr(not(feature = "redis"), allow(dead_code))]
#[derive(Debug, Args)]
pub(crate) struct ExportArgs {
    /// The Redis server to copy to: redis://user:password@host:port/database, or rediss:// for TLS.
    /// Put a URL with a password in `HEADCOUNT_EXPORT_TO`
    #[arg(
        env = "HEADCOUNT_EXPORT_TO",
        hide_env_values = true,
        value_name = "REDIS-URL"
    )]
    pub(crate) to: String,
    /// Copy only the keys that match this glob
    #[arg(long, value_name = "GLOB")]
    pub(crate) pattern: Option<String>,
    /// Overwrite keys that exist in Redis
    #[arg(long)]
    pub(crate) replace: bool,
    /// Overwrite them even with data that may be stale. Newer values in Redis are lost
    #[arg(long, requires = "replace")]
    pub(crate) force: bool,
    /// The cluster's database to copy, from 0 to 15, whichever database the URL names
    #[arg(long, value_name = "NUMBER", default_value_t = 0)]
    pub(crate) source_database: u8,
    /// Copy from this backup or data file; needs no cluster
    #[arg(long)]
    pub(crate) file: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) tool: ToolFlags,
}

const DOCTOR_NOTES: &str = "\
With an address, all nodes of the cluster are checked through that one, and the configuration supplies only the \
cluster's name and key. Without one, the configuration file and the HEADCOUNT_* variables are checked. Nothing is \
changed. The exit code is 1 if there is a problem, and 0 if there are only notes.

  headcount doctor 127.0.0.1:7946
  headcount doctor --config headcount.toml";

#[derive(Debug, Args)]
pub(crate) struct DoctorArgs {
    /// The `listen` address of a running node; with a list, the first that responds is used
    #[arg(value_name = "HOST:PORT,..")]
    pub(crate) nodes: Option<String>,
    /// A TOML configuration file
    #[arg(
        long,
        value_name = "FILE",
        env = "HEADCOUNT_CONFIG",
        hide_env_values = true
    )]
    pub(crate) config: Option<PathBuf>,
    /// The cluster's name [default: headcount]
    #[arg(long)]
    pub(crate) cluster: Option<String>,
}

// The options of a command that joins a cluster as a temporary node.
#[derive(Debug, Args)]
pub(crate) struct ToolFlags {
    /// The address to listen on while copying, for both UDP and TCP [default: a free port on the
    /// address that reaches the seeds]
    #[arg(long, value_name = "IP:PORT")]
    pub(crate) listen: Option<String>,
    #[command(flatten)]
    pub(crate) cluster: ClusterFlags,
}

// The options of a command that connects to a node without joining its cluster.
#[derive(Debug, Args)]
pub(crate) struct ClientFlags {
    /// The cluster's name, instead of that in `HEADCOUNT_CLUSTER` or the file [default: headcount]
    #[arg(long)]
    pub(crate) cluster: Option<String>,
    /// A node's configuration file, from which the cluster's name and key are taken
    #[arg(
        long,
        value_name = "FILE",
        env = "HEADCOUNT_CONFIG",
        hide_env_values = true
    )]
    pub(crate) config: Option<PathBuf>,
}

const KEYGEN_NOTES: &str = "Give the key to all nodes as `keys` in the configuration file, as \
                            HEADCOUNT_KEYS, or as a line of the file that `keys_file` names. To \
                            add or rotate a key in a running cluster without downtime, see \
                            docs/guides/deploy/encryption.md.";

const EMIT_NOTES: &str = "\
If the cluster has a key, it is read from HEADCOUNT_KEYS or HEADCOUNT_KEYS_FILE.

The exit code is 0 if every node with matching sockets has delivered the packet to them, and 1 \
                          otherwise, with the reason on stderr.

  headcount emit --connect 127.0.0.1:7946 --cluster demo --room game-1 --event score '{\"n\":1}'";

#[derive(Debug, Args)]
pub(crate) struct EmitArgs {
    /// Comma-separated nodes to send the packet through; the first that responds is used
    #[arg(
        long,
        required = true,
        value_delimiter = ',',
        value_name = "HOST:PORT,.."
    )]
    pub(crate) connect: Vec<String>,
    #[command(flatten)]
    pub(crate) client: ClientFlags,
    /// The application of the sockets, which is the option `key` of their Socket.IO adapter
    #[arg(long, default_value = "socket.io")]
    pub(crate) application: String,
    /// The namespace of the sockets
    #[arg(long, default_value = "/")]
    pub(crate) namespace: String,
    /// Send only to sockets in this room; if repeated, to sockets in any of the rooms
    #[arg(long)]
    pub(crate) room: Vec<String>,
    /// Exclude the sockets in this room; may be repeated
    #[arg(long, value_name = "ROOM")]
    pub(crate) except: Vec<String>,
    /// The event's name. The packet is then the JSON array of the name and DATA
    #[arg(long, value_name = "NAME")]
    pub(crate) event: Option<String>,
    /// The packet; with --event, an optional JSON value
    #[arg(required_unless_present = "event", allow_negative_numbers = true)]
    pub(crate) data: Option<String>,
}

const ASK_NOTES: &str = "\
Without COMMAND, commands are read from standard input, one per line, until end of input or QUIT. \
                         After a SUBSCRIBE, messages are printed until this process or the node \
                         is stopped. If the cluster has a key, it is read from HEADCOUNT_KEYS or \
                         HEADCOUNT_KEYS_FILE. The exit code is 1 if the node's last reply is an \
                         error, or if the node does not reply.

  headcount ask 127.0.0.1:7946 MEMBERS
  headcount ask --cluster demo 127.0.0.1:7946 SADD lobby 'alice b.'";

#[derive(Debug, Args)]
pub(crate) struct AskArgs {
    /// The node to connect to; with a comma-separated list, the first that responds is used
    #[arg(value_name = "HOST:PORT,..")]
    pub(crate) nodes: String,
    #[command(flatten)]
    pub(crate) client: ClientFlags,
    /// The command, as typed at the console. Put options before the node: everything after it is
    /// part of the command
    #[arg(
        trailing_var_arg = true,
        allow_hyphen_values = true,
        value_name = "COMMAND"
    )]
    pub(crate) command: Vec<String>,
}

#[derive(Debug, Args)]
pub(crate) struct DemoArgs {
    /// Number of nodes, 2 to 16
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(2..=16))]
    pub(crate) nodes: u8,
    /// About how long the demo takes, 4 to 3600 seconds. This sets the pauses for reading; waiting
    /// for the nodes always takes a few seconds
    #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u16).range(4..=3600))]
    pub(crate) seconds: u16,
    /// The program that runs the nodes, if this one needs a launcher such as an emulator
    #[arg(long, hide = true)]
    pub(crate) program: Option<PathBuf>,
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;
    use clap::error::ErrorKind;

    use super::*;

    fn node(line: &str) -> NodeArgs {
        match Cli::try_parse_from(line.split(' ')).unwrap().command {
            CliCommand::Node(args) => *args,
            CliCommand::Import(_)
            | CliCommand::Export(_)
            | CliCommand::Backup(_)
            | CliCommand::Restore(_)
            | CliCommand::Doctor(_)
            | CliCommand::Emit(_)
            | CliCommand::Ask(_)
            | CliCommand::Keygen
            | CliCommand::Simulate { .. }
            | CliCommand::Demo(_) => panic!("not node: {line}"),
        }
    }

    #[test]
    fn the_flags_are_consistent() {
        Cli::command().debug_assert();
    }

    #[test]
    fn a_node_takes_the_flags_of_the_readme() {
        let args = node(
            "headcount node --name a --listen 127.0.0.1:7946 --advertise 127.0.0.1:7946 --seeds \
             127.0.0.1:7947,127.0.0.1:7948 --cluster demo",
        );
        assert_eq!(args.name.as_deref(), Some("a"));
        assert_eq!(
            args.cluster.seeds.as_deref(),
            Some("127.0.0.1:7947,127.0.0.1:7948")
        );
        assert_eq!(args.require_join, None);
    }

    #[test]
    fn require_join_is_a_switch_that_also_accepts_false() {
        assert_eq!(
            node("headcount node --require-join")
                .require_join
                .as_deref(),
            Some("true")
        );
        assert_eq!(
            node("headcount node --require-join=false")
                .require_join
                .as_deref(),
            Some("false")
        );
        assert!(node("headcount node --require-join --no-console").no_console);
    }

    #[test]
    fn wrong_usage_is_refused() {
        let table = [
            (
                "headcount",
                ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand,
            ),
            ("headcount nod", ErrorKind::InvalidSubcommand),
            ("headcount node --nmae a", ErrorKind::UnknownArgument),
            ("headcount node --name", ErrorKind::InvalidValue),
            (
                "headcount node --seeds a:1 --seeds b:1",
                ErrorKind::ArgumentConflict,
            ),
            (
                "headcount backup a --config b --config c",
                ErrorKind::ArgumentConflict,
            ),
            (
                "headcount emit --event a",
                ErrorKind::MissingRequiredArgument,
            ),
            (
                "headcount emit --connect a:1",
                ErrorKind::MissingRequiredArgument,
            ),
            ("headcount demo --nodes 1", ErrorKind::ValueValidation),
            ("headcount demo --nodes 17", ErrorKind::ValueValidation),
            ("headcount demo --seconds soon", ErrorKind::ValueValidation),
        ];
        for (line, expected) in table {
            assert_eq!(
                Cli::try_parse_from(line.split(' ')).unwrap_err().kind(),
                expected,
                "{line}"
            );
        }
    }
}
