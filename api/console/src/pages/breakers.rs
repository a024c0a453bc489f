//! The circuit breakers.

use super::list as listed;
use crate::api::Problem;
use crate::page::Page;
use crate::request::PageRequest;
use crate::shell::quoted;

/// The list.
pub(crate) async fn page(request: PageRequest) -> Result<Page, Problem> {
    let names = ["state"];
    let (page, _) =
        listed(&request, ("breakers.html", "Circuit breakers"), "/api/v1/circuit-breakers", &names, &[])
            .await?;
    let state =
        request.query().get("state").map(|state| format!(" --state {}", quoted(state))).unwrap_or_default();
    Ok(Page { command: format!("message-hub breakers list{state}"), ..page })
}
