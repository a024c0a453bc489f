//! Keeps a wrong clock out of ids, deadlines and other stored times. A node that has reached no other since
//! its start has only its own clock.

use axum::http::Method;
use hub_core::port::ReadError;

use crate::hub::Hub;
use crate::port_errors::unsettled_clock;
use crate::prefix::PREFIX;
use crate::problem::Problem;

/// Writes to these routes store nothing, and work without a leader.
const LOCAL_ROUTES: [&str; 2] = ["/session", "/relay-reports"];

/// Lets a write go on only once this node's time has settled.
pub(super) async fn require_settled_clock(hub: &Hub, method: &Method, route: &str) -> Result<(), Problem> {
    if hub.clock.is_settled() || !is_write(method, route) {
        return Ok(());
    }

    // A read barrier also settles the clock.
    match hub.read_control(true, hub.deadline()).await {
        Ok(_) => Ok(()),
        Err(ReadError::NoLeader | ReadError::Behind) => Err(unsettled_clock()),
        Err(error @ ReadError::Stopped) => Err(error.into()),
    }
}

fn is_write(method: &Method, route: &str) -> bool {
    !method.is_safe() && route.strip_prefix(PREFIX).is_some_and(|route| !LOCAL_ROUTES.contains(&route))
}
