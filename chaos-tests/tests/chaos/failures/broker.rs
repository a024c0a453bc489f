//! RabbitMQ does not carry ids, so the nodes claim from PostgreSQL.

use hub_chaos_tests::cluster::READY_TIMEOUT;
use hub_chaos_tests::servers::{ServerSet, Servers};
use hub_chaos_tests::{doctor, scenario, wait};
use hub_test_servers::Server;

use super::Harness;

/// Waits until the overview names the fault, and demands that a message sent after that arrives.
async fn delivers_despite(hub: &Harness, cause: &str) -> anyhow::Result<()> {
    // Only a publisher learns of an alarm.
    hub.delivers(0).await?;
    hub.finding(0, cause).await?;
    hub.readiness_says(0, 200, cause).await?;
    hub.delivers(0).await.map(drop)
}

#[test]
fn deliveries_go_on_while_rabbitmq_has_an_alarm_or_is_dead_together_with_redis() -> anyhow::Result<()> {
    scenario::run_concurrently("broker-away", async |dir| {
        let servers = Servers::launch(ServerSet::Everything).await?;
        let rabbitmq = servers.rabbitmq()?;
        let hub = Harness::start(dir, 1, &servers.environment()).await?;
        hub.uses_the_broker().await?;

        rabbitmq.admin().limit_memory(0.0).await?;
        let found = doctor::run_doctor(&hub.cluster.nodes[0].data(), &servers.environment()).await?;
        anyhow::ensure!(found.iter().any(|finding| finding.found.contains("alarm")), "{found:#?}");
        delivers_despite(&hub, "alarm").await?;
        rabbitmq.admin().limit_memory(0.6).await?;
        hub.uses_the_broker().await?;

        rabbitmq.kill().await?;
        servers.redis()?.kill().await?;
        delivers_despite(&hub, "RabbitMQ does not answer").await
    })
}

mod extended {
    use super::*;

    async fn rabbitmqctl(server: &Server, node: &str, command: &str) -> anyhow::Result<()> {
        server.exec(&["sh", "-c", &format!("rabbitmqctl -n {node}@localhost {command}")]).await.map(drop)
    }

    /// Starts another node in the server's container, and joins it to the first.
    async fn add_node(server: &Server, node: &str, port: u16) -> anyhow::Result<()> {
        let start = format!(
            "echo 'listeners.tcp.default = {port}' >/tmp/{node}.conf && RABBITMQ_CONFIG_FILE=/tmp/{node}.conf \
             RABBITMQ_NODENAME={node}@localhost RABBITMQ_NODE_PORT={port} rabbitmq-server -detached"
        );
        server.exec(&["sh", "-c", &start]).await?;
        wait::until("the node runs", READY_TIMEOUT, async || {
            rabbitmqctl(server, node, "await_startup").await.map(Some)
        })
        .await?;

        for command in ["stop_app", "join_cluster rabbit@localhost", "start_app"] {
            rabbitmqctl(server, node, command).await?;
        }
        Ok(())
    }

    #[test]
    fn deliveries_go_on_whichever_of_three_rabbitmq_nodes_fails() -> anyhow::Result<()> {
        scenario::run_concurrently("broker-cluster", async |dir| {
            let servers = Servers::launch(ServerSet::Everything).await?;
            let rabbitmq = servers.rabbitmq()?;
            add_node(rabbitmq, "second", 5673).await?;
            add_node(rabbitmq, "third", 5674).await?;
            let hub = Harness::start(dir, 1, &servers.environment()).await?;
            hub.uses_the_broker().await?;

            rabbitmqctl(rabbitmq, "third", "set_vm_memory_high_watermark 0").await?;
            delivers_despite(&hub, "alarm").await?;
            rabbitmqctl(rabbitmq, "third", "set_vm_memory_high_watermark 0.6").await?;
            hub.uses_the_broker().await?;

            // The one that the URL names.
            rabbitmqctl(rabbitmq, "rabbit", "stop_app").await?;
            delivers_despite(&hub, "RabbitMQ does not answer").await?;
            rabbitmqctl(rabbitmq, "rabbit", "start_app").await?;
            hub.uses_the_broker().await?;

            // The queues lose their quorum.
            rabbitmqctl(rabbitmq, "second", "stop_app").await?;
            rabbitmqctl(rabbitmq, "third", "stop_app").await?;
            delivers_despite(&hub, "delivered from PostgreSQL").await
        })
    }
}
