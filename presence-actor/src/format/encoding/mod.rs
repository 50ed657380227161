//! Stored encodings: the values that have no operation or data type of their own.
//!
//! Transaction markers, fences, expiries, histories and streams are written as ordinary operations
//! and lists. Only this module knows how: other code encodes and decodes through its types. The
//! bytes are part of the data file, and never change.

pub mod award_record;
pub(crate) mod history;
pub(crate) mod op;
pub(crate) mod stream;

/// A list element that stores a part of a history or a stream.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct EncodedElement {
    pub(crate) position: i64,
    pub(crate) value: Vec<u8>,
}
