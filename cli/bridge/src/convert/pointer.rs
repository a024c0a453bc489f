//! JSON pointers (RFC 6901) into text that is not parsed, so that numbers keep every digit.

use std::collections::HashMap;
use std::fmt;

use serde::Deserialize;
use serde_json::value::RawValue;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(try_from = "String")]
pub(super) struct Pointer(String);

#[derive(Debug, thiserror::Error)]
#[error("{0:?} is not a JSON pointer such as /data/id")]
pub(super) struct InvalidPointer(String);

impl TryFrom<String> for Pointer {
    type Error = InvalidPointer;

    fn try_from(text: String) -> Result<Self, InvalidPointer> {
        let has_valid_escapes = text.split('~').skip(1).all(|rest| rest.starts_with(['0', '1']));
        if has_valid_escapes && (text.is_empty() || text.starts_with('/')) {
            Ok(Self(text))
        } else {
            Err(InvalidPointer(text))
        }
    }
}

impl Pointer {
    pub(super) fn find<'a>(&self, json: &'a RawValue) -> Option<&'a RawValue> {
        self.0.split('/').skip(1).try_fold(json, |json, token| {
            if json.get().starts_with('[') {
                let items: Vec<&RawValue> = serde_json::from_str(json.get()).ok()?;
                items.get(token.parse::<usize>().ok()?).copied()
            } else {
                let mut fields: HashMap<String, &RawValue> = serde_json::from_str(json.get()).ok()?;
                fields.remove(&token.replace("~1", "/").replace("~0", "~"))
            }
        })
    }
}

impl fmt::Display for Pointer {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pointer_finds_fields_and_items_with_their_own_bytes() {
        let json = serde_json::from_str(r#"{"a/b": [1, {"~": 9007199254740993.0}], "text": "[0]"}"#).unwrap();
        let find = |text: &str| Pointer::try_from(text.to_owned()).unwrap().find(json).map(RawValue::get);

        assert_eq!(find("/a~1b/1/~0"), Some("9007199254740993.0"));
        assert_eq!(find(""), Some(json.get()));
        for missing in ["/a", "/a~1b/2", "/a~1b/x", "/text/0"] {
            assert_eq!(find(missing), None, "{missing}");
        }
    }
}
