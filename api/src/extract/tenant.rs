//! The tenant in a request with an idempotency key. An SDK adds it by itself to what a handler sends, so a
//! request without one repeats any other. So it is hashed and compared apart from the rest of the body.

use std::borrow::Cow;

use hub_core::json;
use serde::Deserialize;
use serde_json::value::RawValue;

const NAME: &str = r#""tenant""#;
/// More than any valid message, saga or transaction has.
const MAX_MEMBERS: usize = 32;

/// The member `tenant` of a message or a saga; `None` unless that is a string.
pub(crate) fn tenant_of(body: &[u8]) -> Option<String> {
    #[derive(Deserialize)]
    struct Body {
        tenant: Option<String>,
    }

    serde_json::from_slice::<Body>(body).ok()?.tenant
}

/// The body without its member `tenant`, and without those of its `messages`. All other bytes stay.
pub(crate) fn without_tenants(body: &[u8]) -> Cow<'_, [u8]> {
    let stripped = str::from_utf8(body)
        .ok()
        .filter(|text| text.contains(NAME))
        .and_then(|text| strip(text).or_else(|| strip_messages(text)));
    stripped.map_or(Cow::Borrowed(body), |text| Cow::Owned(text.into_bytes()))
}

/// `None` unless this is an object with a tenant and other members.
fn strip(object: &str) -> Option<String> {
    let members = json::scan_first(object, usize::MAX, MAX_MEMBERS).ok()?.members;
    let index = members.iter().position(|(name, _)| object.get(name.clone()) == Some(NAME))?;
    let (name, value) = members.get(index)?;

    // One separator goes with it.
    let (start, end) = match index.checked_sub(1) {
        Some(previous) => (members.get(previous)?.1.end, value.end),
        None => (name.start, members.get(1)?.0.start),
    };
    Some([object.get(..start)?, object.get(end..)?].concat())
}

fn strip_messages(transaction: &str) -> Option<String> {
    let members = json::scan_first(transaction, usize::MAX, MAX_MEMBERS).ok()?.members;
    let (_, array) =
        members.into_iter().find(|(name, _)| transaction.get(name.clone()) == Some(r#""messages""#))?;
    let (start, mut rest) = transaction.split_at_checked(array.start)?;
    let messages: Vec<&RawValue> = serde_json::from_str(transaction.get(array)?).ok()?;

    let mut stripped = start.to_owned();
    for message in messages.into_iter().map(RawValue::get) {
        let (separator, after) = rest.split_once(message)?;
        stripped.extend([separator, strip(message).as_deref().unwrap_or(message)]);
        rest = after;
    }
    Some(stripped + rest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_tenants_of_messages_are_left_out() {
        for (body, expected) in [
            (r#"{"tenant": "a", "content": 1}"#, r#"{"content": 1}"#),
            (r#"{"topic":"t","tenant":"a\",","content":1}"#, r#"{"topic":"t","content":1}"#),
            ("{\n  \"content\": 1,\n  \"tenant\": null\n}", "{\n  \"content\": 1\n}"),
            (r#"{"content":{"a":1,"tenant":"a"}}"#, r#"{"content":{"a":1,"tenant":"a"}}"#),
            (
                r#"{"messages": [{"a":1}, {"a":1,"tenant":"a"}], "b":2}"#,
                r#"{"messages": [{"a":1}, {"a":1}], "b":2}"#,
            ),
        ] {
            assert_eq!(str::from_utf8(&without_tenants(body.as_bytes())), Ok(expected));
        }
    }
}
