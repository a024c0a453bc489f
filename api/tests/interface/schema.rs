//! Schemas of the OpenAPI document, to check answers with. The tests of whole clusters use this file, too.

use serde_json::{Value, json};

/// The schema with the components that it needs, directly or through others. A validator of all of them would
/// take long to make.
pub(crate) fn with_components(document: &Value, schema: &Value) -> Value {
    let mut found = json!({ "schemas": {} });
    let mut open = vec![schema];
    while let Some(value) = open.pop() {
        match value {
            Value::Object(fields) => {
                let target = fields.get("$ref").and_then(Value::as_str);
                let name = target.and_then(|target| target.strip_prefix("#/components/schemas/"));
                if let Some(name) = name
                    && found["schemas"].get(name).is_none()
                {
                    let needed = &document["components"]["schemas"][name];
                    found["schemas"][name] = needed.clone();
                    open.push(needed);
                }
                open.extend(fields.values());
            }
            Value::Array(items) => open.extend(items),
            _ => {}
        }
    }
    let mut whole = schema.clone();
    whole["components"] = found;
    whole
}
