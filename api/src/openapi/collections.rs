//! The optional lists and maps of requests.
//!
//! Java clients from openapi-generator send `[]` or `{}` for one that the caller has not set, unless it is
//! nullable. That means something else: no subscriber instead of all. The type `null` would be untrue, since
//! access rules refuse it, and would change the SDKs' types. So they get `x-nullable`, which the generator
//! reads and validators ignore.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use utoipa::openapi::RefOr;
use utoipa::openapi::path::Operation;
use utoipa::openapi::schema::{Schema, SchemaType, Type};

use super::constraints::{SCHEMAS, objects};

/// Marks them in all schemas that the operation's body consists of.
pub(super) fn mark_optional(operation: &Operation, schemas: &mut BTreeMap<String, RefOr<Schema>>) {
    let mut open = referenced(&json!(operation.request_body));
    let mut seen = BTreeSet::new();

    while let Some(name) = open.pop() {
        let Some(RefOr::T(schema)) = schemas.get_mut(&name) else { continue };
        if !seen.insert(name) {
            continue;
        }
        open.extend(referenced(&json!(schema)));

        for object in objects(schema) {
            let optional = object.properties.iter_mut().filter(|(name, _)| !object.required.contains(name));
            optional.for_each(|(_, property)| mark(property));
        }
    }
}

fn mark(property: &mut RefOr<Schema>) {
    let (kind, extensions) = match property {
        RefOr::T(Schema::Array(list)) => (&list.schema_type, &mut list.extensions),
        RefOr::T(Schema::Object(map)) => (&map.schema_type, &mut map.extensions),
        _ => return,
    };
    if matches!(kind, SchemaType::Type(Type::Array | Type::Object)) {
        extensions.get_or_insert_default().insert("x-nullable".to_owned(), true.into());
    }
}

/// The names of the schemas that a part of the document refers to.
fn referenced(part: &Value) -> Vec<String> {
    match part {
        Value::Object(fields) => fields.values().flat_map(referenced).collect(),
        Value::Array(items) => items.iter().flat_map(referenced).collect(),
        Value::String(text) => text.strip_prefix(SCHEMAS).map(str::to_owned).into_iter().collect(),
        _ => Vec::new(),
    }
}
