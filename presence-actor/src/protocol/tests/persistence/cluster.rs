//! A world in which each node has a data file and can be shut down.

use std::ops::{Deref, DerefMut};

use bytes::Bytes;
use headcount_cluster::GoneReason;

use crate::protocol::replication::readiness::VOTE_TIMEOUT_ROUNDS;
use crate::protocol::tests::world::{World, member};
use crate::protocol::{Checkpoint, LogWrite, Restore, StartupWait, State, StoredLog};
use crate::types::batch_sizes::BatchSizes;
use crate::types::limits::Limits;

/// Gossip rounds that a cluster needs to forget an origin.
pub(super) const FORGET_ROUNDS: usize = 120;

pub(super) const SMALL: BatchSizes = BatchSizes {
    frame_bytes: 48,
    part_bytes: 1024,
    chunk_entries: 2,
    slice_entries: 1,
    resweep_bytes: 1024,
};

pub(super) struct PersistentCluster {
    world: World,
    pub(super) files: Vec<MockFile>,
}

#[derive(Default)]
pub(super) struct MockFile {
    pub(super) pages: Vec<Bytes>,
    /// The rewrite in progress: its checkpoint, its pages, and the journal pages written since it
    /// began.
    rewrite: Option<(Checkpoint, Vec<Bytes>, Vec<Bytes>)>,
    pub(super) is_open: bool,
    /// The file `consensus`.
    pub(super) log: Vec<u8>,
}

impl Deref for PersistentCluster {
    type Target = World;

    fn deref(&self) -> &World {
        &self.world
    }
}

impl DerefMut for PersistentCluster {
    fn deref_mut(&mut self) -> &mut World {
        &mut self.world
    }
}

impl PersistentCluster {
    pub(super) fn new(count: usize) -> Self {
        Self::with_limits(count, &Limits::default(), SMALL)
    }

    pub(super) fn with_limits(count: usize, limits: &Limits, batch_sizes: BatchSizes) -> Self {
        let files = (0..count).map(|_| MockFile::default()).collect();
        let mut cluster = Self {
            world: World::with_batch_sizes(count, limits, batch_sizes),
            files,
        };
        cluster.crash_all();
        (0..count).for_each(|node| cluster.start(node));
        cluster.persist_all();
        cluster
    }

    pub(super) fn running(&self) -> Vec<usize> {
        (0..self.files.len())
            .filter(|node| self.files[*node].is_open)
            .collect()
    }

    pub(super) fn persist(&mut self, node: usize) {
        let file = &mut self.files[node];
        for page in self.world.nodes[node]
            .take_journal()
            .into_pages()
            .map(Bytes::from)
        {
            if let Some((.., journal)) = &mut file.rewrite {
                journal.push(page.clone());
            }
            file.pages.push(page);
        }
        self.nodes[node].handle_saved(0);
    }

    pub(super) fn persist_all(&mut self) {
        self.running()
            .into_iter()
            .for_each(|node| self.persist(node));
    }

    /// Writes to the file `consensus`, without telling the node.
    pub(super) fn write_log(&mut self, node: usize, write: &LogWrite) {
        if write.needs_data {
            self.persist(node);
        }
        let log = &mut self.files[node].log;
        if write.is_checkpoint {
            log.clear();
        }
        log.extend(write.encode().flatten());
    }

    /// Delivers frames and saves Raft logs until nothing is left. No time passes.
    pub(super) fn flush(&mut self) {
        let mut has_written = true;
        while std::mem::take(&mut has_written) {
            self.world.flush();
            for node in self.running() {
                if let Some(write) = self.nodes[node].take_log_write() {
                    self.write_log(node, &write);
                    self.nodes[node].handle_log_saved(&write);
                    has_written = true;
                }
            }
            if has_written {
                self.work();
            }
        }
    }

    pub(super) fn run_rounds(&mut self, rounds: usize) {
        for _ in 0..rounds {
            self.world.run_rounds(1);
            self.flush();
        }
    }

    /// Runs one step of a file rewrite. Returns whether more steps remain.
    pub(super) fn rewrite_page(&mut self, node: usize) -> bool {
        self.persist(node);
        let (file, state) = (&mut self.files[node], &self.world.nodes[node]);
        match file.rewrite.take() {
            None => {
                file.rewrite =
                    Checkpoint::begin(state).map(|checkpoint| (checkpoint, vec![], vec![]));
            }
            Some((mut checkpoint, mut pages, journal)) => match checkpoint.next_records(state) {
                Some(page) => {
                    pages.push(page.into());
                    file.rewrite = Some((checkpoint, pages, journal));
                }
                None => file.pages = [pages, journal].concat(),
            },
        }
        file.rewrite.is_some()
    }

    pub(super) fn rewrite(&mut self, node: usize) {
        while self.rewrite_page(node) {}
    }

    /// Crashes a node, which loses its unpersisted writes.
    pub(super) fn crash(&mut self, node: usize) {
        self.mark_down(node);
        (self.files[node].is_open, self.files[node].rewrite) = (false, None);
        self.nodes[node] = State::clustered(
            &self.members[node],
            self.nodes[node].limits.clone(),
            self.now,
            0,
        );
    }

    pub(super) fn crash_all(&mut self) {
        (0..self.files.len()).for_each(|node| self.crash(node));
    }

    pub(super) fn leave(&mut self, node: usize) {
        self.nodes[node].close();
        self.flush();
        self.persist_all();
        self.crash(node);
        let (leaver, now) = (self.members[node].clone(), self.now);
        for other in self.running() {
            self.nodes[other].handle_member_gone(&leaver, GoneReason::Left, now);
        }
    }

    /// Restores a node from its file, without connecting it to peers.
    pub(super) fn restore(&mut self, node: usize) {
        let me = member(node, self.members[node].incarnation.0 + 1);
        let mut restore = Restore::new(
            me.node.clone(),
            self.nodes[node].limits.clone(),
            self.now,
            me.origin().0,
        );
        self.files[node]
            .pages
            .iter()
            .for_each(|page| restore.read(page).unwrap());
        self.nodes[node] = restore.finish(&me);
        self.nodes[node].batch_sizes = self.batch_sizes;
        let mut stored = StoredLog::default();
        stored.read(&self.files[node].log).unwrap();
        self.nodes[node].open_log(stored);
        self.members[node] = me;
        self.files[node].is_open = true;
    }

    pub(super) fn join(&mut self, node: usize) {
        let others: Vec<usize> = self
            .running()
            .into_iter()
            .filter(|other| *other != node)
            .collect();
        let (former, now) = (member(node, self.members[node].incarnation.0 - 1), self.now);
        for other in &others {
            self.nodes[*other].handle_member_gone(&former, GoneReason::Superseded, now);
            self.introduce(node, *other);
        }
        self.nodes[node].handle_seeds_tried(others.len());
        if others.is_empty() {
            self.nodes[node].handle_alone(vec![]);
        }
    }

    /// Tells a node that waits for newer files to proceed without them.
    fn proceed_without_files(&mut self, node: usize) {
        if self.waits_for_files(node) {
            assert!(self.nodes[node].proceed());
        }
    }

    pub(super) fn waits_for_files(&self, node: usize) -> bool {
        matches!(self.nodes[node].startup_wait(), Some(StartupWait::Files(_)))
    }

    /// Starts a node, even from an old file.
    pub(super) fn start(&mut self, node: usize) {
        self.restore(node);
        self.join(node);
        self.proceed_without_files(node);
        self.run_rounds(12);
        if self.nodes[node].ready().is_none() {
            self.run_rounds(VOTE_TIMEOUT_ROUNDS as usize);
        }
        assert!(self.nodes[node].ready().is_some());
    }

    /// Restarts a node gracefully and runs until all nodes have forgotten its former origin.
    pub(super) fn redeploy(&mut self, node: usize) {
        self.leave(node);
        self.start(node);
        self.run_rounds(FORGET_ROUNDS);
    }

    pub(super) fn entry_count(&self, node: usize, key: &str) -> usize {
        self.nodes[node]
            .keyspace
            .keys
            .get(key.as_bytes())
            .map_or(0, |entry| entry.tags().count())
    }
}
