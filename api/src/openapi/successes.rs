//! Operations whose successes have different bodies.
//!
//! Clients from openapi-generator read every 2xx with the schema of the first, so that one must cover the
//! others. A union would not do: Java ignores missing and unknown fields, and so always takes its first
//! member.

use std::collections::BTreeMap;

use serde_json::json;
use utoipa::openapi::path::Operation;
use utoipa::openapi::schema::{Object, Schema, SchemaType};
use utoipa::openapi::{Ref, RefOr};

use super::constraints::SCHEMAS;

/// Gives the first success a schema with the fields of all. `x-exact-schema` names its own.
pub(super) fn widen_first(operation: &mut Operation, schemas: &mut BTreeMap<String, RefOr<Schema>>) {
    let successes = operation.responses.responses.iter_mut().filter(|(status, _)| status.starts_with('2'));
    let mut bodies = successes.filter_map(|(_, response)| {
        let RefOr::T(response) = response else { return None };
        let RefOr::T(content) = response.content.get_mut("application/json")? else { return None };
        let Some(RefOr::Ref(named)) = &content.schema else { return None };
        Some((named.ref_location.strip_prefix(SCHEMAS)?.to_owned(), content))
    });
    let Some((first, content)) = bodies.next() else { return };
    let others: Vec<String> = bodies.map(|(name, _)| name).filter(|name| *name != first).collect();
    if others.is_empty() {
        return;
    }

    let object = |name: &str| match &schemas[name] {
        RefOr::T(Schema::Object(object)) => object.clone(),
        _ => panic!("{name} is one of several successes, so it must be a plain object"),
    };
    let mut wide = others.iter().map(|name| object(name)).fold(object(&first), cover);

    let name = wide_name(&first);
    if name != first {
        let others = others.join("` or `");
        wide.description =
            Some(format!("The fields of `{first}` or `{others}`. The HTTP status says which."));
        let exact = content.schema.replace(Ref::from_schema_name(name).into());
        content.extensions.get_or_insert_default().insert("x-exact-schema".to_owned(), json!(exact));
    }
    schemas.insert(name.to_owned(), wide.into());
}

/// Programs rely on the required fields of a released schema, so it is widened in place only if it keeps them
/// all.
fn wide_name(first: &str) -> &str {
    match first {
        "DecidedView" => "BeginTransactionResult",
        "JobPreview" => "StartJobResult",
        "MessageOutcomeView" => first,
        _ => panic!("name the schema that covers {first} and the other successes of its operation"),
    }
}

/// An object that has the fields of both, and requires those that both require.
fn cover(mut wide: Object, other: Object) -> Object {
    wide.required.retain(|name| other.required.contains(name));

    for (name, property) in other.properties {
        if is_nullable(&property) || !wide.properties.contains_key(&name) {
            wide.properties.insert(name, property);
        }
    }
    wide
}

fn is_nullable(property: &RefOr<Schema>) -> bool {
    matches!(property, RefOr::T(Schema::Object(Object { schema_type: SchemaType::Array(_), .. })))
}
