//! Random damage to valid input, for the property tests of parsers.
//!
//! Random bytes rarely pass a parser's first check. Valid input with a few edits reaches them all.

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{Index, select};

/// Numbers that overflow unchecked arithmetic, or that claim much memory as a length.
const EXTREME_NUMBERS: &[&[u8]] = &[
    // In the codec's variable-length encoding: `u64::MAX`, `i64::MAX`, `u32::MAX` and 128 MiB.
    b"\xfd\xff\xff\xff\xff\xff\xff\xff\xff",
    b"\xfd\xff\xff\xff\xff\xff\xff\xff\x7f",
    b"\xfc\xff\xff\xff\xff",
    b"\xfc\0\0\0\x08",
    // With a fixed width.
    &[0xff; 8],
    &[0; 8],
    // As text.
    b"-1",
    b"18446744073709551616",
];

/// Characters with a meaning in the text formats, and one of several bytes.
const PUNCTUATION: &str = " \r\n\"'\\*$+-#<>|~%&@[\u{20ac}";

/// A few edits that can be applied to input of any length.
#[derive(Debug, Clone)]
pub struct Damage(Vec<(Index, Edit)>);

#[derive(Debug, Clone)]
enum Edit {
    FlipBit(u8),
    Overwrite(Vec<u8>),
    Splice {
        removed: usize,
        inserted: Vec<u8>,
    },
    /// Inserts a copy of another part of the input.
    Repeat {
        from: Index,
        length: usize,
    },
    Truncate,
}

/// Generates one to three edits. Most often it is one, because a parser stops at its first error.
pub fn damage() -> BoxedStrategy<Damage> {
    let bytes = prop_oneof![
        2 => select(EXTREME_NUMBERS).prop_map(<[u8]>::to_vec),
        1 => select(PUNCTUATION.chars().collect::<Vec<_>>()).prop_map(|it| it.to_string().into_bytes()),
        1 => vec(0_u8..10, 1),
        1 => vec(any::<u8>(), 0..3),
    ];
    // An encoded number most often has one byte or nine.
    let removed = prop_oneof![4 => Just(1), 1 => Just(0), 1 => Just(9), 1 => 2_usize..40];
    let splice =
        (removed, bytes.clone()).prop_map(|(removed, inserted)| Edit::Splice { removed, inserted });
    let edit = prop_oneof![
        2 => (0_u8..8).prop_map(Edit::FlipBit),
        2 => bytes.prop_map(Edit::Overwrite),
        6 => splice,
        1 => (any::<Index>(), 1_usize..80).prop_map(|(from, length)| Edit::Repeat { from, length }),
        1 => Just(Edit::Truncate),
    ];
    let placed = (any::<Index>(), edit);
    prop_oneof![vec(placed.clone(), 1), vec(placed, 1..=3)]
        .prop_map(Damage)
        .boxed()
}

impl Damage {
    /// Returns a damaged copy. By chance, it may equal the input.
    pub fn apply(&self, valid: &[u8]) -> Vec<u8> {
        let mut bytes = valid.to_vec();
        for (at, edit) in &self.0 {
            let total = bytes.len();
            if total == 0 {
                break;
            }
            let at = at.index(total);
            let (removed, inserted) = match edit {
                Edit::FlipBit(bit) => (1, vec![bytes[at] ^ (1 << bit)]),
                Edit::Overwrite(new) => (new.len(), new.clone()),
                Edit::Splice { removed, inserted } => (*removed, inserted.clone()),
                Edit::Repeat { from, length } => {
                    let from = from.index(total);
                    (0, bytes[from..total.min(from + length)].to_vec())
                }
                Edit::Truncate => (total, Vec::new()),
            };
            bytes.splice(at..total.min(at + removed), inserted);
        }
        bytes
    }
}

/// The number of bytes before the first damaged one.
pub fn intact_length(valid: &[u8], damaged: &[u8]) -> usize {
    let pairs = valid.iter().zip(damaged);
    pairs
        .take_while(|(valid, damaged)| valid == damaged)
        .count()
}
