//! Shared, immutable lists of values.
//!
//! Reading a large set repeatedly should not copy its members each time. Until the set changes, all
//! reads share one reference-counted list. Later changes to the set do not affect a list that was
//! already returned.

use std::fmt;
use std::ops::Deref;
use std::sync::Arc;

use bytes::Bytes;

/// An immutable list of values that is cheap to clone. Dereferences to a slice of [`Bytes`]. The
/// values may share one allocation, so copy a value out of a long list if you keep it for a long
/// time.
///
/// ```
/// # use headcount_presence as headcount;
/// use headcount::Values;
/// let players = Values::from(vec!["alice".into(), "bob".into()]);
/// assert_eq!(players, ["alice", "bob"]);
/// assert_eq!(players.iter().map(|player| player.len()).sum::<usize>(), 8);
/// ```
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Values(Arc<[Bytes]>);

impl Values {
    /// Copies the values into a single allocation, because allocating for each value costs more
    /// than copying it.
    pub(crate) fn copies<'a>(values: impl Iterator<Item = &'a [u8]> + Clone) -> Self {
        let mut bytes = Vec::with_capacity(values.clone().map(<[u8]>::len).sum());
        values
            .clone()
            .for_each(|value| bytes.extend_from_slice(value));
        let all = Bytes::from(bytes);
        let mut start = 0;
        let slices = values.map(|value| {
            start += value.len();
            all.slice(start - value.len()..start)
        });
        slices.collect()
    }
}

impl Deref for Values {
    type Target = [Bytes];

    fn deref(&self) -> &[Bytes] {
        &self.0
    }
}

impl From<Vec<Bytes>> for Values {
    fn from(values: Vec<Bytes>) -> Self {
        Self(values.into())
    }
}

impl FromIterator<Bytes> for Values {
    fn from_iter<I: IntoIterator<Item = Bytes>>(values: I) -> Self {
        Self(values.into_iter().collect())
    }
}

impl<'a> IntoIterator for &'a Values {
    type Item = &'a Bytes;
    type IntoIter = std::slice::Iter<'a, Bytes>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

/// Yields clones, because the list may be shared. Cloning copies no bytes.
impl IntoIterator for Values {
    type Item = Bytes;
    type IntoIter = std::vec::IntoIter<Bytes>;

    fn into_iter(self) -> Self::IntoIter {
        Vec::from(&*self).into_iter()
    }
}

impl<T, const N: usize> PartialEq<[T; N]> for Values
where
    Bytes: PartialEq<T>,
{
    fn eq(&self, other: &[T; N]) -> bool {
        **self == other[..]
    }
}

impl<T> PartialEq<[T]> for Values
where
    Bytes: PartialEq<T>,
{
    fn eq(&self, other: &[T]) -> bool {
        **self == *other
    }
}

impl<T> PartialEq<Vec<T>> for Values
where
    Bytes: PartialEq<T>,
{
    fn eq(&self, other: &Vec<T>) -> bool {
        **self == other[..]
    }
}

impl fmt::Debug for Values {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_are_equal_only_with_the_same_values_in_the_same_order() {
        let list = Values::from(vec![Bytes::from("a"), Bytes::from("b")]);
        assert_eq!(list, ["a", "b"]);
        assert_eq!(list, vec!["a", "b"]);
        assert_eq!(list, [Bytes::from("a"), Bytes::from("b")][..]);
        assert_ne!(list, ["a"]);
        assert_ne!(list, ["b", "a"]);
        assert_eq!(list.clone().into_iter().collect::<Values>(), list);
    }

    #[test]
    fn a_clone_shares_the_allocation() {
        let list = Values::from(vec![Bytes::from("a")]);
        assert_eq!(list.clone().as_ptr(), list.as_ptr());
    }
}
