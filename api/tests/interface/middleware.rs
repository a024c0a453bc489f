//! What holds for every request.

use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use hub_core::error::code;
use serde_json::json;

use crate::harness::{Call, Harness};

#[tokio::test]
async fn unknown_paths_and_methods() {
    let harness = Harness::new();
    assert_eq!(harness.raw(Call::get("/")).await.expect(307).header("location"), Some("/docs/"));
    let slash = harness.raw(Call::get("/api/v1/messages/")).await.expect(404).rejected(code::NO_ROUTE).json();
    assert!(slash["detail"].as_str().unwrap().contains("leave out the slash"), "{slash}");
    for path in ["/api", "/api/v2/messages", "/api/v1/", "/messages"] {
        let response = harness.raw(Call::get(path)).await.expect(404).rejected(code::NO_ROUTE);
        assert_eq!(response.header("content-type"), Some("application/problem+json"));
        assert_eq!(response.json()["instance"], path);
    }
    let response = harness.raw(Call::put("/api/v1/messages")).await.expect(405).rejected(code::METHOD);
    let allow = response.header("allow").unwrap();
    assert!(allow.contains("GET") && allow.contains("POST"), "{allow}");
    harness.raw(Call::post("/livez")).await.expect(405).rejected(code::METHOD);
}

#[tokio::test]
async fn marks_of_a_request() {
    let harness = Harness::new();
    let context = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
    let call = Call::get("/nowhere").header("traceparent", context).header("x-request-id", "mine-7");
    let response = harness.raw(call).await;
    assert_eq!(response.json()["trace_id"], "4bf92f3577b34da6a3ce929d0e0e4736");
    assert_eq!(response.header("x-request-id"), Some("mine-7"));
    let call =
        Call::get("/nowhere").header("traceparent", "nonsense").header("x-request-id", &"x".repeat(200));
    let response = harness.raw(call).await;
    assert_eq!(response.header("x-request-id"), response.json()["trace_id"].as_str());
    assert_eq!(response.header("hub-node"), Some("1"));
}

#[tokio::test]
async fn a_full_node_sheds_but_still_answers_probes() {
    let harness = Harness::with(|options| options.max_in_flight = 0);
    let response =
        harness.call(Call::get("/api/v1/messages").admin()).await.expect(503).rejected(code::OVERLOADED);
    assert_eq!(response.header("retry-after"), Some("1"));
    harness.call(Call::get("/livez")).await.expect(200);
    assert!(
        harness
            .call(Call::get("/metrics"))
            .await
            .text()
            .contains(r#"hub_http_rejected_total{reason="in_flight"} 1"#)
    );
}

#[tokio::test]
async fn a_busy_node_sheds_what_is_worth_least_first() {
    let harness = Harness::with(|options| options.max_body_memory = 1_000);
    // Another request has reserved 700 of the 1,000 bytes for its body, which never arrives.
    let stream = futures::stream::pending::<Result<Bytes, std::io::Error>>();
    let held = Call::post("/api/v1/messages").admin().header("content-type", "application/json");
    let held = harness.call(held.header("content-length", "700").body(Body::from_stream(stream)));
    let others = async {
        let send = |priority: u8| {
            let message =
                json!({"target_service": "a", "message_type": "t", "content": {}, "priority": priority});
            let text = message.to_string();
            let call = Call::post("/api/v1/messages?allow_unregistered=true").admin();
            call.header("content-length", &text.len().to_string()).text(&text)
        };
        let batch = Call::post("/api/v1/messages/batch").admin().json(&json!({"messages": []}));
        harness.call(batch).await.expect(503).rejected(code::OVERLOADED);
        harness.call(send(3)).await.expect(503).rejected(code::OVERLOADED);
        harness.call(send(4)).await.expect(202);
        let metrics = harness.call(Call::get("/metrics")).await.text();
        for reason in ["shed_batch", "shed_low"] {
            assert!(
                metrics.contains(&format!(r#"hub_http_rejected_total{{reason="{reason}"}} 1"#)),
                "{reason}"
            );
        }

        let message = |priority| json!({"target_service": "a", "message_type": "t", "content": 1, "priority": priority});
        let text = json!([message(3), message(7)]).to_string();
        let merged = Call::post("/api/v1/messages/batch?independent=true&allow_unregistered=true").admin();
        let merged = merged.header("content-length", &text.len().to_string()).text(&text);
        let results = harness.call(merged).await.expect(200).json()["results"].clone();
        assert_eq!([&results[0]["status"], &results[1]["status"]], [&json!(503), &json!("pending")]);
    };
    tokio::select! {
        biased;
        _ = held => panic!("the body came"),
        () = others => {}
    }
}

#[tokio::test]
async fn bodies_have_bounded_memory() {
    let harness = Harness::with(|options| options.max_body_memory = 100);
    let send = || Call::post("/api/v1/messages").admin();
    harness.call(send().json(&json!({"a": "x".repeat(200)}))).await.expect(503).rejected(code::OVERLOADED);
    let small = send().header("content-length", "2").text("{}");
    harness.call(small).await.expect(422).rejected(code::INVALID_FIELDS);
}

/// Operators need the circuit breakers most when the node is overloaded.
#[tokio::test]
async fn breakers_are_shown_and_steered_however_busy_the_node_is() {
    let harness = Harness::with(|options| options.max_in_flight = 0);
    harness.call(Call::get("/api/v1/services").admin()).await.expect(503).rejected(code::OVERLOADED);
    harness.call(Call::get("/api/v1/circuit-breakers").admin()).await.expect(200);

    let harness = Harness::with(|options| options.max_body_memory = 1 << 20);
    harness.register("stock").await;
    // Another request has reserved all memory for its body, which never arrives.
    let stream = futures::stream::pending::<Result<Bytes, std::io::Error>>();
    let held = Call::post("/api/v1/messages").admin().header("content-type", "application/json");
    let held = harness.call(held.header("content-length", "1048576").body(Body::from_stream(stream)));
    let others = async {
        let reason = json!({"reason": "it is overrun"});
        let put = |path: &str| Call::post(path).admin().json(&reason);
        harness.call(put("/api/v1/messages")).await.expect(503).rejected(code::OVERLOADED);
        let held_open = harness.call(put("/api/v1/circuit-breakers/stock/force-open")).await.expect(200);
        assert_eq!(held_open.json()["mode"], "forced_open");
        let settings = Call::put("/api/v1/circuit-breakers/stock/config").admin();
        harness.call(settings.json(&json!({"failure_threshold": 9}))).await.expect(200);
        let long = json!({"reason": "x".repeat(16 << 10)});
        let long = Call::post("/api/v1/circuit-breakers/stock/force-open").admin().json(&long);
        harness.call(long).await.expect(413).rejected(code::TOO_LARGE);
    };
    tokio::select! {
        biased;
        _ = held => panic!("the body came"),
        () = others => {}
    }
}

#[tokio::test]
async fn a_body_that_never_ends() {
    let harness = Harness::with(|options| options.body_timeout = Duration::from_millis(50));
    let stream = futures::stream::pending::<Result<Bytes, std::io::Error>>();
    let call = Call::post("/api/v1/messages").admin().header("content-type", "application/json");
    let response = harness.call(call.body(Body::from_stream(stream))).await.expect(408);
    response.rejected(code::HEADER_TIMEOUT);
}

#[tokio::test]
async fn a_body_that_breaks_off() {
    let harness = Harness::new();
    let broken = std::io::Error::from(std::io::ErrorKind::ConnectionReset);
    let stream = futures::stream::iter([Ok(Bytes::from_static(b"{")), Err(broken)]);
    let call = Call::post("/api/v1/messages").admin().header("content-type", "application/json");
    harness.call(call.body(Body::from_stream(stream))).await.expect(400).rejected(code::BAD_REQUEST);
}
