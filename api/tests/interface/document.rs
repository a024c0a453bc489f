//! The OpenAPI document.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::harness::{Call, Harness};

#[tokio::test]
async fn served_and_shown() {
    let harness = Harness::new();
    let response = harness.raw(Call::get("/openapi.json")).await.expect(200);
    assert_eq!(response.header("content-type"), Some("application/json"));
    let document = response.json();
    assert!(document["openapi"].as_str().unwrap().starts_with("3.1"));
    harness.raw(Call::get("/docs")).await.expect(303);
    let page = harness.raw(Call::get("/docs/")).await.expect(200);
    assert!(page.text().contains("swagger-ui"));
}

#[tokio::test]
async fn the_page_gets_every_file_that_it_names() {
    let harness = Harness::new();
    let page = harness.raw(Call::get("/docs/")).await.expect(200);
    let page = page.text();
    let links = page.split("href=\"").skip(1).chain(page.split("src=\"").skip(1));
    let names: Vec<&str> = links.filter_map(|link| link.trim_start_matches("./").split('"').next()).collect();
    assert_eq!(names.len(), 7, "{page}");
    for name in names {
        harness.raw(Call::get(&format!("/docs/{name}"))).await.expect(200);
    }
    harness.raw(Call::get("/docs/nothing.js")).await.expect(404);
}

#[test]
fn the_document_names_the_version_of_the_node() {
    let document: Value = serde_json::from_str(&hub_api::document("1.2.3")).unwrap();
    assert_eq!(document["info"]["version"], "1.2.3");
}

#[test]
fn operations_are_named_once_and_references_lead_somewhere() {
    let document: Value = serde_json::from_str(&hub_api::document("0.0.0")).unwrap();
    let mut ids = BTreeSet::new();
    for (path, item) in document["paths"].as_object().unwrap() {
        for (method, operation) in item.as_object().unwrap() {
            let id = operation["operationId"].as_str().unwrap_or_else(|| panic!("{method} {path} has no id"));
            assert!(ids.insert(id.to_owned()), "{id} is there twice");
            assert!(operation["summary"].is_string() && operation["tags"].is_array(), "{id}");
        }
    }
    references(&document, &document);
}

fn references(document: &Value, at: &Value) {
    match at {
        Value::Object(fields) => {
            if let Some(reference) = fields.get("$ref").and_then(Value::as_str) {
                let pointer = reference.strip_prefix('#').unwrap();
                assert!(document.pointer(pointer).is_some(), "{reference} leads nowhere");
            }
            fields.values().for_each(|value| references(document, value));
        }
        Value::Array(items) => items.iter().for_each(|value| references(document, value)),
        _ => {}
    }
}
