//! The nodes: their health, and which of them may be stopped.

use futures::future::{try_join, try_join_all};
use hub_types::command;
use minijinja::value::Serde;
use minijinja::{Value, context};

use crate::api::Problem;
use crate::page::Page;
use crate::request::PageRequest;

/// All nodes.
pub(crate) async fn page(request: PageRequest) -> Result<Page, Problem> {
    let cluster = request.get("/api/v1/cluster").await?;
    let nodes = cluster["nodes"].as_array().map(Vec::as_slice).unwrap_or_default();
    let paths: Vec<String> =
        nodes.iter().map(|node| format!("/api/v1/cluster/quorum?without={}", node["id"])).collect();
    let stops = try_join_all(paths.iter().map(|path| request.get_optional(path)));
    let (stops, stats) = try_join(stops, request.get_optional("/api/v1/stats")).await?;
    let nodes: Vec<Value> = nodes
        .iter()
        .zip(stops)
        .map(|(node, stop)| context! { stop => Serde(stop), ..Value::from(Serde(node)) })
        .collect();
    let reports = Value::from(Serde(&stats["coverage"]["nodes"]));
    Ok(Page {
        template: "cluster.html",
        title: "Cluster".to_owned(),
        data: context! { nodes, reports, cluster => Serde(&cluster) },
        api_path: "/api/v1/cluster".to_owned(),
        command: command::cluster_status(),
    })
}
