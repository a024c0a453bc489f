//! The backup of a node whose messages are in PostgreSQL.

use std::fs::File;

use anyhow::{Context, ensure};
use hub_core::error::code;
use hub_node::backup::{restore, verify};
use hub_test_servers::{Kind, Namespace, Server};

use crate::support::backup::{QUIET_PERIOD, assert_restore_hold, path, pause, run_ok};
use crate::support::{Http, Receiver, TestNode, start_expecting_error};

#[tokio::test(flavor = "multi_thread")]
async fn with_a_database_the_backup_names_its_state_and_the_node_goes_on_with_it() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let http = Http::new();
    let receiver = Receiver::start().await?;
    let server = Server::launch(Kind::Postgres).await?;
    let url = server.url();
    let settings = [("postgres.url", url.as_str())];
    let mut node = TestNode::start(&folder.path().join("1"), &settings).await?;
    node.ready(&http).await?;
    for name in ["target", "later"] {
        http.register(&node.url, name, &receiver).await?;
    }
    pause(&http, &node, "pause").await?;
    let old = http.send(&node.url, "later", 1).await?;
    let (file, name) = path(folder.path(), "hub.backup");
    run_ok(&["backup", "save", &name], &node.url).await?;
    node.stop().await;

    let summary = verify(&File::open(&file)?, folder.path()).await?;
    ensure!(summary.services == 2 && summary.messages.is_none(), "{summary:?}");
    let position = summary.header.database.context("no database is named")?;
    let id = server.sql("SELECT id FROM database_id").await?;
    assert_eq!(id.trim(), position.id.to_string());
    let passed = server.sql(&format!("SELECT pg_current_wal_lsn() >= '{}'", position.wal)).await?;
    assert_eq!((passed.trim(), position.timeline), ("t", 1));

    let data = folder.path().join("restored");
    let restored = restore(&File::open(&file)?, &data).await?;
    let other = start_expecting_error(&data, &[]).await?;
    assert_eq!(other.code, code::OTHER_STORE, "without its database");
    let empty = Namespace::on_shared(Kind::Postgres).await?;
    let other = start_expecting_error(&data, &[("postgres.url", empty.url())]).await?;
    assert_eq!(other.code, code::DATABASE_REPLACED, "with an empty one");
    let mut node = TestNode::start(&data, &settings).await?;
    assert_eq!(node.id(), restored.node.0);
    assert_restore_hold(&http, &node).await?;
    pause(&http, &node, "resume").await?;
    let new = http.send(&node.url, "target", 2).await?;
    tokio::time::sleep(QUIET_PERIOD).await;
    assert_eq!(receiver.received().len(), 0, "a message was delivered before the resume");
    run_ok(&["cluster", "resume"], &node.url).await?;
    for id in [&old, &new] {
        http.wait_delivered(&node.url, id).await?;
    }
    node.stop().await;
    Ok(())
}
