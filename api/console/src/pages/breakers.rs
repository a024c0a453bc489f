//! The circuit breakers.

use hub_types::command;

use super::list as listed;
use crate::api::Problem;
use crate::page::Page;
use crate::request::PageRequest;

/// The list.
pub(crate) async fn page(request: PageRequest) -> Result<Page, Problem> {
    let names = ["state"];
    let (page, _) =
        listed(&request, ("breakers.html", "Circuit breakers"), "/api/v1/circuit-breakers", &names, &[])
            .await?;
    Ok(Page { command: command::breakers_list(request.query().text("state")), ..page })
}
