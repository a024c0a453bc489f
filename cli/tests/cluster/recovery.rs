//! Removed nodes, lost majorities and damaged folders.

use std::fs::OpenOptions;
use std::path::Path;

use anyhow::{Context, ensure};
use hub_core::error::code;
use hub_core::id::NodeId;
use hub_core::port::Group;
use hub_node::error::CodedError;
use hub_node::recover::{Action, GroupOutcome, recover};
use hub_node_workers::clock::{SystemTimeSource, TimeSource};
use hyper::{Method, StatusCode};
use serde_json::json;
use sqlx::{Connection, SqliteConnection};

use crate::support::{
    DEADLINE, DEFAULT_RAFT_PROFILE, Http, Receiver, TestNode, single_node, start_expecting_error, stop_all,
    three_nodes, three_nodes_with, until, wait_for_voters,
};

#[tokio::test(flavor = "multi_thread")]
async fn the_survivor_of_a_lost_majority_goes_on_alone_and_the_others_stay_out() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let http = Http::new();
    let receiver = Receiver::start().await?;
    let mut nodes = three_nodes_with(folder.path(), &http, &[DEFAULT_RAFT_PROFILE]).await?;
    http.register(&nodes[0].url, "target", &receiver).await?;
    let id = http.send(&nodes[1].url, "target", 1).await?;
    for node in &nodes {
        http.wait_delivered(&node.url, &id).await?;
    }
    let survivor = nodes[2].folder.clone();
    nodes[2].stop().await;
    // The other two are still a majority, which a recovered node would end.
    let answered = recover(&survivor, SystemTimeSource.wall(), Action::Recover).await;
    assert_eq!(answered.err().context("recovered")?.code, code::OTHERS_ANSWER);
    stop_all(&mut nodes[..2]).await;
    // First, only report what is left.
    let report = recover(&survivor, SystemTimeSource.wall(), Action::Inspect).await?;
    for (group, found) in &report.groups {
        let GroupOutcome::Recovered(remains) = found else { anyhow::bail!("{group:?}: {found:?}") };
        ensure!(remains.voters.len() == 3 && remains.last_index > 3 && remains.lost.is_none(), "{remains:?}");
    }
    assert_eq!((report.groups.len(), report.generation), (2, 2));
    recover(&survivor, SystemTimeSource.wall(), Action::Recover).await?;

    nodes[2].restart().await?;
    nodes[2].ready(&http).await?;
    wait_for_voters(&http, &nodes[2].url, 1).await?;
    let (_, cluster) = http.get(&format!("{}/api/v1/cluster", nodes[2].url)).await?;
    assert_eq!(cluster["generation"], 2, "{cluster}");
    assert_eq!(cluster["nodes"].as_array().map(Vec::len), Some(1), "{cluster}");
    http.wait_delivered(&nodes[2].url, &id).await?;
    let id = http.send_and_await_delivery(&nodes[2].url, "target", 2).await?;
    // A node that was left behind is told so, and a new one can join.
    let joins = nodes[2].raft.clone();
    let behind = nodes[1].folder.clone();
    assert_eq!(start_expecting_error(&behind, &[("raft.join", &joins)]).await?.code, code::REMOVED);
    let mut fresh = TestNode::start(&folder.path().join("4"), &[("raft.join", &joins)]).await?;
    fresh.ready(&http).await?;
    http.wait_delivered(&fresh.url, &id).await?;
    // The nodes that were left behind are a majority, and have not heard of the recovery. They end as soon as
    // they do, perhaps while they start.
    let started = nodes[0].restart().await;
    let _either_way = tokio::time::timeout(DEADLINE, nodes[1].restart()).await?;
    let ended: CodedError = match started {
        Ok(()) => {
            let first = nodes[0].node.as_ref().context("not running")?;
            tokio::time::timeout(DEADLINE, first.failed()).await?.into()
        }
        Err(error) => error.downcast()?,
    };
    ensure!(ended.code == code::REMOVED && ended.detail.contains("recovered"), "{}", ended.render());
    nodes[0].fail().await;
    for node in nodes.iter_mut().chain([&mut fresh]) {
        node.stop().await;
    }
    Ok(())
}

/// Cuts off the end of the newest file of a log.
fn truncate_log(log: &Path) -> anyhow::Result<()> {
    let files = std::fs::read_dir(log)?.collect::<Result<Vec<_>, _>>()?;
    let newest = files
        .iter()
        .map(std::fs::DirEntry::path)
        .filter(|path| path.extension().is_some_and(|it| it == "wal"));
    let newest = newest.max().context("no log")?;
    let file = OpenOptions::new().write(true).open(newest)?;
    file.set_len(file.metadata()?.len() * 2 / 3)?;
    // It has the newest entries once more.
    std::fs::remove_file(log.join("recent"))?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lone_node_with_damaged_data_starts_again_when_the_loss_is_accepted() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let http = Http::new();
    let receiver = Receiver::start().await?;
    let mut node = single_node(SystemTimeSource, folder.path(), &http, &receiver).await?;
    let id = http.send_and_await_delivery(&node.url, "target", 1).await?;
    node.stop().await;

    // Damage the log: the state still has what was in it.
    truncate_log(&node.folder.join("messages/log"))?;
    let report = recover(&node.folder, SystemTimeSource.wall(), Action::Inspect).await?;
    let lost = report.groups.iter().any(|(group, found)| {
        *group == Group::Messages
            && matches!(found, GroupOutcome::Recovered(remains) if remains.lost.is_some())
    });
    ensure!(lost, "{report:?}");
    let again = recover(&node.folder, SystemTimeSource.wall(), Action::Inspect).await?;
    assert_eq!(format!("{again:?}"), format!("{report:?}"), "the report has changed something");
    recover(&node.folder, SystemTimeSource.wall(), Action::Recover).await?;
    node.restart().await?;
    node.ready(&http).await?;
    http.wait_delivered(&node.url, &id).await?;
    http.send_and_await_delivery(&node.url, "target", 2).await?;
    node.stop().await;

    // Damage the snapshot of `control`: services are lost, and can be registered again.
    let snapshot = node.folder.join("control/snapshot/state.snapshot");
    std::fs::write(&snapshot, b"rubbish")?;
    assert_eq!(start_expecting_error(&node.folder, &[]).await?.code, code::DAMAGED);
    let report = recover(&node.folder, SystemTimeSource.wall(), Action::Recover).await?;
    assert_eq!((report.node, report.generation), (NodeId(1), 3));
    node.restart().await?;
    node.ready(&http).await?;
    http.register(&node.url, "target", &receiver).await?;
    http.send_and_await_delivery(&node.url, "target", 3).await?;
    http.wait_delivered(&node.url, &id).await?;
    node.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lone_node_delivers_a_message_whose_record_was_damaged() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let http = Http::new();
    let receiver = Receiver::start().await?;
    let mut node = single_node(SystemTimeSource, folder.path(), &http, &receiver).await?;
    // It waits for a service that nobody has registered yet.
    let message = json!({
        "sender_service": "tester", "target_service": "later", "message_type": "test.made", "content": {"number": 1},
    });
    let url = format!("{}/api/v1/messages?allow_unregistered=true", node.url);
    let (status, answer) = http.post(&url, message).await?;
    ensure!(status == StatusCode::ACCEPTED, "{status}: {answer}");
    let id = answer["id"].as_str().context("no id")?.to_owned();
    node.stop().await;
    let database = node.folder.join("messages/db/messages-0.db");
    let mut database = SqliteConnection::connect(&format!("sqlite://{}", database.display())).await?;
    let damaged = sqlx::query("UPDATE deliveries SET attempt = attempt + 1").execute(&mut database).await?;
    assert_eq!(damaged.rows_affected(), 1);
    database.close().await?;

    let report = recover(&node.folder, SystemTimeSource.wall(), Action::Inspect).await?;
    assert_eq!(report.renewed.iter().map(ToString::to_string).collect::<Vec<_>>(), [id.as_str()]);
    recover(&node.folder, SystemTimeSource.wall(), Action::Recover).await?;
    node.restart().await?;
    node.ready(&http).await?;
    http.register(&node.url, "later", &receiver).await?;
    http.wait_delivered(&node.url, &id).await?;
    node.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_node_stops_and_does_not_come_back() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let http = Http::new();
    let mut nodes = three_nodes(folder.path(), &http).await?;
    // Remove the leader: it hands over first.
    let leads = crate::support::leader(&http, &nodes[0].url, "control").await?;
    let at = nodes.iter().position(|node| node.id() == leads).context("no such node")?;
    let mut gone = nodes.remove(at);
    let path = format!("{}/api/v1/cluster/members/{leads}", nodes[0].url);
    // Right after the start it is not known yet who is live.
    until("removed", || async {
        let (status, answer) = http.call(Method::DELETE, &path, None).await?;
        ensure!(status == StatusCode::NO_CONTENT, "{status}: {answer}");
        Ok(())
    })
    .await?;
    for node in &nodes {
        wait_for_voters(&http, &node.url, 2).await?;
    }
    let failure = tokio::time::timeout(DEADLINE, gone.node.as_ref().context("not running")?.failed()).await?;
    ensure!(failure.error.to_string().contains("removed"), "{failure:?}");
    gone.fail().await;
    let joins = nodes[0].raft.clone();
    assert_eq!(start_expecting_error(&gone.folder, &[("raft.join", &joins)]).await?.code, code::REMOVED);
    // One of the two that are left cannot go while the other is away.
    let other = nodes[1].id();
    nodes[1].stop().await;
    until("seen to be away", || async {
        let (_, cluster) = http.get(&format!("{}/api/v1/cluster", nodes[0].url)).await?;
        let known = cluster["nodes"].as_array().cloned().unwrap_or_default();
        ensure!(known.iter().any(|node| node["id"] == other && node["live"] == false), "{cluster}");
        Ok(())
    })
    .await?;
    let path = format!("{}/api/v1/cluster/members/{other}", nodes[0].url);
    let (status, answer) = http.call(Method::DELETE, &path, None).await?;
    ensure!(status == StatusCode::CONFLICT, "{status}: {answer}");
    nodes[0].stop().await;
    Ok(())
}
