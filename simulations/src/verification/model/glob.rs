//! Glob matching for topic patterns: `*` matches any bytes, `?` one byte, and `[abc]` one of the
//! listed bytes. Plans use no other Redis pattern syntax.

/// Whether a topic matches a pattern.
pub(crate) fn matches(pattern: &[u8], topic: &[u8]) -> bool {
    match (pattern, topic) {
        ([], []) => true,
        ([b'*', rest @ ..], _) => {
            (0..=topic.len()).any(|consumed| matches(rest, &topic[consumed..]))
        }
        ([b'?', pattern @ ..], [_, topic @ ..]) => matches(pattern, topic),
        ([b'[', pattern @ ..], [byte, topic @ ..]) => {
            let Some(end) = pattern.iter().position(|of| *of == b']') else {
                return false;
            };
            pattern[..end].contains(byte) && matches(&pattern[end + 1..], topic)
        }
        ([literal, pattern @ ..], [byte, topic @ ..]) => literal == byte && matches(pattern, topic),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stars_question_marks_and_classes_match_as_in_redis() {
        for (pattern, topic, expected) in [
            ("topic:*", "topic:1", true),
            ("topic:*", "topic:", true),
            ("topic:*", "other:1", false),
            ("*:1", "topic:1", true),
            ("*:1", "topic:1:2", false),
            ("topic:?", "topic:1", true),
            ("topic:?", "topic:12", false),
            ("topic:[02]", "topic:2", true),
            ("topic:[02]", "topic:1", false),
            ("topic:1", "topic:1", true),
            ("topic:1", "topic:12", false),
        ] {
            assert_eq!(
                matches(pattern.as_bytes(), topic.as_bytes()),
                expected,
                "{pattern} on {topic}"
            );
        }
    }
}
