//! The access rules, and what they have not allowed.

use hub_types::command;
use minijinja::value::Serde;
use minijinja::{Value, context};

use super::list;
use crate::api::Problem;
use crate::page::Page;
use crate::request::PageRequest;

/// The rules, and the denials of the last day.
pub(crate) async fn page(request: PageRequest) -> Result<Page, Problem> {
    let (page, _) = list(&request, ("access.html", "Access"), "/api/v1/access", &[], &[]).await?;
    let stats = Value::from(Serde(request.get_optional("/api/v1/stats?range=24h").await?));

    Ok(Page { command: command::access_list(), data: context! { stats, ..page.data }, ..page })
}
