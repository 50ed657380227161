//! Argument parsing: options, counts and ranges, following Redis's rules.

use std::ops::Range;

use crate::execution::context::Args;
use crate::protocol::error::{ErrorReply, RespResult};
use crate::store::parse_integer;

/// The longest option.
const MAX_OPTION_BYTES: usize = 24;

/// A lowercased argument for matching against options. An argument that is too long to be an option
/// becomes empty.
pub(super) struct Lowercase([u8; MAX_OPTION_BYTES], usize);

impl Lowercase {
    pub(super) fn new(arg: &[u8]) -> Self {
        let mut lower = [0; MAX_OPTION_BYTES];
        let Some(prefix) = lower.get_mut(..arg.len()) else {
            return Self(lower, 0);
        };
        prefix.copy_from_slice(arg);
        prefix.make_ascii_lowercase();
        Self(lower, arg.len())
    }

    pub(super) fn as_str(&self) -> &str {
        std::str::from_utf8(&self.0[..self.1]).unwrap_or_default()
    }
}

/// Options, of which some take values.
pub(super) struct Options<'a>(pub(super) Args<'a>);

impl<'a> Options<'a> {
    pub(super) fn next(&mut self) -> Option<Lowercase> {
        self.0.split_off_first().map(|arg| Lowercase::new(arg))
    }

    pub(super) fn value(&mut self) -> RespResult<&'a [u8]> {
        self.0.split_off_first().copied().ok_or(ErrorReply::SYNTAX)
    }
}

/// Parses an integer of at least `min`, or fails with `message`.
pub(super) fn parse_at_least(min: usize, arg: &[u8], message: &'static str) -> RespResult<usize> {
    let number = parse_integer(arg)
        .ok()
        .and_then(|number| usize::try_from(number).ok());
    number
        .filter(|number| *number >= min)
        .ok_or_else(|| message.into())
}

/// Converts inclusive `start` and `stop` indices into a range within `len`. Negative indices count
/// from the end.
pub(super) fn index_range(start: i64, stop: i64, len: usize) -> Range<usize> {
    let from_head = |index: i64| {
        if index < 0 {
            index.saturating_add(len as i64)
        } else {
            index
        }
    };
    let clamp = |index: i64| index.clamp(0, len as i64) as usize;
    let start = clamp(from_head(start));
    start..clamp(from_head(stop).saturating_add(1)).max(start)
}

/// A floating-point number that is not NaN.
pub(super) fn parse_float(arg: &[u8]) -> Option<f64> {
    std::str::from_utf8(arg)
        .ok()?
        .parse()
        .ok()
        .filter(|number: &f64| !number.is_nan())
}

pub(super) fn check_arg_count(args: Args<'_>, limit: usize) -> RespResult {
    if args.len() > limit {
        let (what, count, name) = ("arguments", args.len(), "max_arguments");
        return Err(crate::store::Error::TooMany {
            what,
            count,
            limit,
            name,
        }
        .into());
    }
    Ok(())
}
