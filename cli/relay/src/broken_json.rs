//! Finds the fields of an object that is not valid JSON, such as one with Python's `NaN`, so that its row
//! still blocks its key.

use std::collections::BTreeMap;

/// Far more than a message has.
const MAX_MEMBERS: usize = 100;

/// The name and the unparsed value of each field at the top level, as far as quotes and brackets show them.
pub(crate) fn fields(text: &str) -> BTreeMap<String, &str> {
    by_name(members(text))
}

/// The same for the end of an object whose beginning is missing.
pub(crate) fn last_fields(end: &str) -> BTreeMap<String, &str> {
    by_name(last_members(end))
}

fn by_name(members: Vec<&str>) -> BTreeMap<String, &str> {
    members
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

/// Reads backwards, because the text may begin inside a string.
fn last_members(end: &str) -> Vec<&str> {
    let (body, _) = end.rsplit_once('}').unwrap_or_default();
    let is_escaped =
        |at: usize| body.split_at(at).0.bytes().rev().take_while(|byte| *byte == b'\\').count() % 2 == 1;
    let mut members = Vec::new();
    let mut member_end = body.len();
    let mut depth = 0_usize;
    let mut is_in_string = false;

    for (at, byte) in body.bytes().enumerate().rev() {
        match byte {
            b'"' if !is_escaped(at) => is_in_string = !is_in_string,
            _ if is_in_string => {}
            b',' if depth == 0 && members.len() < MAX_MEMBERS => {
                members.extend(body.get(at + 1..member_end));
                member_end = at;
            }
            b'}' | b']' => depth += 1,
            b'{' | b'[' => depth = depth.saturating_sub(1),
            _ => {}
        }
    }
    members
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

    #[test]
    fn a_key_is_found_in_the_end_of_an_object_but_not_in_its_content() {
        let end =
            r#"cut\"", "topic": "inner"}, "ordering_key": "a,\\", "metadata": {"a": "\"{", "topic": 1}}"#;

        let fields = last_fields(end);

        assert_eq!(Vec::from_iter(fields.keys()), ["metadata", "ordering_key"]);
        assert_eq!(fields["ordering_key"], r#""a,\\""#);
    }
}
