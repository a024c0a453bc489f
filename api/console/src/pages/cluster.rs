//! The nodes: their health, and which of them may be stopped.

use askama::Template;
use axum::http::Method;
use futures::future::{try_join, try_join_all};
use hub_types::cluster::{CheckView, ClusterView, DrainInput, NodeView, QuorumView};
use hub_types::command;
use hub_types::stats::{NodeCoverage, StatsView};
use serde_json::json;

use crate::api::Problem;
use crate::button::Button;
use crate::page::Page;
use crate::request::PageRequest;
use crate::viewer::Viewer;
use crate::{html, text, time};

#[derive(Template)]
#[template(path = "cluster.html")]
struct ClusterPage<'a> {
    me: &'a Viewer,
    cluster: &'a ClusterView,
    /// Each node, and whether it may be stopped.
    nodes: Vec<(&'a NodeView, Option<QuorumView>)>,
    reports: Vec<NodeCoverage>,
}

pub(crate) async fn page(request: PageRequest, me: Viewer) -> Result<Page, Problem> {
    let api_path = "/api/v1/cluster";
    let cluster: ClusterView = request.get(api_path).await?;
    let paths: Vec<String> =
        cluster.nodes.iter().map(|node| format!("{api_path}/quorum?without={}", node.id)).collect();
    let stops = try_join_all(paths.iter().map(|path| request.get_optional(path)));
    let (stops, stats) = try_join(stops, request.get_optional::<StatsView>("/api/v1/stats")).await?;

    let content = ClusterPage {
        me: &me,
        cluster: &cluster,
        nodes: cluster.nodes.iter().zip(stops).collect(),
        reports: stats.map(|stats| stats.coverage.nodes).unwrap_or_default(),
    };
    Ok(Page::new("Cluster", &content).api_path(api_path).command(command::cluster_status()))
}

impl ClusterPage<'_> {
    /// Whether a majority of the voters answers. Without that, no node can be removed.
    fn has_quorum(&self) -> bool {
        let voters = &self.cluster.groups.control.voters;
        let live = self.cluster.nodes.iter().filter(|node| node.live && voters.contains(&node.id));
        live.count() > voters.len() / 2
    }

    fn led_groups(&self, node: &NodeView) -> Vec<String> {
        let led = self.cluster.groups.iter().filter(|(_, group)| group.leader == Some(node.id));
        led.map(|(name, _)| name.to_string()).collect()
    }

    /// The committed entries of all groups that the node has not applied.
    fn lag(&self, node: &NodeView) -> u64 {
        let lags = self.cluster.groups.iter().map(|(name, group)| {
            group
                .committed_index
                .saturating_sub(node.applied.get(name.into_str()).copied().unwrap_or_default())
        });
        lags.sum()
    }

    fn report(&self, node: &NodeView) -> Option<&NodeCoverage> {
        self.reports.iter().find(|report| report.id == node.id)
    }

    fn free_disk(&self, node: &NodeView) -> String {
        text::bytes(self.report(node).and_then(|report| report.free_disk_bytes))
    }

    fn uptime(&self, node: &NodeView) -> String {
        let start = self.report(node).and_then(|report| report.started_at);
        start.map_or_else(|| text::MISSING.to_owned(), |start| text::elapsed(&start, &time::now()))
    }

    fn button(&self, id: &str, label: &str, call: &str) -> Button<'_> {
        Button::new(self.me, id, label)
            .allowed(self.me.has("cluster:admin"))
            .call(Method::POST, format!("/cluster/{call}"))
            .then("/ui/cluster")
    }

    fn resume_button(&self) -> Button<'_> {
        self.button("resume", "Resume", "resume")
            .command(command::cluster_resume())
            .tone("main")
            .confirm("Deliveries and health checks begin.")
    }

    fn drain_button(&self, node: &NodeView) -> Option<Button<'_>> {
        let id = node.id;
        let button = if node.draining {
            self.button(&format!("undrain-{id}"), "Undrain", "undrain").command(command::cluster_undrain(id))
        } else if node.live {
            self.button(&format!("drain-{id}"), "Drain", "drain").command(command::cluster_drain(id)).confirm(
                "The node hands over what it leads and takes no new work. Do this before you stop it.",
            )
        } else {
            return None;
        };
        Some(button.body(json!(DrainInput { node_id: Some(id) })).without_reason())
    }

    fn finish_button(&self) -> Button<'_> {
        let upgrade = &self.cluster.upgrade;
        let button = self
            .button("finish", "Finish the upgrade", "upgrade/finish")
            .command(command::cluster_finish_upgrade());
        if upgrade.is_finished() {
            button.confirm("In seven days, the hub begins to delete old dead letters.")
        } else {
            button.confirm(format!("There is no way back to version {} after this.", upgrade.oldest_version))
        }
    }
}

/// The checks that do not pass. Those of a node that is down are out of date.
fn troubles(node: &NodeView) -> impl Iterator<Item = (&String, &CheckView)> {
    node.troubles.iter().filter(|_| node.live)
}

fn tone(check: &CheckView) -> &'static str {
    if check.status == "degraded" { "warn" } else { "bad" }
}
