//! Removal of passwords from addresses that errors and `Debug` output repeat.
//!
//! An address that is refused can be in any client's format, so only the parts that are known to be
//! harmless are kept: the scheme, the host, the port and the path.

/// Redacts each part of `text`, between double quotes or not, that may contain a password.
#[doc(hidden)]
pub fn hide_passwords(text: &str) -> String {
    let has_login = text.rsplit_once('@').is_some_and(|it| it.0.contains(':'));
    let parts = text.split('"').map(|part| {
        let lowercase = part.to_ascii_lowercase();
        let has_option = ["pass=", "password=", "pwd=", "auth="]
            .iter()
            .any(|it| lowercase.contains(it));
        if has_option || part.contains("://") || (has_login && part.contains('@')) {
            redact_url(part)
        } else {
            part.to_owned()
        }
    });
    parts.collect::<Vec<_>>().join("\"")
}

/// Returns an address with `..` in place of its login and its options.
pub(super) fn redact_url(url: &str) -> String {
    let is_plain = |c: char| c.is_alphanumeric() || "-._+".contains(c);
    let scheme_end = (url
        .find("://")
        .filter(|end| url[..*end].chars().all(is_plain)))
    .map_or(0, |end| end + "://".len());
    let (scheme, rest) = url.split_at(scheme_end);
    let (login, address) = match rest.rsplit_once('@') {
        // The `@` may be inside a password that is given as an option.
        Some((before, _)) if before.contains(['?', '=', ' ']) => return format!("{scheme}.."),
        Some((_, address)) => ("..@", address),
        None => ("", rest),
    };
    let end = address.find(|c| !is_plain(c) && !":/[]".contains(c));
    let mut shown = &address[..end.unwrap_or(address.len())];
    // Only a port and a database may follow the host.
    let bracket = shown.rfind(']').unwrap_or(0);
    if let Some(colon) = shown[bracket..].find(':').map(|it| bracket + it) {
        let is_numeric = |c: char| c.is_ascii_digit() || "/.-".contains(c);
        if colon == 0 || !shown[colon + 1..].chars().all(is_numeric) {
            shown = &shown[..colon];
        }
    }
    let omitted = if shown == address { "" } else { ".." };
    format!("{scheme}{login}{shown}{omitted}")
}

/// Returns the value of a setting that names a PEM file, unless it is such a file's content.
pub(super) fn redact_pem_path(path: &str) -> String {
    if path.contains("-----") {
        "PEM data instead of a path".to_owned()
    } else {
        hide_passwords(path)
    }
}
