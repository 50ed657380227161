//! Copy records, in the same encoding for requests and for the file `copies`.
//!
//! A record is the epoch and the sequence number (8 bytes each), the lengths of the key and of the
//! snapshot (4 bytes each), the key and the snapshot. Numbers are little-endian.

use bytes::{Buf as _, BufMut as _, Bytes};

pub(crate) const HEADER_BYTES: usize = 24;

/// One snapshot of an actor.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Record {
    pub(crate) id: CopyId,
    /// Orders the snapshots of one epoch.
    pub(crate) sequence: u64,
    pub(crate) snapshot: Bytes,
}

/// Identifies the run of an actor to which a copy belongs.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct CopyId {
    /// The key of the actor's replicated snapshots, where its pointer is.
    pub(crate) key: String,
    pub(crate) epoch: u64,
}

impl Record {
    pub(crate) fn encoded_len(&self) -> usize {
        HEADER_BYTES + self.id.key.len() + self.snapshot.len()
    }

    pub(crate) fn append_to(&self, buffer: &mut Vec<u8>) {
        buffer.reserve(self.encoded_len());
        buffer.put_u64_le(self.id.epoch);
        buffer.put_u64_le(self.sequence);
        buffer.put_u32_le(self.id.key.len() as u32);
        buffer.put_u32_le(self.snapshot.len() as u32);
        buffer.put_slice(self.id.key.as_bytes());
        buffer.put_slice(&self.snapshot);
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut buffer = Vec::new();
        self.append_to(&mut buffer);
        buffer
    }

    /// Returns `None` if the input is not a whole number of records.
    pub(crate) fn decode_all(mut input: &[u8]) -> Option<Vec<Self>> {
        let mut records = Vec::new();
        while !input.is_empty() {
            let epoch = input.try_get_u64_le().ok()?;
            let sequence = input.try_get_u64_le().ok()?;
            let key_len = input.try_get_u32_le().ok()? as usize;
            let snapshot_len = input.try_get_u32_le().ok()? as usize;
            let key = str::from_utf8(input.split_off(..key_len)?).ok()?.to_owned();
            // A slice would keep the whole batch in memory.
            let snapshot = Bytes::copy_from_slice(input.split_off(..snapshot_len)?);
            records.push(Self {
                id: CopyId { key, epoch },
                sequence,
                snapshot,
            });
        }
        Some(records)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// These bytes are on users' disks. Do not change them here.
    #[test]
    fn a_record_of_version_1_is_decoded_only_if_it_is_whole() {
        let stored = b"\x03\0\0\0\0\0\0\0\x09\0\0\0\0\0\0\0\x01\0\0\0\x03\0\0\0k\n41";
        let key = "k".to_owned();
        let record = Record {
            id: CopyId { key, epoch: 3 },
            sequence: 9,
            snapshot: Bytes::from_static(b"\n41"),
        };
        assert_eq!(record.encode(), stored);
        assert_eq!(Record::decode_all(stored), Some(vec![record]));
        for length in 1..stored.len() {
            assert_eq!(Record::decode_all(&stored[..length]), None, "{length}");
        }
    }
}
