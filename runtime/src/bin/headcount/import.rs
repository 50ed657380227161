//! `headcount import`: joins a cluster, copies a Redis database into it, and leaves.
//!
//! The importer joins as an ordinary node, and a write counts as done only once a peer has
//! acknowledged it. Every importer uses the same node name, so the name acts as a lock: a second
//! import waits for it to become free, for up to the join timeout. Without this lock, two
//! concurrent imports would both find a list missing and both write it. The summary goes to
//! standard output, and everything else to stderr.

use std::fmt::Write as _;
use std::io::Write as _;
use std::net::{SocketAddr, ToSocketAddrs as _, UdpSocket};
use std::process::ExitCode;
use std::time::Duration;

use headcount::config::{Config, ConfigError};
use headcount::console::reply;
use headcount::{
    Ack, Bytes, Import, ImportError, ImportReport, Node, NodeBuilder, Presence as _, Type,
};
use headcount_cluster::ports;
use indicatif::{HumanCount, ProgressBar, ProgressDrawTarget, ProgressStyle};
use tracing::warn;

use crate::args::ImportArgs;
use crate::node::{CliError, EXIT_INTERRUPTED, failure, layers};
use crate::signals::Signals;

/// The node's name.
const NODE_NAME: &str = "import";

/// The timeout for a peer to acknowledge a write.
const ACK_TIMEOUT: Duration = Duration::from_secs(10);

/// The gossip rounds to wait before comparing keys with the cluster's data. By then, writes that a
/// recently killed import had sent to only one node have been replicated.
const CONVERGENCE_ROUNDS: u32 = 10;

/// Copies a Redis database into a cluster.
///
/// # Errors
/// If the import fails, or some keys could not be imported.
pub(crate) async fn run(args: &ImportArgs) -> Result<ExitCode, CliError> {
    let mut signals =
        Signals::new().map_err(|e| failure(format!("cannot listen for signals: {e}")))?;
    let config = load_config(args).map_err(failure)?;
    let redis = config.redis_options_at(&args.from).map_err(failure)?;
    let mut import = Import::from(redis)
        .limits(config.presence_limits())
        .replace(args.replace)
        .sorted_sets(args.sorted_sets)
        .target_database(args.target_database)
        .ok_or_else(|| failure("--target-database must be a number from 0 to 15"))?;
    if let Some(pattern) = &args.pattern {
        import = import.pattern(pattern.as_bytes());
    }
    let convergence_wait = config.gossip_interval * CONVERGENCE_ROUNDS;
    let node = tokio::select! {
        biased;
        signal = signals.next() => return Ok(interrupted(signal, 0)),
        node = join(args, config) => node?,
    };
    let progress = Progress::new();
    let copied = tokio::select! {
        biased;
        signal = signals.next() => Err(signal),
        copied = copy(&import, node.as_ref(), convergence_wait, &progress) => Ok(copied),
    };
    // Read the position first, because clearing the bar moves it to the end.
    let done = progress.bar.position();
    progress.bar.finish_and_clear();
    if let Some(node) = node {
        leave(node).await;
    }
    match copied {
        Err(signal) => Ok(interrupted(signal, done)),
        Ok(Ok(report)) => {
            print(&summary(&report, args.dry_run));
            match report.refused() {
                0 => Ok(ExitCode::SUCCESS),
                refused => Err(failure(format!(
                    "{refused} of {} keys cannot be copied",
                    report.seen()
                ))),
            }
        }
        Ok(Err(failed)) => {
            if failed.report.seen() > 0 {
                print(&summary(&failed.report, args.dry_run));
            }
            Err(failure(failed))
        }
    }
}

/// Joins the cluster, unless this is a dry run.
async fn join(args: &ImportArgs, mut config: Config) -> Result<Option<Node>, CliError> {
    if args.dry_run {
        return Ok(None);
    }
    if config.redis.url.is_some() {
        return Err(failure(
            "an import copies into a cluster, but `backend` is set to Redis; remove that setting",
        ));
    }
    if config.seeds.is_empty() {
        return Err(failure(
            "an import needs a node of the target cluster (--seeds 127.0.0.1:7946), or --dry-run, \
             which only reads from Redis",
        ));
    }
    // An importer without a cluster is useless.
    config.require_join = true;
    let node = NodeBuilder::from(config).start().await.map_err(failure)?;
    node.ready().await.map_err(failure)?;
    Ok(Some(node))
}

async fn copy(
    import: &Import,
    node: Option<&Node>,
    convergence_wait: Duration,
    progress: &Progress,
) -> Result<ImportReport, ImportError> {
    let show = |report: &ImportReport| progress.show(report);
    let Some(node) = node else {
        return import.dry_run(show).await;
    };
    tokio::time::sleep(convergence_wait).await;
    import
        .run(
            &node.presence().acknowledged(Ack::Peers(1), ACK_TIMEOUT),
            show,
        )
        .await
}

/// Leaves gracefully, even after a failure. Otherwise the node would be Down for a while, and its
/// name unavailable to the next import.
async fn leave(node: Node) {
    let report = node.leave().await;
    if !report.unconfirmed.is_empty() {
        warn!("{report}");
    }
}

fn interrupted(signal: &str, keys: u64) -> ExitCode {
    let again = "run the same command again to resume: it skips keys that are already copied";
    warn!(
        "{signal}: the import stopped after {} keys; {again}",
        HumanCount(keys)
    );
    ExitCode::from(EXIT_INTERRUPTED)
}

/// Loads the importer's settings. It may share a configuration file with a node, so it overrides
/// the name and address.
fn load_config(args: &ImportArgs) -> Result<Config, ConfigError> {
    let layers = layers(&args.cluster)?.flag("--name", Some(NODE_NAME))?;
    if args.listen.is_some() {
        return layers.flag("--listen", args.listen.as_deref())?.finish();
    }
    let config = layers
        .clone()
        .flag("--listen", Some("127.0.0.1:0"))?
        .finish()?;
    let listen = SocketAddr::new(local_addr_for(&config.seeds).ip(), 0).to_string();
    layers.flag("--listen", Some(&listen))?.finish()
}

/// The local address that routes to the first usable seed. No packet is sent.
fn local_addr_for(seeds: &[String]) -> SocketAddr {
    let local = |seed: SocketAddr| {
        let any: SocketAddr = if seed.is_ipv4() {
            ([0; 4], 0).into()
        } else {
            ([0_u16; 8], 0).into()
        };
        let socket = UdpSocket::bind(any)?;
        socket.connect(seed)?;
        socket.local_addr()
    };
    let first_ports = seeds.iter().filter_map(|seed| Some(ports::split(seed)?.0));
    let mut addresses = first_ports
        .filter_map(|seed| seed.to_socket_addrs().ok())
        .flatten();
    addresses
        .find_map(|seed| local(seed).ok())
        .unwrap_or_else(|| ([127, 0, 0, 1], 0).into())
}

/// The progress display: a bar on a terminal, and nothing otherwise.
#[derive(Debug)]
struct Progress {
    bar: ProgressBar,
}

impl Progress {
    fn new() -> Self {
        let bar = ProgressBar::with_draw_target(None, ProgressDrawTarget::stderr());
        bar.set_style(style("{spinner} {human_pos} keys  {per_sec}  {msg}"));
        Self { bar }
    }

    fn show(&self, report: &ImportReport) {
        if let Some(total) = report
            .total
            .filter(|total| self.bar.length() != Some(*total))
        {
            self.bar.set_length(total);
            self.bar.set_style(style(
                "{bar:40} {human_pos}/{human_len} keys  {per_sec}  {eta} left  {msg}",
            ));
        }
        self.bar.set_position(report.seen());
        self.bar
            .set_message(format!("{} cannot be copied", HumanCount(report.refused())));
    }
}

fn style(template: &str) -> ProgressStyle {
    ProgressStyle::with_template(template).expect("the templates above are well-formed")
}

/// Formats the import summary.
fn summary(report: &ImportReport, dry_run: bool) -> String {
    let of = |kind| HumanCount(report.copied.get(&kind).copied().unwrap_or_default());
    let mut text = format!(
        "{} {}: {} strings, {} sets, {} hashes, {} lists\n",
        if dry_run { "can be copied" } else { "copied" },
        HumanCount(report.copied()),
        of(Type::String),
        of(Type::Set),
        of(Type::Hash),
        of(Type::List),
    );
    for (count, what) in [
        (report.present, "were already present"),
        (report.gone, "expired or were removed before they were read"),
        (
            report.skipped,
            "are ownership records, which only a node on that Redis backend can use",
        ),
    ] {
        if count > 0 {
            // Writing to a `String` cannot fail.
            let _ = writeln!(text, "{} {what}", HumanCount(count));
        }
    }
    for (refusal, refused) in &report.refused {
        let named: Vec<String> = refused
            .examples
            .iter()
            .map(|key: &Bytes| reply::quote_if_needed(key))
            .collect();
        let more = if refused.count > named.len() as u64 {
            ", .."
        } else {
            ""
        };
        let _ = writeln!(
            text,
            "{} cannot be copied ({refusal}): {}{more}",
            HumanCount(refused.count),
            named.join(", ")
        );
    }
    text
}

/// Prints to standard output. A closed output is ignored, because the work is already done.
fn print(text: &str) {
    let _ = std::io::stdout().write_all(text.as_bytes());
}

#[cfg(test)]
mod tests {
    use headcount::ImportRefusal;

    use super::*;

    #[test]
    fn the_summary_lists_rejected_keys_with_the_reason() {
        let mut report = ImportReport::default();
        report.copied.insert(Type::Set, 1200);
        report.present = 3;
        let refused = report
            .refused
            .entry(ImportRefusal::ForeignType("zset".into()))
            .or_default();
        (refused.count, refused.examples) = (12, vec!["ranks".into(), "odd key".into()]);
        assert_eq!(
            summary(&report, false),
            "copied 1,200: 0 strings, 1,200 sets, 0 hashes, 0 lists\n3 were already present\n12 \
             cannot be copied (type zset; headcount has strings, sets, hashes and lists): ranks, \
             \"odd key\", ..\n"
        );
    }

    #[test]
    fn the_importer_listens_on_loopback_for_local_or_unresolvable_seeds() {
        assert!(
            local_addr_for(&["127.0.0.1:7946".into()])
                .ip()
                .is_loopback()
        );
        assert!(
            local_addr_for(&["no such host:1".into()])
                .ip()
                .is_loopback()
        );
    }
}
