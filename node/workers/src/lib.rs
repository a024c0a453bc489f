//! The background workers of a node, the lifecycle of their tasks, and the clock.

pub mod audit_writer;
pub mod backlog_gauges;
pub mod breaker;
pub mod breaker_state;
pub mod clock;
pub mod cluster_filter;
pub mod consumers;
pub mod control_copy;
pub mod control_port;
mod dead_letter_log;
pub mod delivery;
pub mod drainable_queue;
pub mod driver;
mod failure_log;
pub mod fan_out;
pub mod health_checker;
pub mod heartbeats;
pub mod ids;
pub mod jobs;
pub mod labels;
pub mod lifecycle;
pub mod markers;
pub mod projector;
pub mod rescheduler;
pub mod sagas;
pub mod schedules;
pub mod sweeper;
pub mod targets;
#[cfg(test)]
mod testing;
pub mod transaction;
pub mod watcher;

use hub_core::control::State;
use tokio::sync::watch;

/// The control state as this node has applied it, with notification of its changes.
pub type StateReceiver = watch::Receiver<State>;

/// Whether the services, or the restore hold, may differ between two states. Under load, most changes concern
/// transactions or breakers.
#[must_use]
pub fn services_changed(before: &State, now: &State) -> bool {
    !before.services.ptr_eq(&now.services) || before.restore_hold != now.restore_hold
}
