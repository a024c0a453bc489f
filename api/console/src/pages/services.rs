//! The services, and which of them are healthy.

use askama::Template;
use hub_types::command;
use hub_types::stats::{ServiceStats, ServiceStatsPage};

use crate::api::Problem;
use crate::html::{self, Badge};
use crate::list::List;
use crate::page::Page;
use crate::parts::traffic;
use crate::rate::RateUnit;
use crate::request::PageRequest;
use crate::viewer::Viewer;
use crate::{chart, text};

/// The value of `sort` for each column, and its heading.
const COLUMNS: [(&str, &str); 8] = [
    ("name", "Service"),
    ("rate", "Rate"),
    ("error_ratio", "Errors"),
    ("p95_ms", "p95"),
    ("backlog", "Backlog"),
    ("oldest_due_seconds", "Oldest due"),
    ("dead_letters", "Dead letters"),
    ("breaker", "Breaker"),
];

#[derive(Template)]
#[template(path = "services.html")]
struct ServiceList<'a> {
    list: &'a List,
    services: ServiceStatsPage,
    unit: RateUnit,
    sort: &'a str,
    /// The query without `sort`.
    unsorted: String,
}

pub(crate) async fn list(request: PageRequest, _: Viewer) -> Result<Page, Problem> {
    let names = ["status", "tag", "range", "sort"];
    let (list, services) =
        List::read::<ServiceStatsPage>(&request, "/api/v1/stats/services", &names, &[]).await?;

    let content = ServiceList {
        list: &list,
        unit: RateUnit::fitting(services.items.iter().map(|service| service.traffic.rate)),
        services,
        sort: request.query().get("sort").unwrap_or("name"),
        unsorted: request.query().select(&["status", "tag", "range"], &[]),
    };
    Ok(Page::new("Services", &content)
        .api_path(&list.api_path)
        .command(command::services_list(list.asked("status"), list.asked("tag"))))
}

/// The mode of a service that the hub does not call, or else its health, if that is known.
fn badge(service: &ServiceStats) -> Option<Badge> {
    match service.mode.as_deref()? {
        "push" => {
            service.status.as_ref().filter(|status| service.checked || *status != "passing").map(html::status)
        }
        mode => Some(html::badge(mode, "")),
    }
}
