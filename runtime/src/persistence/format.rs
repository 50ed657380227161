//! The data file format: a signature, a version and checksummed blocks.
//!
//! The first block names the cluster and the node. The others contain records, and an empty block
//! marks the point from which the file holds a complete state. The writer syncs each block before
//! writing the next, so a crash can tear only the last one. An invalid block before a valid one is
//! therefore corruption.

use std::fs::File;
use std::io::Read as _;
use std::path::Path;

use bytes::Bytes;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::error::DiskError;

/// The first bytes of a file, which say what its records are.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Signature(&'static [u8]);

pub(crate) const DATA: Signature = Signature(b"headcount data\n\0");
pub(super) const COPIES: Signature = Signature(b"headcount copies\n\0");
pub(super) const CONSENSUS: Signature = Signature(b"headcount consensus\n\0");

pub(crate) const VERSION: u32 = 1;

/// A block header: the content length, the content checksum, and a checksum of those two and the
/// block's offset.
const BLOCK_HEADER_BYTES: usize = 24;

/// More than any file's signature, version and first block.
const MAX_HEADER_BYTES: u64 = 8 << 10;

/// The first block of a file.
#[derive(Debug)]
pub(super) struct FileHeader {
    pub(super) node: String,
    pub(super) cluster: String,
    /// The offset of the next block.
    end: usize,
}

/// The valid part of a file.
#[derive(Debug)]
pub(crate) struct ParsedFile {
    /// The record blocks, each with its offset.
    pub(crate) blocks: Vec<(usize, Bytes)>,
    /// The minimum length at which the file holds a complete state.
    pub(crate) complete_from: usize,
    pub(crate) length: usize,
}

/// The header of a node's data file.
pub(crate) fn file_header(signature: Signature, cluster: &str, node: &str) -> Vec<u8> {
    let mut bytes = [signature.0, &VERSION.to_le_bytes()].concat();
    bytes.extend(encode_block(
        bytes.len() as u64,
        format!("{node} {cluster}").as_bytes(),
    ));
    bytes
}

/// Encodes a block for the file offset `at`.
pub(crate) fn encode_block(at: u64, content: &[u8]) -> Vec<u8> {
    let header = [content.len() as u64, xxh3_64(content)]
        .map(u64::to_le_bytes)
        .concat();
    [
        &header[..],
        &xxh3_64_with_seed(&header, at).to_le_bytes(),
        content,
    ]
    .concat()
}

/// Parses and verifies a node's data file, omitting a torn tail. `owner` is the cluster and the node
/// that must have written it.
pub(crate) fn parse(
    signature: Signature,
    file: &Bytes,
    path: &Path,
    owner: Option<(&str, &str)>,
) -> Result<ParsedFile, DiskError> {
    let header = parse_header(signature, file, path)?;
    let path = || path.to_owned();
    let damaged = |at, is_whole_before| DiskError::Damaged {
        path: path(),
        at,
        is_whole_before,
    };
    if owner.is_some_and(|(cluster, _)| header.cluster != cluster) {
        return Err(DiskError::OtherCluster {
            path: path(),
            cluster: header.cluster,
        });
    }
    if owner.is_some_and(|(_, node)| header.node != node) {
        return Err(DiskError::OtherNode {
            path: path(),
            node: header.node,
        });
    }
    let mut at = header.end;
    let (mut blocks, mut complete_from) = (Vec::new(), None);
    while let Some(content) = block_at(file, at) {
        blocks.push((at, file.slice_ref(content)));
        at += BLOCK_HEADER_BYTES + content.len();
        complete_from = complete_from.or(content.is_empty().then_some(at));
    }
    let complete_from = complete_from.ok_or_else(|| damaged(at, false))?;
    if (at..file.len()).any(|later| block_at(file, later).is_some()) {
        return Err(damaged(at, true));
    }
    Ok(ParsedFile {
        blocks,
        complete_from,
        length: at,
    })
}

/// Reads only the header of a data file. It blocks.
pub(super) fn read_header(path: &Path) -> Result<FileHeader, DiskError> {
    let mut start = Vec::new();
    File::open(path)
        .and_then(|file| file.take(MAX_HEADER_BYTES).read_to_end(&mut start))
        .map_err(|error| DiskError::unusable(path, &error))?;
    parse_header(DATA, &start, path)
}

fn parse_header(
    Signature(signature): Signature,
    file: &[u8],
    path: &Path,
) -> Result<FileHeader, DiskError> {
    let damaged = |at| DiskError::Damaged {
        path: path.to_owned(),
        at,
        is_whole_before: false,
    };
    let version = file
        .strip_prefix(signature)
        .and_then(<[u8]>::first_chunk)
        .ok_or_else(|| damaged(0))?;
    let (at, version) = (
        signature.len() + version.len(),
        u32::from_le_bytes(*version),
    );
    if version != VERSION {
        return Err(DiskError::UnknownVersion {
            path: path.to_owned(),
            version,
        });
    }
    let block = block_at(file, at).ok_or_else(|| damaged(at))?;
    let names = String::from_utf8_lossy(block);
    let (node, cluster) = names.split_once(' ').ok_or_else(|| damaged(at))?;
    Ok(FileHeader {
        node: node.to_owned(),
        cluster: cluster.to_owned(),
        end: at + BLOCK_HEADER_BYTES + block.len(),
    })
}

/// The content of the block at this offset, if it is valid.
fn block_at(file: &[u8], at: usize) -> Option<&[u8]> {
    let (header, rest) = file.get(at..)?.split_first_chunk::<BLOCK_HEADER_BYTES>()?;
    let [length, content_checksum, header_checksum] =
        [0, 1, 2].map(|word| u64::from_le_bytes(header.as_chunks().0[word]));
    let content = rest.get(..usize::try_from(length).ok()?)?;
    (xxh3_64_with_seed(&header[..16], at as u64) == header_checksum
        && xxh3_64(content) == content_checksum)
        .then_some(content)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A file and the end offsets of its last three blocks. The last contains an encoded block, as
    /// a user's value may.
    fn file() -> (Vec<u8>, [usize; 3]) {
        let mut file = file_header(DATA, "my game", "a");
        let [_, ends @ ..] =
            [&b"rows"[..], b"", b"a write", &encode_block(0, b"a value")].map(|content| {
                file.extend(encode_block(file.len() as u64, content));
                file.len()
            });
        (file, ends)
    }

    fn valid_length(file: &[u8]) -> Option<usize> {
        parse(
            DATA,
            &Bytes::copy_from_slice(file),
            Path::new("data"),
            Some(("my game", "a")),
        )
        .ok()
        .map(|content| content.length)
    }

    #[test]
    fn a_file_truncated_after_its_checkpoint_keeps_its_complete_blocks() {
        let (file, ends) = file();
        for length in 0..=file.len() {
            assert_eq!(
                valid_length(&file[..length]),
                ends.into_iter().rfind(|end| *end <= length),
                "{length}"
            );
        }
    }

    #[test]
    fn a_changed_byte_is_a_torn_tail_in_the_last_block_and_refused_anywhere_else() {
        let (file, [_, last, _]) = file();
        for at in 0..file.len() {
            let mut changed = file.clone();
            changed[at] ^= 1;
            assert_eq!(valid_length(&changed), (at >= last).then_some(last), "{at}");
        }
    }
}
