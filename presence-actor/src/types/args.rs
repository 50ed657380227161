//! Command argument types: a single value, or a list wherever Redis accepts several.
//!
//! An integer has no bytes to borrow; its digits must be formatted into a buffer. Commands
//! therefore read arguments through [`Arg::arg_bytes`], whose result owns that buffer.

use std::collections::BTreeSet;
use std::fmt;
use std::io::Write as _;
use std::ops::Deref;

use bytes::Bytes;
use parking_lot::Mutex;

/// One value: text, bytes, or an integer, which is written in decimal digits as Redis clients write
/// it.
///
/// ```
/// # use headcount_presence::{LocalPresence, Presence};
/// # tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(async {
/// # let presence = LocalPresence::new();
/// presence.hset("room:1", "players", 5).await?;
/// assert_eq!(presence.hincrby("room:1", "players", 1).await?, 6);
/// assert_eq!(presence.hget("room:1", "players").await?.unwrap(), "6");
/// # Ok::<(), headcount_presence::Error>(())
/// # }).unwrap();
/// ```
///
/// A `u8` is treated as a byte, not a number: `[u8; 3]` is one three-byte value. Use
/// `u32::from(level)` for a number.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a value: text, bytes or an integer",
    note = "a `u8` is a byte; as a number, write it as `u32::from(n)`",
    note = "convert any other type to text first: `x.to_string()`"
)]
pub trait Arg: Send {
    /// Returns the value's bytes. Generic code should call [`arg_bytes`](Self::arg_bytes) instead:
    /// for an integer, this method keeps the digits in memory until the process exits, once for
    /// each distinct number.
    fn bytes(&self) -> &[u8];

    /// Returns the value's bytes, or the decimal digits of an integer.
    #[inline]
    fn arg_bytes(&self) -> ArgBytes<'_> {
        ArgBytes(Repr::Borrowed(self.bytes()))
    }
}

/// The bytes of an [`Arg`]. Dereferences to a slice.
#[derive(Clone, Copy)]
pub struct ArgBytes<'a>(Repr<'a>);

#[derive(Clone, Copy)]
enum Repr<'a> {
    Borrowed(&'a [u8]),
    Digits { text: [u8; MAX_DIGITS], len: u8 },
}

/// The length of `i64::MIN` with its sign, and of `u64::MAX`.
const MAX_DIGITS: usize = 20;

impl ArgBytes<'_> {
    fn digits(integer: impl fmt::Display) -> Self {
        let mut text = [0; MAX_DIGITS];
        let mut rest = &mut text[..];
        write!(rest, "{integer}").expect("the buffer fits any 64-bit integer");
        let len = (MAX_DIGITS - rest.len()) as u8;
        Self(Repr::Digits { text, len })
    }
}

impl Deref for ArgBytes<'_> {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match &self.0 {
            Repr::Borrowed(bytes) => bytes,
            Repr::Digits { text, len } => &text[..usize::from(*len)],
        }
    }
}

impl fmt::Debug for ArgBytes<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (**self).fmt(f)
    }
}

/// One value, or a list of values, for commands that take several.
///
/// ```
/// # use headcount_presence::{LocalPresence, Presence};
/// # tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(async {
/// # let presence = LocalPresence::new();
/// presence.sadd("lobby", "alice").await?;
/// presence.sadd("lobby", ["alice", "bob"]).await?;
/// presence.sadd("levels", [1, 2]).await?;
/// assert!(presence.sismember("levels", 2).await?);
/// # Ok::<(), headcount_presence::Error>(())
/// # }).unwrap();
/// ```
#[diagnostic::on_unimplemented(
    message = "`{Self}` is neither a value nor a list of values: text, bytes or integers",
    note = "a `u8` is a byte; as a number, write it as `u32::from(n)`"
)]
pub trait Args: Send {
    /// Calls `take` with the values in order.
    fn with<R>(&self, take: impl FnOnce(&[&[u8]]) -> R) -> R;
}

macro_rules! arg {
    ($($type:ty),* $(,)?) => {$(
        impl Arg for $type {
            #[inline]
            fn bytes(&self) -> &[u8] {
                self.as_ref()
            }
        }
        impl Args for $type {
            fn with<R>(&self, take: impl FnOnce(&[&[u8]]) -> R) -> R {
                take(&[self.bytes()])
            }
        }
    )*};
}

arg!(
    &str,
    &String,
    &[u8],
    &Vec<u8>,
    &Bytes,
    String,
    Bytes,
    Vec<u8>
);

impl<const N: usize> Arg for [u8; N] {
    fn bytes(&self) -> &[u8] {
        self
    }
}

impl<const N: usize> Arg for &[u8; N] {
    fn bytes(&self) -> &[u8] {
        &self[..]
    }
}

impl<const N: usize> Args for [u8; N] {
    fn with<R>(&self, take: impl FnOnce(&[&[u8]]) -> R) -> R {
        take(&[&self[..]])
    }
}

impl<const N: usize> Args for &[u8; N] {
    fn with<R>(&self, take: impl FnOnce(&[&[u8]]) -> R) -> R {
        take(&[&self[..]])
    }
}

macro_rules! integer {
    ($($type:ty),* $(,)?) => {$(
        impl Arg for $type {
            fn bytes(&self) -> &[u8] {
                intern(&self.arg_bytes())
            }

            fn arg_bytes(&self) -> ArgBytes<'_> {
                ArgBytes::digits(self)
            }
        }
        impl Args for $type {
            fn with<R>(&self, take: impl FnOnce(&[&[u8]]) -> R) -> R {
                take(&[&self.arg_bytes()])
            }
        }
    )*};
}

integer!(i8, i16, i32, i64, isize, u16, u32, u64, usize);

/// Interns an integer's digits for the life of the process, so that [`Arg::bytes`] can return a
/// reference.
fn intern(digits: &[u8]) -> &'static [u8] {
    static INTERNED: Mutex<BTreeSet<&[u8]>> = Mutex::new(BTreeSet::new());
    let mut all = INTERNED.lock();
    if let Some(known) = all.get(digits) {
        return known;
    }
    let new = Vec::leak(digits.to_vec());
    all.insert(new);
    new
}

/// Calls `take` with the bytes of all `values`, in order.
pub(crate) fn with_slices<'a, R>(
    values: impl Iterator<Item = ArgBytes<'a>>,
    take: impl FnOnce(&[&[u8]]) -> R,
) -> R {
    let values: Vec<ArgBytes<'a>> = values.collect();
    let slices: Vec<&[u8]> = values.iter().map(Deref::deref).collect();
    take(&slices)
}

impl<T: Arg, const N: usize> Args for [T; N] {
    fn with<R>(&self, take: impl FnOnce(&[&[u8]]) -> R) -> R {
        with_slices(self.iter().map(Arg::arg_bytes), take)
    }
}

impl<T: Arg + Sync> Args for &[T] {
    fn with<R>(&self, take: impl FnOnce(&[&[u8]]) -> R) -> R {
        with_slices(self.iter().map(Arg::arg_bytes), take)
    }
}

impl<T: Arg> Args for Vec<T> {
    fn with<R>(&self, take: impl FnOnce(&[&[u8]]) -> R) -> R {
        with_slices(self.iter().map(Arg::arg_bytes), take)
    }
}

impl<T: Arg + Sync> Args for &Vec<T> {
    fn with<R>(&self, take: impl FnOnce(&[&[u8]]) -> R) -> R {
        with_slices(self.iter().map(Arg::arg_bytes), take)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[allow(clippy::needless_pass_by_value)] // as the methods of `Presence` take them
    fn count(args: impl Args) -> usize {
        args.with(|values| values.len())
    }

    #[allow(clippy::needless_pass_by_value)]
    fn value(arg: impl Arg) -> Vec<u8> {
        assert_eq!(*arg.arg_bytes(), *arg.bytes());
        arg.arg_bytes().to_vec()
    }

    #[test]
    fn one_value_or_a_list_are_both_arguments() {
        assert_eq!(count("one"), 1);
        assert_eq!(count(b"one"), 1);
        assert_eq!(count(vec![1_u8, 2, 3]), 1);
        assert_eq!(count(["one", "two"]), 2);
        assert_eq!(count(vec!["one".to_owned(), "two".to_owned()]), 2);
        assert_eq!(count(&[b"one".as_slice(), b"two"][..]), 2);
    }

    #[test]
    fn integers_are_written_as_decimal_digits() {
        assert_eq!(value(5), b"5");
        assert_eq!(value(-7_i8), b"-7");
        assert_eq!(value(0_usize), b"0");
        assert_eq!(value(i64::MIN), b"-9223372036854775808");
        assert_eq!(value(u64::MAX), b"18446744073709551615");
        assert_eq!(count(5), 1);
        [1, -20].with(|values| assert_eq!(values, [&b"1"[..], b"-20"]));
        vec![7_u64, 8].with(|values| assert_eq!(values, [&b"7"[..], b"8"]));
    }

    #[test]
    fn a_list_of_u8_is_one_value_of_bytes() {
        [1_u8, 2].with(|values| assert_eq!(values, [[1, 2]]));
        assert_eq!(
            value([1, 2]),
            [1, 2],
            "as a single value, a list of u8 is its bytes"
        );
    }

    /// Programs written before integer arguments existed implement only `bytes`.
    #[test]
    fn a_type_that_implements_only_bytes_is_an_argument() {
        struct Player(String);
        impl Arg for Player {
            fn bytes(&self) -> &[u8] {
                self.0.as_bytes()
            }
        }
        let player = |name: &str| Player(name.to_owned());
        assert_eq!(value(player("alice")), b"alice");
        [player("alice"), player("bob")].with(|values| assert_eq!(values, [&b"alice"[..], b"bob"]));
    }

    #[test]
    fn integer_digits_are_interned_once() {
        assert_eq!(123_456.bytes().as_ptr(), 123_456_u64.bytes().as_ptr());
    }
}
