//! The rules for short texts and paths, which messages, services and subscriptions share. Every replica
//! applies them, so they may not depend on configuration, locale or the version of a library.

use std::collections::BTreeSet;

use crate::error::FieldError;

pub(crate) const MAX_PATH: usize = 1_024;

/// True for 1 to 100 characters without control characters: message types, tags, versions.
#[must_use]
pub fn is_short_text(text: &str) -> bool {
    (1..=100).contains(&text.chars().count()) && !text.chars().any(char::is_control)
}

pub(crate) fn check_text(errors: &mut Vec<FieldError>, pointer: &str, text: &str) {
    if !is_short_text(text) {
        errors.push(FieldError::invalid(
            pointer,
            "must be 1 to 100 characters, none of them a control character",
        ));
    }
}

pub(crate) fn check_list<T: AsRef<str>>(
    errors: &mut Vec<FieldError>,
    pointer: &str,
    items: &[T],
    max: usize,
) {
    if items.len() > max {
        errors.push(FieldError::invalid(pointer, format!("must have at most {max} entries")));
        return;
    }
    let mut seen = BTreeSet::new();
    for (position, item) in items.iter().enumerate() {
        let pointer = format!("{pointer}/{position}");
        check_text(errors, &pointer, item.as_ref());
        if !seen.insert(item.as_ref()) {
            errors.push(FieldError::invalid(pointer, "is there twice"));
        }
    }
}

/// Whether this path can be appended to a service's URL: it must start with `/`, and be a plain path of at
/// most 1024 characters.
#[must_use]
pub fn is_path(path: &str) -> bool {
    path.starts_with('/') && path.len() <= MAX_PATH && is_plain_path(path)
}

/// A path as part of a URL: empty, or `/` and segments of unreserved characters, sub-delimiters, `:`, `@` and
/// `%XX`.
pub(crate) fn is_plain_path(path: &str) -> bool {
    if path.is_empty() {
        return true;
    }
    let Some(rest) = path.strip_prefix('/') else { return false };
    rest.split('/').all(|segment| !is_dot_segment(segment) && is_plain_segment(segment.as_bytes()))
}

/// Whether a segment is `.` or `..`, however it is written.
fn is_dot_segment(segment: &str) -> bool {
    [".", "..", "%2e", ".%2e", "%2e.", "%2e%2e"].iter().any(|dots| segment.eq_ignore_ascii_case(dots))
}

fn is_plain_segment(mut bytes: &[u8]) -> bool {
    loop {
        bytes = match bytes {
            [] => return true,
            [b'%', high, low, rest @ ..] if high.is_ascii_hexdigit() && low.is_ascii_hexdigit() => rest,
            [byte, rest @ ..] if byte.is_ascii_alphanumeric() || b"-._~!$&'()*+,;=:@".contains(byte) => rest,
            _ => return false,
        };
    }
}
