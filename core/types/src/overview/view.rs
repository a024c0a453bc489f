//! What is wrong in the hub, and how many messages it has.

use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;
use uuid::Uuid;

use crate::id::ServiceName;
use crate::time::Timestamp;

/// The whole hub at a glance.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct OverviewView {
    /// What is wrong, the worst first; at most 100.
    pub findings: Vec<Finding>,
    /// How many findings there are.
    pub findings_total: usize,
    /// Registered services.
    pub services: usize,
    /// All messages together; absent while the message store does not answer.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub messages: Option<MessageCounts>,
    /// Messages accepted and delivered in each minute of the last hour, oldest first. It begins when the
    /// answering node started.
    pub minutes: Vec<MinuteView>,
}

/// Something that is wrong, or that an operator should know.
#[skip_serializing_none]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Finding {
    /// `no_leader`, `node_away`, `node_behind`, `node_draining`, `node_check`, `replicas_differ`,
    /// `data_loss`, `transactions_paused`, `transactions_stuck`, `sagas_stuck`, `sagas_held_up`,
    /// `dead_letters`, `dead_letter_limit`, `blocked_keys`, `retry`, `backlog`, `backlog_full`,
    /// `health_check`, `shared_limit`, `access_denied`, `outbox`, `refused`, `snoozed`, `undecided`,
    /// `unknown_transactions`, `other_team` (only for a manager), or what messages wait for:
    /// `cluster_resume`, `registration`, `service_resume`, `instance`, `circuit_breaker`, `tenant_paused` or
    /// `tenant_limit`.
    #[cfg_attr(feature = "openapi", schema(example = "circuit_breaker"))]
    pub kind: String,
    /// `critical`, `warning` or `notice`.
    #[cfg_attr(feature = "openapi", schema(value_type = Severity))]
    pub severity: String,
    /// The service that it is about.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<String>))]
    pub service: Option<ServiceName>,
    /// The node that it is about.
    pub node: Option<u64>,
    /// With `refused`: the error code of the refusals.
    #[cfg_attr(feature = "openapi", schema(example = "HUB-1103"))]
    pub code: Option<String>,
    /// How many messages it concerns.
    pub messages: u64,
    /// With `data_loss`: the committed transactions that are known to have lost a message. With
    /// `unknown_transactions`: at most 100 of these.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(feature = "openapi", schema(value_type = Vec<String>))]
    pub transactions: Vec<Uuid>,
    /// Since when, if that is known.
    pub since: Option<Timestamp>,
    /// When it ends by itself; absent if something has to happen first.
    pub until: Option<Timestamp>,
    /// What is wrong, in one sentence.
    pub explanation: String,
    /// A command that helps, or shows more.
    #[cfg_attr(feature = "openapi", schema(example = "message-hub breakers reset orders"))]
    pub action: Option<String>,
}

impl Finding {
    /// A finding that is about no service or node in particular.
    #[must_use]
    pub fn new(
        kind: impl Into<String>,
        severity: Severity,
        explanation: impl Into<String>,
        action: &str,
    ) -> Self {
        Self {
            kind: kind.into(),
            severity: severity.to_string(),
            service: None,
            node: None,
            code: None,
            messages: 0,
            transactions: Vec::new(),
            since: None,
            until: None,
            explanation: explanation.into(),
            action: Some(action.to_owned()),
        }
    }

    /// The same finding about a service, and this many of its messages.
    #[must_use]
    pub fn service(self, name: &ServiceName, messages: u64, since: Option<Timestamp>) -> Self {
        Self { service: Some(name.clone()), messages, since, ..self }
    }

    /// Its severity; `None` for one that only a newer version knows.
    #[must_use]
    pub fn known_severity(&self) -> Option<Severity> {
        Severity::of(&self.severity)
    }
}

/// How bad a finding is. Later is worse.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, strum::Display, strum::EnumString,
)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum Severity {
    /// Somebody wanted it so, or it ends by itself.
    Notice,
    /// Somebody has to look at it.
    Warning,
    /// Messages are not delivered, or the cluster is in danger.
    Critical,
}

impl Severity {
    /// The severity that a response names; `None` for one that only a newer version knows.
    #[must_use]
    pub fn of(word: &str) -> Option<Self> {
        word.parse().ok()
    }
}

/// How many messages there are, from counters that may lag slightly.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct MessageCounts {
    /// Open messages: waiting, retrying or being delivered.
    pub open: u64,
    /// Open messages that are being delivered.
    pub in_flight: u64,
    /// Dead letters.
    pub dead_letters: u64,
    /// Accepted since the store was created.
    pub accepted_total: u64,
    /// Delivered since the store was created.
    pub delivered_total: u64,
}

/// One minute's traffic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct MinuteView {
    /// When the minute ended.
    #[cfg_attr(feature = "openapi", schema(value_type = String, format = DateTime))]
    pub at: Timestamp,
    /// Messages accepted in it.
    pub accepted: u64,
    /// Messages delivered in it.
    pub delivered: u64,
}
