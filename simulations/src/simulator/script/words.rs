//! The words of a line, as they are written. Quotes follow the console's rules, and stay in place.

/// Splits a line at the spaces outside quotes.
pub(super) fn split(line: &str) -> Vec<&str> {
    let mut words = Vec::new();
    let mut rest = line.trim_start();
    while !rest.is_empty() {
        let (word, after) = rest.split_at(first_word_len(rest));
        words.push(word);
        rest = after.trim_start();
    }
    words
}

/// The words before a comment. After other words, only a lone `#` begins one, so that a topic can be
/// named `#general`.
pub(super) fn without_comment(line: &str) -> Vec<&str> {
    let mut words = split(line);
    let is_comment =
        |(index, word): (usize, &&str)| *word == "#" || index == 0 && word.starts_with('#');
    if let Some(start) = words.iter().enumerate().position(is_comment) {
        words.truncate(start);
    }
    words
}

/// A reply on one line, with one space between its words.
pub(super) fn normalise(reply: &str) -> String {
    let words: Vec<&str> = reply.lines().flat_map(split).collect();
    words.join(" ")
}

fn first_word_len(text: &str) -> usize {
    let mut open_quote = None;
    let mut characters = text.char_indices().peekable();
    while let Some((index, character)) = characters.next() {
        match (open_quote, character) {
            (None, _) if character.is_whitespace() => return index,
            (None, '"' | '\'') => open_quote = Some(character),
            (Some(quote), '\\') => _ = characters.next_if(|it| quote == '"' || it.1 == quote),
            (Some(quote), _) if character == quote => open_quote = None,
            _ => {}
        }
    }
    text.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotes_hide_spaces_and_comments() {
        for (line, expected) in [
            ("  a\tb\u{a0}c ", &["a", "b", "c"][..]),
            ("#it's a comment", &[]),
            (
                "SUBSCRIBE #general # it's a topic",
                &["SUBSCRIBE", "#general"],
            ),
            (
                r#"SET k "a \" # b" 'c \' d'"#,
                &["SET", "k", r#""a \" # b""#, r"'c \' d'"],
            ),
            (r#"a "open \"#, &["a", r#""open \"#]),
        ] {
            assert_eq!(without_comment(line), expected, "{line}");
        }
    }
}
