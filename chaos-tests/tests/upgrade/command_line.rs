//! The released command line manages a service on a node of this version, and old settings get their owners.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Output;

use anyhow::{Context, ensure};
use hub_chaos_tests::cluster::{Cluster, READY_TIMEOUT, RestEndpoint as _};
use hub_chaos_tests::test_dir::TestDir;
use hub_chaos_tests::{program, scenario, wait};
use serde_json::{Value, json};
use tokio::process::Command;

use crate::harness::{Founder, finish, nodes};

const MANIFEST: &str = "services: {stock: {url: 'http://127.0.0.1:1', retry: {max_retries: 3}}}";

#[test]
fn the_released_command_line_manages_a_service_on_this_version() -> anyhow::Result<()> {
    scenario::run_concurrently("released-command-line", async |dir| {
        let cluster = single_node(dir, &program::message_hub()?, Founder::LastRelease).await?;
        manage(&CommandLine::new(dir, program::released()?)?, &cluster).await
    })
}

#[test]
fn settings_without_an_owner_survive_a_registration_once_they_are_set_again() -> anyhow::Result<()> {
    scenario::run_concurrently("claimed-settings", async |dir| {
        let mut cluster = single_node(dir, &program::released()?, Founder::Old("0.3.0")).await?;
        let commands = ["apply -f hub.yaml", "services limit stock --max-concurrency 2"];
        let old = CommandLine::new(dir, program::released()?)?;
        for command in commands {
            old.run(&cluster, command).await?;
        }

        let node = cluster.nodes.first_mut().context("a node")?;
        node.stop().await?;
        node.set_program(&program::message_hub()?);
        node.start(&[]).await?;
        cluster.ready().await?;
        ensure!(finish(&cluster, 0).await? == 200, "the upgrade is not finished");

        let new = CommandLine::new(dir, program::message_hub()?)?;
        let preview = new.output(&cluster, "apply -f hub.yaml --dry-run").await?;
        let warning = "resets settings that have no owner yet: delivery.max_concurrency.";
        ensure!(String::from_utf8_lossy(&preview.stderr).contains(warning), "{preview:?}");

        for command in commands.into_iter().rev() {
            new.run(&cluster, command).await?;
        }
        old.run(&cluster, "services register --file worker.json").await?;
        old.expect(&cluster, &[("/delivery/max_concurrency", json!(2)), ("/retry/max_retries", json!(3))])
            .await
    })
}

#[test]
fn a_rule_denies_copies_only_once_an_operator_has_agreed_to_finish_the_upgrade() -> anyhow::Result<()> {
    const PUBLISH: &str = "messages send --sender mail --topic orders --type refund --content 1";
    const RULES: &str = "
topics: [orders]
services: {payments: {delivery: {mode: pull}, subscriptions: {orders: {}}}}
access: {payments: {senders: [{service: shop}]}}";

    scenario::run_concurrently("denied-copies", async |dir| {
        let mut cluster = single_node(dir, &program::released()?, Founder::LastRelease).await?;
        fs::write(dir.path().join("rules.yaml"), RULES)?;
        CommandLine::new(dir, program::released()?)?.run(&cluster, "apply -f rules.yaml").await?;

        let node = cluster.nodes.first_mut().context("a node")?;
        node.stop().await?;
        node.set_program(&program::message_hub()?);
        node.set_env("MESSAGE_HUB_RAFT__FINISH_UPGRADES", "true");
        node.start(&[]).await?;
        cluster.ready().await?;

        let new = CommandLine::new(dir, program::message_hub()?)?;
        new.run(&cluster, PUBLISH).await?;
        let received = new.run(&cluster, "messages receive payments --wait 1m").await?;
        ensure!(received["messages"][0]["message_type"] == "refund", "{received}");

        let refused =
            new.output(&cluster, "cluster upgrade --finish").await.err().context("it has not asked")?;
        ensure!(refused.to_string().contains("payments subscribes to orders"), "{refused}");
        let shown = new.run(&cluster, "cluster upgrade").await?;
        ensure!(
            shown["restricted_subscriptions"] == json!([{"topic": "orders", "service": "payments"}]),
            "{shown}"
        );

        new.output(&cluster, "cluster upgrade --finish --yes").await?;
        new.run(&cluster, PUBLISH).await?;
        wait::until("the copy is a dead letter", READY_TIMEOUT, async || {
            let listed = new.run(&cluster, "dead-letters list").await?;
            Ok((listed["items"][0]["reason"] == "access_denied").then_some(()))
        })
        .await
    })
}

/// Uses each command that changes settings, and checks what it keeps of the others.
async fn manage(line: &CommandLine, cluster: &Cluster) -> anyhow::Result<()> {
    line.run(cluster, "apply -f hub.yaml").await?;
    ensure!(line.run(cluster, "apply -f hub.yaml").await? == json!([]), "the same file makes a difference");

    line.run(cluster, "services register stock --ordering strict --rate 9 --health-tcp").await?;
    line.run(cluster, "services limit stock --max-concurrency 2 --no-rate").await?;
    let expected = [
        ("/retry/max_retries", json!(3)),
        ("/delivery/ordering", json!("strict")),
        ("/health_check/kind", json!("tcp")),
        ("/delivery/max_concurrency", json!(2)),
        ("/delivery/rate_per_second", Value::Null),
    ];
    line.expect(cluster, &expected).await?;

    let exported = line.run(cluster, "export").await?;
    ensure!(exported["services"]["stock"]["retry"] == json!({"max_retries": 3}), "{exported}");

    line.run(cluster, "services register stock --mode pull").await?;
    line.expect(cluster, &[("/delivery/mode", json!("pull")), ("/retry/max_retries", json!(3))]).await
}

async fn single_node(dir: &TestDir, program: &Path, founder: Founder) -> anyhow::Result<Cluster> {
    Cluster::from_nodes(nodes(dir, program, 1, founder, &[]).await?).await
}

/// One version's program, in a folder with a manifest and with the registration of a worker.
struct CommandLine {
    program: PathBuf,
    home: PathBuf,
}

impl CommandLine {
    fn new(dir: &TestDir, program: PathBuf) -> anyhow::Result<Self> {
        fs::write(dir.path().join("hub.yaml"), MANIFEST)?;
        fs::write(dir.path().join("worker.json"), json!({"name": "stock", "tags": ["blue"]}).to_string())?;
        Ok(Self { program, home: dir.path().to_owned() })
    }

    /// Runs a command that must succeed, and returns what it printed.
    async fn run(&self, cluster: &Cluster, words: &str) -> anyhow::Result<Value> {
        Ok(serde_json::from_slice(&self.output(cluster, words).await?.stdout)?)
    }

    async fn output(&self, cluster: &Cluster, words: &str) -> anyhow::Result<Output> {
        let output = Command::new(&self.program)
            .args(words.split(' '))
            .args(["--output", "json"])
            .current_dir(&self.home)
            .env_clear()
            .env("HOME", &self.home)
            .env("MESSAGE_HUB_URL", cluster.nodes.first().context("a node")?.rest_url()?)
            .env("MESSAGE_HUB_TOKEN", cluster.client.token())
            .output()
            .await?;

        ensure!(output.status.success(), "{words}: {output:?}");
        Ok(output)
    }

    async fn expect(&self, cluster: &Cluster, settings: &[(&str, Value)]) -> anyhow::Result<()> {
        let service = self.run(cluster, "services get stock").await?;
        for (pointer, expected) in settings {
            ensure!(service.pointer(pointer).unwrap_or(&Value::Null) == expected, "{pointer} in {service}");
        }
        Ok(())
    }
}
