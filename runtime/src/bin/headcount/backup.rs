//! `headcount backup` and `headcount restore`.

use std::path::Path;
use std::process::ExitCode;

use headcount::backup::{Backup, RestoreOptions, RestoreReport};
use headcount::{Config, Node};
use headcount_presence::internal::Database;
use indicatif::HumanCount;

use crate::args::{BackupArgs, RestoreArgs};
use crate::node::{CliError, failure};
use crate::progress::{Progress, examples, print};
use crate::signals::Signals;
use crate::tool_node::{
    CONVERGENCE_ROUNDS, interrupted, listen_for_signals, load_config, with_node,
};

const RESUME: &str = "run the same command again to finish the restore";

pub(crate) async fn backup(args: &BackupArgs) -> Result<ExitCode, CliError> {
    let file = args.file.display();
    if args.file.exists() && !args.replace {
        return Err(failure(format!(
            "{file} exists; choose another name, or pass --replace"
        )));
    }
    let config = load_config("backup", &args.tool)?;
    let cluster = config.cluster.clone();
    let Some(backup) = download(config, &mut listen_for_signals()?).await? else {
        return Ok(interrupted("no backup was written"));
    };
    let progress = Progress::new("writing");
    let written = backup.write(&args.file, &cluster, move |step, done, total| {
        progress.show(step, "bytes", done, total);
    });
    let keys = written.map_err(|error| failure(format!("{file} was not written: {error}")))?;
    print(&format!(
        "wrote and verified {file}: {} keys\n",
        HumanCount(keys as u64)
    ));
    Ok(ExitCode::SUCCESS)
}

/// Loads the cluster's data. Returns `None` after a signal.
pub(crate) async fn download(
    config: Config,
    signals: &mut Signals,
) -> Result<Option<Backup>, CliError> {
    let _progress = Progress::new("loading the cluster's data");
    with_node(config, signals, async |node: &Node| {
        for name in node.absent_disks() {
            tracing::warn!("the copy lacks any writes that only the missing node {name} has");
        }
        Backup::of(node.clone()).await
    })
    .await
}

pub(crate) fn read(path: &Path) -> Result<Backup, CliError> {
    let progress = Progress::new("verifying");
    Backup::read(path, |done, total| {
        progress.show("verifying", "bytes", done, total);
    })
    .map_err(|error| failure(format!("{} cannot be read: {error}", path.display())))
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
    if args.dry_run {
        let count = backup.batches(keys).flatten().count();
        print(&format!(
            "{} is intact: {} keys can be restored\n",
            args.file.display(),
            HumanCount(count as u64)
        ));
        return Ok(ExitCode::SUCCESS);
    }
    let config = load_config("restore", &args.tool)?;
    let convergence_wait = config.gossip_interval * CONVERGENCE_ROUNDS;
    let progress = Progress::new("loading the cluster's data");
    let restoring = async move |node: &Node| {
        tokio::time::sleep(convergence_wait).await;
        backup
            .restore(node, &options, |done, total| {
                progress.show("restoring", "keys", done, total);
            })
            .await
    };
    match with_node(config, &mut listen_for_signals()?, restoring).await? {
        None => Ok(interrupted(RESUME)),
        Some(Err(error)) => Err(failure(format!("{error}; after fixing that, {RESUME}"))),
        Some(Ok(report)) => summarize(&report),
    }
}

fn summarize(report: &RestoreReport) -> Result<ExitCode, CliError> {
    print(&format!(
        "restored {} keys\n",
        HumanCount(report.written as u64)
    ));
    let counts = [
        (report.equal, "already equal"),
        (report.deleted, "deleted, because the backup lacks them"),
        (
            report.skipped_actors,
            "actors not restored, because the cluster has actors or locks of its own",
        ),
    ];
    for (count, what) in counts.into_iter().filter(|it| it.0 > 0) {
        print(&format!("{what}: {}\n", HumanCount(count as u64)));
    }
    if report.written + report.deleted > 0 {
        print(
            "A node that is not running now will start only after you have moved its directory away.\n",
        );
    }
    match report.occupied.len() {
        0 => Ok(ExitCode::SUCCESS),
        count => Err(failure(format!(
            "{count} keys have a different value in the cluster, and were kept; --replace overwrites them: {}",
            examples(
                report.occupied.iter().map(|it| Database::name_of(it)),
                count
            )
        ))),
    }
}
