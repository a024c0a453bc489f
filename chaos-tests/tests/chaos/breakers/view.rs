//! What a node reports about breakers and messages, with the fields that tests read.

use serde::Deserialize;

/// `GET /api/v1/circuit-breakers/{service}`.
#[derive(Clone, Debug, Deserialize)]
pub(super) struct Breaker {
    /// `closed`, `open` or `half_open`.
    pub(super) state: String,
    pub(super) retry_at: Option<String>,
    /// Since when it is not closed.
    pub(super) opened_at: Option<String>,
    pub(super) epoch: u64,
    pub(super) trip_count: u32,
    pub(super) votes: Vec<Vote>,
    pub(super) decide_at: Option<String>,
    pub(super) probe: Option<Probe>,
    pub(super) windows: Vec<Window>,
}

impl Breaker {
    pub(super) fn is_closed(&self) -> bool {
        self.state == "closed"
    }

    /// Whether this node calls the target unhealthy, and has therefore stopped sending to it.
    pub(super) fn is_locally_open(&self, node: u64) -> bool {
        self.windows.iter().any(|window| window.node_id == node && window.unhealthy.is_some())
    }
}

/// A node's vote about the target.
#[derive(Clone, Debug, Deserialize)]
pub(super) struct Vote {
    pub(super) node_id: u64,
    /// `healthy` or `unhealthy`.
    pub(super) stand: String,
}

/// The probe's grant.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub(super) struct Probe {
    pub(super) node_id: u64,
    pub(super) lease_until: String,
}

/// A node's own view of the target.
#[derive(Clone, Debug, Deserialize)]
pub(super) struct Window {
    pub(super) node_id: u64,
    /// Why it calls the target unhealthy, if it does.
    pub(super) unhealthy: Option<String>,
}

/// `GET /api/v1/circuit-breakers/{service}/events`, newest first.
#[derive(Clone, Debug, Deserialize)]
pub(super) struct Events {
    pub(super) items: Vec<Event>,
}

/// A change of its state.
#[derive(Clone, Debug, Deserialize)]
pub(super) struct Event {
    pub(super) epoch: u64,
    pub(super) why: String,
}

impl Events {
    /// How many changes there were for this reason after an epoch.
    pub(super) fn since(&self, epoch: u64, why: &str) -> usize {
        self.items.iter().filter(|event| event.epoch > epoch && event.why == why).count()
    }
}

/// `GET /api/v1/messages/{id}`.
#[derive(Clone, Debug, Deserialize)]
pub(super) struct Message {
    pub(super) status: String,
    pub(super) retry_at: Option<String>,
    pub(super) attempts: Vec<serde_json::Value>,
}
