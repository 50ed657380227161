//! `headcount export`: copies a database of a cluster or a backup into Redis.

use std::collections::BTreeMap;
use std::process::ExitCode;

use futures::{StreamExt as _, stream};
use headcount::backup::Backup;
use headcount_presence::internal::{Blob, Database, matches};
use headcount_presence::types::reserved_keys::{DEADLINES_KEY, PRESENCE_PREFIX};
use headcount_redis::Export;
use indicatif::HumanCount;

use super::backup::{check_doubt, download, read};
use super::progress::{Progress, examples, print, quantity};
use super::tool_node::{Access, interrupted, listen_for_signals, load_config, until_signal};
use crate::args::ExportArgs;
use crate::node::{CliError, failure};

const CONCURRENT_BATCHES: usize = 4;

const RESUME: &str = "run the same command with --replace to finish the export";

pub(crate) async fn run(args: &ExportArgs) -> Result<ExitCode, CliError> {
    let database = Database::new(args.source_database)
        .ok_or_else(|| failure("--source-database must be a number from 0 to 15"))?;
    let config = load_config(Access::Read, &args.tool)?;
    let options = config.redis_options_at(&args.to).map_err(failure)?;
    let export = Export::connect(&options, args.replace)
        .await
        .map_err(failure)?;
    let mut signals = listen_for_signals()?;
    let backup = match &args.file {
        Some(file) => Some((read(file)?, None)),
        None => download(config, &mut signals, Backup::of_keys).await?,
    };
    let Some((backup, doubt)) = backup else {
        return Ok(interrupted("nothing was exported"));
    };
    if let Some(doubt) = doubt {
        check_doubt(
            &doubt,
            args.replace.then_some("the data in Redis"),
            args.force,
        )?;
    }
    // Freeing millions of keys would only delay the exit.
    let backup = std::mem::ManuallyDrop::new(backup);
    let mut by_database: BTreeMap<u8, Vec<Blob>> = BTreeMap::new();
    for key in backup.keys() {
        if let Some(database) = Database::of(&key)
            && args
                .pattern
                .as_ref()
                .is_none_or(|it| it == "*" || matches(it.as_bytes(), database.client_key(&key)))
        {
            by_database.entry(database.number()).or_default().push(key);
        }
    }
    let keys = by_database.remove(&database.number()).unwrap_or_default();
    let Some(copied) = until_signal(&mut signals, copy(&backup, keys, &export)).await else {
        return Ok(interrupted(RESUME));
    };
    let (written, skipped) =
        copied.map_err(|error| failure(format!("{error}; after fixing that, {RESUME}")))?;
    print(&format!("exported {}\n", quantity(written, "key", "keys")));
    for (number, keys) in by_database {
        print(&format!(
            "database {number} has {} more; export it with --source-database {number}\n",
            HumanCount(keys.len() as u64)
        ));
    }
    match skipped.len() {
        0 => Ok(ExitCode::SUCCESS),
        count => Err(failure(format!(
            "{}: {}",
            quantity(
                count,
                "key exists in Redis, and was kept; --replace overwrites it",
                "keys exist in Redis, and were kept; --replace overwrites them"
            ),
            examples(skipped.iter().map(|it| &**it), count)
        ))),
    }
}

/// Returns the number of written keys, and those that Redis already had.
async fn copy(
    backup: &Backup,
    mut keys: Vec<Blob>,
    export: &Export,
) -> Result<(usize, Vec<Blob>), headcount::Error> {
    // Redis keeps the deadlines of lingering sessions in another form, and would never end these.
    keys.retain(|key| !key.starts_with(PRESENCE_PREFIX) && **key != *DEADLINES_KEY);
    let progress = Progress::new("exporting");
    let (mut done, total, mut skipped) = (0, keys.len(), Vec::new());
    let writes = stream::iter(backup.batches(keys)).map(async |mut batch| {
        for (key, _) in &mut batch {
            *key = Database::name_of(key).into();
        }
        (batch.len(), export.write(&batch).await)
    });
    let mut writes = writes.buffered(CONCURRENT_BATCHES);
    while let Some((count, existing)) = writes.next().await {
        skipped.extend(existing?);
        done += count;
        progress.show("exporting", "keys", done, total);
    }
    Ok((done - skipped.len(), skipped))
}
