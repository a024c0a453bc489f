//! Refuses work while the cluster writes formats that this version does not serve with. No handler needs to
//! ask for formats up to [`Formats::OLDEST_SERVED`](hub_core::formats::Formats::OLDEST_SERVED).

use std::time::Duration;

use hub_core::control::State;
use hub_core::error::code;
use hub_core::port::Check;

use crate::hub::Hub;
use crate::prefix::PREFIX;
use crate::problem::Problem;

/// What an operator needs in order to see and remove a member that keeps the formats from being raised.
const MEMBERSHIP_ROUTES: [&str; 7] = [
    "/cluster",
    "/cluster/quorum",
    "/cluster/members/{id}",
    "/cluster/drain",
    "/cluster/undrain",
    "/cluster/transfer-leader",
    "/session",
];

/// Lets a call go on only if the node serves, or if the call is about the cluster's members.
pub(super) fn require_served_formats(hub: &Hub, route: &str) -> Result<(), Problem> {
    let is_work = || route.strip_prefix(PREFIX).is_some_and(|route| !MEMBERSHIP_ROUTES.contains(&route));
    if hub.view.with(State::has_served_formats) || !is_work() {
        return Ok(());
    }

    // The check names the members that are too old.
    let check = hub.cluster.readiness().checks.into_iter().find(|check| check.name == Check::FORMATS);
    let detail = check.map_or_else(|| "the cluster is raising its formats".to_owned(), |check| check.detail);
    Err(Problem::new(code::NOT_READY, detail).retry_after(Duration::from_secs(1)))
}
