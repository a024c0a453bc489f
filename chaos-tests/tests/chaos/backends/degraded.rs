//! Servers that run but do not do their work: a hub copes, and reports the problem briefly. So does `doctor`.

use std::time::Duration;

use anyhow::Context;
use hub_chaos_tests::client::{ApiResponse, Client};
use hub_chaos_tests::doctor::{self, Finding};
use hub_chaos_tests::node::Node;
use hub_chaos_tests::receiver::Receiver;
use hub_chaos_tests::servers::{ServerSet, Servers};
use hub_chaos_tests::test_dir::TestDir;
use hub_chaos_tests::{scenario, wait};
use hub_test_servers::{Kind, Server};
use serde_json::json;

use super::startup_errors::{
    Environment, Hubs, STARTUP_TIMEOUT, assert_no_secrets, is_ready, logged_problems, ready, sql,
};

/// A single hub, with a service that receives messages.
pub(super) struct SingleHub {
    client: Client,
    url: String,
    receiver: Receiver,
}

impl SingleHub {
    /// Starts a hub with this environment, and waits until it has delivered a message to the service
    /// `target`.
    pub(super) async fn start(dir: &TestDir, environment: &Environment) -> anyhow::Result<(Node, Self)> {
        let mut node = Hubs::new(dir)?.hub(environment)?;
        node.start(&[]).await?;
        is_ready(&node).await?;
        let hub = Self::new(&node).await?;
        hub.register("target").await?;
        hub.delivers("target").await?;
        Ok((node, hub))
    }

    pub(super) async fn new(node: &Node) -> anyhow::Result<Self> {
        let url = node.url()?.trim_end_matches('/').to_owned();
        Ok(Self { client: Client::new("sender")?, url, receiver: Receiver::start(Duration::ZERO).await? })
    }

    pub(super) async fn register(&self, target: &str) -> anyhow::Result<()> {
        let instance = json!({ "url": self.receiver.url() });
        let body = json!({ "name": target, "instances": [instance], "health_check": { "kind": "none" } });
        let url = format!("{}/api/v1/services/register", self.url);
        Client::new(target)?.post(&url, &body).await?.success().map(drop)
    }

    pub(super) async fn send(&self, target: &str) -> anyhow::Result<ApiResponse> {
        let body = json!({ "target_service": target, "message_type": "chaos.lone", "content": 1 });
        self.client.post(&format!("{}/api/v1/messages", self.url), &body).await
    }

    /// Sends a message, and waits until it arrives.
    pub(super) async fn delivers(&self, target: &str) -> anyhow::Result<()> {
        let response = self.send(target).await?.success()?;
        let id = response.text("id")?;
        wait::until("it arrives", STARTUP_TIMEOUT, async || Ok((self.receiver.arrived(id) > 0).then_some(())))
            .await
    }
}

pub(super) fn find_problem<'a>(found: &'a [Finding], part: &str) -> anyhow::Result<&'a Finding> {
    let of_part: Vec<_> =
        found.iter().filter(|finding| finding.part == part && finding.is_problem()).collect();
    let [one] = of_part.as_slice() else { anyhow::bail!("not one line about {part}: {found:#?}") };
    Ok(one)
}

#[test]
fn the_doctor_finds_healthy_servers_healthy_and_says_who_is_away() -> anyhow::Result<()> {
    scenario::run_concurrently("doctor", async |dir| {
        let servers = Servers::launch(ServerSet::Everything).await?;
        let environment = servers.environment();
        let data = dir.path().join("none");
        let migrate = "migrations are missing";
        let found = doctor::run_doctor(&data, &environment).await?;
        let other = found.iter().find(|finding| finding.is_problem() && !finding.found.contains(migrate));
        anyhow::ensure!(other.is_none(), "{found:#?}");
        for part in ["postgres", "rabbitmq", "redis", "clock"] {
            anyhow::ensure!(
                found.iter().any(|finding| finding.part == part),
                "nothing of {part}: {found:#?}"
            );
        }
        servers.postgres.stop().await?;
        servers.rabbitmq()?.stop().await?;
        servers.redis()?.stop().await?;
        let found = doctor::run_doctor(&data, &environment).await?;
        for (part, status, code) in [
            ("postgres", "failing", Some("HUB-2023")),
            ("rabbitmq", "failing", Some("HUB-2027")),
            ("redis", "degraded", None),
        ] {
            let one = find_problem(&found, part)?;
            anyhow::ensure!(one.status == status && one.code.as_deref() == code, "{one:#?}");
        }
        let count = found.iter().filter(|finding| finding.is_problem()).count();
        anyhow::ensure!(count == 3, "{count} complaints: {found:#?}");
        assert_no_secrets(&format!("{found:?}"))
    })
}

mod extended {
    use super::*;

    #[test]
    fn a_redis_that_wants_another_password_is_said_once_and_changes_nothing() -> anyhow::Result<()> {
        scenario::run_concurrently("unwell-redis", async |dir| {
            let (postgres, redis) =
                tokio::try_join!(Server::launch(Kind::Postgres), Server::launch(Kind::Redis))?;
            let mut hubs = Hubs::new(dir)?;
            for (number, login) in ["", ":hunter2@"].into_iter().enumerate() {
                let port = redis.port();
                let environment = [
                    ("DATABASE_URL", postgres.url()),
                    ("REDIS_URL", format!("redis://{login}127.0.0.1:{port}/0")),
                ];
                let mut node = hubs.hub(&environment)?;
                node.start(&[]).await?;
                is_ready(&node).await?;
                let hub = SingleHub::new(&node).await?;
                let target = format!("target-{number}");
                hub.register(&target).await?;
                hub.delivers(&target).await?;
                // The hub tries again about every second. If it logged each time, there would be several
                // lines by now.
                tokio::time::sleep(Duration::from_secs(4)).await;
                let log = node.log()?;
                let problems: Vec<_> =
                    logged_problems(&log).into_iter().filter(|line| line.contains("redis")).collect();
                let [one] = problems.as_slice() else { anyhow::bail!("not one complaint: {problems:#?}") };
                anyhow::ensure!(one.contains("password") && one.contains("REDIS_URL"), "{one}");
                let found = doctor::run_doctor(&node.data(), &environment).await?;
                let one = find_problem(&found, "redis")?;
                anyhow::ensure!(one.status == "degraded" && one.found.contains("password"), "{one:#?}");
                assert_no_secrets(&format!("{log} {found:?}"))?;
                node.stop().await?;
            }
            Ok(())
        })
    }

    #[test]
    fn a_database_that_takes_no_writes_is_waited_for() -> anyhow::Result<()> {
        scenario::run_concurrently("unwell-read-only", async |dir| {
            let server = Server::launch(Kind::Postgres).await?;
            let environment = [("DATABASE_URL", server.url())];
            let (mut node, hub) = SingleHub::start(dir, &environment).await?;

            // This setting is for the hub's database alone, and only new connections see it. So close the
            // existing ones.
            server.sql("ALTER DATABASE message_hub SET default_transaction_read_only = on").await?;
            let others = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = 'message-hub'";
            server.sql(others).await?;
            is_not_ready(&node, "takes no writes").await?;
            // The first message can still use an old connection, so its outcome is unknown.
            wait::until("messages are refused", STARTUP_TIMEOUT, async || {
                let refused = hub.send("target").await?;
                anyhow::ensure!(refused.status == 503 && refused.code() == "HUB-1406", "{refused:?}");
                Ok(Some(()))
            })
            .await?;
            let found = doctor::run_doctor(&node.data(), &environment).await?;
            let one = find_problem(&found, "postgres")?;
            anyhow::ensure!(one.code.as_deref() == Some("HUB-2023"), "{one:#?}");
            // A hub that starts while the database is read-only waits, and says so.
            node.stop().await?;
            node.start(&[]).await?;
            is_not_ready(&node, "takes no writes").await?;

            let writable = "ALTER DATABASE message_hub SET default_transaction_read_only = off";
            sql(&server, "postgres", writable).await?;
            is_ready(&node).await?;
            let log = node.log()?;
            let problems = logged_problems(&log);
            anyhow::ensure!(problems.len() <= 8, "{} complaints: {problems:#?}", problems.len());
            // A request can still use an old connection, and is refused. Its client repeats it.
            wait::until("messages are taken", STARTUP_TIMEOUT, async || {
                hub.delivers("target").await.map(Some)
            })
            .await
        })
    }
}

pub(super) async fn is_not_ready(node: &Node, expected: &str) -> anyhow::Result<()> {
    let client = Client::new("sender")?;
    wait::until(&format!("the hub says: {expected}"), STARTUP_TIMEOUT, async || {
        let response = client.get(&ready(node)?).await.context("no answer")?;
        let fits = response.status == 503 && response.body.to_string().contains(expected);
        anyhow::ensure!(fits, "{response:?}");
        Ok(Some(()))
    })
    .await
}
