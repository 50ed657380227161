//! `headcount import`: joins a cluster, copies a Redis database into it, and leaves.
//!
//! A key counts as copied only once a peer has acknowledged it.

use std::cell::Cell;
use std::fmt::Write as _;
use std::process::ExitCode;
use std::time::Duration;

use headcount::backend::redis::ImportReport;
use headcount::presence::Type;
use headcount::{Ack, Import, Node, Presence as _};
use indicatif::HumanCount;

use super::progress::{Progress, examples, print, quantity};
use super::tool_node::{
    Access, interrupted, listen_for_signals, load_config, until_signal, with_writer,
};
use crate::args::ImportArgs;
use crate::node::{CliError, failure};

/// The timeout for a peer to acknowledge a write.
const ACK_TIMEOUT: Duration = Duration::from_secs(10);

const RISK: &str = "keys that only the missing nodes have are overwritten or merged when those \
                    return, which can double lists and counters";

/// Copies a Redis database into a cluster.
///
/// # Errors
/// If the import fails, or some keys could not be imported.
pub(crate) async fn run(args: &ImportArgs) -> Result<ExitCode, CliError> {
    let mut signals = listen_for_signals()?;
    let config = load_config(Access::Write, &args.tool)?;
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
    let (progress, done) = (Progress::new("connecting"), Cell::new(0));
    let show = |report: &ImportReport| {
        done.set(report.seen());
        progress.show(
            "importing",
            "keys",
            done.get() as usize,
            report.total.unwrap_or_default() as usize,
        );
    };
    let copied = if args.dry_run {
        until_signal(&mut signals, import.dry_run(show)).await
    } else {
        let copying = async |node: &Node| {
            // Freeing millions of keys would only delay the exit.
            std::mem::forget(node.presence().shared().clone());
            import
                .run(
                    &node.presence().acknowledged(Ack::Peers(1), ACK_TIMEOUT),
                    show,
                )
                .await
        };
        with_writer(config, args.force, RISK, &mut signals, copying).await?
    };
    drop(progress);
    match copied {
        None => Ok(interrupted(&format!(
            "the import stopped after {}; run the same command again to resume: it skips keys \
             that are already copied",
            quantity(done.get() as usize, "key", "keys")
        ))),
        Some(Ok(report)) => {
            print(&summary(&report, args.dry_run));
            if report
                .refused
                .contains_key(&headcount::backend::redis::ImportRefusal::ForeignType(
                    "zset".into(),
                ))
            {
                tracing::warn!("to copy the sorted sets, run the same command with --sorted-sets");
            }
            match report.refused() {
                0 => Ok(ExitCode::SUCCESS),
                refused => Err(failure(format!(
                    "{} of {} cannot be copied",
                    HumanCount(refused),
                    quantity(report.seen() as usize, "key", "keys")
                ))),
            }
        }
        Some(Err(failed)) => {
            if failed.report.seen() > 0 {
                print(&summary(&failed.report, args.dry_run));
            }
            Err(failure(failed))
        }
    }
}

/// Formats the import summary.
fn summary(report: &ImportReport, dry_run: bool) -> String {
    let of =
        |kind, except| HumanCount(report.copied.get(&kind).copied().unwrap_or_default() - except);
    let others = match (report.sorted_sets, report.streams) {
        (0, 0) => String::new(),
        (sets, streams) => format!(
            ", {} sorted sets, {} streams",
            HumanCount(sets),
            HumanCount(streams)
        ),
    };
    let mut text = format!(
        "{} {}: {} strings, {} sets, {} hashes, {} lists{others}\n",
        if dry_run { "can be copied" } else { "copied" },
        HumanCount(report.copied()),
        of(Type::String, 0),
        of(Type::Set, 0),
        of(Type::Hash, report.sorted_sets),
        of(Type::List, report.streams),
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
        let _ = writeln!(
            text,
            "{} cannot be copied ({refusal}): {}",
            HumanCount(refused.count),
            examples(
                refused.examples.iter().map(AsRef::as_ref),
                refused.count as usize
            )
        );
    }
    text
}

#[cfg(test)]
mod tests {
    use headcount::backend::redis::ImportRefusal;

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
             cannot be copied (type zset, which this import does not copy): ranks, \
             \"odd key\", ..\n"
        );
    }
}
