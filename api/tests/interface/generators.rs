//! The rules that every operation must keep for openapi-generator to make correct clients for Go and Java.
//! `.ci/generated` runs such clients.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::clients::{document, operations, resolve_ref};
use crate::schema::with_components;

#[test]
fn a_list_or_map_that_the_caller_leaves_out_is_not_sent_empty() {
    let document = document();
    let mut checked = 0;

    for (_, _, id, operation) in operations(&document) {
        let body = with_components(&document, &operation["requestBody"]);
        for object in descendants(&body) {
            for (name, property) in properties(object).filter(|(name, _)| !required(object).contains(name)) {
                if property["type"] == "array" || property["type"] == "object" {
                    assert_eq!(property["x-nullable"], true, "{id}: {name}");
                    checked += 1;
                }
            }
        }
    }
    assert!(checked > 10, "{checked}");
}

#[test]
fn the_first_schema_of_an_operation_reads_every_success() {
    let document = document();
    let mut checked = 0;

    for (_, _, id, operation) in operations(&document) {
        let responses = operation["responses"].as_object().unwrap();
        let mut bodies = responses
            .iter()
            .filter(|(status, _)| status.starts_with('2'))
            .map(|(_, response)| resolve_ref(&document, &response["content"]["application/json"]["schema"]));
        let first = bodies.next().unwrap();

        for other in bodies.filter(|other| !other.is_null() && *other != first) {
            assert!(required(first).is_subset(&required(other)), "{id} requires too much");
            for (name, property) in properties(other) {
                let read_as = &first["properties"][name];
                assert!(read_as.is_object(), "{id} loses {name}");
                assert!(strings(&property["type"]).is_subset(&strings(&read_as["type"])), "{id}: {name}");
                for keyword in ["$ref", "format", "items", "oneOf"] {
                    assert_eq!(read_as[keyword], property[keyword], "{id}: {name}");
                }
            }
            checked += 1;
        }
    }
    assert!(checked > 3, "{checked}");
}

#[test]
fn an_enum_in_a_response_takes_later_values_and_gets_no_wrapper() {
    let document = document();
    let is_enum = |schema: &&Value| resolve_ref(&document, schema)["enum"].is_array();
    let mut checked = 0;

    for (_, _, id, operation) in operations(&document) {
        let responses = with_components(&document, &operation["responses"]);
        for (name, property) in descendants(&responses).into_iter().flat_map(properties) {
            let Some(set) = descendants(property).into_iter().find(is_enum) else { continue };
            let value = property.get("items").unwrap_or(property);

            assert_eq!(value["oneOf"], json!([set, {"not": set}]), "{id}: {name}");
            assert!(strings(&value["type"]).contains("string"), "{id}: {name}");
            checked += 1;
        }
    }
    assert!(checked > 100, "{checked}");
}

/// Java tries the members in the order of their names, and ignores missing fields. The manual's command names
/// a problem `APIProblem`, which comes first, and fails to read a success only if its `status` is no number.
#[test]
fn java_can_tell_the_members_of_each_union_apart() {
    let document = document();
    let mut checked = 0;

    for (_, _, id, operation) in operations(&document) {
        let responses = with_components(&document, &operation["responses"]);
        for union in descendants(&responses).into_iter().filter_map(|schema| schema["anyOf"].as_array()) {
            let [success, problem] = union.as_slice() else { panic!("{id}: {union:?}") };
            assert_eq!(problem["$ref"], "#/components/schemas/Problem", "{id}");
            assert!(success["$ref"].as_str() > Some("#/components/schemas/APIProblem"), "{id}");

            let success = resolve_ref(&document, success);
            assert!(required(success).contains("status"), "{id}");
            assert_eq!(success["properties"]["status"]["type"], "string", "{id}");
            checked += 1;
        }
    }
    assert!(checked > 1, "{checked}");
}

/// A value and all that it contains.
fn descendants(value: &Value) -> Vec<&Value> {
    let fields = value.as_object().into_iter().flat_map(|fields| fields.values());
    let children = fields.chain(value.as_array().into_iter().flatten());
    std::iter::once(value).chain(children.flat_map(descendants)).collect()
}

fn properties(schema: &Value) -> impl Iterator<Item = (&str, &Value)> {
    schema["properties"].as_object().into_iter().flatten().map(|(name, property)| (name.as_str(), property))
}

fn required(schema: &Value) -> BTreeSet<&str> {
    strings(&schema["required"])
}

/// A string, or those of a list.
fn strings(value: &Value) -> BTreeSet<&str> {
    descendants(value).into_iter().filter_map(Value::as_str).collect()
}
