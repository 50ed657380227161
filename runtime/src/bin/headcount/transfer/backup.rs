//! `headcount backup` and `headcount restore`.

use std::io::{self, IsTerminal as _, Read as _, Write as _};
use std::path::Path;
use std::process::ExitCode;

use headcount::backup::{Backup, RestoreOptions, RestoreReport};
use headcount::{Config, Node};
use headcount_presence::internal::Database;
use headcount_presence::protocol::Outage;
use indicatif::HumanCount;
use tracing::warn;

use super::progress::{Progress, examples, print, quantity};
use super::tool_node::{
    Access, interrupted, listen_for_signals, load_config, with_node, with_writer,
};
use crate::args::{BackupArgs, RestoreArgs};
use crate::node::{CliError, failure};
use crate::signals::Signals;

const RESUME: &str = "run the same command again to finish the restore";

const RISK: &str = "the missing nodes can then return only with empty directories, so every \
                    write that only they have is lost, even an acknowledged one";

/// The file name for standard input or output.
const STANDARD_STREAM: &str = "-";

pub(crate) async fn backup(args: &BackupArgs) -> Result<ExitCode, CliError> {
    let is_stream = args.file.as_os_str() == STANDARD_STREAM;
    if is_stream && io::stdout().is_terminal() {
        return Err(failure(
            "a backup is binary; redirect standard output, or name a file",
        ));
    }
    let name = if is_stream {
        "standard output".to_owned()
    } else {
        args.file.display().to_string()
    };
    let find_replaced = || match !is_stream && args.file.exists() {
        true if !args.replace => Err(failure(format!(
            "{name} exists; choose another name, or pass --replace"
        ))),
        exists => Ok(exists.then_some(name.as_str())),
    };
    find_replaced()?;
    let config = load_config(Access::Read, &args.tool)?;
    let cluster = config.cluster.clone();
    let signals = &mut listen_for_signals()?;
    let Some((backup, doubt)) = download(config, signals, Backup::of).await? else {
        return Ok(interrupted("no backup was written"));
    };
    // Another backup may have written the file meanwhile.
    let replaced = find_replaced()?;
    // A lone node that has lost its data is ready, and knows of no outage.
    let has_lost_all =
        replaced.is_some() && backup.is_empty() && read(&args.file).is_ok_and(|it| !it.is_empty());
    let loss = has_lost_all.then(|| format!("the cluster is empty, and {name} is not"));
    for doubt in [doubt, missing_snapshots(&backup), loss].iter().flatten() {
        check_doubt(doubt, replaced, args.force)?;
    }
    let actors = backup.actor_count();
    let progress = Progress::new("writing");
    let show = move |step, done, total| progress.show(step, "bytes", done, total);
    let written = if is_stream {
        backup.write_to(io::stdout().lock(), &cluster, show)
    } else {
        backup.write(&args.file, &cluster, show)
    };
    let keys = written.map_err(|error| failure(format!("{name} was not written: {error}")))?;
    let summary = format!("wrote and verified {name}: {}\n", contents(keys, actors));
    if is_stream {
        let _ = io::stderr().write_all(summary.as_bytes());
    } else {
        print(&summary);
    }
    Ok(ExitCode::SUCCESS)
}

/// Loads the cluster's data, with the reason if it may be stale. Returns `None` after a signal.
pub(crate) async fn download(
    config: Config,
    signals: &mut Signals,
    take: impl AsyncFnOnce(Node) -> Backup,
) -> Result<Option<(Backup, Option<String>)>, CliError> {
    let _progress = Progress::new("loading the cluster's data");
    let taking = async |node: &Node, outage: Option<Outage>| {
        for name in node.absent_disks() {
            warn!("the copy lacks any writes that only the missing node {name} has");
        }
        let backup = take(node.clone()).await;
        match outage {
            None => Ok((backup, None)),
            Some(outage) if backup.is_empty() => Err(failure(format!(
                "nothing was written, because {outage}, and none has any data; start the nodes \
                 that have it"
            ))),
            Some(outage) => {
                let doubt = format!("the data may be stale, because {outage}");
                Ok((backup, Some(doubt)))
            }
        }
    };
    let result = with_node(config, Access::Read, signals, taking).await?;
    result.transpose()
}

/// Warns of a doubt about a copy. Fails instead if the copy would replace something without `force`.
pub(crate) fn check_doubt(
    doubt: &str,
    replaced: Option<&str>,
    force: bool,
) -> Result<(), CliError> {
    match replaced {
        None => warn!("{doubt}"),
        Some(name) if force => {
            warn!("{doubt}; replacing {name}, which may have been more complete");
        }
        Some(name) => {
            return Err(failure(format!(
                "{doubt}. Nothing was replaced; see `headcount doctor`, or write the copy to a new file \
                 or an empty Redis, without --replace. \
                 --force replaces {name} anyway, although it may be the last good copy"
            )));
        }
    }
    Ok(())
}

fn missing_snapshots(backup: &Backup) -> Option<String> {
    let count = backup.incomplete_actors();
    (count > 0).then(|| {
        let lack = quantity(
            count,
            "actor lacks its latest snapshot",
            "actors lack their latest snapshot",
        );
        format!(
            "{lack}, which only backup nodes had; after a restore such actors fail, until ACTORS \
             RESTART resumes them from an older one or blank"
        )
    })
}

fn contents(keys: usize, actors: usize) -> String {
    let keys = quantity(keys, "key", "keys");
    format!("{keys} and {}", quantity(actors, "actor", "actors"))
}

pub(crate) fn read(path: &Path) -> Result<Backup, CliError> {
    let progress = Progress::new("verifying");
    let show = |done, total| progress.show("verifying", "bytes", done, total);
    let backup = if path.as_os_str() == STANDARD_STREAM {
        let mut file = Vec::new();
        let read = io::stdin().read_to_end(&mut file);
        read.and_then(|_| Backup::decode(&file.into(), path, show))
    } else {
        Backup::read(path, show)
    };
    backup.map_err(|error| failure(format!("{} cannot be read: {error}", path.display())))
}

pub(crate) async fn restore(args: &RestoreArgs) -> Result<ExitCode, CliError> {
    let backup = read(&args.file)?;
    let options = RestoreOptions {
        prefix: args.prefix.clone().unwrap_or_default().into_bytes(),
        replace: args.replace,
        delete: args.delete,
    };
    let mut keys = backup.keys();
    keys.retain(|key| options.selects(key));
    if keys.is_empty() && (args.prefix.is_some() || args.delete) {
        return Err(failure(
            "the backup has no key that begins with exactly this text, so nothing was changed",
        ));
    }
    let is_whole = args.prefix.is_none();
    if is_whole && let Some(doubt) = missing_snapshots(&backup) {
        warn!("{doubt}");
    }
    if args.dry_run {
        let actors = if is_whole { backup.actor_count() } else { 0 };
        let count = backup.batches(keys).flatten().count();
        print(&format!(
            "{} is intact: {} can be restored\n",
            args.file.display(),
            contents(count, actors)
        ));
        return Ok(ExitCode::SUCCESS);
    }
    let config = load_config(Access::Write, &args.tool)?;
    let progress = Progress::new("loading the cluster's data");
    let restoring = async move |node: &Node| {
        backup
            .restore(node, &options, |done, total| {
                progress.show("restoring", "keys", done, total);
            })
            .await
    };
    let signals = &mut listen_for_signals()?;
    match with_writer(config, args.force, RISK, signals, restoring).await? {
        None => Ok(interrupted(RESUME)),
        Some(Err(error)) => Err(failure(format!("{error}; after fixing that, {RESUME}"))),
        Some(Ok(report)) => summarize(&report),
    }
}

fn summarize(report: &RestoreReport) -> Result<ExitCode, CliError> {
    print(&format!(
        "restored {}\n",
        contents(report.written, report.written_actors)
    ));
    let counts = [
        (report.equal, "already equal"),
        (report.deleted, "deleted, because the backup lacks them"),
        (
            report.skipped_actors,
            "actors not restored, because they have ended or others have their ids",
        ),
    ];
    for (count, what) in counts.into_iter().filter(|it| it.0 > 0) {
        print(&format!("{what}: {}\n", HumanCount(count as u64)));
    }
    if report.written + report.written_actors + report.deleted > 0 {
        print(
            "A node that is not running now will start only after you have moved its directory away.\n",
        );
    }
    match report.occupied.len() {
        0 if report.skipped_actors > 0 && !report.has_continued => Err(failure(format!(
            "{} not restored. To get all actors, restore into nodes with empty \
             directories before the game servers start",
            quantity(report.skipped_actors, "actor was", "actors were")
        ))),
        0 => Ok(ExitCode::SUCCESS),
        count => Err(failure(format!(
            "{}: {}",
            quantity(
                count,
                "key has a different value in the cluster, and was kept; --replace overwrites it",
                "keys have a different value in the cluster, and were kept; --replace overwrites them"
            ),
            examples(
                report.occupied.iter().map(|it| Database::name_of(it)),
                count
            )
        ))),
    }
}
