//! Scores of sorted sets and leaderboards, which are stored as decimal text in hash fields.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::types::error::{Error, Result};
use crate::types::integer::parse_integer;

/// Any 64-bit integer, or any double except NaN. Scores are ordered by their exact values.
///
/// Unlike in Redis, integers beyond 2^53 are not rounded, because the same field can also be a
/// counter.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Score {
    /// The bits of the nearest double, transformed so that they sort like its value.
    nearest: i64,
    /// What a large integer lost by being rounded to `nearest`.
    remainder: i16,
}

impl Score {
    /// Converts a double. Negative zero becomes zero.
    ///
    /// # Errors
    /// [`Error::NotANumber`] for NaN.
    pub fn from_f64(number: f64) -> Result<Self> {
        if number.is_nan() {
            return Err(Error::NotANumber);
        }
        Ok(Self {
            nearest: flip_if_negative((number + 0.0).to_bits().cast_signed()),
            remainder: 0,
        })
    }

    /// Parses what Redis accepts as a score, such as `5`, `-.5`, `1e-3`, `0x1.8p1` or `+inf`.
    ///
    /// # Errors
    /// [`Error::NotANumber`], also if the number is too large or too small for a double.
    pub fn parse(text: &[u8]) -> Result<Self> {
        if let Ok(integer) = parse_integer(text) {
            return Ok(integer.into());
        }
        let (number, is_in_range) = parse_double(text).ok_or(Error::NotANumber)?;
        if !is_in_range {
            return Err(Error::NotANumber);
        }
        Self::from_f64(number)
    }

    /// Like [`parse`](Self::parse), for a bound of a range, which may round to zero or infinity.
    pub fn parse_bound(text: &[u8]) -> Result<Self> {
        Self::parse(text).or_else(|error| Self::from_f64(parse_double(text).ok_or(error)?.0))
    }

    /// The nearest double.
    pub fn to_f64(self) -> f64 {
        f64::from_bits(flip_if_negative(self.nearest).cast_unsigned())
    }

    /// The exact value, if it is a 64-bit integer.
    #[inline]
    #[allow(clippy::float_cmp)] // the comparison is meant to be exact
    pub fn to_integer(self) -> Option<i64> {
        let nearest = self.to_f64();
        let truncated = nearest as i64;
        if truncated as f64 != nearest {
            return None;
        }
        // The largest integers round to 2^63, which the cast has saturated.
        truncated.checked_add(i64::from(self.remainder) + i64::from(truncated == i64::MAX))
    }

    /// Adds two scores: exactly if both and their sum are 64-bit integers, otherwise as doubles.
    ///
    /// # Errors
    /// [`Error::NotANumber`] for infinities of opposite signs.
    pub fn plus(self, other: Self) -> Result<Self> {
        let integers = self.to_integer().zip(other.to_integer());
        match integers.and_then(|(left, right)| left.checked_add(right)) {
            Some(sum) => Ok(sum.into()),
            None => Self::from_f64(self.to_f64() + other.to_f64()),
        }
    }
}

impl From<i64> for Score {
    fn from(integer: i64) -> Self {
        let nearest = integer as f64;
        let rounded = nearest as i64;
        Self {
            nearest: flip_if_negative(nearest.to_bits().cast_signed()),
            remainder: (integer - rounded - i64::from(rounded == i64::MAX)) as i16,
        }
    }
}

impl TryFrom<String> for Score {
    type Error = Error;

    fn try_from(text: String) -> Result<Self> {
        Self::parse(text.as_bytes())
    }
}

impl From<Score> for String {
    fn from(score: Score) -> Self {
        score.to_string()
    }
}

/// The shortest text that parses to the same score.
impl fmt::Display for Score {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let number = self.to_f64();
        if let Some(integer) = self.to_integer() {
            integer.fmt(f)
        } else if number.is_infinite() || (1e-6..1e18).contains(&number.abs()) {
            number.fmt(f)
        } else if number.abs() < 1.0 {
            write!(f, "{number:e}")
        } else {
            f.write_str(&format!("{number:e}").replace('e', "e+"))
        }
    }
}

/// Inverts the magnitude of a negative double's bits. The function is its own inverse.
fn flip_if_negative(bits: i64) -> i64 {
    if bits < 0 { bits ^ i64::MAX } else { bits }
}

/// Parses like C's `strtod`. Also returns false if the number overflowed, or underflowed to zero.
fn parse_double(text: &[u8]) -> Option<(f64, bool)> {
    let text = str::from_utf8(text).ok()?;
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    let (number, digits) = if let Some(hex) = unsigned
        .strip_prefix("0x")
        .or_else(|| unsigned.strip_prefix("0X"))
    {
        let (digits, exponent) = hex.split_once(['p', 'P']).unwrap_or((hex, "0"));
        let sign = if text.starts_with('-') { -1.0 } else { 1.0 };
        (sign * parse_hex(digits, exponent.parse().ok()?)?, digits)
    } else {
        (text.parse().ok()?, unsigned.split(['e', 'E']).next()?)
    };
    let is_out_of_range = if number.is_infinite() {
        !unsigned.starts_with(['i', 'I'])
    } else {
        number == 0.0 && digits.contains(|digit| !matches!(digit, '0' | '.'))
    };
    Some((number, !is_out_of_range))
}

/// Parses hexadecimal digits with an optional point, and multiplies them by `2^exponent`.
fn parse_hex(digits: &str, exponent: i32) -> Option<f64> {
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    if whole.is_empty() && fraction.is_empty() {
        return None;
    }
    let mut exponent = i64::from(exponent) - 4 * fraction.len() as i64;
    let mut mantissa = 0_u64;
    for digit in whole.chars().chain(fraction.chars()) {
        let digit = u64::from(digit.to_digit(16)?);
        if mantissa.leading_zeros() >= 4 {
            mantissa = mantissa << 4 | digit;
        } else {
            // Further digits affect only the rounding.
            mantissa |= u64::from(digit != 0);
            exponent += 4;
        }
    }
    // Scale in two steps, because the whole factor may be out of range although the result is not.
    let exponent = exponent.clamp(-2000, 2000) as i32;
    Some(mantissa as f64 * 2_f64.powi(exponent / 2) * 2_f64.powi(exponent - exponent / 2))
}

/// A change of a score that depends on its previous value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScoreUpdate {
    /// The new score, or the increment.
    pub score: Score,
    /// Whether `score` is added to the previous score.
    pub is_increment: bool,
    /// Whether to write if there is no previous score.
    pub if_missing: bool,
    /// Which previous scores are replaced.
    pub replace: ReplaceScore,
}

/// When a new score replaces the previous one. Variants are numbered on the wire: append only.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs)] // the names say it
pub enum ReplaceScore {
    Never,
    Always,
    IfHigher,
    IfLower,
}

impl ScoreUpdate {
    /// Returns the score to write, or `None` if the conditions do not hold.
    ///
    /// # Errors
    /// As [`Score::plus`].
    pub fn apply(self, previous: Option<Score>) -> Result<Option<Score>> {
        let Some(previous) = previous else {
            return Ok(self.if_missing.then_some(self.score));
        };
        let new = if self.is_increment && self.replace != ReplaceScore::Never {
            previous.plus(self.score)?
        } else {
            self.score
        };
        let is_allowed = match self.replace {
            ReplaceScore::Never => false,
            ReplaceScore::Always => true,
            ReplaceScore::IfHigher => new > previous,
            ReplaceScore::IfLower => new < previous,
        };
        Ok(is_allowed.then_some(new))
    }
}
