//! Property tests that damage the files of earlier releases, and load them as a node does.
//!
//! Damage to a file must be reported, or cost only its last blocks. Damaged records with correct
//! checksums may mean other data, but they must not cause a panic or a large allocation.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use bytes::Bytes;
use cluster_harness::damage::{Damage, damage, intact_length};
use futures::FutureExt as _;
use futures::executor::block_on;
use futures::future::{LocalBoxFuture, ready};
use headcount_cluster::primitives::codec;
use headcount_cluster::{ClusterConfig, Incarnation, Member, NodeId, WallMs};
use headcount_presence::protocol::{Restore, State, StoredLog};
use headcount_presence::types::limits::MAX_SEQUENCE;
use parking_lot::Mutex;
use proptest::prelude::*;
use proptest::sample::{Index, select};

use super::format::{self, CONSENSUS, COPIES, DATA, ParsedFile, Signature};
use super::free_space::SharedBudget;
use super::{ConsensusFile, CopiesFile, DiskError, DiskStorage, StorageOp};
use crate::backup::Backup;
use crate::config::Limits;

/// No sample exceeds 32 KiB, but serde reserves up to 1 MiB for each level of nested lists.
const MAX_ALLOCATED_BYTES: u64 = 8 << 20;

const NOW: WallMs = WallMs(1_800_000_000_000);

/// A valid file below `tests/stored/`.
#[derive(Debug, Clone, Copy)]
struct Sample {
    signature: Signature,
    path: &'static str,
}

const DATA_FILES: &[Sample] = &[
    Sample::new(DATA, "0.1.2/data"),
    Sample::new(DATA, "0.1.3/data"),
    Sample::new(DATA, "0.1.4/actors/b/data"),
    Sample::new(DATA, "0.1.4/chosen-voters/a/data"),
    BACKUP,
];
const BACKUP: Sample = Sample::new(DATA, "0.1.4/backup");
const COPIES_FILE: Sample = Sample::new(COPIES, "0.1.4/actors/d/copies");

/// Each with the data file beside it.
const CONSENSUS_FILES: &[(Sample, Sample)] = &[
    (
        Sample::new(CONSENSUS, "0.1.4/chosen-voters/a/consensus"),
        Sample::new(DATA, "0.1.4/chosen-voters/a/data"),
    ),
    (
        Sample::new(CONSENSUS, "0.1.4/named-voters/b/consensus"),
        Sample::new(DATA, "0.1.4/named-voters/b/data"),
    ),
];

impl Sample {
    const fn new(signature: Signature, path: &'static str) -> Self {
        Self { signature, path }
    }

    fn bytes(self) -> Vec<u8> {
        let stored = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/stored");
        fs::read(stored.join(self.path)).unwrap()
    }

    fn parse(self, file: &[u8]) -> Result<ParsedFile, DiskError> {
        format::parse(
            self.signature,
            &Bytes::copy_from_slice(file),
            Path::new(self.path),
            None,
        )
    }

    /// The file as the node of [`config`] would write it, after an edit of the blocks' contents.
    fn rewritten(self, edit: impl FnOnce(&mut Vec<Vec<u8>>)) -> Vec<u8> {
        let blocks = self.parse(&self.bytes()).unwrap().blocks;
        let mut blocks = blocks.iter().map(|(_, it)| it.to_vec()).collect();
        edit(&mut blocks);
        let ClusterConfig { cluster, node, .. } = config();
        let mut file = format::file_header(self.signature, &cluster, node.whole());
        for block in blocks {
            file.extend(format::encode_block(file.len() as u64, &block));
        }
        file
    }

    fn intact(self) -> Vec<u8> {
        self.rewritten(|_| ())
    }

    fn with_damaged_records(self, block: Index, damage: &Damage) -> Vec<u8> {
        self.rewritten(|blocks| {
            let mut with_records: Vec<_> = blocks.iter_mut().filter(|it| !it.is_empty()).collect();
            let records = block.get_mut(&mut with_records);
            **records = damage.apply(records);
        })
    }
}

/// One file in memory. It records the operations on it instead of executing them.
#[derive(Clone)]
struct MemoryFile {
    bytes: Vec<u8>,
    ops: Arc<Mutex<Vec<StorageOp>>>,
}

impl MemoryFile {
    fn boxed(bytes: &[u8]) -> Box<Self> {
        Box::new(Self {
            bytes: bytes.to_vec(),
            ops: Arc::default(),
        })
    }
}

impl DiskStorage for MemoryFile {
    fn path(&self) -> PathBuf {
        "file".into()
    }

    fn copies(&self) -> Box<dyn DiskStorage> {
        unreachable!("each loader is given its own file")
    }

    fn consensus(&self) -> Box<dyn DiskStorage> {
        unreachable!("each loader is given its own file")
    }

    fn read(&self) -> LocalBoxFuture<'_, io::Result<Option<Vec<u8>>>> {
        ready(Ok(Some(self.bytes.clone()))).boxed_local()
    }

    fn free_bytes(&self) -> LocalBoxFuture<'_, Option<u64>> {
        ready(None).boxed_local()
    }

    fn execute(&self, steps: Vec<StorageOp>) -> LocalBoxFuture<'_, io::Result<()>> {
        self.ops.lock().extend(steps);
        ready(Ok(())).boxed_local()
    }
}

fn member() -> Member {
    Member {
        node: NodeId::new("a").unwrap(),
        incarnation: Incarnation(NOW.0),
        addr: ([127, 0, 0, 1], 7946).into(),
    }
}

fn config() -> ClusterConfig {
    ClusterConfig::new(member().node, member().addr)
}

fn with_bounded_memory<T>(load: impl FnOnce() -> T) -> T {
    let mut result = None;
    // The counter does not recover from a panic, and shrinking causes many.
    let used = allocation_counter::measure(|| result = Some(catch_unwind(AssertUnwindSafe(load))));
    assert!(used.bytes_max < MAX_ALLOCATED_BYTES, "{used:?}");
    result.unwrap().unwrap_or_else(|panic| resume_unwind(panic))
}

fn load_data(file: &[u8]) -> Result<State, DiskError> {
    let mut restore = Restore::new(member().node, Limits::default(), NOW, 1);
    let storage = MemoryFile::boxed(file);
    with_bounded_memory(|| block_on(super::read(storage.clone(), &config(), &mut restore)))
        .inspect_err(|_| assert!(storage.ops.lock().is_empty(), "a refused file was changed"))?;
    Ok(restore.finish(&member()))
}

fn load_backup(file: &[u8]) -> io::Result<Backup> {
    with_bounded_memory(|| {
        Backup::decode(&Bytes::copy_from_slice(file), Path::new("file"), |_, _| ())
    })
}

/// Returns the records with which the node replaces the file.
fn load_copies(file: &[u8]) -> Result<Vec<u8>, DiskError> {
    let budget = SharedBudget::default();
    let file = with_bounded_memory(|| {
        block_on(CopiesFile::load(
            MemoryFile::boxed(file),
            &config(),
            &budget,
        ))
    })?;
    let records = file
        .store
        .take_unsaved(true)
        .next_block(usize::MAX)
        .unwrap_or_default();
    assert_eq!(file.store.size().1, records.len());
    Ok(records)
}

/// Returns the records with which the node replaces the file.
fn load_consensus(file: &[u8], data: Sample) -> Vec<u8> {
    let mut state = load_data(&data.intact()).unwrap();
    let budget = SharedBudget::default();
    with_bounded_memory(|| {
        let file = block_on(ConsensusFile::load(
            MemoryFile::boxed(file),
            &config(),
            &budget,
        ));
        state.open_log(file.expect("a damaged log is ignored").take_stored());
    });
    let write = state.take_log_write().unwrap();
    state.handle_log_saved(&write);
    run_briefly(&mut state);
    write.encode().flatten().collect()
}

fn run_briefly(state: &mut State) {
    for second in 0..3 {
        let now = NOW.plus_ms(1000 * second);
        state.handle_time(now);
        state.handle_gossip(now);
        assert!((0..1000).any(|_| !state.work(now)), "the work never ends");
    }
}

#[test]
fn the_samples_load_without_damage() {
    for sample in DATA_FILES {
        load_data(&sample.intact()).unwrap();
        assert!(!load_backup(&sample.intact()).unwrap().keys().is_empty());
    }
    assert!(!load_copies(&COPIES_FILE.intact()).unwrap().is_empty());
    for (log, data) in CONSENSUS_FILES {
        let records = load_consensus(&log.intact(), *data);
        assert!(String::from_utf8_lossy(&records).contains("only in the log"));
    }
}

proptest! {
    #[test]
    fn a_damaged_file_is_refused_or_keeps_exactly_the_blocks_before_the_damage(damage in damage()) {
        for sample in [DATA_FILES[0], BACKUP, COPIES_FILE, CONSENSUS_FILES[0].0] {
            let valid = sample.bytes();
            let damaged = damage.apply(&valid);
            let original = sample.parse(&valid).unwrap();
            let intact = intact_length(&valid, &damaged);
            let boundaries = original.blocks.iter().map(|(at, _)| *at).chain([original.length]);
            let whole = boundaries.filter(|at| (original.complete_from..=intact).contains(at)).max();
            match sample.parse(&damaged) {
                Ok(parsed) => {
                    prop_assert_eq!(Some(parsed.length), whole);
                    prop_assert!(original.blocks.starts_with(&parsed.blocks));
                }
                Err(DiskError::Damaged { at, is_whole_before, .. }) => {
                    prop_assert_eq!(is_whole_before.then_some(at), whole);
                }
                Err(DiskError::UnknownVersion { .. }) => prop_assert_eq!(whole, None),
                Err(error) => panic!("{error}"),
            }
        }
    }

    #[test]
    fn damaged_data_records_start_a_node_or_are_refused_with_correct_advice(
        sample in select(DATA_FILES), block in any::<Index>(), damage in damage(),
    ) {
        let file = sample.with_damaged_records(block, &damage);
        match load_data(&file) {
            Ok(mut state) => run_briefly(&mut state),
            Err(DiskError::Damaged { at, is_whole_before, .. }) => {
                // The error advises truncation exactly if that helps.
                prop_assert_eq!(load_data(&file[..at]).is_ok(), is_whole_before);
            }
            Err(error) => panic!("{error}"),
        }
    }

    #[test]
    fn damaged_backup_records_are_refused_or_can_be_backed_up_again(
        block in any::<Index>(), damage in damage(),
    ) {
        match load_backup(&BACKUP.with_damaged_records(block, &damage)) {
            Ok(backup) => {
                prop_assert!(backup.incomplete_actors() <= backup.actor_count());
                backup.write_to(io::sink(), "game", |_, _, _| ()).unwrap();
            }
            Err(error) => prop_assert!(error.to_string().contains("corrupt from byte")),
        }
    }

    #[test]
    fn damaged_copy_records_are_refused_or_survive_a_rewrite(
        block in any::<Index>(), damage in damage(),
    ) {
        let file = COPIES_FILE.with_damaged_records(block, &damage);
        match load_copies(&file) {
            Ok(records) => {
                let again = COPIES_FILE.rewritten(|it| *it = vec![records.clone(), Vec::new()]);
                prop_assert_eq!(load_copies(&again), Ok(records));
            }
            Err(DiskError::Damaged { at, is_whole_before, .. }) => {
                prop_assert_eq!(load_copies(&file[..at]).is_ok(), is_whole_before);
            }
            Err(error) => panic!("{error}"),
        }
    }

    #[test]
    fn damaged_consensus_records_are_replaced_by_a_valid_log(
        (log, data) in select(CONSENSUS_FILES), block in any::<Index>(), damage in damage(),
    ) {
        let records = load_consensus(&log.with_damaged_records(block, &damage), data);
        let mut stored = StoredLog::default();
        prop_assert_eq!(stored.read(&records), Ok(()));
        let mut restarted = load_data(&data.intact()).unwrap();
        prop_assert!(restarted.open_log(stored));
    }
}

#[test]
fn a_malformed_snapshot_is_refused_unless_it_came_from_a_peer() {
    // A chunk with a part of an unknown kind, and the end of a snapshot that covers nothing.
    let snapshot = vec![2, 1, 99, 3, 0, 0, 0];
    let own = BACKUP.rewritten(|it| *it = vec![snapshot.clone(), Vec::new()]);
    assert!(load_data(&own).is_err());
    assert!(load_backup(&own).is_err());

    // The running node has dropped this one too, after it had written it to its file.
    let received = BACKUP.rewritten(|it| it.push(snapshot));
    assert!(load_data(&received).is_ok());
    assert!(load_backup(&received).is_ok());
}

/// Encodes a record that consists of numbers. The first is its kind.
fn record(numbers: &[u64]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for number in numbers {
        codec::append(number, &mut bytes);
    }
    bytes
}

#[test]
fn a_stream_beyond_the_highest_sequence_number_is_refused() {
    for (seq, is_valid) in [(MAX_SEQUENCE, true), (MAX_SEQUENCE + 1, false)] {
        let file = BACKUP.rewritten(|it| it.push(record(&[1, 7, seq])));
        assert_eq!(load_data(&file).is_ok(), is_valid);
    }
}

#[test]
fn a_log_beyond_the_highest_term_or_index_is_ignored() {
    let (log, data) = CONSENSUS_FILES[0];
    let ignored = load_consensus(b"", data);
    for number in [MAX_SEQUENCE, MAX_SEQUENCE + 1, u64::MAX] {
        let vote = record(&[1, number, 0]);
        let entry_after_index = record(&[2, 1, number, 1, 0, 2]);
        for record in [vote, entry_after_index] {
            let file = log.rewritten(|it| it.push(record));
            assert_eq!(
                load_consensus(&file, data) == ignored,
                number > MAX_SEQUENCE
            );
        }
    }
}
