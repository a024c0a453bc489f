//! The control state as the workers follow it.

use hub_core::control::State;
use tokio::sync::watch;

/// The control state as this node has applied it, with notification of its changes.
pub type Registry = watch::Receiver<State>;

/// Whether the services, or the standstill, may differ between two states. Under load, most changes concern transactions or
/// breakers.
#[must_use]
pub fn services_changed(before: &State, now: &State) -> bool {
    !before.services.ptr_eq(&now.services) || before.standstill != now.standstill
}
