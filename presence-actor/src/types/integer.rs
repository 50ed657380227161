//! Integer parsing with Redis's rules.

use crate::types::error::{Error, Result};

/// Parses a 64-bit integer in the only format that Redis accepts: no `+` sign, leading zeros or
/// whitespace.
pub fn parse_integer(bytes: &[u8]) -> Result<i64> {
    let is_canonical = matches!(bytes, [b'0'] | [b'1'..=b'9', ..] | [b'-', b'1'..=b'9', ..]);
    let text = std::str::from_utf8(bytes).ok().filter(|_| is_canonical);
    text.and_then(|text| text.parse().ok())
        .ok_or(Error::NotAnInteger)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn integers_have_one_format() {
        assert_eq!(parse_integer(b"-42"), Ok(-42));
        for bad in [
            &b"+1"[..],
            b"01",
            b"-0",
            b"-",
            b" 1",
            b"",
            b"1.0",
            b"9223372036854775808",
            b"\xff",
        ] {
            assert_eq!(parse_integer(bad), Err(Error::NotAnInteger), "{bad:?}");
        }
    }
}
