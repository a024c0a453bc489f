//! The circuit breakers.

use super::list as listed;
use crate::api::Problem;
use crate::ask::Ask;
use crate::page::Page;
use crate::shell::quoted;

/// The list.
pub(crate) async fn page(ask: Ask) -> Result<Page, Problem> {
    let names = ["state"];
    let (page, _) =
        listed(&ask, ("breakers.html", "Circuit breakers"), "/api/v1/circuit-breakers", &names, &[]).await?;
    let state =
        ask.query().get("state").map(|state| format!(" --state {}", quoted(state))).unwrap_or_default();
    Ok(Page { command: format!("message-hub breakers list{state}"), ..page })
}
