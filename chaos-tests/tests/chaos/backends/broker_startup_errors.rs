//! Brokers that a hub cannot work with: a new node refuses to start, and logs the code once.

use hub_chaos_tests::support::TARGETS;
use hub_chaos_tests::{doctor, scenario};
use hub_test_servers::{Kind, Namespace};

use super::degraded::{SingleHub, find_problem};
use super::startup_errors::{Hubs, is_ready};

const LOGIN: &str = "message_hub";

/// The fewest permissions that a user needs: to configure, to write, and to read.
const MIN_PERMISSIONS: [&str; 3] = ["^message-hub\\..*", "^amq\\.default$", "^message-hub\\..*"];

/// The database and the virtual host of a hub.
struct Namespaces {
    database: Namespace,
    broker: Namespace,
}

impl Namespaces {
    async fn find() -> anyhow::Result<Self> {
        let database = Namespace::on_shared(Kind::Postgres).await?;
        Ok(Self { database, broker: Namespace::on_shared(Kind::RabbitMq).await? })
    }

    fn environment(&self, user: &str, password: &str) -> [(&'static str, String); 2] {
        self.environment_in(self.broker.name(), user, password)
    }

    fn environment_in(&self, virtual_host: &str, user: &str, password: &str) -> [(&'static str, String); 2] {
        let broker = format!("amqp://{user}:{password}@127.0.0.1:{}/{virtual_host}", self.broker.port());
        [("DATABASE_URL", self.database.url().to_owned()), ("RABBITMQ_URL", broker)]
    }
}

/// The shared test server really runs without `fsync`.
fn is_unexpected(finding: &doctor::Finding) -> bool {
    finding.is_problem() && finding.cure.as_deref() != Some("set fsync = on on the server")
}

#[test]
fn a_broker_that_will_not_do_is_refused_with_a_code() -> anyhow::Result<()> {
    scenario::run_concurrently("refused-rabbitmq", async |folder| {
        let pair = Namespaces::find().await?;
        let mut hubs = Hubs::new(folder)?;
        let [_, broker] = pair.environment(LOGIN, LOGIN);
        hubs.refuses(&[broker], "HUB-2001", "DATABASE_URL").await?;
        hubs.refuses(&pair.environment(LOGIN, "hunter2"), "HUB-2024", "password").await?;
        hubs.refuses(&pair.environment_in("elsewhere", LOGIN, LOGIN), "HUB-2024", "virtual host").await
    })
}

mod extended {
    use super::*;

    #[test]
    fn a_right_that_is_missing_at_the_broker_is_named() -> anyhow::Result<()> {
        scenario::run_concurrently("refused-rights", async |folder| {
            let pair = Namespaces::find().await?;
            let mut hubs = Hubs::new(folder)?;
            // Users belong to the whole broker.
            let poor = format!("poor_{}", pair.broker.name());
            pair.broker.admin().add_user(&poor, "hunter2").await?;
            let environment = pair.environment(&poor, "hunter2");
            hubs.refuses(&environment, "HUB-2024", "virtual host").await?;
            for (lacking, expected) in ["make", "write to", "read from"].into_iter().enumerate() {
                let mut rights = MIN_PERMISSIONS;
                rights.get_mut(lacking).into_iter().for_each(|right| *right = "^$");
                pair.broker.admin().permit(&poor, rights).await?;
                let expected = format!("does not permit to {expected} message-hub.");
                hubs.refuses(&environment, "HUB-2025", &expected).await?;
            }
            pair.broker.admin().permit(&poor, MIN_PERMISSIONS).await?;
            let mut node = hubs.hub(&environment)?;
            node.start(&[]).await?;
            is_ready(&node).await?;
            let found = doctor::run_doctor(&node.data(), &environment).await?;
            anyhow::ensure!(!found.iter().any(is_unexpected), "{found:#?}");
            Ok(())
        })
    }

    #[test]
    fn a_queue_with_other_arguments_is_named_and_keeps_no_node_from_restarting() -> anyhow::Result<()> {
        scenario::run_concurrently("refused-queue", async |folder| {
            let pair = Namespaces::find().await?;
            let mut hubs = Hubs::new(folder)?;
            let environment = pair.environment(LOGIN, LOGIN);
            let mut node = hubs.hub(&environment)?;
            node.start(&[]).await?;
            is_ready(&node).await?;
            let harness = SingleHub::new(&node).await?;
            for target in TARGETS {
                harness.register(target).await?;
                harness.delivers(target).await?;
            }
            let found = doctor::run_doctor(&node.data(), &environment).await?;
            anyhow::ensure!(!found.iter().any(is_unexpected), "{found:#?}");
            let expected =
                "2 of 2 services have their queue, each for up to 2000 ids; 0 messages wait in them";
            anyhow::ensure!(found.iter().any(|finding| finding.found.contains(expected)), "{found:#?}");
            node.stop().await?;

            // Replace the queue with one that somebody might have declared by hand.
            let [target, _] = TARGETS;
            let queue = format!("rabbit_misc:r(Host, queue, <<\"message-hub.{target}\">>)");
            let other = format!(
                "{{ok, Old}} = rabbit_amqqueue:lookup({queue}), \
                 {{ok, _}} = rabbit_amqqueue:delete(Old, false, false, Me), \
                 {{new, _}} = rabbit_amqqueue:declare({queue}, true, false, [], none, Me)"
            );
            pair.broker.admin().eval(&other).await?;

            let found = doctor::run_doctor(&node.data(), &environment).await?;
            let problem = find_problem(&found, "rabbitmq")?;
            anyhow::ensure!(
                problem.code.as_deref() == Some("HUB-2026") && problem.found.contains(target),
                "{problem:?}"
            );

            node.start(&[]).await?;
            is_ready(&node).await?;
            harness.delivers(target).await
        })
    }
}
