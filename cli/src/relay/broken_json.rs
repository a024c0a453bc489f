//! Finds the fields of an object that is not valid JSON, such as one with Python's `NaN`, so that its row still blocks its key.

use std::collections::BTreeMap;

/// Far more than a message has.
const MAX_MEMBERS: usize = 100;

/// The name and the unparsed value of each field at the top level, as far as quotes and brackets show them.
pub(super) fn fields(text: &str) -> BTreeMap<String, &str> {
    members(text)
        .into_iter()
        .filter_map(|member| {
            let (name, value) = member.split_once(':')?;
            Some((serde_json::from_str(name).ok()?, value.trim()))
        })
        .collect()
}

/// Splits the first object at its own commas.
fn members(text: &str) -> Vec<&str> {
    let (_, body) = text.split_once('{').unwrap_or_default();
    let mut depth = 0_usize;
    let (mut is_in_string, mut is_escaped) = (false, false);

    body.split(|char| {
        match char {
            _ if is_escaped => is_escaped = false,
            '\\' => is_escaped = true,
            '"' => is_in_string = !is_in_string,
            _ if is_in_string => {}
            ',' | '}' if depth == 0 => return true,
            '{' | '[' => depth += 1,
            '}' | ']' => depth = depth.saturating_sub(1),
            _ => {}
        }
        false
    })
    .take(MAX_MEMBERS)
    .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_found_beside_values_that_are_not_json() {
        for text in [
            r#"{"content": {"price": NaN, "ordering_key": "inner"}, "ordering_key": "a,b"}"#,
            r#"{"content": ["\"}", -Infinity], "ordering_key" : "a,b" ,}"#,
            r#"{"ordering_key": "a,b", "content": {"cut"#,
        ] {
            assert_eq!(fields(text).get("ordering_key"), Some(&r#""a,b""#), "{text}");
        }
    }
}
