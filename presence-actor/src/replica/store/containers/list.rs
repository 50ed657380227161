//! The storage of a [`list`]: its elements, with their counts.

use std::ops::Range;

use headcount_cluster::{Hlc, Origin};

use crate::crdts::list::{self, Element, Elements};
use crate::format::dot::Tag;
use crate::format::element::{ElementKey, End};
use crate::format::encoding::stream::ElementKind;
use crate::replica::store::accounting::ledger::{Ledger, Slot};
use crate::replica::store::accounting::owner_counts::{OwnerCounts, Owners};
use crate::replica::store::authors::Authors;

#[derive(Debug, Default)]
pub(crate) struct List {
    pub(crate) elements: Elements,
    counts: OwnerCounts,
}

impl List {
    pub(crate) fn is_empty(&self) -> bool {
        self.elements.is_empty()
    }

    /// How many elements readers see.
    pub(crate) fn len(&self, authors: &Authors) -> usize {
        self.counts
            .visible_count(self.elements.len(), authors, || self.iter(authors).count())
    }

    /// The elements that readers see.
    pub(crate) fn iter<'a>(
        &'a self,
        authors: &'a Authors,
    ) -> impl DoubleEndedIterator<Item = (&'a ElementKey, &'a Element)> {
        self.elements
            .iter()
            .filter(|(key, element)| authors.is_visible(&element.tag(key)))
    }

    /// The elements that readers see in a range of positions.
    pub(crate) fn range<'a>(
        &'a self,
        positions: Range<i64>,
        authors: &'a Authors,
    ) -> impl DoubleEndedIterator<Item = (&'a ElementKey, &'a Element)> {
        self.elements
            .range(ElementKey::first_at(positions.start)..ElementKey::first_at(positions.end))
            .filter(|(key, element)| authors.is_visible(&element.tag(key)))
    }

    /// Whether it stores a [stream](crate::format::encoding::stream).
    pub(crate) fn is_stream(&self) -> bool {
        let is_of_stream = |(key, _): (&ElementKey, _)| ElementKind::of(key) != ElementKind::List;
        self.elements.first_key_value().is_some_and(is_of_stream)
            || self.elements.last_key_value().is_some_and(is_of_stream)
    }

    /// The element that a pop takes.
    pub(crate) fn at_end<'a>(
        &'a self,
        end: End,
        authors: &'a Authors,
    ) -> Option<(&'a ElementKey, &'a Element)> {
        match end {
            End::Left => self.iter(authors).next(),
            End::Right => self.iter(authors).next_back(),
        }
    }

    /// The position for a push at one end of a list, which need not exist.
    pub(crate) fn push_position(stored: Option<&Self>, end: End) -> i64 {
        match stored {
            Some(stored) => list::push_position(&stored.elements, end),
            None => list::push_position(&Elements::default(), end),
        }
    }

    /// The stored elements after one; all when none is given.
    pub(crate) fn after(
        &self,
        name: Option<ElementKey>,
    ) -> impl Iterator<Item = (&ElementKey, &Element)> {
        self.elements.after(name)
    }

    /// The latest write that readers see; decides between types.
    pub(crate) fn newest(&self, authors: &Authors) -> Option<(Hlc, Origin)> {
        self.iter(authors)
            .map(|(key, element)| authors.write_order(&element.tag(key)))
            .max()
    }

    /// Adds an element. An existing element with the same key is kept, whatever its origin.
    pub(crate) fn add(
        &mut self,
        key: &[u8],
        name: ElementKey,
        element: Element,
        ledger: &mut Ledger,
    ) {
        let tag = element.tag(&name);
        let bytes = element.value.len();
        if list::add(&mut self.elements, name, element) {
            ledger.entry_added(key, Slot::Element(&name), &tag, bytes);
            self.counts
                .replace(&Owners::new(), self.counts.owners([tag]));
            if self.counts.needs_recount(self.elements.len()) {
                self.recount();
            }
        }
    }

    pub(crate) fn remove(&mut self, key: &[u8], name: &ElementKey, ledger: &mut Ledger) {
        if let Some(element) = list::pop(&mut self.elements, name) {
            let tag = element.tag(name);
            ledger.entry_removed(key, Slot::Element(name), &tag, element.value.len());
            self.counts
                .replace(&self.counts.owners([tag]), Owners::new());
        }
    }

    /// Removes an element if it matches `should_remove`.
    pub(crate) fn drop_entry(
        &mut self,
        key: &[u8],
        name: &ElementKey,
        should_remove: impl Fn(&Tag) -> bool,
        ledger: &mut Ledger,
    ) {
        if self
            .elements
            .get(name)
            .is_some_and(|element| should_remove(&element.tag(name)))
        {
            self.remove(key, name, ledger);
        }
    }

    /// Removes the elements that match `should_remove`.
    pub(crate) fn drop_entries(
        &mut self,
        key: &[u8],
        should_remove: impl Fn(&ElementKey, &Tag) -> bool,
        ledger: &mut Ledger,
    ) {
        self.elements.retain(|name, element| {
            let tag = element.tag(name);
            let keep = !should_remove(name, &tag);
            if !keep {
                ledger.entry_removed(key, Slot::Element(name), &tag, element.value.len());
            }
            keep
        });
        self.recount();
    }

    fn recount(&mut self) {
        let tags = self
            .elements
            .iter()
            .map(|(name, element)| [element.tag(name)]);
        self.counts = OwnerCounts::of(self.elements.len(), tags);
    }
}
