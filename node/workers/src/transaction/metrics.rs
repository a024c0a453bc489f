//! Metrics of the coordinator. Only the node that leads counts, so the sum over the nodes is the cluster's.

use std::time::Duration;

use hub_core::id::ServiceName;
use hub_core::transaction::{Call, CallResult, Decision, Outcome, Reason, Transaction, Vote};
use prometheus::{
    Gauge, HistogramVec, IntCounter, IntCounterVec, Registry, register_gauge_with_registry,
    register_histogram_vec_with_registry, register_int_counter_vec_with_registry,
    register_int_counter_with_registry,
};

use super::session::VOTE_TIMEOUT_REASON;
use crate::labels::Labels;

/// Maximum number of services with their own label.
const MAX_LABELS: usize = 1_000;

/// The metrics of the coordinator.
#[derive(Debug)]
pub(super) struct Metrics {
    transactions: IntCounterVec,
    phases: HistogramVec,
    callbacks: IntCounterVec,
    /// Held messages that no transaction contained.
    pub(super) orphans: IntCounter,
    /// For how many seconds a sender's decision about a held message has been overdue.
    pub(super) undecided: Gauge,
    labels: Labels,
}

impl Metrics {
    pub(super) fn register(registry: &Registry) -> Result<Self, prometheus::Error> {
        Ok(Self {
            transactions: register_int_counter_vec_with_registry!(
                "hub_transactions_total",
                "Transactions decided, by mode, outcome and reason",
                &["mode", "outcome", "reason"],
                registry
            )?,
            phases: register_histogram_vec_with_registry!(
                "hub_transaction_phase_seconds",
                "Duration of a transaction phase, in seconds, by phase",
                &["phase"],
                vec![0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 5.0, 30.0],
                registry
            )?,
            callbacks: register_int_counter_vec_with_registry!(
                "hub_transaction_callbacks_total",
                "Calls to transaction participants, by service, phase and class of the answer",
                &["service", "phase", "class"],
                registry
            )?,
            orphans: register_int_counter_with_registry!(
                "hub_held_messages_dropped_total",
                "Held messages cancelled because no transaction contains them",
                registry
            )?,
            undecided: register_gauge_with_registry!(
                "hub_held_message_oldest_undecided_seconds",
                "Time that the oldest held message has waited for its sender's overdue decision, in seconds; 0 if none is overdue; reported only by the leader",
                registry
            )?,
            labels: Labels::new(MAX_LABELS),
        })
    }

    /// Counts a call of a participant; if `call` is `None`, a call for its status.
    pub(super) fn called(&self, service: &ServiceName, call: Option<Call>, response: &CallResult) {
        let class = match response {
            CallResult::Response { status, .. } | CallResult::Unclear { status, .. } => match status {
                200..=299 => "2xx",
                300..=399 => "3xx",
                409 => "409",
                400..=499 => "4xx",
                _ => "5xx",
            },
            CallResult::NoResponse(class) => class,
        };
        let phase = call.map_or("status", <&str>::from);
        self.callbacks.with_label_values(&[self.labels.label(service), phase, class]).inc();
    }

    /// Counts the decision on a transaction.
    pub(super) fn decided(&self, transaction: &Transaction) {
        let Some(decision) = transaction.decision() else { return };
        let one_shot = transaction.frozen_at == Some(transaction.created_at);
        let mode = if one_shot { "one_shot" } else { "explicit" };
        let labels = [mode, decision.outcome.into_str(), reason(transaction, decision)];
        self.transactions.with_label_values(&labels).inc();
        if let Some((from, to)) = transaction.frozen_at.zip(transaction.prepared_at) {
            self.observe_phase("prepare", to.since(from));
        }
    }

    /// Records that all participants know the decision.
    pub(super) fn ended(&self, transaction: &Transaction) {
        if let Some((decision, ended)) = transaction.decision().zip(transaction.ended_at()) {
            let phase = match decision.outcome {
                Outcome::Committed => "commit",
                Outcome::Aborted => "abort",
            };
            self.observe_phase(phase, ended.since(decision.at));
        }
    }

    fn observe_phase(&self, phase: &str, time: Duration) {
        self.phases.with_label_values(&[phase]).observe(time.as_secs_f64());
    }
}

/// The label for why it was decided so. A missing vote is recorded as a no, but counts as `timed_out`.
pub(super) fn reason(transaction: &Transaction, decision: &Decision) -> &'static str {
    let vote = match &decision.reason {
        Reason::VotedNo { branch } => transaction.branch(branch).and_then(|branch| branch.vote.as_ref()),
        _ => None,
    };
    match vote {
        Some(Vote::No { reason }) if **reason == *VOTE_TIMEOUT_REASON => "timed_out",
        _ => decision.reason.into_str(),
    }
}
