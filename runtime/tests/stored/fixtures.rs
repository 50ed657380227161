//! Loading fixtures. Each has a name such as `0.1.4/backup`, and nodes get only copies.

use std::fs;
use std::path::{Path, PathBuf};

use headcount::{ClusterPresence, Node, Presence as _};
use runtime_harness::process::patient_program;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tempfile::TempDir;

pub(crate) fn path(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests/stored")
        .join(name)
}

pub(crate) fn read(name: &str) -> String {
    fs::read_to_string(path(name)).unwrap()
}

pub(crate) fn read_json<T: DeserializeOwned>(name: &str) -> T {
    serde_json::from_str(&read(name)).unwrap()
}

pub(crate) fn text(bytes: &[u8]) -> String {
    String::from_utf8(bytes.to_vec()).unwrap()
}

/// A copy of a stored `data_dir`.
pub(crate) fn copy_of(name: &str) -> TempDir {
    let copy = tempfile::tempdir().unwrap();
    for node in fs::read_dir(path(name)).unwrap().map(Result::unwrap) {
        let directory = copy.path().join(node.file_name());
        fs::create_dir(&directory).unwrap();
        for file in fs::read_dir(node.path()).unwrap().map(Result::unwrap) {
            fs::copy(file.path(), directory.join(file.file_name())).unwrap();
        }
    }
    copy
}

/// A `data_dir` in which the node `a` has a copy of a stored data file.
pub(crate) fn data_dir_with(name: &str) -> TempDir {
    let data_dir = tempfile::tempdir().unwrap();
    fs::create_dir(data_dir.path().join("a")).unwrap();
    fs::copy(path(name), data_dir.path().join("a/data")).unwrap();
    data_dir
}

/// Restores a stored backup into a node's cluster, with the CLI.
pub(crate) fn restore_backup(name: &str, node: &Node) {
    let mut restore = patient_program();
    restore.arg("restore").arg(path(name));
    restore.args([
        "--seeds",
        &node.me().addr.to_string(),
        "--join-timeout",
        "60s",
    ]);
    let output = restore.output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

/// A shared string, or an ephemeral field of a hash.
#[derive(Deserialize)]
pub(crate) struct Entry {
    pub(crate) key: String,
    field: Option<String>,
    pub(crate) value: String,
}

impl Entry {
    pub(crate) async fn restore(&self, presence: &ClusterPresence) {
        let Self { key, field, value } = self;
        match field {
            Some(field) => _ = presence.owned().hset(key, field, value).await.unwrap(),
            None => presence.set(key, value).await.unwrap(),
        }
    }
}

#[cfg(feature = "redis")]
pub(crate) mod redis {
    use runtime_harness::redis_server::Server;

    /// Starts a Redis, and runs the stored commands that recreate its keys.
    pub(crate) async fn restore(name: &str) -> Server {
        let server = Server::start().await;
        for command in super::read_json::<Vec<Vec<String>>>(name) {
            let command: Vec<_> = command.iter().map(String::as_str).collect();
            server.other(&command).await;
        }
        server
    }

    pub(crate) async fn strings(server: &Server, command: &[&str]) -> Vec<String> {
        redis::from_redis_value(server.other(command).await).unwrap()
    }
}
