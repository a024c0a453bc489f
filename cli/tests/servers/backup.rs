//! The backup of a node whose messages are in PostgreSQL, and the restore from the database itself.

use std::fs::File;

use anyhow::{Context, ensure};
use hub_core::error::code;
use hub_node::backup::{DatabaseHistory, Restored, restore, restore_from_database, verify};
use hub_node::database::url_of;
use hub_node::error::CodedError;
use hub_node_workers::clock::HubClock;
use hub_test_servers::{Kind, Namespace, Server};

use crate::support::backup::{QUIET_PERIOD, assert_restore_hold, path, pause, run_ok};
use crate::support::user::User;
use crate::support::{Http, Receiver, TestNode, configuration, settings, start_expecting_error, until};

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
    let (_, restored) = restore(&File::open(&file)?, &data).await?;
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

const KEY: &str = "a secret key that is long enough for a test";
const FALL_SILENT: &str = "UPDATE control_copy SET written_at = written_at - interval '10 s'";

/// A cluster on a database of its own, which has saved a backup, registered `target` afterwards, and stopped.
struct LostCluster {
    folder: tempfile::TempDir,
    http: Http,
    database: Namespace,
    receiver: Receiver,
}

impl LostCluster {
    async fn new() -> anyhow::Result<Self> {
        let (folder, database) = (tempfile::tempdir()?, Namespace::on_shared(Kind::Postgres).await?);
        let receiver = Receiver::start().await?;
        let lost = Self { folder, http: Http::new(), database, receiver };

        let mut node = lost.start("old").await?;
        run_ok(&["backup", "save", &path(lost.folder.path(), "hub.backup").1], &node.url).await?;
        lost.http.register(&node.url, "target", &lost.receiver).await?;
        lost.wait_for_rows("control_records", 1).await?;
        node.stop().await;
        Ok(lost)
    }

    async fn start(&self, name: &str) -> anyhow::Result<TestNode> {
        let settings = [("postgres.url", self.database.url()), ("auth.secret_key", KEY)];
        let node = TestNode::start(&self.folder.path().join(name), &settings).await?;
        node.ready(&self.http).await?;
        Ok(node)
    }

    async fn restore(
        &self,
        name: &str,
        keys: &[(&str, &str)],
    ) -> anyhow::Result<Result<Restored, CodedError>> {
        let data = self.folder.path().join(name);
        let config =
            configuration(&data, &settings(&[&[("postgres.url", self.database.url())], keys].concat()))?;
        let url = url_of(config.postgres.url.as_ref().context("a URL")?);
        Ok(restore_from_database(url, &config, &data, DatabaseHistory::MayLackWrites, &HubClock::default())
            .await)
    }

    async fn wait_for_overview(&self, node: &TestNode, text: &str, is_there: bool) -> anyhow::Result<()> {
        until(text, || async {
            let (_, overview) = self.http.get(&format!("{}/api/v1/overview", node.url)).await?;
            ensure!(overview.to_string().contains(text) == is_there, "{overview}");
            Ok(())
        })
        .await
    }

    async fn wait_for_rows(&self, table: &str, count: usize) -> anyhow::Result<()> {
        until(table, || async {
            let found = self.database.sql(&format!("SELECT count(*) FROM {table}")).await?;
            ensure!(found == count.to_string(), "{found} rows");
            Ok(())
        })
        .await
    }

    async fn has_target(&self, node: &TestNode) -> anyhow::Result<bool> {
        Ok(self.http.get(&format!("{}/api/v1/services/target", node.url)).await?.0.is_success())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_from_the_database_needs_a_silent_cluster_and_one_of_its_keys() -> anyhow::Result<()> {
    let lost = LostCluster::new().await?;
    let other_key = ("auth.secret_key", "another key, which is long enough as well");
    let refusal = async |keys| anyhow::Ok(lost.restore("new", keys).await?.err().context("restored")?.detail);

    lost.database.sql("UPDATE control_copy SET written_at = now() + interval '1 hour'").await?;
    ensure!(refusal(&[("auth.secret_key", KEY)][..]).await?.contains("stop all its nodes"));
    lost.database.sql("UPDATE control_copy SET written_at = now() - interval '10 s'").await?;
    let keys = [other_key, ("auth.other_secret_key", KEY)];
    ensure!(refusal(&keys[..1]).await?.contains("another key"));
    lost.restore("new", &keys).await??;

    let mut node = lost.start("new").await?;
    assert_restore_hold(&lost.http, &node).await?;
    run_ok(&["cluster", "resume"], &node.url).await?;
    lost.http.wait_delivered(&node.url, &lost.http.send(&node.url, "target", 1).await?).await?;
    node.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_older_backup_names_the_copy_and_leaves_it_alone() -> anyhow::Result<()> {
    let lost = LostCluster::new().await?;
    lost.database.sql(FALL_SILENT).await?;
    restore(&File::open(lost.folder.path().join("hub.backup"))?, &lost.folder.path().join("older")).await?;

    let mut node = lost.start("older").await?;
    lost.wait_for_overview(&node, "backup restore --from-database", true).await?;
    ensure!(!lost.has_target(&node).await?);

    let mut doctor = User { home: lost.folder.path(), url: &node.url }.command("doctor --data older");
    doctor.env("DATABASE_URL", lost.database.url()).env("SECRET_KEY", KEY);
    let findings = String::from_utf8(doctor.output().await?.stdout)?;
    ensure!(findings.contains("--from-database"), "{findings}");
    node.stop().await;

    lost.restore("new", &[("auth.secret_key", KEY)]).await??;
    let mut node = lost.start("new").await?;
    ensure!(lost.has_target(&node).await?);
    node.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn resuming_an_older_backup_overwrites_the_copy_and_fences_its_cluster() -> anyhow::Result<()> {
    let lost = LostCluster::new().await?;
    lost.database.sql(FALL_SILENT).await?;
    restore(&File::open(lost.folder.path().join("hub.backup"))?, &lost.folder.path().join("older")).await?;
    let mut node = lost.start("older").await?;
    lost.wait_for_overview(&node, "--from-database", true).await?;

    run_ok(&["cluster", "resume"], &node.url).await?;

    lost.wait_for_overview(&node, "--from-database", false).await?;
    lost.wait_for_rows("replaced_clusters", 1).await?;
    lost.wait_for_rows("control_records", 0).await?;
    node.stop().await;
    Ok(())
}

/// A node with an empty folder watches the copy for some seconds.
mod extended {
    use hub_core::port::{Clock as _, CopySource};
    use hub_node::data_folder::DataFolder;
    use hub_node::identity::Identity;
    use hub_node::store_kind::StoreKind;
    use hub_storage::postgres::Takeover;
    use secrecy::SecretString;
    use uuid::Uuid;

    use super::*;
    use crate::support::DEADLINE;

    impl LostCluster {
        async fn silent() -> anyhow::Result<Self> {
            let lost = Self::new().await?;
            lost.database.sql(FALL_SILENT).await?;
            Ok(lost)
        }

        /// Returns why a node with an empty folder stops.
        async fn refusal(&self, name: &str, url: &str, key: &str) -> anyhow::Result<String> {
            let settings = [("postgres.url", url), ("auth.secret_key", key)];
            let error = start_expecting_error(&self.folder.path().join(name), &settings).await?;
            ensure!(error.code == code::FOREIGN_CONTROL_STATE, "{}", error.render());
            Ok(error.detail)
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn an_empty_node_beside_a_single_one_that_runs_stops() -> anyhow::Result<()> {
        let lost = LostCluster::new().await?;
        let mut node = lost.start("old").await?;

        let refusal = lost.refusal("stray", lost.database.url(), KEY).await?;

        ensure!(refusal.contains("still runs"), "{refusal}");
        lost.http.send_and_await_delivery(&node.url, "target", 1).await?;
        node.stop().await;
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn of_two_replacements_at_once_one_takes_over_and_the_other_stops() -> anyhow::Result<()> {
        let lost = LostCluster::silent().await?;

        let ((Ok(mut node), Err(error)) | (Err(error), Ok(mut node))) =
            tokio::join!(lost.start("a"), lost.start("b"))
        else {
            anyhow::bail!("both have started, or neither");
        };

        ensure!(error.downcast::<CodedError>()?.code == code::FOREIGN_CONTROL_STATE);
        lost.http.send_and_await_delivery(&node.url, "target", 1).await?;
        node.stop().await;
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_takeover_that_has_died_after_its_claim_is_repeated_with_the_same_folder() -> anyhow::Result<()>
    {
        let lost = LostCluster::silent().await?;
        let takeover = Takeover::new(SecretString::from(lost.database.url()))?;
        let deadline = HubClock::default().instant() + DEADLINE;
        let copy = takeover.read(deadline).await?;
        takeover.claim(&copy, CopySource { cluster: Uuid::max(), ..copy.header.source }, deadline).await?;
        lost.wait_for_rows("replaced_clusters", 1).await?;
        lost.database.sql(FALL_SILENT).await?;

        // The folder has a group `control`, but still the identity of a node without a cluster.
        DataFolder::open(&lost.folder.path().join("old"))?.save(Identity::joiner(1, StoreKind::Database))?;

        let mut node = lost.start("old").await?;
        lost.http.send_and_await_delivery(&node.url, "target", 1).await?;
        lost.wait_for_rows("replaced_clusters", 2).await?;
        node.stop().await;
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn an_empty_node_stops_on_a_copy_of_the_database_until_an_operator_gives_up_the_state()
    -> anyhow::Result<()> {
        let lost = LostCluster::silent().await?;
        let (other, name) = (Namespace::on_shared(Kind::Postgres).await?, lost.database.name());
        other.sql(&format!("CREATE DATABASE {name}_staging TEMPLATE {name}")).await?;
        let url = format!("{}_staging", lost.database.url());

        let refusal = lost.refusal("staging", &url, KEY).await?;
        ensure!(refusal.contains("the database is a copy"), "{refusal}");

        let (_, id) = refusal.rsplit_once("ACCEPT_DATABASE=").context("the error names no id")?;
        let settings =
            [("postgres.url", url.as_str()), ("auth.secret_key", KEY), ("postgres.accept_database", id)];
        let mut node = TestNode::start(&lost.folder.path().join("staging"), &settings).await?;
        node.ready(&lost.http).await?;
        ensure!(!lost.has_target(&node).await?);
        node.stop().await;
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_node_with_another_key_stops_and_its_folder_takes_a_restore() -> anyhow::Result<()> {
        let lost = LostCluster::silent().await?;

        let refusal =
            lost.refusal("new", lost.database.url(), "another key, which is long enough as well").await?;
        ensure!(refusal.contains("another key"), "{refusal}");

        lost.restore("new", &[("auth.secret_key", KEY)]).await??;
        let mut node = lost.start("new").await?;
        ensure!(lost.has_target(&node).await?);
        node.stop().await;
        Ok(())
    }
}
