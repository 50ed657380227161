//! The directory `.headcount`, in which a cluster on loopback keeps its data between two runs.
//!
//! Each node that may be the last writes a data file of its own. In place of a node's name, the header
//! has its address and its seeds, which tell clusters with the same name apart.
//!
//! Like Redis' dump, a file stays after it is loaded, so a crash returns to it. It is deleted once
//! a newer one replaces it, or the cluster has run for [`RETENTION`] since.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use headcount_cluster::primitives::ports;
use headcount_cluster::primitives::seed_digest::SeedDigest;
use headcount_cluster::{ClusterConfig, NodeId, Origin};
use parking_lot::Mutex;
use tokio::time::sleep;
use tracing::warn;

use super::error::DiskError;
use super::file_storage::{ignore_not_found, lock_for_merge, run_blocking, write_atomically_via};
use super::format;
use super::unused_files::FoundFile;

const DIRECTORY: &str = ".headcount";

/// The start of a file's name. The first origin of its node follows.
const FILE_PREFIX: &str = "kept-";

/// The start of the node's name in a header, with its version. Addresses follow, each after a comma.
const HEADER_PREFIX: &str = "kept:1";

/// For how long a file outlasts the start of its cluster. It is the most that Redis loses in a crash
/// by default. Older data could be taken for current, and its deletions may have been forgotten.
const RETENTION: Duration = Duration::from_hours(1);

#[derive(Clone)]
pub(crate) struct KeptDir(Arc<Inner>);

struct Inner {
    path: PathBuf,
    cluster: String,
    node: NodeId,
    addrs: Addresses,
    /// The files that were there while this node was ready, and that its data therefore replaces.
    earlier: Mutex<Vec<FoundFile>>,
    /// The file that this node writes.
    own: Mutex<Option<PathBuf>>,
}

impl KeptDir {
    /// The directory of a node that has bound its port.
    pub(crate) fn new(working_dir: &Path, config: &ClusterConfig) -> Self {
        Self(Arc::new(Inner {
            path: working_dir.join(DIRECTORY),
            cluster: config.cluster.clone(),
            node: config.node.clone(),
            addrs: Addresses::new(config.advertise, &config.seeds),
            earlier: Mutex::default(),
            own: Mutex::default(),
        }))
    }

    pub(super) fn path(&self) -> &Path {
        &self.0.path
    }

    /// The files of this cluster.
    pub(super) async fn list(&self) -> Result<Vec<FoundFile>, DiskError> {
        let dir = self.clone();
        let files = run_blocking(move || {
            let entries = ignore_not_found(fs::read_dir(dir.path()))?;
            let paths = entries.into_iter().flatten().flatten().map(|it| it.path());
            Ok(paths.filter_map(|path| dir.find_file(path)).collect())
        });
        (files.await).map_err(|error| DiskError::unusable(self.path(), &error))
    }

    fn find_file(&self, path: PathBuf) -> Option<FoundFile> {
        let name = NodeId::new(path.file_name()?.to_str()?).ok()?;
        if !name.whole().starts_with(FILE_PREFIX) || path.extension().is_some() {
            return None;
        }
        // A file with an unreadable header may be this cluster's, so the merge must report the error.
        let is_ours = format::read_header(&path).map_or(true, |header| {
            header.cluster == self.0.cluster
                && Addresses::decode(&header.node).is_some_and(|it| it.matches(&self.0.addrs))
        });
        is_ours.then(|| FoundFile::at(path, name))?
    }

    /// Deletes each file once this node has run for [`RETENTION`] beside it. Call it when the node is
    /// ready.
    pub(super) async fn expire_files(self) {
        loop {
            let files = self.list().await.unwrap_or_default();
            self.0.earlier.lock().clone_from(&files);
            sleep(RETENTION).await;
            self.remove(files).await;
        }
    }

    /// Deletes those of the files that have not changed since they were found.
    pub(super) async fn remove(&self, files: Vec<FoundFile>) {
        let removed = run_blocking(move || {
            let is_unchanged = |file: &&FoundFile| {
                FoundFile::at(file.path.clone(), file.name.clone()).as_ref() == Some(file)
            };
            let mut files = files.iter().filter(is_unchanged);
            files.try_for_each(|file| ignore_not_found(fs::remove_file(&file.path)).map(drop))
        });
        if let Err(error) = removed.await {
            warn!(node = %self.0.node, "an outdated file in {} cannot be deleted: {error}. Delete it, or its data \
                may return after a crash", self.path().display());
        }
    }

    /// Whether there is a file that [`remove_earlier`](Self::remove_earlier) would leave.
    pub(crate) async fn has_later_files(&self) -> bool {
        let files = self.list().await.unwrap_or_default();
        let earlier = self.0.earlier.lock();
        files.iter().any(|file| !earlier.contains(file))
    }

    /// Deletes the files that this node's data replaces.
    pub(crate) async fn remove_earlier(&self) {
        let earlier = self.0.earlier.lock().clone();
        self.remove(earlier).await;
    }

    /// Durably writes or replaces this node's file. `write` gets the file and the header to begin it
    /// with, and may block.
    pub(crate) async fn write(
        &self,
        origin: Origin,
        write: impl FnOnce(&File, &[u8]) -> io::Result<()> + Send + 'static,
    ) -> io::Result<PathBuf> {
        let new = || self.path().join(format!("{FILE_PREFIX}{origin}"));
        let path = self.0.own.lock().get_or_insert_with(new).clone();
        let header = format::file_header(format::DATA, &self.0.cluster, &self.0.addrs.encode());
        let written = async {
            self.create()?;
            let _writing = lock_for_merge(self.path()).await?;
            let (dir, path) = (self.clone(), path.clone());
            run_blocking(move || {
                dir.remove_partial_files()?;
                write_atomically_via(&path, "partial", |file, _| write(file, &header))
            })
            .await
        };
        match written.await {
            Ok(()) => Ok(path),
            Err(error) => {
                let message = format!("{} cannot be written: {error}", path.display());
                Err(io::Error::new(error.kind(), message))
            }
        }
    }

    #[cfg_attr(not(unix), allow(unused_mut))]
    fn create(&self) -> io::Result<()> {
        let mut builder = DirBuilder::new();
        #[cfg(unix)]
        std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
        match builder.create(self.path()) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(error),
            _ => fs::write(self.path().join(".gitignore"), "*\n"),
        }
    }

    /// Deletes what killed processes were writing. The caller must hold the lock.
    fn remove_partial_files(&self) -> io::Result<()> {
        let paths = fs::read_dir(self.path())?.flatten().map(|it| it.path());
        let mut partial = paths.filter(|path| path.extension().is_some_and(|it| it == "partial"));
        partial.try_for_each(fs::remove_file)
    }
}

/// Where a node listens, and its seeds.
#[derive(Debug, PartialEq, Eq)]
struct Addresses {
    own: SocketAddr,
    seeds: Vec<SocketAddr>,
}

impl Addresses {
    fn new(own: SocketAddr, seeds: &[String]) -> Self {
        // A node on loopback reaches only this machine, whatever the name.
        let resolve = |seed: String| {
            let port = seed.rsplit_once(':')?.1.parse().ok()?;
            Some(seed.parse().unwrap_or((Ipv4Addr::LOCALHOST, port).into()))
        };
        let seeds = seeds.iter().flat_map(|seed| ports::expand(seed));
        Self {
            own,
            seeds: seeds.filter_map(resolve).collect(),
        }
    }

    fn encode(&self) -> String {
        let addrs = [&self.own].into_iter().chain(&self.seeds);
        let addrs = addrs
            .map(SocketAddr::to_string)
            .collect::<Vec<_>>()
            .join(",");
        format!("{HEADER_PREFIX},{addrs}")
    }

    fn decode(text: &str) -> Option<Self> {
        let text = text.strip_prefix(HEADER_PREFIX)?.strip_prefix(',')?;
        let mut addrs = text.split(',').map(|it| it.parse().ok());
        Some(Self {
            own: addrs.next()??,
            seeds: addrs.collect::<Option<_>>()?,
        })
    }

    /// Whether both share seeds, with or without their own addresses among them.
    fn matches(&self, other: &Self) -> bool {
        [false, true].into_iter().any(|with_own| {
            (self.digest(with_own)).is_shared(self.own, &other.digest(with_own), other.own)
        })
    }

    fn digest(&self, with_own: bool) -> SeedDigest {
        let own = (with_own || self.seeds.is_empty()).then_some(self.own);
        let addrs = self.seeds.iter().copied().chain(own);
        SeedDigest::new(
            &addrs.clone().map(|it| it.to_string()).collect::<Vec<_>>(),
            addrs.map(|addr| [addr]),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The port of a node, followed by those of its seeds.
    fn addresses(ports: &str) -> Addresses {
        let mut ports = ports.split(' ');
        let own = format!("127.0.0.1:{}", ports.next().unwrap());
        let seeds: Vec<String> = ports.map(|port| format!("localhost:{port}")).collect();
        Addresses::new(own.parse().unwrap(), &seeds)
    }

    #[test]
    fn a_file_belongs_to_the_nodes_with_mostly_the_same_ports() {
        for (case, first, second, expected) in [
            ("the same node", "7946", "7946", true),
            ("another port", "7946", "7947", false),
            ("a node and its seed", "7946", "7947 7946", true),
            ("the same seed", "7947 7946", "7948 7946", true),
            ("each lists the other", "7946 7947", "7947 7946", true),
            ("a node gets a seed", "7946", "7946 7947", true),
            ("a longer range", "7947 7946-7947", "7950 7946-7955", true),
            ("another range", "7946 7946-7955", "7956 7956-7965", false),
            ("one common port", "7946 7946-7950", "7951 7950-7954", false),
        ] {
            let (first, second) = (addresses(first), addresses(second));
            let stored = Addresses::decode(&first.encode()).unwrap();
            assert_eq!(stored, first);
            assert_eq!(stored.matches(&second), expected, "{case}");
            assert_eq!(second.matches(&stored), expected, "{case}");
        }
    }

    #[test]
    fn the_stored_form_of_addresses_does_not_change() {
        let stored = "kept:1,127.0.0.1:7947,127.0.0.1:7946,127.0.0.1:7947";
        assert_eq!(addresses("7947 7946-7947").encode(), stored);
    }

    #[tokio::test(start_paused = true)]
    async fn a_file_is_deleted_once_the_cluster_has_run_for_an_hour_beside_it() {
        let directory = tempfile::tempdir().unwrap();
        let config = ClusterConfig::new("a".parse().unwrap(), ([127, 0, 0, 1], 7946).into());
        let keep = async |origin| {
            let write = |mut file: &File, header: &[u8]| io::Write::write_all(&mut file, header);
            let dir = KeptDir::new(directory.path(), &config);
            dir.write(Origin(origin), write).await.unwrap()
        };
        let loaded = keep(1).await;
        tokio::spawn(KeptDir::new(directory.path(), &config).expire_files());
        sleep(RETENTION / 2).await;
        let not_last = keep(2).await;
        for expected in [[true, true], [false, true], [false, false]] {
            assert_eq!([loaded.exists(), not_last.exists()], expected);
            sleep(RETENTION).await;
        }
    }
}
