//! The overview: whether anything is wrong, and what is going on.

use futures::try_join;
use hub_types::command;
use minijinja::context;
use minijinja::value::Serde;

use crate::api::Problem;
use crate::page::Page;
use crate::request::PageRequest;
use crate::stats;

/// Findings, traffic and nodes.
pub(crate) async fn page(request: PageRequest) -> Result<Page, Problem> {
    let (overview, cluster, stats) = try_join!(
        request.get("/api/v1/overview"),
        request.get_optional("/api/v1/cluster"),
        stats::load(&request, None)
    )?;
    Ok(Page {
        template: "overview.html",
        title: "Overview".to_owned(),
        data: context! { stats, overview => Serde(overview), cluster => Serde(cluster) },
        api_path: "/api/v1/overview".to_owned(),
        command: command::overview(),
    })
}
