//! A world in which each node has a data file and can be shut down.

use std::ops::{Deref, DerefMut};

use bytes::Bytes;
use headcount_cluster::GoneReason;

use crate::core::tests::world::{World, member};
use crate::core::{Checkpoint, Restore, State};
use crate::limits::Limits;
use crate::portions::Portions;

/// Gossip rounds that a cluster needs to forget an origin.
pub(super) const FORGETTING_ROUNDS: usize = 120;

pub(super) const SMALL: Portions =
    Portions { frame_bytes: 48, part_bytes: 1024, chunk_rows: 2, slice_rows: 1, swept_again_bytes: 1024 };

pub(super) struct Fleet {
    world: World,
    pub(super) files: Vec<File>,
}

#[derive(Default)]
pub(super) struct File {
    pub(super) pages: Vec<Bytes>,
    /// The rewrite in progress: its checkpoint, its pages, and the journal pages written since it began.
    next: Option<(Checkpoint, Vec<Bytes>, Vec<Bytes>)>,
    pub(super) is_open: bool,
}

impl Deref for Fleet {
    type Target = World;

    fn deref(&self) -> &World {
        &self.world
    }
}

impl DerefMut for Fleet {
    fn deref_mut(&mut self) -> &mut World {
        &mut self.world
    }
}

impl Fleet {
    pub(super) fn new(count: usize) -> Self {
        Self::with(count, &Limits::default(), SMALL)
    }

    pub(super) fn with(count: usize, limits: &Limits, portions: Portions) -> Self {
        let files = (0..count).map(|_| File::default()).collect();
        let mut fleet = Self { world: World::in_portions(count, limits, portions), files };
        fleet.crash_all();
        (0..count).for_each(|node| fleet.start(node));
        fleet.save_all();
        fleet
    }

    pub(super) fn running(&self) -> Vec<usize> {
        (0..self.files.len()).filter(|node| self.files[*node].is_open).collect()
    }

    pub(super) fn save(&mut self, node: usize) {
        let file = &mut self.files[node];
        for page in self.world.nodes[node].take_journal().into_pages().map(Bytes::from) {
            if let Some((.., since)) = &mut file.next {
                since.push(page.clone());
            }
            file.pages.push(page);
        }
        self.nodes[node].handle_saved(0);
    }

    pub(super) fn save_all(&mut self) {
        self.running().into_iter().for_each(|node| self.save(node));
    }

    /// Runs one step of a file rewrite. Returns whether more steps remain.
    pub(super) fn rewrite_a_page(&mut self, node: usize) -> bool {
        self.save(node);
        let (file, state) = (&mut self.files[node], &self.world.nodes[node]);
        match file.next.take() {
            None => file.next = Checkpoint::begin(state).map(|checkpoint| (checkpoint, vec![], vec![])),
            Some((mut checkpoint, mut pages, since)) => match checkpoint.next_page(state) {
                Some(page) => {
                    pages.push(page.into());
                    file.next = Some((checkpoint, pages, since));
                }
                None => file.pages = [pages, since].concat(),
            },
        }
        file.next.is_some()
    }

    pub(super) fn rewrite(&mut self, node: usize) {
        while self.rewrite_a_page(node) {}
    }

    /// Crashes a node, which loses its unpersisted writes.
    pub(super) fn crash(&mut self, node: usize) {
        self.down(node);
        (self.files[node].is_open, self.files[node].next) = (false, None);
        self.nodes[node] = State::clustered(&self.members[node], self.nodes[node].limits.clone(), self.now, 0);
    }

    pub(super) fn crash_all(&mut self) {
        (0..self.files.len()).for_each(|node| self.crash(node));
    }

    pub(super) fn leave(&mut self, node: usize) {
        self.nodes[node].close();
        self.flush();
        self.save_all();
        self.crash(node);
        let (leaver, now) = (self.members[node].clone(), self.now);
        for other in self.running() {
            self.nodes[other].handle_member_gone(&leaver, GoneReason::Left, now);
        }
    }

    /// Restores a node from its file, without connecting it to peers.
    pub(super) fn restore(&mut self, node: usize) {
        let me = member(node, self.members[node].incarnation.0 + 1);
        let mut restore = Restore::new(me.node.clone(), self.nodes[node].limits.clone(), self.now, me.origin().0);
        self.files[node].pages.iter().for_each(|page| restore.read(page).unwrap());
        self.nodes[node] = restore.finish(&me);
        self.nodes[node].portions = self.portions;
        self.members[node] = me;
        self.files[node].is_open = true;
    }

    pub(super) fn meet(&mut self, node: usize) {
        let others: Vec<usize> = self.running().into_iter().filter(|other| *other != node).collect();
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

    pub(super) fn start(&mut self, node: usize) {
        self.restore(node);
        self.meet(node);
        self.rounds(5);
        assert!(self.nodes[node].ready().is_some());
    }

    /// Restarts a node gracefully and runs until all nodes have forgotten its former origin.
    pub(super) fn deploy(&mut self, node: usize) {
        self.leave(node);
        self.start(node);
        self.rounds(FORGETTING_ROUNDS);
    }

    pub(super) fn rows(&self, node: usize, key: &str) -> usize {
        self.nodes[node].keyspace.keys.get(key.as_bytes()).map_or(0, |entry| entry.tags().count())
    }
}
