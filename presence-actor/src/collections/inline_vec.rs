//! A small vector that stores one item inline and several on the heap.
//!
//! The heap form can carry a cached value, which is cleared by any mutable access to the items.

use std::ops::{Deref, DerefMut};

/// Items in insertion order, with a cached value if there are several. It is the size of one item
/// if that type has a niche.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum InlineVec<T, N = ()> {
    One(T),
    /// Zero or several items. A thin pointer, because an inline vector would enlarge every value.
    Heap(Option<Box<HeapItems<T, N>>>),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct HeapItems<T, N> {
    items: Vec<T>,
    cache: N,
}

impl<T, N: Default> HeapItems<T, N> {
    /// Mutable access to the items. Clears the cache.
    fn items_mut(&mut self) -> &mut Vec<T> {
        self.cache = N::default();
        &mut self.items
    }
}

impl<T, N: Default> InlineVec<T, N> {
    pub(crate) fn push(&mut self, value: T) {
        *self = match std::mem::take(self) {
            Self::One(first) => Self::Heap(Some(Box::new(HeapItems {
                items: vec![first, value],
                cache: N::default(),
            }))),
            Self::Heap(None) => Self::One(value),
            Self::Heap(Some(mut heap)) => {
                heap.items_mut().push(value);
                Self::Heap(Some(heap))
            }
        };
    }

    /// The cached value, if there is more than one item.
    pub(crate) fn cache(&self) -> Option<&N> {
        match self {
            Self::Heap(Some(heap)) => Some(&heap.cache),
            Self::One(_) | Self::Heap(None) => None,
        }
    }

    /// Whether there is none.
    pub(crate) fn is_empty(&self) -> bool {
        matches!(self, Self::Heap(None))
    }

    /// Keeps those for which `keep` holds.
    pub(crate) fn retain(&mut self, mut keep: impl FnMut(&mut T) -> bool) {
        match self {
            Self::One(one) => {
                if !keep(one) {
                    *self = Self::default();
                }
            }
            Self::Heap(None) => {}
            Self::Heap(Some(heap)) => {
                let items = heap.items_mut();
                items.retain_mut(keep);
                if items.len() < 2 {
                    *self = items.pop().map_or_else(Self::default, Self::One);
                }
            }
        }
    }
}

impl<T, N> Default for InlineVec<T, N> {
    fn default() -> Self {
        Self::Heap(None)
    }
}

impl<T, N> Deref for InlineVec<T, N> {
    type Target = [T];
    fn deref(&self) -> &[T] {
        match self {
            Self::One(one) => std::slice::from_ref(one),
            Self::Heap(None) => &[],
            Self::Heap(Some(heap)) => &heap.items,
        }
    }
}

impl<T, N: Default> DerefMut for InlineVec<T, N> {
    fn deref_mut(&mut self) -> &mut [T] {
        match self {
            Self::One(one) => std::slice::from_mut(one),
            Self::Heap(None) => &mut [],
            Self::Heap(Some(heap)) => heap.items_mut(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[test]
    fn items_keep_insertion_order_inline_and_on_the_heap() {
        let mut list: InlineVec<u32> = InlineVec::default();
        assert!(list.is_empty());
        for n in 0..4 {
            list.push(n);
            assert_eq!(*list, (0..=n).collect::<Vec<_>>()[..]);
        }
        list[0] = 7;
        list.retain(|n| *n != 2);
        assert_eq!(*list, [7, 1, 3]);
        list.retain(|n| *n == 3);
        assert_eq!(
            list,
            InlineVec::One(3),
            "a single item is stored inline again"
        );
        list.retain(|_| false);
        assert_eq!(list, InlineVec::Heap(None));
    }

    #[test]
    fn any_mutation_clears_the_cache() {
        type Cached = InlineVec<u32, Cell<bool>>;
        let mut list = Cached::default();
        list.push(0);
        assert_eq!(list.cache(), None);
        list.push(1);
        let changes = [
            |list: &mut Cached| list.push(2),
            |list: &mut Cached| list.retain(|_| true),
            |list: &mut Cached| list[0] = 7,
        ];
        for change in changes {
            list.cache().unwrap().set(true);
            assert!(
                list.len() > 1 && list.cache().unwrap().get(),
                "reading keeps the cache"
            );
            change(&mut list);
            assert!(!list.cache().unwrap().get());
        }
    }
}
