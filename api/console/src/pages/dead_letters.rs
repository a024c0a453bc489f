//! Messages that the hub gave up on, by service, type and cause.

use futures::future::try_join;
use hub_types::command;
use minijinja::{Value, context};

use super::list as listed;
use crate::api::Problem;
use crate::bulk;
use crate::page::Page;
use crate::request::PageRequest;

/// The parameters of the API that the page offers.
pub(crate) const FILTER: [&str; 7] =
    ["service", "sender_service", "message_type", "correlation_id", "reason", "error", "target_reason"];

/// Groups, jobs and the newest messages.
pub(crate) async fn page(request: PageRequest) -> Result<Page, Problem> {
    let service = request.query().select(&["service"], &[]);
    let (groups, jobs) =
        try_join(bulk::groups(&request, &service), request.get_optional("/api/v1/dead-letters/jobs")).await?;
    let (page, _) =
        listed(&request, ("dead_letters.html", "Dead letters"), "/api/v1/dead-letters", &FILTER, &[]).await?;
    let data = context! { groups => Value::from_serialize(groups), jobs => Value::from_serialize(jobs), ..page.data };
    let query = request.query();

    // The command has no flags for the other fields, so it would show something else.
    let is_narrower = FILTER.iter().any(|name| *name != "service" && query.get(name).is_some());
    let command = if is_narrower { String::new() } else { command::dead_letters_list(query.text("service")) };
    Ok(Page { data, command, ..page })
}
