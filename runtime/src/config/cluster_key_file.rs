//! The cluster key file. It is reloaded while the node runs, so keys can be rotated without a
//! restart.
//!
//! The file has one key per line. Empty lines and lines that begin with `#` are ignored. If a
//! reload fails, the error is logged once and the current keys stay in use.

use std::sync::Arc;
use std::time::Duration;

use headcount_cluster::platform::text;
use headcount_cluster::{ClusterKey, KeyError, Keyring, NodeId};

/// How often the file is polled.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Reads the keys.
pub(super) fn read(file: &str) -> Result<Vec<ClusterKey>, String> {
    let bytes = std::fs::read(file).map_err(|error| format!("which cannot be read: {error}"))?;
    let text = text::decode(&bytes)
        .map_err(|_| "which is neither UTF-8 nor UTF-16 with a byte-order mark")?;
    let lines = (1..)
        .zip(text.lines().map(str::trim))
        .filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
    let keys = lines.map(|(number, line)| {
        line.parse().map_err(|error: KeyError| {
            format!("in which line {number} is not a valid key ({error})")
        })
    });
    keys.collect()
}

/// Polls the file and replaces the keys in the keyring whenever it changes.
#[allow(clippy::disallowed_methods)] // simulations have no key file
pub(crate) async fn watch_file(node: NodeId, file: String, keyring: Arc<Keyring>) {
    let mut previous = read(&file);
    warn_if_public(&node, &file);
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let path = file.clone();
        let Ok(current) = tokio::task::spawn_blocking(move || read(&path)).await else {
            return;
        };
        if current == previous {
            continue;
        }
        match current
            .clone()
            .and_then(|keys| keyring.replace(keys).map_err(|error| error.to_string()))
        {
            Ok(()) => tracing::info!(
                %node,
                file,
                "this node reloaded its keys from {file:?}: it encrypts with the first and decrypts with any of these: \
                 {}",
                keyring.fingerprints().join(", ")
            ),
            Err(why) => {
                tracing::warn!(%node, file, "this node keeps its current keys: it cannot use {file:?}, {why}");
            }
        }
        warn_if_public(&node, &file);
        previous = current;
    }
}

#[cfg_attr(not(unix), allow(unused_variables))]
fn warn_if_public(node: &NodeId, file: &str) {
    #[cfg(unix)]
    if std::fs::metadata(file)
        .is_ok_and(|metadata| std::os::unix::fs::MetadataExt::mode(&metadata) & 0o004 != 0)
    {
        tracing::warn!(%node, file, "the mode of {file:?} lets all users of this machine read the keys; fix it with \
            `chmod o-r`");
    }
}
