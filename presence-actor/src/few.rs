//! A small vector that stores one item inline and several on the heap.
//!
//! The heap form can carry a cached value, which is cleared by any mutable access to the items.

use std::ops::{Deref, DerefMut};

/// Items in insertion order, with a cached value if there are several. It is the size of one item if that type has a
/// niche.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Few<T, N = ()> {
    One(T),
    /// Zero or several items. A thin pointer, because an inline vector would enlarge every value.
    Other(Option<Box<Several<T, N>>>),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Several<T, N> {
    things: Vec<T>,
    note: N,
}

impl<T, N: Default> Several<T, N> {
    /// Mutable access to the items. Clears the cache.
    fn change(&mut self) -> &mut Vec<T> {
        self.note = N::default();
        &mut self.things
    }
}

impl<T, N: Default> Few<T, N> {
    pub(crate) fn push(&mut self, value: T) {
        *self = match std::mem::take(self) {
            Self::One(first) => Self::Other(Some(Box::new(Several { things: vec![first, value], note: N::default() }))),
            Self::Other(None) => Self::One(value),
            Self::Other(Some(mut several)) => {
                several.change().push(value);
                Self::Other(Some(several))
            }
        };
    }

    /// The cached value, if there is more than one item.
    pub(crate) fn note(&self) -> Option<&N> {
        match self {
            Self::Other(Some(several)) => Some(&several.note),
            Self::One(_) | Self::Other(None) => None,
        }
    }

    /// Whether there is none.
    pub(crate) fn is_empty(&self) -> bool {
        matches!(self, Self::Other(None))
    }

    /// Keeps those for which `keep` holds.
    pub(crate) fn retain(&mut self, mut keep: impl FnMut(&mut T) -> bool) {
        match self {
            Self::One(one) => {
                if !keep(one) {
                    *self = Self::default();
                }
            }
            Self::Other(None) => {}
            Self::Other(Some(several)) => {
                let things = several.change();
                things.retain_mut(keep);
                if things.len() < 2 {
                    *self = things.pop().map_or_else(Self::default, Self::One);
                }
            }
        }
    }
}

impl<T, N> Default for Few<T, N> {
    fn default() -> Self {
        Self::Other(None)
    }
}

impl<T, N> Deref for Few<T, N> {
    type Target = [T];
    fn deref(&self) -> &[T] {
        match self {
            Self::One(one) => std::slice::from_ref(one),
            Self::Other(None) => &[],
            Self::Other(Some(several)) => &several.things,
        }
    }
}

impl<T, N: Default> DerefMut for Few<T, N> {
    fn deref_mut(&mut self) -> &mut [T] {
        match self {
            Self::One(one) => std::slice::from_mut(one),
            Self::Other(None) => &mut [],
            Self::Other(Some(several)) => several.change(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[test]
    fn items_keep_insertion_order_inline_and_on_the_heap() {
        let mut few: Few<u32> = Few::default();
        assert!(few.is_empty());
        for n in 0..4 {
            few.push(n);
            assert_eq!(*few, (0..=n).collect::<Vec<_>>()[..]);
        }
        few[0] = 7;
        few.retain(|n| *n != 2);
        assert_eq!(*few, [7, 1, 3]);
        few.retain(|n| *n == 3);
        assert_eq!(few, Few::One(3), "a single item is stored inline again");
        few.retain(|_| false);
        assert_eq!(few, Few::Other(None));
    }

    #[test]
    fn any_mutation_clears_the_cache() {
        type Noted = Few<u32, Cell<bool>>;
        let mut few = Noted::default();
        few.push(0);
        assert_eq!(few.note(), None);
        few.push(1);
        let changes =
            [|few: &mut Noted| few.push(2), |few: &mut Noted| few.retain(|_| true), |few: &mut Noted| few[0] = 7];
        for change in changes {
            few.note().unwrap().set(true);
            assert!(few.len() > 1 && few.note().unwrap().get(), "reading keeps the cache");
            change(&mut few);
            assert!(!few.note().unwrap().get());
        }
    }
}
