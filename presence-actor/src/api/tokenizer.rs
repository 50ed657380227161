//! The console tokenizer, which follows the quoting rules of `redis-cli`.
//!
//! Arguments are separated by whitespace. In double quotes, `\n \r \t \b \a \\ \"` and `\xHH` are
//! escapes, and a backslash before any other character is dropped. In single quotes, only `\'` is
//! an escape. A closing quote must be followed by whitespace or the end of the line. Bytes that are
//! not valid UTF-8 pass through unchanged.

use bytes::Bytes;

/// A quote is not closed, or a closing quote is not followed by whitespace.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("ERR unbalanced quotes in the line")]
pub struct UnbalancedQuotes;

/// Splits a line into arguments. A blank line has none.
///
/// # Errors
/// [`UnbalancedQuotes`].
pub fn split(line: &[u8]) -> Result<Vec<Bytes>, UnbalancedQuotes> {
    let mut args = Vec::new();
    let mut rest = line.trim_ascii_start();
    while !rest.is_empty() {
        let (arg, after) = split_first_arg(rest)?;
        args.push(arg.into());
        rest = after.trim_ascii_start();
    }
    Ok(args)
}

/// Splits off the first argument of input that has no leading whitespace. Returns it and the
/// remaining input.
fn split_first_arg(mut rest: &[u8]) -> Result<(Vec<u8>, &[u8]), UnbalancedQuotes> {
    let mut arg = Vec::new();
    while let Some((&byte, after)) = rest.split_first() {
        match byte {
            b'"' => return check_separator(double_quoted(after, arg)?),
            b'\'' => return check_separator(single_quoted(after, arg)?),
            _ if byte.is_ascii_whitespace() => break,
            _ => arg.push(byte),
        }
        rest = after;
    }
    Ok((arg, rest))
}

/// Checks that a quoted argument is followed by whitespace or the end of the line.
fn check_separator((arg, rest): (Vec<u8>, &[u8])) -> Result<(Vec<u8>, &[u8]), UnbalancedQuotes> {
    match rest.first() {
        Some(byte) if !byte.is_ascii_whitespace() => Err(UnbalancedQuotes),
        Some(_) | None => Ok((arg, rest)),
    }
}

fn double_quoted(mut rest: &[u8], mut arg: Vec<u8>) -> Result<(Vec<u8>, &[u8]), UnbalancedQuotes> {
    loop {
        let (byte, after) = match rest {
            [] => return Err(UnbalancedQuotes),
            [b'"', after @ ..] => return Ok((arg, after)),
            [b'\\', b'x', high, low, after @ ..]
                if high.is_ascii_hexdigit() && low.is_ascii_hexdigit() =>
            {
                (hex_value(*high) << 4 | hex_value(*low), after)
            }
            [b'\\', escaped, after @ ..] => (unescape(*escaped), after),
            [byte, after @ ..] => (*byte, after),
        };
        arg.push(byte);
        rest = after;
    }
}

fn single_quoted(mut rest: &[u8], mut arg: Vec<u8>) -> Result<(Vec<u8>, &[u8]), UnbalancedQuotes> {
    loop {
        let (byte, after) = match rest {
            [] => return Err(UnbalancedQuotes),
            [b'\'', after @ ..] => return Ok((arg, after)),
            [b'\\', b'\'', after @ ..] => (b'\'', after),
            [byte, after @ ..] => (*byte, after),
        };
        arg.push(byte);
        rest = after;
    }
}

fn unescape(escaped: u8) -> u8 {
    match escaped {
        b'n' => b'\n',
        b'r' => b'\r',
        b't' => b'\t',
        b'b' => 0x08,
        b'a' => 0x07,
        other => other,
    }
}

/// The value of a hexadecimal digit.
fn hex_value(byte: u8) -> u8 {
    match byte {
        b'0'..=b'9' => byte - b'0',
        b'a'..=b'f' => byte - b'a' + 10,
        _ => byte - b'A' + 10,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_splits_as_in_redis_cli() {
        let table: [(&[u8], &[&[u8]]); 19] = [
            (b"", &[]),
            (b"  \t \r", &[]),
            (b"SADD lobby alice", &[b"SADD", b"lobby", b"alice"]),
            (b"  a   b\r", &[b"a", b"b"]),
            (
                br#"publish chat "hello all""#,
                &[b"publish", b"chat", b"hello all"],
            ),
            (br#""""#, &[b""]),
            (b"''", &[b""]),
            (br#"a "" b"#, &[b"a", b"", b"b"]),
            (br#""\n\r\t\b\a""#, &[b"\n\r\t\x08\x07"]),
            (br#""\x00\xff\xAb""#, &[b"\x00\xff\xab"]),
            (br#""\\ \" \q""#, &[b"\\ \" q"]),
            (br#""\xg1 \x1""#, &[b"xg1 x1"]),
            (br"'it\'s'", &[b"it's"]),
            (br"'a\nb \x41'", &[br"a\nb \x41"]),
            (br#"'"' "'""#, &[b"\"", b"'"]),
            (br#"foo"bar" x"#, &[b"foobar", b"x"]),
            (br"a\nb", &[br"a\nb"]),
            (b"\xff\xfe x", &[b"\xff\xfe", b"x"]),
            ("grüß dich".as_bytes(), &["grüß".as_bytes(), b"dich"]),
        ];
        for (line, expected) in table {
            let args = split(line).unwrap_or_else(|_| panic!("{}", line.escape_ascii()));
            assert_eq!(args, expected, "{}", line.escape_ascii());
        }
    }

    #[test]
    fn unbalanced_quotes_are_an_error() {
        for line in [
            &br#""open"#[..],
            b"'open",
            br#""a"b"#,
            b"'a'b",
            br#""a""b""#,
            br#""ends with \""#,
            br#""\"#,
            br"'\'",
        ] {
            assert_eq!(
                split(line),
                Err(UnbalancedQuotes),
                "{}",
                line.escape_ascii()
            );
        }
    }
}
