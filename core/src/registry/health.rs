//! Health checks: their settings, the states, and the thresholds between a result and a change of state.

use std::sync::Arc;
use std::time::Duration;

use hub_types::enums::HealthView;
use serde::{Deserialize, Serialize};

/// The health of an instance, as the cluster has agreed on it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Health {
    /// It answers.
    #[default]
    Passing,
    /// It answers that it is busy (429).
    Warning,
    /// It does not answer, or reports a fault: it gets no deliveries and is left out of discovery, unless too
    /// few others are left.
    Critical,
}

impl From<Health> for HealthView {
    fn from(health: Health) -> Self {
        match health {
            Health::Passing => Self::Passing,
            Health::Warning => Self::Warning,
            Health::Critical => Self::Critical,
        }
    }
}

/// How instances of a service are checked.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CheckKind {
    /// `GET {url}{path}`: 2xx passes, 429 warns, all else fails.
    Http,
    /// A TCP connection that is made in time passes.
    Tcp,
    /// The instance sends heartbeats, and passes while they arrive.
    Ttl,
    /// Not checked: always passing.
    #[default]
    None,
}

/// A service's check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealthCheck {
    pub kind: CheckKind,
    /// Path for `http`; default `/health`.
    pub path: Arc<str>,
    /// Seconds between checks, or between heartbeats, 1 to 3600; default 10.
    pub interval_s: u32,
    /// Seconds until a check counts as failed, 1 to 60, at most the interval; default 2.
    pub timeout_s: u32,
    /// Good results in a row after which an instance is passing again; default 2.
    pub healthy: u8,
    /// Bad results in a row, or missing heartbeats, after which it is critical; default 3.
    pub unhealthy: u8,
    /// Seconds after which a critical instance is removed, 1 to 2,592,000; never if `None`.
    pub deregister_after_s: Option<u32>,
    /// Headers of `http` checks, as for deliveries; those of deliveries if `None`.
    pub headers: Option<Vec<(Arc<str>, Arc<str>)>>,
}

impl HealthCheck {
    /// How long an instance may go without a heartbeat before it is critical.
    #[must_use]
    pub fn ttl(&self) -> Duration {
        Duration::from_secs(u64::from(self.interval_s.max(1)) * u64::from(self.unhealthy.max(1)))
    }

    /// Whether nodes check the instances themselves.
    #[must_use]
    pub const fn is_active(&self) -> bool {
        matches!(self.kind, CheckKind::Http | CheckKind::Tcp)
    }
}

impl Default for HealthCheck {
    fn default() -> Self {
        Self {
            kind: CheckKind::None,
            path: "/health".into(),
            interval_s: 10,
            timeout_s: 2,
            healthy: 2,
            unhealthy: 3,
            deregister_after_s: None,
            headers: None,
        }
    }
}

/// Counts results in a row and says when the state changes. Lives on the checking node only.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HealthTracker {
    current: Health,
    candidate: Health,
    consecutive: u8,
}

impl HealthTracker {
    /// Starts from the replicated state.
    #[must_use]
    pub const fn new(current: Health) -> Self {
        Self { current, candidate: current, consecutive: 0 }
    }

    /// The state after all results so far.
    #[must_use]
    pub const fn current(&self) -> Health {
        self.current
    }

    /// Takes back a change to critical that another node did not confirm: the state is still `current`, and
    /// the next bad result proposes the change again.
    pub const fn revert(&mut self, current: Health, check: &HealthCheck) {
        *self = Self { current, candidate: Health::Critical, consecutive: check.unhealthy.saturating_sub(1) };
    }

    /// Takes one result; `Some` when the state changes with it.
    pub fn observe(&mut self, result: Health, check: &HealthCheck) -> Option<Health> {
        if result == self.current {
            self.candidate = result;
            self.consecutive = 0;
            return None;
        }
        self.consecutive = if result == self.candidate { self.consecutive.saturating_add(1) } else { 1 };
        self.candidate = result;
        let needed = if result == Health::Critical { check.unhealthy } else { check.healthy };
        if self.consecutive < needed.max(1) {
            return None;
        }
        self.current = result;
        self.consecutive = 0;
        Some(result)
    }
}
