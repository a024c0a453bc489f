//! `services test`: shows what the service answered to the test message, and the next step.

use hub_core::id::ServiceName;
use hub_core::message::Status;
use hub_types::command;
use hub_types::service::{ServiceView, TestView};
use message_hub_client::{Answer, Client};

use super::{fetch_optional, service_path};
use crate::output::{self, Column, optional};
use crate::{Exit, Failure, Output};

/// Leaves out the id and the status of the message: the hub may not have stored it, and keeps no dead letter
/// of a failed test.
const ITEM: &[Column<TestView>] = &[
    ("error", |test| optional(test.error.as_ref())),
    ("instance", |test| optional(test.attempt.as_ref().and_then(|attempt| attempt.instance.as_ref()))),
    ("outcome", |test| optional(test.attempt.as_ref().map(|attempt| &attempt.outcome))),
    ("HTTP status", |test| optional(test.attempt.as_ref().and_then(|attempt| attempt.http_status))),
    ("error class", |test| optional(test.attempt.as_ref().and_then(|attempt| attempt.error_class.as_ref()))),
    ("took (ms)", |test| optional(test.attempt.as_ref().map(|attempt| attempt.duration_ms))),
    ("response", |test| optional(test.attempt.as_ref().and_then(|attempt| attempt.response.as_ref()))),
];

fn is_delivered(test: &TestView) -> bool {
    test.status == Status::Delivered.into_str()
}

/// What happened to the test message, and what to do next.
fn summary(test: &TestView, service: &ServiceName) -> String {
    if is_delivered(test) {
        format!(
            "{service} took the test message. To retry its waiting messages now: {}",
            command::breakers_reset(service)
        )
    } else if test.status.parse().is_ok_and(Status::is_open) {
        // Only a message that the hub has stored can still be open.
        let id = &test.message_id;
        format!("the test message is still on its way. To see how it ends: message-hub messages get {id}")
    } else if test.attempt.is_some() {
        format!(
            "{service} did not take the test message, which has the type hub.test. Check the address and the path that \
                 `message-hub services get {service}` shows, and test again"
        )
    } else {
        "the test message was not sent. To see what helps: message-hub overview".to_owned()
    }
}

/// Whether the service is still paused. A test message also reaches a service that an answer 410 has paused.
async fn is_paused(client: &Client, service: &ServiceName) -> bool {
    fetch_optional::<ServiceView>(client, service_path(service, ""))
        .await
        .is_some_and(|service| service.paused)
}

fn still_paused_notice(service: &ServiceName) -> String {
    format!(
        "{service} took the test message, but is still paused: its other messages wait. To deliver them: message-hub services \
         resume {service}"
    )
}

pub(super) async fn show(
    client: &Client,
    output: Output,
    service: &ServiceName,
    response: &Answer,
) -> Result<(), Failure> {
    output.item(&response.body, ITEM)?;
    let test: TestView = response.json()?;
    if output.is_table() {
        let is_paused = is_delivered(&test) && is_paused(client, service).await;
        output::note(&if is_paused { still_paused_notice(service) } else { summary(&test, service) });
    }
    if is_delivered(&test) { Ok(()) } else { Err(Failure::Reported(Exit::Failed)) }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    const ID: &str = "00000000-0001-7000-8000-000000000001";

    #[test]
    fn only_an_id_that_can_be_looked_up_is_shown() {
        let service = "demo".parse().unwrap();
        let test = |status: &str, attempt: &Value| -> TestView {
            serde_json::from_value(json!({"message_id": ID, "status": status, "attempt": attempt})).unwrap()
        };
        let attempt = json!({
            "number": 1, "node": 1, "started_at": "2026-11-23T08:00:00Z", "duration_ms": 5, "outcome": "rejected",
        });

        assert!(
            summary(&test("delivering", &Value::Null), &service).ends_with(&format!("messages get {ID}"))
        );
        for test in
            [test("delivered", &attempt), test("dead_letter", &attempt), test("cancelled", &Value::Null)]
        {
            let summary = summary(&test, &service);
            assert!(summary.contains("message-hub ") && !summary.contains(ID), "{summary}");
            assert!(ITEM.iter().all(|(_, cell)| !cell(&test).contains(ID)));
        }
    }
}
