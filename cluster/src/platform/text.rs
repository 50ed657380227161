//! Decoding of text that people have saved.
//!
//! A byte-order mark selects UTF-8 or UTF-16, and text without one is UTF-8. Malformed text is
//! refused, because a replacement character could silently change a name or a password.

use std::borrow::Cow;
use std::path::Path;
use std::{fs, io};

/// Reads a text file, without its byte-order mark.
///
/// # Errors
/// Those of reading the file, and of [`decode`].
pub fn read(path: impl AsRef<Path>) -> io::Result<String> {
    decode(&fs::read(path)?).map(Cow::into_owned)
}

/// Decodes text, without its byte-order mark.
///
/// # Errors
/// [`io::ErrorKind::InvalidData`] if the text has another encoding.
pub fn decode(bytes: &[u8]) -> io::Result<Cow<'_, str>> {
    let (text, _, is_malformed) = encoding_rs::UTF_8.decode(bytes);
    if is_malformed {
        return Err(io::Error::new(
            io::ErrorKind::InvalidData,
            "its encoding is not UTF-8; save the file as UTF-8",
        ));
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "name = \"a\" # über 🎲\r\n";

    fn utf16(unit: fn(u16) -> [u8; 2]) -> Vec<u8> {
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
            utf16(u16::to_le_bytes),
            utf16(u16::to_be_bytes),
        ] {
            assert_eq!(decode(&bytes).unwrap(), TEXT, "{bytes:x?}");
        }
    }

    #[test]
    fn malformed_text_is_refused_and_not_repaired() {
        let without_mark = utf16(u16::to_le_bytes).split_off(2);
        let mut cut = utf16(u16::to_be_bytes);
        cut.pop();
        for bytes in [without_mark, cut, b"name = \"\xfcber\"".to_vec()] {
            let error = decode(&bytes).unwrap_err();
            assert!(error.to_string().ends_with("as UTF-8"), "{bytes:x?}");
        }
    }
}
