//! A count of the entries that collections visit, so that tests can measure cost without a clock.
//!
//! It exists only in builds with debug assertions. In others, these functions do nothing.

#[cfg(debug_assertions)]
thread_local! {
    static VISITED: std::cell::Cell<u64> = const { std::cell::Cell::new(0) };
}

/// How many entries the current thread has looked up or iterated over.
#[cfg(debug_assertions)]
pub fn visited_entries() -> u64 {
    VISITED.get()
}

/// Counts a visit to this many entries.
#[inline]
#[cfg_attr(not(debug_assertions), allow(unused_variables))]
pub(crate) fn visit(entries: usize) {
    #[cfg(debug_assertions)]
    VISITED.set(VISITED.get() + entries as u64);
}

/// Counts each entry that an iterator yields or skips.
#[cfg(debug_assertions)]
pub(crate) fn counted<I: Iterator>(entries: I) -> Counted<I> {
    entries.inspect(|_| visit(1))
}

#[cfg(not(debug_assertions))]
#[inline]
pub(crate) fn counted<I: Iterator>(entries: I) -> Counted<I> {
    entries
}

#[cfg(debug_assertions)]
pub(crate) type Counted<I> = std::iter::Inspect<I, fn(&<I as Iterator>::Item)>;

#[cfg(not(debug_assertions))]
pub(crate) type Counted<I> = I;
