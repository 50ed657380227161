//! Errors from opening a node's data directory.

use std::io;
use std::path::{Path, PathBuf};

use super::format::VERSION;

/// Why a node cannot start from its directory in `data_dir`. The data file is left unchanged.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DiskError {
    /// A read or write failed.
    #[error(
        "{path} cannot be used: {reason}; `data_dir` must be a directory with free space, in \
         which this user may read and write all files"
    )]
    Unusable {
        /// The directory or file.
        path: PathBuf,
        /// The operating system's error message.
        reason: String,
    },
    /// Another node has locked the directory.
    #[error(
        "{path} is in use by another node with the same name; stop that node, or give this one a \
         different `name`"
    )]
    InUse {
        /// The directory.
        path: PathBuf,
    },
    /// The file was written by a newer release, in a format that this one cannot read.
    #[error(
        "{path} has version {version}, and this release reads up to version {VERSION}; start the \
         release that wrote it. If other nodes have the data, you can move the file away instead"
    )]
    UnknownVersion {
        /// The file.
        path: PathBuf,
        /// Its format version.
        version: u32,
    },
    /// The file belongs to another cluster.
    #[error(
        "{path} contains data of the cluster {cluster:?}; set `cluster` to that name, or choose \
         another `data_dir`"
    )]
    OtherCluster {
        /// The file.
        path: PathBuf,
        /// The cluster that wrote it.
        cluster: String,
    },
    /// The file is a copy of another node's.
    #[error(
        "{path} was copied from the node {node:?}; move it away, because this node loads the data \
         from its peers. To restore a backup, start the cluster and run `headcount restore`"
    )]
    OtherNode {
        /// The file.
        path: PathBuf,
        /// The node that wrote it.
        node: String,
    },
    /// The file is corrupt.
    #[error("{path} is {}. If other nodes have the data, move the file away; otherwise restore it from a \
        backup{}", describe_damage(*.at), truncation_advice(*.at, *.is_whole_before))]
    Damaged {
        /// The file.
        path: PathBuf,
        /// The length of the valid prefix, in bytes.
        at: usize,
        /// Whether that prefix contains the complete data as of some earlier time.
        is_whole_before: bool,
    },
}

impl DiskError {
    pub(super) fn unusable(path: &Path, error: &io::Error) -> Self {
        Self::Unusable {
            path: path.to_owned(),
            reason: error.to_string(),
        }
    }
}

fn describe_damage(at: usize) -> String {
    if at == 0 {
        "empty, or not a headcount data file".to_owned()
    } else {
        format!("corrupt starting at byte {at}")
    }
}

fn truncation_advice(at: usize, is_whole_before: bool) -> String {
    let advice = format!(
        ", or keep a copy and truncate the file with `truncate -s {at}`, which loses the later \
         writes"
    );
    if is_whole_before {
        advice
    } else {
        String::new()
    }
}
