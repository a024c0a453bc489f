//! `cluster status`: asks every node about itself, since the others only know what it last reported.

use std::collections::BTreeMap;
use std::time::Duration;

use hub_core::size::format_bytes;
use hub_types::cluster::{CatchUpView, ClusterView, GroupView, NodeView};
use message_hub_client::{Client, Group};
use serde::Serialize;
use tokio::task::JoinSet;

use crate::{Failure, Output};

/// How long a node may take to answer.
const NODE_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, Serialize)]
struct Row {
    id: u64,
    role: String,
    live: bool,
    draining: bool,
    version: String,
    rest_url: String,
    /// Its setting for encryption between nodes; absent if unknown.
    tls: Option<String>,
    leads: Vec<Group>,
    reached: bool,
    /// By group: entries that the leader has and this node has not applied; absent if unknown.
    lag: BTreeMap<Group, u64>,
}

impl Row {
    /// Whether this command could not reach it, although the node that was asked first says that it is live.
    fn is_relayed(&self) -> bool {
        !self.reached && self.live
    }
}

/// Whether the cluster was restored, and waits for `cluster resume`; `false` if the token may not read that.
pub(crate) async fn is_restored(client: &Client) -> bool {
    super::read(client).await.is_ok_and(|cluster| cluster.standstill.is_some())
}

pub(crate) async fn run(client: &Client, output: Output) -> Result<(), Failure> {
    let first = super::read(client).await?;
    let views = fetch_views(client, &first).await;
    let rows: Vec<Row> = first.nodes.iter().map(|node| row(node, &first, &views)).collect();
    let groups: Vec<Group> = first.groups.iter().map(|(group, _)| group).collect();
    let titles = ["NODE", "ROLE", "LIVE", "LEADS"]
        .into_iter()
        .map(str::to_owned)
        .chain(groups.iter().map(|group| format!("{} LAG", group.into_str().to_uppercase())))
        .chain(["TLS", "VERSION", "REST"].map(str::to_owned))
        .collect::<Vec<_>>();
    let lines: Vec<Vec<String>> = rows.iter().map(|row| table_row(row, &groups)).collect();
    let document = serde_json::json!({
        "asked": first.node_id,
        "groups": latest_group_views(&first, &views),
        "nodes": serde_json::to_value(&rows).map_err(Failure::failed)?,
        "upgrade": first.upgrade,
        "standstill": first.standstill,
    });
    output.rows(&titles.iter().map(String::as_str).collect::<Vec<_>>(), &lines, &document)?;
    let relayed: Vec<String> =
        rows.iter().filter(|row| row.is_relayed()).map(|row| row.id.to_string()).collect();
    if !relayed.is_empty() {
        let nodes = relayed.join(", ");
        let asked = first.node_id;
        crate::output::note(&format!("not reached from here, but live according to node {asked}: {nodes}"));
    }
    let plain: Vec<String> =
        rows.iter().filter(|row| row.tls.as_deref() == Some("off")).map(|row| row.id.to_string()).collect();
    let encrypts = |row: &Row| row.tls.as_deref().is_some_and(|mode| mode != "off");
    if !plain.is_empty() && rows.iter().any(encrypts) {
        crate::output::note(&format!(
            "these nodes do not encrypt their traffic with the others yet: {}",
            plain.join(", ")
        ));
    }
    if !first.upgrade.is_finished() {
        crate::output::note(&super::upgrade::next_step(&first.upgrade));
    }
    if let Some(found) = &first.standstill {
        crate::output::note(&format!(
            "restored from a backup of {}, and not calling any service yet: `message-hub cluster resume` starts deliveries",
            found.backup_at
        ));
    }
    for (group, view) in latest_group_views(&first, &views) {
        let group = group.into_str();
        if view.leader.is_none() {
            crate::output::note(&format!("group {group} has no leader at the moment"));
        }
        view.catching_up.iter().for_each(|follower| note_catch_up(group, follower));
    }
    Ok(())
}

fn note_catch_up(group: &str, follower: &CatchUpView) {
    let node = follower.node;
    if let Some(percent) = (follower.sent_bytes * 100).checked_div(follower.snapshot_bytes) {
        let size = format_bytes(follower.snapshot_bytes);
        crate::output::note(&format!("node {node} gets a snapshot of {group}: {percent} % of {size}"));
    }
    if let Some(error) = &follower.error {
        crate::output::note(&format!("node {node} does not catch up in {group}: {error}"));
    }
}

async fn fetch_views(client: &Client, first: &ClusterView) -> BTreeMap<u64, ClusterView> {
    let mut asked = JoinSet::new();
    for node in &first.nodes {
        let Ok(url) = node.rest_url.parse() else { continue };
        let client = client.only(url).within(NODE_TIMEOUT);
        let id = node.id;
        asked.spawn(async move {
            let view = super::read(&client).await.ok()?;
            // Another process may listen there by now.
            (view.node_id == id).then_some((id, view))
        });
    }
    asked.join_all().await.into_iter().flatten().collect()
}

/// Each group as the node with the highest term sees it; the leader itself, if it answered.
fn latest_group_views(first: &ClusterView, views: &BTreeMap<u64, ClusterView>) -> BTreeMap<Group, GroupView> {
    let mut found: BTreeMap<Group, (bool, GroupView)> = BTreeMap::new();
    for view in std::iter::once(first).chain(views.values()) {
        for (name, group) in view.groups.iter() {
            let own = group.leader == Some(view.node_id);
            let better = found.get(&name).is_none_or(|(best_own, best)| {
                (group.term, own, group.last_log_index) > (best.term, *best_own, best.last_log_index)
            });
            if better {
                found.insert(name, (own, group.clone()));
            }
        }
    }
    found.into_iter().map(|(name, (_, group))| (name, group)).collect()
}

fn row(node: &NodeView, first: &ClusterView, views: &BTreeMap<u64, ClusterView>) -> Row {
    let groups = latest_group_views(first, views);
    let own = views.get(&node.id);
    let lag = |(&name, group): (&Group, &GroupView)| {
        let own_index = own.and_then(|own| own.groups.get(name)).map(|own| own.applied_index);
        let applied =
            own_index.or_else(|| node.applied.get(name.into_str()).copied().filter(|_| node.live))?;
        Some((name, group.last_log_index.saturating_sub(applied)))
    };
    Row {
        id: node.id,
        role: node.role.clone(),
        live: node.live,
        draining: node.draining,
        version: node.version.clone(),
        rest_url: node.rest_url.clone(),
        tls: own
            .and_then(|own| own.nodes.iter().find(|one| one.id == node.id)?.tls.clone())
            .or_else(|| node.tls.clone()),
        leads: groups
            .iter()
            .filter(|(_, group)| group.leader == Some(node.id))
            .map(|(name, _)| *name)
            .collect(),
        reached: own.is_some(),
        lag: groups.iter().filter_map(lag).collect(),
    }
}

fn table_row(row: &Row, groups: &[Group]) -> Vec<String> {
    let live = match (row.live, row.reached) {
        (false, false) => "no",
        _ if row.draining => "draining",
        (true, _) => "yes",
        (false, true) => "answers",
    };
    let leads: Vec<&str> = row.leads.iter().map(Group::into_str).collect();

    let mut line = vec![row.id.to_string(), row.role.clone(), live.to_owned(), leads.join(", ")];
    line.extend(groups.iter().map(|group| row.lag.get(group).map_or_else(|| "?".to_owned(), u64::to_string)));
    line.extend([
        row.tls.clone().unwrap_or_else(|| "?".to_owned()),
        row.version.clone(),
        row.rest_url.clone(),
    ]);
    line
}

#[cfg(test)]
mod tests {
    use hub_types::cluster::GroupsView;

    use super::*;

    fn view(node_id: u64, leader: u64, term: u64, last_log_index: u64, applied_index: u64) -> ClusterView {
        let control =
            GroupView { leader: Some(leader), term, last_log_index, applied_index, ..GroupView::default() };
        let applied = BTreeMap::from([("control".to_owned(), 70)]);

        ClusterView {
            node_id,
            groups: GroupsView { control, messages: None },
            nodes: vec![
                NodeView { id: 1, live: true, ..NodeView::default() },
                NodeView { id: 2, live: true, applied: applied.clone(), ..NodeView::default() },
                NodeView { id: 3, live: false, applied, ..NodeView::default() },
            ],
            ..ClusterView::default()
        }
    }

    #[test]
    fn lag_is_measured_against_the_leader_itself() {
        let first = view(2, 1, 3, 90, 80);
        let views = BTreeMap::from([(1, view(1, 1, 3, 100, 100)), (2, view(2, 1, 3, 90, 80))]);
        let behind = row(&first.nodes[1], &first, &views);
        assert_eq!(behind.lag[&Group::Control], 20);
        assert_eq!(table_row(&row(&first.nodes[0], &first, &views), &[Group::Control])[3], "control");
    }

    #[test]
    fn a_deposed_leader_is_not_believed() {
        let first = view(1, 1, 3, 100, 100);
        let views = BTreeMap::from([(1, first.clone()), (2, view(2, 2, 4, 101, 101))]);
        assert_eq!(latest_group_views(&first, &views)[&Group::Control].leader, Some(2));
    }

    #[test]
    fn the_asked_node_tells_of_those_that_are_not_reached_from_here() {
        let first = view(1, 1, 3, 100, 100);
        let views = BTreeMap::from([(1, first.clone())]);
        let relayed = row(&first.nodes[1], &first, &views);
        assert!(relayed.is_relayed());
        assert_eq!(table_row(&relayed, &[Group::Control])[2..5], ["yes", "", "30"]);
    }

    #[test]
    fn a_silent_node_has_no_lag() {
        let first = view(1, 1, 3, 100, 100);
        let views = BTreeMap::from([(1, first.clone())]);
        let silent = table_row(&row(&first.nodes[2], &first, &views), &[Group::Control]);
        assert_eq!(silent[2], "no");
        assert_eq!(silent[4], "?");
    }
}
