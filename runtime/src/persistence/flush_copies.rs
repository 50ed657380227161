//! The copies of the data file that a node keeps from before a `FLUSHALL`.
//!
//! A client that flushes by mistake often does it again. So the copy with the most deleted keys is
//! kept beside the latest one, for a week.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use headcount_cluster::WallMs;

use super::file_storage::{run_blocking, write_atomically};

const PREFIX: &str = "before-flush-";
const RETENTION_MS: u64 = 7 * 24 * 60 * 60 * 1000;

/// Copies a data file before `keys` keys are deleted, if that leaves `reserved_bytes` free. Returns
/// the path of the copy.
pub(crate) async fn keep(
    data: PathBuf,
    reserved_bytes: u64,
    keys: usize,
    now: WallMs,
) -> io::Result<PathBuf> {
    run_blocking(move || {
        let source = File::open(&data)?;
        let length = source.metadata()?.len();
        let directory = data.parent().unwrap_or(&data);
        // The node must still be able to compact its file.
        if fs4::available_space(directory)? < length + length.max(reserved_bytes) {
            return Err(io::Error::other("the volume has too little free space"));
        }
        let mut earlier: Vec<_> = fs::read_dir(directory)?
            .flatten()
            .filter_map(|it| parse_name(&it.path()))
            .collect();
        let copy = directory.join(format!("{PREFIX}{}-{keys}-keys", now.0));
        write_atomically(&copy, |mut file, _| {
            io::copy(&mut source.take(length), &mut file)
        })?;
        let is_kept = |(count, at, _): &(usize, WallMs, PathBuf)| {
            *count > keys && now.since_ms(*at) < RETENTION_MS
        };
        let largest = earlier.iter().filter(|it| is_kept(it)).max().cloned();
        earlier.retain(|it| Some(it) != largest.as_ref() && it.2 != copy);
        for (_, _, path) in earlier {
            // A concurrent flush may have removed it.
            drop(fs::remove_file(path));
        }
        Ok(copy)
    })
    .await
}

/// The number of keys, the time and the path of a copy.
fn parse_name(path: &Path) -> Option<(usize, WallMs, PathBuf)> {
    let name = path.file_name()?.to_str()?;
    let (at, keys) = name
        .strip_prefix(PREFIX)?
        .strip_suffix("-keys")?
        .split_once('-')?;
    Some((
        keys.parse().ok()?,
        WallMs(at.parse().ok()?),
        path.to_owned(),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_largest_copy_outlasts_later_flushes_for_a_week() {
        let directory = tempfile::tempdir().unwrap();
        let data = directory.path().join("data");
        fs::write(&data, "data").unwrap();
        let flush = async |keys, at| keep(data.clone(), 0, keys, WallMs(at)).await.unwrap();
        let copies = [
            flush(1000, 0).await,
            flush(5, 1).await,
            flush(3, RETENTION_MS - 1).await,
        ];
        assert_eq!(copies.each_ref().map(|it| it.exists()), [true, false, true]);
        flush(3, RETENTION_MS).await;
        assert_eq!(copies.map(|it| it.exists()), [false; 3]);
    }
}
