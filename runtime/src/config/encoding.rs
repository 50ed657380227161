//! Text decoding for configuration files.
//!
//! A byte-order mark identifies the encoding, and a file without one is UTF-8. A file that has no
//! mark and is not valid UTF-8 is rejected, because guessing its legacy code page wrongly could
//! silently change a name.

/// Decodes UTF-8, and UTF-16 that begins with a byte-order mark. `None` for other encodings.
pub(super) fn decode(bytes: &[u8]) -> Option<String> {
    let text = match bytes {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        [0xef, 0xbb, 0xbf, rest @ ..] | rest => String::from_utf8(rest.to_vec()).ok(),
    }?;
    // TOML cannot contain NUL. UTF-32, and UTF-16 without a mark, have a NUL byte next to each
    // ASCII character.
    (!text.contains('\0')).then_some(text)
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Option<String> {
    let (pairs, rest) = bytes.as_chunks();
    let units: Vec<u16> = pairs.iter().copied().map(unit).collect();
    if rest.is_empty() {
        String::from_utf16(&units).ok()
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "name = \"a\" # über 🎲\r\n";

    fn utf16_of(unit: fn(u16) -> [u8; 2]) -> Vec<u8> {
        format!("\u{feff}{TEXT}")
            .encode_utf16()
            .flat_map(unit)
            .collect()
    }

    #[test]
    fn utf_8_and_utf_16_with_a_byte_order_mark_are_decoded() {
        let with_mark = format!("\u{feff}{TEXT}").into_bytes();
        for bytes in [
            TEXT.into(),
            with_mark,
            utf16_of(u16::to_le_bytes),
            utf16_of(u16::to_be_bytes),
        ] {
            assert_eq!(decode(&bytes).as_deref(), Some(TEXT), "{bytes:x?}");
        }
    }

    #[test]
    fn other_encodings_are_refused_and_not_guessed() {
        let without_mark = utf16_of(u16::to_le_bytes).split_off(2);
        let mut cut = utf16_of(u16::to_be_bytes);
        cut.pop();
        let utf32: Vec<u8> = format!("\u{feff}{TEXT}")
            .chars()
            .flat_map(|c| u32::from(c).to_le_bytes())
            .collect();
        for bytes in [without_mark, cut, utf32, b"name = \"\xfcber\"".to_vec()] {
            assert_eq!(decode(&bytes), None, "{bytes:x?}");
        }
    }
}
