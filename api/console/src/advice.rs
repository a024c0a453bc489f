//! Explains a failed attempt to a reader who does not know the hub, and says what to do about it.

use hub_types::consumer::timeout_advice;
use hub_types::id::NodeId;
use hub_types::message::{AttemptView, MessageStatus, MessageView};
use hub_types::target_reason;

use crate::text::{millis, shorten};

/// How much of the target's own words a cause quotes.
const MAX_QUOTED_CHARS: usize = 200;

/// What helps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Remedy {
    /// Start the service, or correct its address.
    Address,
    /// Give hub and service the same secret.
    Secret,
    /// Send corrected content.
    Content,
    /// The service itself has to be repaired.
    Service,
}

/// The meaning of a failure.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Advice {
    /// What happened.
    pub(crate) cause: String,
    /// What to do.
    pub(crate) step: String,
    /// The action that the page offers.
    pub(crate) cure: Remedy,
    /// The instance that was called.
    pub(crate) instance: Option<String>,
}

/// Explains the last attempt to deliver a message; `None` if there was none, or it did not fail.
pub(crate) fn advise(message: &MessageView<'_>) -> Option<Advice> {
    let target = &message.target_service;
    let last = message.last_attempt()?;
    if last.outcome == "delivered" || last.error_class.as_deref() == Some("snoozed") {
        return None;
    }
    let (cause, step, cure) = match last.http_status {
        _ if let Some(diagnosis) = diagnose_unreadable(last) => diagnosis,
        Some(status) => diagnose_status(status),
        None if NodeId(last.node) == NodeId::CONSUMER => diagnose_consumer(&last.outcome)?,
        None => diagnose_error_class(last.error_class.as_deref()?)?,
    };
    let status = last.http_status.map(|status| format!(" (it answered {status})")).unwrap_or_default();
    let said = last.response.as_deref().and_then(target_reason::from_response);
    let said = said.map(|said| format!(": “{}”", shorten(&said, MAX_QUOTED_CHARS))).unwrap_or_default();

    // The hub does not try dead letters again.
    let end = match (cure, message.status == MessageStatus::DeadLetter) {
        (Remedy::Content, _) => "",
        (_, true) => " Then replay the message.",
        (_, false) => " The hub retries by itself.",
    };
    let limit = if last.error_class.as_deref() == Some("timeout") {
        format!(" The attempt ended after {}, and {}.", millis(last.duration_ms), timeout_advice())
    } else {
        String::new()
    };
    Some(Advice {
        cause: format!("{target} {cause}{status}{said}"),
        step: format!("{step}{limit}{end}"),
        cure,
        instance: last.instance.clone(),
    })
}

/// What the service did, what helps, and the action that the page offers.
type Diagnosis = (&'static str, &'static str, Remedy);

const fn diagnose_status(status: u16) -> Diagnosis {
    match status {
        401 | 403 => (
            "did not accept the hub's signature",
            "Check the signing secret that the service uses. If you do not have it, make a new one.",
            Remedy::Secret,
        ),
        404 | 405 => (
            "has nothing at the address that the hub calls",
            "Correct the address or the path of the service.",
            Remedy::Address,
        ),
        410 => (
            "says that it is gone for good",
            "If that was a mistake, start the service again and register it.",
            Remedy::Address,
        ),
        408 | 429 | 503 => {
            ("has too much to do", "Wait until it has less to do, or give it more room.", Remedy::Service)
        }
        400..=499 => (
            "refused the content of this message",
            "Read its answer, correct the content and send it as a new message. The same content would be refused again.",
            Remedy::Content,
        ),
        _ => (
            "failed while it handled the message",
            "Look into the service's own log, and repair the service.",
            Remedy::Service,
        ),
    }
}

/// For a consumer that has pulled or deferred the message.
fn diagnose_consumer(outcome: &str) -> Option<Diagnosis> {
    Some(match outcome {
        "rejected" => diagnose_status(422),
        "failed" => diagnose_status(500),
        "no_answer" => (
            "let its lease on the message expire without an ack",
            "Check whether the consumer crashes, or must extend its lease.",
            Remedy::Service,
        ),
        _ => return None,
    })
}

fn diagnose_unreadable(attempt: &AttemptView) -> Option<Diagnosis> {
    match attempt.error_class.as_deref()? {
        "unreadable_type" => Some((
            "has no handler for this message type",
            "Deploy a release that handles it.",
            Remedy::Service,
        )),
        // Outside a saga it is rejected, and can be corrected like any other.
        "unreadable_content" if attempt.outcome != "rejected" => {
            Some(("cannot read this content", "Deploy a release that accepts it.", Remedy::Service))
        }
        _ => None,
    }
}

fn diagnose_error_class(class: &str) -> Option<Diagnosis> {
    Some(match class {
        "connect" => (
            "does not run at its address: nothing answers there",
            "Start the service, or correct its address.",
            Remedy::Address,
        ),
        "name_not_found" => (
            "has an address whose host name does not exist",
            "Correct the address of the service.",
            Remedy::Address,
        ),
        "connect_timeout" => (
            "cannot be reached: its address does not answer",
            "Check that the service runs, and that no firewall is in the way.",
            Remedy::Address,
        ),
        "tls" => (
            "has a certificate that the hub does not trust",
            "Renew the certificate, or give the hub its authority.",
            Remedy::Service,
        ),
        "proxy" => (
            "cannot be reached through the hub's proxy",
            "Check that the proxy runs and allows tunnels to this address, or list the service in NO_PROXY.",
            Remedy::Service,
        ),
        "guarded" => (
            "has an address that the hub must not call",
            "Register another address, or allow this one in the hub's settings.",
            Remedy::Address,
        ),
        "timeout" => (
            "did not answer within its timeout",
            "The service may still be working on the message.",
            Remedy::Service,
        ),
        "broken" | "lease_expired" => (
            "got the message but did not say whether it worked",
            "Check why the service does not answer, and that it ignores a message whose id it has already seen.",
            Remedy::Service,
        ),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::tests::fixtures::{attempt, message};

    fn advice(status: &str, attempts: Vec<Value>) -> Option<Advice> {
        let mut message = message(status, "retry");
        message["attempts"] = attempts.into_iter().map(attempt).collect();
        advise(&serde_json::from_str(&message.to_string()).unwrap())
    }

    fn cure(attempt: Value) -> Option<Remedy> {
        advice("retrying", vec![attempt]).map(|advice| advice.cure)
    }

    #[test]
    fn each_kind_of_failure_has_its_cure() {
        for (status, expected) in [
            (401, Remedy::Secret),
            (403, Remedy::Secret),
            (404, Remedy::Address),
            (408, Remedy::Service),
            (410, Remedy::Address),
            (422, Remedy::Content),
            (429, Remedy::Service),
            (500, Remedy::Service),
        ] {
            assert_eq!(cure(json!({"outcome": "failed", "http_status": status})), Some(expected), "{status}");
        }
        let unanswered = |class: &str| cure(json!({"outcome": "not_sent", "error_class": class}));
        assert_eq!(unanswered("connect"), Some(Remedy::Address));
        assert_eq!(unanswered("timeout"), Some(Remedy::Service));
        assert_eq!(cure(json!({"outcome": "delivered", "http_status": 200})), None);
        assert_eq!(advice("pending", Vec::new()), None);
    }

    #[test]
    fn the_cause_quotes_the_target_without_its_json() {
        let refused =
            json!({"outcome": "rejected", "http_status": 422, "response": r#"{"error":"no name"}"#});

        let cause = advice("dead_letter", vec![refused]).unwrap().cause;

        assert_eq!(cause, "orders refused the content of this message (it answered 422): “no name”");
    }

    #[test]
    fn nobody_waits_for_a_hub_that_has_given_up() {
        let step = |status: &str, http_status: u16| {
            advice(status, vec![json!({"outcome": "failed", "http_status": http_status})]).unwrap().step
        };
        assert_eq!(
            step("dead_letter", 503),
            "Wait until it has less to do, or give it more room. Then replay the message."
        );
        assert_eq!(
            step("retrying", 503),
            "Wait until it has less to do, or give it more room. The hub retries by itself."
        );
        assert!(step("dead_letter", 422).ends_with("The same content would be refused again."));
    }
}
