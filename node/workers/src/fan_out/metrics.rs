//! Metrics of the fan-out.

use hub_core::id::ServiceName;
use hub_core::message::DeadReason;
use prometheus::{IntCounterVec, Registry, register_int_counter_vec_with_registry};

use crate::labels::Labels;

/// Number of topics with their own label.
const LABELLED_TOPICS: usize = 100;

pub(super) struct Metrics {
    publications: IntCounterVec,
    copies: IntCounterVec,
    labels: Labels,
}

impl Metrics {
    pub(super) fn register(registry: &Registry) -> Result<Self, prometheus::Error> {
        let publications = register_int_counter_vec_with_registry!(
            "hub_topic_publications_total",
            "Publications fanned out, by topic and result: copied or no_subscriber",
            &["topic", "result"],
            registry
        )?;
        let copies = register_int_counter_vec_with_registry!(
            "hub_topic_copies_total",
            "Copies stored for subscribers, by topic and result: accepted, backlog_full or access_denied",
            &["topic", "result"],
            registry
        )?;
        Ok(Self { publications, copies, labels: Labels::new(LABELLED_TOPICS) })
    }

    pub(super) fn published(&self, topic: &ServiceName, subscribers: usize) {
        let result = if subscribers > 0 { "copied" } else { "no_subscriber" };
        self.publications.with_label_values(&[self.labels.label(topic), result]).inc();
    }

    pub(super) fn copied(&self, topic: &ServiceName, accepted: u64) {
        let topic = self.labels.label(topic);
        self.copies.with_label_values(&[topic, "accepted"]).inc_by(accepted);

        // A rate misses the first increase of a series that does not begin at zero.
        for reason in [DeadReason::BacklogFull, DeadReason::AccessDenied] {
            self.copies.with_label_values(&[topic, reason.into_str()]).inc_by(0);
        }
    }

    pub(super) fn dead_lettered(&self, topic: &ServiceName, reason: DeadReason) {
        self.copies.with_label_values(&[self.labels.label(topic), reason.into_str()]).inc();
    }
}
