//! Diagnostics for characters that are copied along with settings from a web page, a chat, a word
//! processor or a Windows path.
//!
//! The TOML parser reports such a character as an error about a key or a value, which is confusing
//! because the line looks correct.

pub(super) const BACKSLASH_ADVICE: &str = "between double quotes, a backslash begins an escape \
    sequence; put a Windows path in single quotes, as in 'C:\\games\\data'";

/// Opening quotation marks. Docker's `--env-file` and Windows' `set` keep them in a value.
pub(super) const QUOTES: [char; 5] = ['"', '\'', '`', '\u{2018}', '\u{201c}'];

/// Describes the paste artifact in a line that failed to parse, if there is one.
pub(super) fn describe(line: &str) -> Option<String> {
    if ["```", "~~~"]
        .iter()
        .any(|fence| line.trim_start().starts_with(fence))
    {
        return Some(
            "this is the code fence of a pasted Markdown block; remove it, and the matching fence \
             if there is one"
                .to_owned(),
        );
    }
    let mut is_quoted = false;
    for (column, character) in (1..).zip(line.chars()) {
        is_quoted ^= character == '"';
        let (what, advice) = match character {
            '\\' if is_quoted && !line.contains(r"\\") => return Some(BACKSLASH_ADVICE.to_owned()),
            _ if is_quoted => continue,
            '#' => break,
            '\u{a0}' | '\u{2007}' | '\u{202f}' => {
                ("a non-breaking space", "type a plain space there")
            }
            '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}' => {
                ("an invisible character", "remove it")
            }
            '\u{2018}'..='\u{201e}' => ("a typographic quotation mark", "type a plain \" there"),
            _ if character.is_whitespace() && !character.is_ascii() => {
                ("an unusual space", "type a plain space there")
            }
            _ => continue,
        };
        return Some(format!(
            "column {column} has {what} (U+{:04X}); {advice}",
            u32::from(character)
        ));
    }
    None
}

#[cfg(test)]
mod tests {
    use crate::config::Layers;

    #[test]
    fn windows_refuses_a_path_whose_backslashes_happen_to_be_valid_escapes() {
        let read = |text| Layers::new().text("h.toml", text);
        assert_eq!(read(r#"data_dir = "C:\temp\new""#).is_err(), cfg!(windows));
        assert!(read(r"data_dir = 'C:\temp\new'").is_ok());
    }

    #[test]
    fn paste_artifacts_are_identified() {
        for (text, expected) in [
            (
                "```toml\nname = \"a\"\n```\n",
                "line 1: this is the code fence",
            ),
            ("name = \"a\"\n```", "line 2: this is the code fence"),
            (
                "\nname\u{a0}= \"a\"",
                "line 2: column 5 has a non-breaking space (U+00A0)",
            ),
            (
                "name =\u{a0}\"a\"",
                "line 1: column 7 has a non-breaking space",
            ),
            (
                "seeds = [\n\u{a0} \"a:1\",\n]",
                "line 2: column 1 has a non-breaking space",
            ),
            (
                "name = \u{201c}a\u{201d}",
                "line 1: column 8 has a typographic quotation mark",
            ),
            (
                "\u{200b}name = \"a\"",
                "line 1: column 1 has an invisible character",
            ),
            (r#"data_dir = "C:\Users\me""#, "in single quotes"),
            (r#"data_dir = "data\""#, "in single quotes"),
        ] {
            let error = Layers::new().text("h.toml", text).unwrap_err().to_string();
            assert!(error.contains(expected), "{text:?}: {error}");
        }
        assert_eq!(
            super::describe("name \"a\u{a0}\" # b\u{a0}c"),
            None,
            "strings and comments are not checked"
        );
    }
}
