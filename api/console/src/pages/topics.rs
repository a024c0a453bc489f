//! The topics. A single topic has the page of a service.

use hub_types::command;
use minijinja::value::Serde;
use minijinja::{Value, context};

use super::list as listed;
use crate::api::Problem;
use crate::page::Page;
use crate::request::PageRequest;

/// The list.
pub(crate) async fn list(request: PageRequest) -> Result<Page, Problem> {
    let (page, _) = listed(&request, ("topics.html", "Topics"), "/api/v1/topics", &[], &[]).await?;
    let lags = lags(&request).await?;
    Ok(Page { command: command::topics_list(), data: context! { lags, ..page.data }, ..page })
}

/// The statistics of the services that have a backlog, `by_name`, and whether these are all.
pub(super) async fn lags(request: &PageRequest) -> Result<Value, Problem> {
    let page = request.get_optional("/api/v1/stats/services?sort=backlog&limit=500").await?;
    let items = page["items"].as_array().map_or(&[][..], Vec::as_slice);
    let lagging = items.iter().filter(|service| service["backlog"].as_u64() > Some(0));
    let by_name =
        Value::from_pairs(lagging.map(|service| (service["name"].as_str(), Value::from(Serde(service)))));
    let is_complete = items
        .last()
        .and_then(|last| last["backlog"].as_u64())
        .is_some_and(|least| least == 0 || page["next_cursor"].is_null());
    Ok(context! { by_name, is_complete })
}
