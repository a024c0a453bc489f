//! `cluster upgrade`: which versions the nodes run, and may run.

use hub_core::formats::Formats;
use hub_types::cluster::{ClusterView, NodeView, RestrictedSubscription, UpgradeView};
use message_hub_client::{Call, Client};
use serde_json::json;

use crate::Failure;
use crate::output::{self, Column, Output, note};

const KEEPS_DEAD_LETTERS: &str = "the cluster keeps all dead letters, as version 0.1 did. Seven days after \
    `message-hub cluster upgrade --finish`, `messages.dead_letter_retention` and `messages.dead_letter_bytes` \
    begin to apply";

const NODES: &[Column<NodeView>] = &[
    ("NODE", |node| node.id.to_string()),
    ("LIVE", |node| if node.live { "yes" } else { "no" }.to_owned()),
    ("VERSION", |node| node.version.clone()),
    ("REST", |node| node.rest_url.clone()),
];

pub(crate) async fn finish(client: &Client, yes: bool) -> Result<(), Failure> {
    let restricted = super::read(client).await?.upgrade.restricted_subscriptions;
    warn_of_restricted(&restricted);
    if !restricted.is_empty() && !yes {
        confirm()?;
    }

    let response = client.send(Call::post("/api/v1/cluster/upgrade/finish")).await?;
    let upgrade: UpgradeView = response.json()?;
    note(&format!("finished: from now on every node runs {} or newer", upgrade.oldest_version));
    if Formats::supported_by(&upgrade.oldest_version) < Formats::NEWEST {
        let newest = Formats::NEWEST.min_version();
        note(&format!(
            "the node that answered runs an older version: it cannot finish an upgrade to {newest}"
        ));
    }
    Ok(())
}

fn confirm() -> Result<(), Failure> {
    if !output::can_prompt() {
        return Err(Failure::Usage("without a terminal, this needs --yes. Nothing was changed".to_owned()));
    }
    if output::confirm("Finish the upgrade?")? { Ok(()) } else { Err(output::report_declined()) }
}

fn warn_of_restricted(subscriptions: &[RestrictedSubscription]) {
    if subscriptions.is_empty() {
        return;
    }

    note(
        "warning: once the upgrade is finished, a copy for one of these subscriptions is a dead letter if the \
         subscriber's access rule does not allow its publisher:",
    );
    for subscription in subscriptions {
        note(&format!("  {subscription}"));
    }
    note(
        "`message-hub access denials` shows such publishers. Add them to the subscriber's rule, or give the topic \
         an enforced rule for senders",
    );
}

pub(crate) async fn show(client: &Client, output: Output) -> Result<(), Failure> {
    let ClusterView { nodes, upgrade, .. } = super::read(client).await?;
    let summary = |node: &NodeView| json!({"id": node.id, "live": node.live, "version": node.version, "rest_url": node.rest_url});
    let document = json!({
        "nodes": nodes.iter().map(summary).collect::<Vec<_>>(),
        "upgrade": upgrade,
        "keeps_dead_letters": upgrade.keeps_dead_letters,
        "restricted_subscriptions": upgrade.restricted_subscriptions,
    });
    output.list(&nodes, NODES, &document)?;

    warn_of_restricted(&upgrade.restricted_subscriptions);
    if is_outdated(&upgrade, nodes.iter().map(|node| node.version.as_str())) {
        note(
            "the node that answered runs the old version: ask one of the new version how far the upgrade is",
        );
    } else if upgrade.keeps_dead_letters {
        note(KEEPS_DEAD_LETTERS);
    } else {
        note(&next_step(&upgrade));
    }
    Ok(())
}

/// Whether the node that answered does not know the formats of one of these versions, and so nothing about
/// the upgrade to it.
fn is_outdated<'a>(upgrade: &UpgradeView, mut versions: impl Iterator<Item = &'a str>) -> bool {
    let supported = Formats::supported_by(&upgrade.next_oldest_version);
    versions.any(|version| Formats::supported_by(version) > supported)
}

/// The operator's next step.
pub(crate) fn next_step(upgrade: &UpgradeView) -> String {
    let UpgradeView { oldest_version, next_oldest_version, outdated_nodes, .. } = upgrade;
    if upgrade.is_finished() {
        return format!("nothing to finish: every node runs {oldest_version} or newer");
    }
    if outdated_nodes.is_empty() {
        return format!(
            "every node can still go back to {oldest_version}. Once none will: `message-hub cluster upgrade --finish`"
        );
    }
    let nodes: Vec<String> = outdated_nodes.iter().map(u64::to_string).collect();
    format!("still to be upgraded to {next_oldest_version} or newer: {}", nodes.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_step_is_named() {
        let step = |oldest: &str, outdated: &[u64]| {
            next_step(&UpgradeView {
                oldest_version: oldest.to_owned(),
                next_oldest_version: "0.2.0".to_owned(),
                outdated_nodes: outdated.to_vec(),
                ..UpgradeView::default()
            })
        };
        assert!(step("0.1.0", &[1, 3]).ends_with("0.2.0 or newer: 1, 3"));
        assert!(step("0.1.0", &[]).contains("--finish"));
        assert!(step("0.2.0", &[]).starts_with("nothing to finish"));
    }

    #[test]
    fn an_old_node_that_has_nothing_to_finish_is_not_believed_beside_a_new_one() {
        let response = UpgradeView {
            oldest_version: "0.2.0".to_owned(),
            next_oldest_version: "0.2.0".to_owned(),
            ..UpgradeView::default()
        };
        assert!(!is_outdated(&response, ["0.2.0", "0.2.1"].into_iter()));
        assert!(is_outdated(&response, ["0.2.0", "0.3.0"].into_iter()));
    }
}
