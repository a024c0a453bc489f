//! What happened to a message: its attempts, its end, and what people did.

use std::fmt::Display;

use askama::Template;
use askama::filters::HtmlSafe;
use hub_types::audit::AuditView;
use hub_types::id::NodeId;
use hub_types::message::{AttemptView, MessageStatus, MessageView};
use hub_types::raw_json::pretty;
use hub_types::time::Timestamp;

use super::waits_for;
use crate::{text, time};

/// While a message waits for one of these, the time of its retry means nothing.
const WAITS_WITHOUT_END: [&str; 7] = [
    "service_resume",
    "registration",
    "instance",
    "cluster_resume",
    "consumer",
    "tenant_paused",
    "tenant_limit",
];

#[derive(Template)]
#[template(path = "message_history.html")]
pub(super) struct History<'a> {
    pub(super) message: &'a MessageView<'a>,
    pub(super) audit: &'a [AuditView],
    /// The target has several instances.
    pub(super) names_instances: bool,
    /// Somebody holds the circuit breaker of the target open.
    pub(super) is_held_back: bool,
}

impl HtmlSafe for History<'_> {}

impl History<'_> {
    fn runs(&self) -> Vec<Run<'_>> {
        let is_alike = |one: &AttemptView, next: &AttemptView| {
            (&one.outcome, one.http_status, &one.error_class, &one.response)
                == (&next.outcome, next.http_status, &next.error_class, &next.response)
        };
        let runs = self.message.attempts.as_deref().unwrap_or_default().chunk_by(is_alike);
        runs.filter_map(|attempts| Some(Run { attempts, first: attempts.first()?, last: attempts.last()? }))
            .collect()
    }

    fn reply(&self) -> Option<String> {
        text::json(&self.message.reply.as_ref()?.body).map(|json| pretty(&json))
    }

    fn cause_of_death(&self) -> String {
        let cause = match self.message.reason.as_deref().unwrap_or(text::MISSING) {
            "rejected" => "the answer says that another try is useless",
            "exhausted" => "no attempts were left",
            "gone" => "the service is gone for good",
            "too_old" => "the message was too old",
            "no_target" => "nobody registered the service in time",
            "backlog_full" => "the target's backlog was full",
            "access_denied" => "the target's access rule does not allow its publisher",
            other => return text::words(other),
        };
        cause.to_owned()
    }

    fn next_attempt(&self) -> Option<Timestamp> {
        let is_planned = matches!(self.message.status, MessageStatus::Pending | MessageStatus::Retrying)
            && !self.is_held_back
            && !waits_for(self.message, &WAITS_WITHOUT_END);
        self.message.retry_at.filter(|_| is_planned)
    }

    /// Oldest first.
    fn deeds(&self) -> Vec<&AuditView> {
        self.audit.iter().rev().filter(|entry| !entry.action.ends_with(".asked")).collect()
    }
}

fn deed(action: &str) -> &str {
    match action {
        "dead_letter.replay" => "Replayed",
        "dead_letter.discard" => "Discarded",
        "message.cancel" => "Cancelled",
        "message.erase" => "Erased",
        "message.erase.refused" => "Erasure refused, asked",
        other => other,
    }
}

/// Attempts that follow each other and ended alike.
struct Run<'a> {
    attempts: &'a [AttemptView],
    first: &'a AttemptView,
    last: &'a AttemptView,
}

impl Run<'_> {
    fn numbers(&self) -> String {
        match self.attempts {
            [only] => format!("Attempt {}", only.number),
            _ => format!("Attempts {} to {}", self.first.number, self.last.number),
        }
    }

    fn is_delivered(&self) -> bool {
        self.last.outcome == "delivered"
    }

    fn is_by_consumer(&self) -> bool {
        NodeId(self.last.node) == NodeId::CONSUMER
    }

    fn consumer_outcome(&self) -> String {
        let outcome = match &*self.last.outcome {
            "delivered" => "the consumer acknowledged it",
            "failed" => "the consumer returned it with a nack",
            "rejected" => "the consumer rejected it",
            "no_answer" => "the lease expired",
            other => return text::words(other),
        };
        outcome.to_owned()
    }

    /// Why there was no answer. The name of the target follows.
    fn failure(&self) -> &'static str {
        match self.last.error_class.as_deref() {
            Some("connect") => "could not connect to",
            Some("name_not_found") => "found no address for",
            Some("connect_timeout") => "got no connection to",
            Some("tls") => "could not agree on encryption with",
            Some("timeout") => "got no answer in time from",
            Some("broken") => "lost the connection to",
            Some("guarded") => "must not call",
            Some("lease_expired") => "the node that called was lost; it called",
            _ => "no answer from",
        }
    }

    fn instances(&self) -> String {
        distinct(self.attempts.iter().filter_map(|attempt| attempt.instance.as_deref()))
    }

    fn nodes(&self) -> String {
        distinct(self.attempts.iter().map(|attempt| attempt.node))
    }
}

/// A list in which each value comes once.
fn distinct(values: impl Iterator<Item: Display + PartialEq>) -> String {
    let mut seen = Vec::new();
    for value in values {
        if !seen.contains(&value) {
            seen.push(value);
        }
    }
    text::list(seen)
}
