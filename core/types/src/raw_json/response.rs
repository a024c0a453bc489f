//! Reads a response of the API for display, without parsing the users' JSON in it.

use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;
use serde_json::{Map, Value};

use super::compact;

/// A response as a tree, in which each content, metadata and reply is a string with its [`compact`] JSON
/// text, unless it is null.
///
/// # Errors
/// The body is not JSON.
pub fn parse_response(body: &[u8]) -> Result<Value, serde_json::Error> {
    let mut deserializer = serde_json::Deserializer::from_slice(body);
    let value = Member("").deserialize(&mut deserializer)?;
    deserializer.end()?;
    Ok(value)
}

/// Whether the member `name` holds users' JSON, in an object that is the member `parent` or one of its items.
fn is_users_json(parent: &str, name: &str) -> bool {
    matches!(
        (parent, name),
        (_, "content" | "metadata")
            | ("reply", "body")
            | ("messages" | "steps", "reply")
            | ("saga", "replies" | "signals")
            | ("signal", "value")
    )
}

/// Reads the value of the member with this name.
#[derive(Clone, Copy)]
struct Member<'a>(&'a str);

impl<'de> DeserializeSeed<'de> for Member<'_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Member<'_> {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Value, A::Error> {
        let mut members = Map::new();
        while let Some(name) = map.next_key::<String>()? {
            let value = if is_users_json(self.0, &name) {
                map.next_value::<Option<&RawValue>>()?.map(|json| compact(json.get())).into()
            } else if matches!(name.as_str(), "headers" | "owners" | "subscriptions") {
                // Headers have any name, owners those of settings, and the metadata of a subscription is a
                // filter.
                map.next_value()?
            } else {
                map.next_value_seed(Member(&name))?
            };
            members.insert(name, value);
        }
        Ok(members.into())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<Value, A::Error> {
        std::iter::from_fn(|| seq.next_element_seed(self).transpose()).collect()
    }

    fn visit_str<E>(self, value: &str) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_u64<E>(self, value: u64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_i64<E>(self, value: i64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_f64<E>(self, value: f64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn users_json_keeps_its_text() {
        let deep = format!("{}{}", "[".repeat(128), "]".repeat(128));
        for text in [r#""Thanks \ud83d""#, "1e400", r#"{"z":1.10,"a":12345678901234567890123,"a":2}"#, &deep]
        {
            let shape = json!({
                "items": [{"content": "X", "metadata": "X", "reply": {"body": "X"}, "saga": {"signals": "X"}}],
                "messages": [{"reply": "X"}], "steps": [{"signal": {"value": "X"}}],
            })
            .to_string();
            let parsed = parse_response(shape.replace(r#""X""#, text).as_bytes()).unwrap();
            assert_eq!(parsed.to_string(), shape.replace(r#""X""#, &json!(text).to_string()));
        }
    }

    #[test]
    fn the_hubs_own_fields_are_parsed() {
        let own = json!({"delivery": {"body": "envelope", "headers": {"content": "a"}}, "subscriptions": [{"metadata": {"content": ["a"]}}], "content": null, "all": [1, -1, 0.5, true]});
        assert_eq!(parse_response(own.to_string().as_bytes()).unwrap(), own);
        assert!(parse_response(b"{} x").is_err());
    }
}
