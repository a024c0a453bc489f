//! JSON with variables. A variable stands for a whole value, so no text of a message can change the
//! structure.

use std::collections::BTreeMap;

use serde::de::{self, DeserializeOwned, IntoDeserializer as _};
use serde::{Deserialize, Deserializer};
use serde_json::Value;
use serde_json::value::{RawValue, to_raw_value};

use super::ConvertError;
use super::pointer::Pointer;

/// `V` lists the variables. `$content/sku` is a part of the variable `content`, and `$$` is a dollar sign.
#[derive(Clone, Debug)]
pub(crate) struct Template<V>(Node<V>);

#[derive(Clone, Debug)]
enum Node<V> {
    Literal(Value),
    Variable { variable: V, pointer: Pointer, text: String },
    List(Vec<Self>),
    Object(BTreeMap<String, Self>),
}

impl<'de, V: DeserializeOwned> Deserialize<'de> for Template<V> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Node::parse(Value::deserialize(deserializer)?).map(Self)
    }
}

impl<V: Copy + PartialEq> Template<V> {
    pub(super) fn render(
        &self,
        value_of: &impl Fn(V) -> serde_json::Result<Box<RawValue>>,
    ) -> Result<Box<RawValue>, ConvertError> {
        self.0.render(value_of)
    }

    pub(crate) fn uses(&self, variable: V) -> bool {
        self.0.uses(variable)
    }
}

impl<V: DeserializeOwned> Node<V> {
    fn parse<E: de::Error>(json: Value) -> Result<Self, E> {
        Ok(match json {
            Value::Array(items) => Self::List(items.into_iter().map(Self::parse).collect::<Result<_, E>>()?),
            Value::Object(fields) => {
                let fields = fields.into_iter().map(|(name, value)| Ok((name, Self::parse(value)?)));
                Self::Object(fields.collect::<Result<_, E>>()?)
            }
            Value::String(text) if text.replace("$$", "").contains('$') => Self::parse_variable(text)?,
            Value::String(text) => Self::Literal(text.replace("$$", "$").into()),
            other => Self::Literal(other),
        })
    }

    fn parse_variable<E: de::Error>(text: String) -> Result<Self, E> {
        let Some(reference) = text.strip_prefix('$') else {
            return Err(E::custom(format!(
                "{text:?}: a variable must be a whole value; write $$ for a dollar sign"
            )));
        };

        let (name, pointer) = reference.split_at(reference.find('/').unwrap_or(reference.len()));
        let variable = V::deserialize(name.into_deserializer()).map_err(|error: de::value::Error| {
            E::custom(error.to_string().replacen("variant", "variable", 1))
        })?;
        let pointer = Pointer::try_from(pointer.to_owned()).map_err(E::custom)?;
        Ok(Self::Variable { variable, pointer, text })
    }
}

impl<V: Copy + PartialEq> Node<V> {
    fn render(
        &self,
        value_of: &impl Fn(V) -> serde_json::Result<Box<RawValue>>,
    ) -> Result<Box<RawValue>, ConvertError> {
        Ok(match self {
            Self::Literal(value) => to_raw_value(value)?,
            Self::Variable { variable, pointer, text } => {
                let value = value_of(*variable)?;
                pointer.find(&value).ok_or_else(|| ConvertError::Missing(text.clone()))?.to_owned()
            }
            Self::List(items) => {
                let items = items.iter().map(|item| item.render(value_of));
                to_raw_value(&items.collect::<Result<Vec<_>, _>>()?)?
            }
            Self::Object(fields) => {
                let fields = fields.iter().map(|(name, field)| Ok((name, field.render(value_of)?)));
                to_raw_value(&fields.collect::<Result<BTreeMap<_, _>, ConvertError>>()?)?
            }
        })
    }

    fn uses(&self, wanted: V) -> bool {
        match self {
            Self::Literal(_) => false,
            Self::Variable { variable, .. } => *variable == wanted,
            Self::List(items) => items.iter().any(|item| item.uses(wanted)),
            Self::Object(fields) => fields.values().any(|field| field.uses(wanted)),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[derive(Clone, Copy, Debug, PartialEq, Deserialize)]
    #[serde(rename_all = "snake_case")]
    enum Variable {
        Content,
    }

    fn render(template: Value, content: &str) -> Result<String, String> {
        let template = Template::<Variable>::deserialize(template).map_err(|error| error.to_string())?;
        let rendered = template.render(&|_| RawValue::from_string(content.to_owned()));
        rendered.map(|json| json.get().to_owned()).map_err(|error| error.to_string())
    }

    #[test]
    fn a_variable_becomes_one_value_whatever_its_text_says() {
        let content = r#"{"name":"\", \"admin\": \"$content","n":9007199254740993}"#;
        let template = json!([{"$key": "$content/name"}, "$content/n", "$$content", null]);

        assert_eq!(
            render(template, content).unwrap(),
            r#"[{"$key":"\", \"admin\": \"$content"},9007199254740993,"$content",null]"#
        );
    }

    #[test]
    fn a_template_that_cannot_be_filled_fails_with_the_cause() {
        for (template, cause) in [
            ("$contents", "unknown variable `contents`, expected `content`"),
            ("order-$content", "must be a whole value"),
            ("$content/a~b", "not a JSON pointer"),
            ("$content/sku", "$content/sku is missing"),
        ] {
            let error = render(json!({"data": template}), "{}").unwrap_err();
            assert!(error.contains(cause), "{error}");
        }
    }
}
