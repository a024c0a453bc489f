//! JSON merge patches (RFC 7396), on text, so that large numbers keep their digits.

use std::collections::BTreeMap;

use serde_json::value::{RawValue, to_raw_value};

use super::shape::is_null;

/// No stored value is nested deeper. Below this, a patch is taken as it is.
const MAX_DEPTH: usize = 128;

/// `current` after the patch.
#[must_use]
pub fn merge_patch(current: Option<&RawValue>, patch: &RawValue) -> Box<RawValue> {
    merge(current, patch, MAX_DEPTH).unwrap_or_else(|| patch.to_owned())
}

/// `None` if the patch replaces the value.
fn merge(current: Option<&RawValue>, patch: &RawValue, depth: usize) -> Option<Box<RawValue>> {
    let depth = depth.checked_sub(1)?;
    let changes = members(patch)?;

    let mut merged = current.and_then(members).unwrap_or_default();
    for (name, change) in changes {
        let old = merged.remove(&name);
        if !is_null(&change) {
            merged.insert(name, merge(old.as_deref(), &change, depth).unwrap_or(change));
        }
    }
    to_raw_value(&merged).ok()
}

/// `None` if it is not an object.
fn members(value: &RawValue) -> Option<BTreeMap<String, Box<RawValue>>> {
    serde_json::from_str(value.get()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn objects_are_merged_and_all_else_is_replaced() {
        for (current, patch, expected) in [
            (r#"{"a":1e400,"b":2}"#, r#"{"b":null,"c":3}"#, r#"{"a":1e400,"c":3}"#),
            (r#"{"a":{"b":1,"c":2}}"#, r#"{"a":{"c":[null]}}"#, r#"{"a":{"b":1,"c":[null]}}"#),
            (r#"{"a":[1]}"#, r#"{"a":{"b":null}}"#, r#"{"a":{}}"#),
            (r#"{"a":1}"#, "[1]", "[1]"),
        ] {
            let raw = |text| serde_json::from_str::<&RawValue>(text).unwrap();
            assert_eq!(merge_patch(Some(raw(current)), raw(patch)).get(), expected);
        }
    }
}
