//! `services test`: shows what the service answered to the test message, and the next step.

use std::time::Duration;

use hub_core::id::{MessageId, ServiceName};
use hub_core::message::Status;
use hub_types::command;
use message_hub_client::{Answer, Call, Client};
use serde::Deserialize;
use serde::de::IgnoredAny;

use super::service_path;
use crate::output::{self, Column};
use crate::{Exit, Failure, Output};

/// Leaves out the id and the status of the message: the hub may not have stored it, and keeps no dead letter
/// of a failed test.
const ITEM: &[Column] = &[
    ("error", "/error"),
    ("instance", "/attempt/instance"),
    ("outcome", "/attempt/outcome"),
    ("HTTP status", "/attempt/http_status"),
    ("error class", "/attempt/error_class"),
    ("took (ms)", "/attempt/duration_ms"),
    ("response", "/attempt/response"),
];

/// How long to wait for the state of a service that took the test message.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Deserialize)]
struct TestResult {
    message_id: MessageId,
    status: Status,
    #[serde(default)]
    attempt: Option<IgnoredAny>,
}

impl TestResult {
    /// What happened to the test message, and what to do next.
    fn summary(&self, service: &ServiceName) -> String {
        if self.status == Status::Delivered {
            format!(
                "{service} took the test message. To retry its waiting messages now: {}",
                command::breakers_reset(service)
            )
        } else if self.status.is_open() {
            // Only a message that the hub has stored can still be open.
            let id = self.message_id;
            format!("the test message is still on its way. To see how it ends: message-hub messages get {id}")
        } else if self.attempt.is_some() {
            format!(
                "{service} did not take the test message, which has the type hub.test. Check the address and the path that \
                 `message-hub services get {service}` shows, and test again"
            )
        } else {
            "the test message was not sent. To see what helps: message-hub overview".to_owned()
        }
    }
}

/// Whether the service is still paused. A test message also reaches a service that an answer 410 has paused.
async fn is_paused(client: &Client, service: &ServiceName) -> bool {
    #[derive(Deserialize)]
    struct Service {
        paused: bool,
    }
    let response = client.within(LOOKUP_TIMEOUT).send(Call::get(service_path(service, ""))).await;
    response.and_then(|response| response.json::<Service>()).is_ok_and(|service| service.paused)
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
    let result: TestResult = response.json()?;
    if output.is_table() {
        let is_paused = result.status == Status::Delivered && is_paused(client, service).await;
        output::note(&if is_paused { still_paused_notice(service) } else { result.summary(service) });
    }
    if result.status == Status::Delivered { Ok(()) } else { Err(Failure::Reported(Exit::Failed)) }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    const ID: &str = "00000000-0001-7000-8000-000000000001";

    fn summary(status: &str, attempt: &Value) -> String {
        let response = json!({"message_id": ID, "status": status, "attempt": attempt});
        serde_json::from_value::<TestResult>(response).unwrap().summary(&"demo".parse().unwrap())
    }

    #[test]
    fn only_an_id_that_can_be_looked_up_is_shown() {
        let attempt = json!({"outcome": "rejected"});
        assert!(summary("delivering", &Value::Null).ends_with(&format!("messages get {ID}")));
        for (status, attempt) in
            [("delivered", &attempt), ("dead_letter", &attempt), ("cancelled", &Value::Null)]
        {
            let summary = summary(status, attempt);
            assert!(summary.contains("message-hub ") && !summary.contains(ID), "{summary}");
        }
        assert!(ITEM.iter().all(|(_, pointer)| *pointer != "/message_id"));
    }
}
