//! Key inspection for the dashboard's search.

use headcount_presence::{Inspected, Item, Most};
use serde::Serialize;

use crate::server::admin::console::reply::quoted;

/// Preview limits. They are small because the replies of all nodes are transferred and displayed together.
pub(super) const MOST: Most = Most { items: 100, bytes: 1024 };

#[derive(Debug, Serialize)]
pub(super) struct Found {
    kind: String,
    /// The key's home node, which executes atomic commands such as `HOMED INCR`.
    home: Option<String>,
    expires_in_seconds: Option<f64>,
    count: usize,
    /// The first entries.
    items: Vec<Shown>,
}

#[derive(Debug, Serialize)]
struct Shown {
    #[serde(skip_serializing_if = "Option::is_none")]
    field: Option<String>,
    value: String,
    /// The nodes that own the entry. Empty for a shared entry.
    owners: Vec<String>,
}

impl From<Inspected> for Found {
    fn from(key: Inspected) -> Self {
        Self {
            kind: key.shape.to_string(),
            home: key.home.map(|node| node.whole().to_owned()),
            expires_in_seconds: key.expires_in.map(|time| time.as_secs_f64()),
            count: key.count,
            items: key.items.into_iter().map(Shown::from).collect(),
        }
    }
}

impl From<Item> for Shown {
    fn from(item: Item) -> Self {
        Self {
            field: item.field.as_deref().map(|field| text(field, field.len() == MOST.bytes)),
            value: text(&item.value, item.value.len() < item.value_bytes),
            owners: item.owners.iter().map(|node| node.whole().to_owned()).collect(),
        }
    }
}

/// Returns UTF-8 unchanged, and quotes other bytes as the console does. Truncation is marked with three dots.
pub(super) fn text(bytes: &[u8], is_cut: bool) -> String {
    let text = match std::str::from_utf8(bytes) {
        // The truncation split a character.
        Err(error) if is_cut && error.error_len().is_none() => std::str::from_utf8(&bytes[..error.valid_up_to()]),
        whole => whole,
    };
    text.map_or_else(|_| quoted(bytes), ToOwned::to_owned) + if is_cut { "..." } else { "" }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn truncated_text_ends_on_a_character_boundary() {
        let bytes = "aéé".as_bytes();
        assert_eq!(text(bytes, false), "aéé");
        assert_eq!(text(&bytes[..4], true), "aé...");
        assert_eq!(text(&bytes[..4], false), r#""a\xc3\xa9\xc3""#);
        assert_eq!(text(b"\xff", true), r#""\xff"..."#);
    }
}
