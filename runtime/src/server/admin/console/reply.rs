//! Reply formatting in the style of `redis-cli --no-raw`.
//!
//! Values are double-quoted with Redis escapes, so any bytes form one line of ASCII that can be
//! entered again. List indices are right-aligned. A map is a flat list of fields and values, as in
//! RESP2. Every reply ends with a newline.

use std::fmt::Write as _;

use crate::Reply;
use bytes::Bytes;

/// Formats a reply.
pub fn render(reply: &Reply) -> String {
    match reply {
        Reply::Ok => "OK\n".to_owned(),
        Reply::Integer(number) => integer(*number),
        Reply::Bulk(value) => bulk(value),
        Reply::Nil => "(nil)\n".to_owned(),
        Reply::Array(values) => list(values.iter().map(|value| bulk(value))),
        Reply::Map(pairs) => list(
            pairs
                .iter()
                .flat_map(|(field, value)| [bulk(field), bulk(value)]),
        ),
    }
}

/// Formats an error. `text` begins with the error code.
pub fn error(text: &str) -> String {
    format!("(error) {text}\n")
}

/// Formats a bulk string.
pub fn bulk(value: &[u8]) -> String {
    format!("{}\n", quote(value))
}

/// Formats a subscribe or unsubscribe confirmation: the action, the topic and the current number of
/// subscriptions.
pub fn subscription(action: &str, topic: Option<&Bytes>, count: usize) -> String {
    let topic = topic.map_or_else(|| "(nil)\n".to_owned(), |topic| bulk(topic));
    list([bulk(action.as_bytes()), topic, integer(count as i64)].into_iter())
}

/// Formats a topic or pattern, quoting it only if it would not otherwise parse back unchanged.
pub fn quote_if_needed(bytes: &[u8]) -> String {
    let bare = !bytes.is_empty()
        && bytes
            .iter()
            .all(|b| b.is_ascii_graphic() && !matches!(b, b'"' | b'\'' | b'\\'));
    if bare {
        bytes.escape_ascii().to_string()
    } else {
        quote(bytes)
    }
}

/// Double-quotes bytes, using the escapes of `redis-cli`.
pub fn quote(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len() + 2);
    text.push('"');
    for &byte in bytes {
        match byte {
            b'\\' => text.push_str("\\\\"),
            b'"' => text.push_str("\\\""),
            b'\n' => text.push_str("\\n"),
            b'\r' => text.push_str("\\r"),
            b'\t' => text.push_str("\\t"),
            0x07 => text.push_str("\\a"),
            0x08 => text.push_str("\\b"),
            b' '..=b'~' => text.push(char::from(byte)),
            _ => {
                // Writing to a `String` cannot fail.
                let _ = write!(text, "\\x{byte:02x}");
            }
        }
    }
    text.push('"');
    text
}

pub(super) fn integer(number: i64) -> String {
    format!("(integer) {number}\n")
}

/// Numbers the items. The further lines of a nested list are indented.
pub(super) fn list(items: impl Iterator<Item = String>) -> String {
    let items: Vec<String> = items.collect();
    if items.is_empty() {
        return "(empty array)\n".to_owned();
    }
    let width = items.len().to_string().len();
    let indented = format!("\n{:width$}  ", "");
    let numbered = |text: String, (index, item): (usize, &String)| {
        text + &format!(
            "{:>width$}) {}\n",
            index + 1,
            item.trim_end().replace('\n', &indented)
        )
    };
    items.iter().enumerate().fold(String::new(), numbered)
}

#[cfg(test)]
mod tests {
    use crate::Values;

    use super::*;

    fn all(values: &[&'static str]) -> Values {
        values
            .iter()
            .map(|value| Bytes::from_static(value.as_bytes()))
            .collect()
    }

    #[test]
    fn replies_are_formatted_like_redis_cli() {
        let table = [
            (Reply::Ok, "OK\n"),
            (Reply::Integer(1), "(integer) 1\n"),
            (Reply::Integer(-5), "(integer) -5\n"),
            (Reply::Bulk("alice".into()), "\"alice\"\n"),
            (Reply::Bulk(Bytes::new()), "\"\"\n"),
            (Reply::Nil, "(nil)\n"),
            (Reply::Array(Values::default()), "(empty array)\n"),
            (Reply::Map(vec![]), "(empty array)\n"),
            (Reply::Array(all(&["alice"])), "1) \"alice\"\n"),
            (
                Reply::Array(all(&["alice", "bob"])),
                "1) \"alice\"\n2) \"bob\"\n",
            ),
            (
                Reply::Map(vec![("x".into(), "1".into()), ("y".into(), "2".into())]),
                "1) \"x\"\n2) \"1\"\n3) \"y\"\n4) \"2\"\n",
            ),
        ];
        for (reply, expected) in table {
            assert_eq!(render(&reply), expected);
        }
    }

    #[test]
    fn list_indices_are_right_aligned() {
        let rendered = render(&Reply::Array(all(&["v"; 10])));
        assert!(rendered.starts_with(" 1) \"v\"\n 2) \"v\"\n"), "{rendered}");
        assert!(rendered.ends_with(" 9) \"v\"\n10) \"v\"\n"), "{rendered}");
        let rendered = render(&Reply::Array(all(&["v"; 100])));
        assert!(
            rendered.starts_with("  1) \"v\"\n")
                && rendered.contains("\n 99) ")
                && rendered.ends_with("\n100) \"v\"\n")
        );
    }

    #[test]
    fn values_are_escaped_like_redis_cli() {
        let table: [(&[u8], &str); 6] = [
            (b"hello all", r#""hello all""#),
            (br#"a"b\c"#, r#""a\"b\\c""#),
            (b"\n\r\t\x07\x08", r#""\n\r\t\a\b""#),
            (b"\x00\x1f\x7f\xff", r#""\x00\x1f\x7f\xff""#),
            ("ü".as_bytes(), r#""\xc3\xbc""#),
            (b"it's", r#""it's""#),
        ];
        for (value, expected) in table {
            assert_eq!(quote(value), expected);
        }
    }

    #[test]
    fn quoted_bytes_round_trip_through_the_tokenizer() {
        let all_bytes: Vec<u8> = (0..=255).collect();
        assert_eq!(
            super::super::tokenizer::split(quote(&all_bytes).as_bytes()),
            Ok(vec![Bytes::from(all_bytes)])
        );
    }

    #[test]
    fn a_topic_is_quoted_only_when_necessary() {
        let table: [(&[u8], &str); 5] = [
            (b"chat", "chat"),
            (b"lobby:*", "lobby:*"),
            (b"a b", "\"a b\""),
            (b"", "\"\""),
            (b"\xff", "\"\\xff\""),
        ];
        for (topic, expected) in table {
            assert_eq!(quote_if_needed(topic), expected);
        }
    }

    #[test]
    fn errors_and_subscriptions_are_formatted_like_redis_cli() {
        assert_eq!(error("WRONGTYPE no"), "(error) WRONGTYPE no\n");
        assert_eq!(
            subscription("subscribe", Some(&"chat".into()), 1),
            "1) \"subscribe\"\n2) \"chat\"\n3) (integer) 1\n"
        );
        assert_eq!(
            subscription("unsubscribe", None, 0),
            "1) \"unsubscribe\"\n2) (nil)\n3) (integer) 0\n"
        );
    }
}
