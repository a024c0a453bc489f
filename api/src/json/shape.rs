//! The first look at a JSON value: an object's fields, with their values as text, or the type of anything
//! else.

use std::borrow::Cow;
use std::fmt;

use serde::Deserialize;
use serde::de::{self, DeserializeSeed, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;

/// The fields of an object in their order, duplicates included.
pub type Fields<'a> = Vec<(Cow<'a, str>, &'a RawValue)>;

/// Maximum number of fields in an object. No request needs nearly as many.
pub(super) const MAX_FIELDS: usize = 128;

/// A value that should be an object.
#[derive(Debug)]
pub enum Shape<'a> {
    /// An object.
    Object(Fields<'a>),
    /// An object with more than `MAX_FIELDS` fields.
    TooManyFields,
    /// Something else, with the name of its type.
    Other(&'static str),
}

impl<'de: 'a, 'a> Deserialize<'de> for Shape<'a> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(ShapeVisitor)
    }
}

struct ShapeVisitor;

impl<'de> Visitor<'de> for ShapeVisitor {
    type Value = Shape<'de>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut fields = Vec::with_capacity(8);
        while let Some(key) = map.next_key_seed(BorrowedKey)? {
            fields.push((key, map.next_value::<&'de RawValue>()?));
            if fields.len() > MAX_FIELDS {
                while map.next_entry::<IgnoredAny, IgnoredAny>()?.is_some() {}
                return Ok(Shape::TooManyFields);
            }
        }
        Ok(Shape::Object(fields))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<Self::Value, A::Error> {
        while seq.next_element::<IgnoredAny>()?.is_some() {}
        Ok(Shape::Other("an array"))
    }

    fn visit_bool<E: de::Error>(self, _: bool) -> Result<Self::Value, E> {
        Ok(Shape::Other("a boolean"))
    }

    fn visit_i64<E: de::Error>(self, _: i64) -> Result<Self::Value, E> {
        Ok(Shape::Other("a number"))
    }

    fn visit_u64<E: de::Error>(self, _: u64) -> Result<Self::Value, E> {
        Ok(Shape::Other("a number"))
    }

    fn visit_f64<E: de::Error>(self, _: f64) -> Result<Self::Value, E> {
        Ok(Shape::Other("a number"))
    }

    fn visit_str<E: de::Error>(self, _: &str) -> Result<Self::Value, E> {
        Ok(Shape::Other("a string"))
    }

    fn visit_unit<E: de::Error>(self) -> Result<Self::Value, E> {
        Ok(Shape::Other("null"))
    }
}

/// A key, borrowed where it has no escapes.
struct BorrowedKey;

impl<'de> DeserializeSeed<'de> for BorrowedKey {
    type Value = Cow<'de, str>;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Self::Value, D::Error> {
        deserializer.deserialize_str(self)
    }
}

impl<'de> Visitor<'de> for BorrowedKey {
    type Value = Cow<'de, str>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a key")
    }

    fn visit_borrowed_str<E: de::Error>(self, text: &'de str) -> Result<Self::Value, E> {
        Ok(Cow::Borrowed(text))
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Self::Value, E> {
        Ok(Cow::Owned(text.to_owned()))
    }
}

/// The first `max` items of an array, and how many it has. The others cost no memory.
///
/// # Errors
/// The text is not a JSON array.
pub(super) fn first_items(text: &str, max: usize) -> Result<(Vec<&RawValue>, usize), serde_json::Error> {
    let mut deserializer = serde_json::Deserializer::from_str(text);
    let items = deserializer.deserialize_seq(FirstItems { max })?;
    deserializer.end()?;
    Ok(items)
}

struct FirstItems {
    max: usize,
}

impl<'de> Visitor<'de> for FirstItems {
    type Value = (Vec<&'de RawValue>, usize);

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an array")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<Self::Value, A::Error> {
        let mut items = Vec::new();
        let mut count = 0;
        while let Some(item) = seq.next_element::<&'de RawValue>()? {
            if count < self.max {
                items.push(item);
            }
            count += 1;
        }
        Ok((items, count))
    }
}

/// The text of a JSON string value; `None` if it is not a string.
pub(super) fn as_str(value: &RawValue) -> Option<Cow<'_, str>> {
    let text = value.get();
    let inner = text.strip_prefix('"')?.strip_suffix('"')?;
    if inner.bytes().any(|byte| byte == b'\\') {
        serde_json::from_str::<String>(text).ok().map(Cow::Owned)
    } else {
        Some(Cow::Borrowed(inner))
    }
}

pub(super) fn is_null(value: &RawValue) -> bool {
    value.get() == "null"
}

/// The readable name of a value's type.
pub(super) fn type_name(value: &RawValue) -> &'static str {
    match value.get().as_bytes().first() {
        Some(b'{') => "an object",
        Some(b'[') => "an array",
        Some(b'"') => "a string",
        Some(b't' | b'f') => "a boolean",
        Some(b'n') => "null",
        _ => "a number",
    }
}

/// Parses a value that has already been checked.
pub fn shape_of(value: &RawValue) -> Shape<'_> {
    serde_json::from_str(value.get()).unwrap_or_else(|_| Shape::Other(type_name(value)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shape(text: &str) -> Shape<'_> {
        serde_json::from_str(text).unwrap()
    }

    #[test]
    fn values_are_kept_as_text() {
        let Shape::Object(fields) = shape(r#" { "a" : {"z":1.0,"a": [1e400]} , "\u0062":"x" } "#) else {
            panic!("not an object")
        };
        assert_eq!(fields[0].1.get(), r#"{"z":1.0,"a": [1e400]}"#);
        assert_eq!(fields[1].0, "b");
    }

    #[test]
    fn other_shapes_are_named() {
        for (text, name) in [
            ("[[1],{}]", "an array"),
            ("7", "a number"),
            ("-7.5", "a number"),
            ("null", "null"),
            ("true", "a boolean"),
        ] {
            assert!(matches!(shape(text), Shape::Other(found) if found == name), "{text}");
        }
    }

    #[test]
    fn depth_costs_no_stack() {
        let bomb = format!("{{\"content\":{}{}}}", "[".repeat(1_000_000), "]".repeat(1_000_000));
        assert!(matches!(shape(&bomb), Shape::Object(_)));
        let bare = format!("{}{}", "[".repeat(1_000_000), "]".repeat(1_000_000));
        assert!(matches!(shape(&bare), Shape::Other("an array")));
        let open = "[".repeat(1_000_000);
        assert!(serde_json::from_str::<Shape<'_>>(&open).is_err());
    }

    #[test]
    fn an_object_with_too_many_fields_is_recognised() {
        let fields: Vec<String> = (0..200_000).map(|at| format!("\"f{at}\":1")).collect();
        assert!(matches!(shape(&format!("{{{}}}", fields.join(","))), Shape::TooManyFields));
    }

    #[test]
    fn strings_are_unescaped_only_when_needed() {
        let raw: &RawValue = serde_json::from_str(r#""plain""#).unwrap();
        assert!(matches!(as_str(raw), Some(Cow::Borrowed("plain"))));
        let raw: &RawValue = serde_json::from_str(r#""a\u00e9\n""#).unwrap();
        assert_eq!(as_str(raw).unwrap(), "aé\n");
        let raw: &RawValue = serde_json::from_str("12").unwrap();
        assert_eq!(as_str(raw), None);
    }

    #[test]
    fn items_beyond_the_limit_are_only_counted() {
        let (items, count) = first_items("[1, {}, 3, 4]", 2).unwrap();
        assert_eq!(items.iter().map(|item| item.get()).collect::<Vec<_>>(), ["1", "{}"]);
        assert_eq!(count, 4);
    }
}
