//! Compact byte strings: inline up to 15 bytes, on the heap beyond that.
//!
//! Names of players, rooms and fields are short, and a node stores millions of them. A pointer,
//! length and allocation for each would cost more than the data. A blob is 16 bytes, and its first
//! byte has spare values that an enclosing enum can use as its discriminant (see
//! [`crate::crdts::register`]).

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::ops::Deref;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use triomphe::{Arc, ThinArc};

use crate::collections::borrowed_bytes::Raw;
use crate::types::args::ArgBytes;

/// Owned, immutable bytes.
#[derive(Clone)]
pub struct Blob(BlobRepr);

#[derive(Clone)]
enum BlobRepr {
    /// The bytes beyond the length are zero.
    Inline(Length, [u8; Blob::INLINE]),
    /// A thin pointer, because a fat one would enlarge every blob. The length is stored just before
    /// the bytes, so a lookup incurs one cache miss.
    Heap(ThinArc<(), u8>),
}

type Thin = triomphe::HeaderSliceWithLengthProtected<(), u8>;

/// The inline length. An enum instead of an integer, so that the compiler can use the other values
/// as a niche.
#[derive(Clone, Copy)]
#[rustfmt::skip]
enum Length { L0, L1, L2, L3, L4, L5, L6, L7, L8, L9, L10, L11, L12, L13, L14, L15 }

#[rustfmt::skip]
const LENGTHS: [Length; Blob::INLINE + 1] = {
    use Length::{L0, L1, L2, L3, L4, L5, L6, L7, L8, L9, L10, L11, L12, L13, L14, L15};
    [L0, L1, L2, L3, L4, L5, L6, L7, L8, L9, L10, L11, L12, L13, L14, L15]
};

impl Blob {
    /// Bytes that need no allocation.
    pub(crate) const INLINE: usize = 15;

    /// The heap memory that a blob of `length` bytes uses, in bytes.
    pub fn heap_bytes(length: usize) -> usize {
        /// The stored length, the reference count and the allocator's overhead.
        const ALLOCATION: usize = 32;
        if length > Self::INLINE {
            length + ALLOCATION
        } else {
            0
        }
    }

    /// Replaces the contents, in place if both are inline, or if the length is the same and no
    /// clone shares them.
    pub(crate) fn assign(&mut self, bytes: &[u8]) {
        match (&mut self.0, LENGTHS.get(bytes.len())) {
            (BlobRepr::Inline(length, buffer), Some(new)) => {
                *buffer = [0; Self::INLINE];
                buffer[..bytes.len()].copy_from_slice(bytes);
                *length = *new;
            }
            (BlobRepr::Heap(arc), None) if arc.slice.len() == bytes.len() => {
                let rewrite = |arc: &mut _| {
                    Arc::get_mut(arc).map(|it: &mut Thin| it.slice_mut().copy_from_slice(bytes))
                };
                if arc.with_arc_mut(rewrite).is_none() {
                    *self = bytes.into();
                }
            }
            (BlobRepr::Inline(..) | BlobRepr::Heap(_), _) => *self = bytes.into(),
        }
    }

    /// Equivalent to slice `==`, but avoids a function call for 4 to 16 bytes, the usual length of
    /// names.
    #[inline]
    pub(crate) fn equals(&self, bytes: &[u8]) -> bool {
        fn ends<const N: usize>(bytes: &[u8]) -> Option<([u8; N], [u8; N])> {
            (bytes.len() <= 2 * N).then_some((*bytes.first_chunk()?, *bytes.last_chunk()?))
        }
        let own: &[u8] = self;
        if own.len() != bytes.len() {
            return false;
        }
        if let (Some(own), Some(other)) = (ends::<8>(own), ends::<8>(bytes)) {
            return own == other;
        }
        if let (Some(own), Some(other)) = (ends::<4>(own), ends::<4>(bytes)) {
            return own == other;
        }
        own == bytes
    }

    /// A copy for a caller outside.
    #[inline]
    pub(crate) fn to_bytes(&self) -> Bytes {
        Bytes::copy_from_slice(self)
    }
}

impl From<ArgBytes<'_>> for Blob {
    fn from(bytes: ArgBytes<'_>) -> Self {
        Self::from(&*bytes)
    }
}

impl From<&[u8]> for Blob {
    fn from(bytes: &[u8]) -> Self {
        Self(match LENGTHS.get(bytes.len()) {
            Some(length) => {
                let mut buffer = [0; Self::INLINE];
                buffer[..bytes.len()].copy_from_slice(bytes);
                BlobRepr::Inline(*length, buffer)
            }
            None => BlobRepr::Heap(ThinArc::from_header_and_slice((), bytes)),
        })
    }
}

impl Default for Blob {
    fn default() -> Self {
        Self(BlobRepr::Inline(Length::L0, [0; Self::INLINE]))
    }
}

impl Deref for Blob {
    type Target = [u8];
    #[inline]
    fn deref(&self) -> &[u8] {
        match &self.0 {
            BlobRepr::Inline(length, buffer) => &buffer[..*length as usize],
            BlobRepr::Heap(bytes) => &bytes.slice,
        }
    }
}

impl Borrow<[u8]> for Blob {
    fn borrow(&self) -> &[u8] {
        self
    }
}

/// Equality, ordering and hashing match `[u8]`, as [`Borrow`] requires.
impl PartialEq for Blob {
    fn eq(&self, other: &Self) -> bool {
        **self == **other
    }
}

impl Eq for Blob {}

impl PartialOrd for Blob {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Blob {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        match (&self.0, &other.0) {
            (BlobRepr::Inline(length, bytes), BlobRepr::Inline(other_length, other_bytes)) => {
                sort_key(*length, bytes).cmp(&sort_key(*other_length, other_bytes))
            }
            (BlobRepr::Inline(..) | BlobRepr::Heap(_), _) => (**self).cmp(&**other),
        }
    }
}

/// A number that orders inline blobs as their bytes do, without a call of `memcmp`.
#[inline]
fn sort_key(length: Length, bytes: &[u8; Blob::INLINE]) -> u128 {
    let mut digits = [length as u8; Blob::INLINE + 1];
    digits[..Blob::INLINE].copy_from_slice(bytes);
    u128::from_be_bytes(digits)
}

impl Hash for Blob {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (**self).hash(state);
    }
}

impl Serialize for Blob {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        Raw(self).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Blob {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Raw::deserialize(deserializer).map(|raw| raw.0.into())
    }
}

impl fmt::Debug for Blob {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\"{}\"", self.escape_ascii())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blobs_are_ordered_like_slices_whatever_they_held_before() {
        let long = [0xff; Blob::INLINE + 1];
        let all: [&[u8]; 8] = [
            b"",
            b"\0",
            b"\0\0",
            b"\0\x01",
            b"a",
            b"a\0",
            &long[1..],
            &long,
        ];
        for (one, other) in all.iter().flat_map(|one| all.map(|other| (*one, other))) {
            let mut assigned = Blob::from(&long[1..]);
            assigned.assign(one);
            assert_eq!(assigned.cmp(&other.into()), one.cmp(other));
        }
    }

    #[test]
    fn blobs_of_any_length_round_trip_and_compare_like_slices() {
        let all: Vec<Vec<u8>> = (0..40).map(|length| (0..length).collect()).collect();
        for bytes in &all {
            let blob = Blob::from(&bytes[..]);
            assert_eq!(*blob, bytes[..]);
            assert_eq!(blob.clone(), blob);
            for other in &all {
                let mut assigned = blob.clone();
                assigned.assign(other);
                assert_eq!((&*assigned, &*blob), (&other[..], &bytes[..]));
                assert_eq!(blob.equals(other), bytes == other);
            }
        }
        for differing in 0..39 {
            for bytes in &all[differing + 1..] {
                let mut other = bytes.clone();
                other[differing] ^= 1;
                assert!(
                    !Blob::from(&bytes[..]).equals(&other),
                    "{bytes:?} at {differing}"
                );
            }
        }
        for (a, b) in all.iter().zip(all.iter().rev()) {
            assert_eq!(Blob::from(&a[..]).cmp(&Blob::from(&b[..])), a.cmp(b));
        }
        assert_eq!(Blob::default(), Blob::from(&[][..]));
    }

    #[test]
    fn a_blob_is_sixteen_bytes_and_has_a_niche() {
        assert_eq!(
            (size_of::<Blob>(), size_of::<Option<Option<Blob>>>()),
            (16, 16)
        );
    }
}
