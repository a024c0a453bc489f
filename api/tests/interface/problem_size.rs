//! A refusal stays small, however much is wrong with the request.

use hub_core::error::FieldError;
use serde_json::{Value, json};

use crate::harness::{Call, Harness};
use crate::transactions::{ALL, harness};

const BATCH: &str = "/api/v1/messages/batch";

/// An object with so many unknown fields.
fn unknown(fields: usize) -> String {
    let fields: Vec<String> = (0..fields).map(|at| format!(r#""f{at}":1"#)).collect();
    format!("{{{}}}", fields.join(","))
}

/// An object with one list of so many equal items.
fn list(name: &str, item: &str, count: usize) -> String {
    format!(r#"{{"{name}":[{}]}}"#, vec![item; count].join(","))
}

#[track_caller]
fn assert_truncated(problem: &Value) {
    assert_eq!(problem["errors"].as_array().unwrap().len(), FieldError::MAX_LISTED);
    assert!(problem["detail"].as_str().unwrap().starts_with("at least 20 fields"), "{}", problem["detail"]);
}

#[tokio::test]
async fn a_batch_lists_the_first_errors_of_each_message() {
    let harness = Harness::new();
    for (query, count, status) in
        [("", 1_000, 422), ("?atomic=false", 1_000, 200), ("?atomic=true", 100, 422)]
    {
        let body = list("messages", &unknown(1_400), count);
        let response =
            harness.raw(Call::post(&format!("{BATCH}{query}")).admin().text(body)).await.expect(status);
        assert!(response.bytes.len() < count * 2_000, "{} bytes", response.bytes.len());
        let results = response.json()["results"].as_array().unwrap().clone();
        assert_eq!(results.len(), count);
        results.iter().for_each(assert_truncated);
    }
}

#[tokio::test]
async fn other_calls_list_their_first_errors() {
    let rig = harness().await;
    for (path, body) in [
        ("/api/v1/messages", unknown(1_400)),
        (ALL, list("messages", &unknown(100), 50)),
        (ALL, list("participants", &unknown(100), 10)),
        ("/api/v1/services/register", list("instances", &unknown(100), 500)),
    ] {
        assert_truncated(&rig.call(Call::post(path).admin().text(body)).await.expect(422).json());
    }
}

#[tokio::test]
async fn a_refusal_quotes_only_the_start_of_a_long_name() {
    let rig = harness().await;
    let name = "~é".repeat(50_000);
    let message = json!({"target_service": "stock", "message_type": "t", "content": 1, &name: 1});
    let field = rig.call(Call::post("/api/v1/messages").admin().json(&message)).await.expect(422);
    let parameter = rig.call(Call::get(&format!("/api/v1/messages?{}=1", "x".repeat(8_000))).admin()).await;
    for response in [field, parameter.expect(400)] {
        assert!(response.bytes.len() < 3_000, "{} bytes", response.bytes.len());
        assert!(response.text().contains('…'));
    }
}
