//! A preview of a data key's contents and owners, for the dashboard's search.

use headcount_presence::{InspectLimits, KeyInfo, KeyItem};
use serde::Serialize;

use crate::server::admin::console::reply::quote;

/// Preview limits. They are small because the replies of all nodes are transferred and displayed
/// together.
pub(super) const PREVIEW_LIMITS: InspectLimits = InspectLimits {
    items: 100,
    bytes: 1024,
};

#[derive(Debug, Serialize)]
pub(super) struct KeyPreview {
    kind: String,
    /// The leader, which executes atomic commands such as `ATOMIC INCR`.
    home: Option<String>,
    expires_in_seconds: Option<f64>,
    count: usize,
    /// The first entries.
    items: Vec<EntryPreview>,
}

#[derive(Debug, Serialize)]
struct EntryPreview {
    #[serde(skip_serializing_if = "Option::is_none")]
    field: Option<String>,
    value: String,
    /// The nodes that own the entry. Empty for a shared entry.
    owners: Vec<String>,
}

impl From<KeyInfo> for KeyPreview {
    fn from(key: KeyInfo) -> Self {
        Self {
            kind: key.key_type.to_string(),
            home: key.home.map(|node| node.whole().to_owned()),
            expires_in_seconds: key.expires_in.map(|time| time.as_secs_f64()),
            count: key.count,
            items: key.items.into_iter().map(EntryPreview::from).collect(),
        }
    }
}

impl From<KeyItem> for EntryPreview {
    fn from(item: KeyItem) -> Self {
        Self {
            field: item
                .field
                .as_deref()
                .map(|field| preview_text(field, field.len() == PREVIEW_LIMITS.bytes)),
            value: preview_text(&item.value, item.value.len() < item.value_bytes),
            owners: item
                .owners
                .iter()
                .map(|node| node.whole().to_owned())
                .collect(),
        }
    }
}

/// Returns UTF-8 unchanged, and quotes other bytes as the console does. Truncation is marked with
/// three dots.
pub(super) fn preview_text(bytes: &[u8], is_truncated: bool) -> String {
    let text = match std::str::from_utf8(bytes) {
        // The truncation split a character.
        Err(error) if is_truncated && error.error_len().is_none() => {
            std::str::from_utf8(&bytes[..error.valid_up_to()])
        }
        decoded => decoded,
    };
    text.map_or_else(|_| quote(bytes), ToOwned::to_owned) + if is_truncated { "..." } else { "" }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn truncated_text_ends_on_a_character_boundary() {
        let bytes = "aéé".as_bytes();
        assert_eq!(preview_text(bytes, false), "aéé");
        assert_eq!(preview_text(&bytes[..4], true), "aé...");
        assert_eq!(preview_text(&bytes[..4], false), r#""a\xc3\xa9\xc3""#);
        assert_eq!(preview_text(b"\xff", true), r#""\xff"..."#);
    }
}
