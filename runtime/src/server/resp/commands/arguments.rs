//! Argument parsing: options, counts and ranges, following Redis's rules.

use std::ops::Range;

use headcount_presence::integer::integer;

use crate::server::resp::context::Args;
use crate::server::resp::error::{Outcome, Refusal};

/// The longest option.
const OPTION_BYTES: usize = 24;

/// A lowercased argument for matching against options. An argument that is too long to be an option becomes empty.
pub(super) struct Lower([u8; OPTION_BYTES], usize);

impl Lower {
    pub(super) fn of(word: &[u8]) -> Self {
        let mut lower = [0; OPTION_BYTES];
        let Some(place) = lower.get_mut(..word.len()) else { return Self(lower, 0) };
        place.copy_from_slice(word);
        place.make_ascii_lowercase();
        Self(lower, word.len())
    }

    pub(super) fn as_str(&self) -> &str {
        std::str::from_utf8(&self.0[..self.1]).unwrap_or_default()
    }
}

/// Options, of which some take values.
pub(super) struct Options<'a>(pub(super) Args<'a>);

impl<'a> Options<'a> {
    pub(super) fn next(&mut self) -> Option<Lower> {
        self.0.split_off_first().map(|word| Lower::of(word))
    }

    pub(super) fn value(&mut self) -> Outcome<&'a [u8]> {
        self.0.split_off_first().copied().ok_or(Refusal::SYNTAX)
    }
}

/// Parses an integer of at least `min`, or fails with `message`.
pub(super) fn at_least(least: usize, word: &[u8], refusal: &'static str) -> Outcome<usize> {
    let number = integer(word).ok().and_then(|number| usize::try_from(number).ok());
    number.filter(|number| *number >= least).ok_or_else(|| refusal.into())
}

/// Converts inclusive `start` and `stop` indices into a range within `len`. Negative indices count from the end.
pub(super) fn span(start: i64, stop: i64, len: usize) -> Range<usize> {
    let from_head = |index: i64| if index < 0 { index.saturating_add(len as i64) } else { index };
    let clamp = |index: i64| index.clamp(0, len as i64) as usize;
    let start = clamp(from_head(start));
    start..clamp(from_head(stop).saturating_add(1)).max(start)
}

/// A floating-point number that is not NaN.
pub(super) fn float(word: &[u8]) -> Option<f64> {
    std::str::from_utf8(word).ok()?.parse().ok().filter(|number: &f64| !number.is_nan())
}

pub(super) fn check_count(args: Args<'_>, limit: usize) -> Outcome {
    if args.len() > limit {
        let (what, count, name) = ("arguments", args.len(), "max_arguments");
        return Err(headcount_presence::Error::TooMany { what, count, limit, name }.into());
    }
    Ok(())
}
