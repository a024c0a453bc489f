//! PostgreSQL fails over to its synchronous standby, behind PgBouncer and under load.

use std::time::Duration;

use futures::future::try_join_all;
use hub_chaos_tests::servers::Servers;
use hub_chaos_tests::{scenario, wait};
use hub_test_servers::{Kind, Server};

use super::harness::{Harness, RECOVERY_TIMEOUT};

mod extended {
    use super::*;

    #[test]
    fn a_synchronous_failover_behind_pgbouncer_loses_nothing_and_needs_no_operator() -> anyhow::Result<()> {
        scenario::run_concurrently("failover-sync", async |folder| {
            let postgres =
                Server::launch_with(Kind::PostgresHa, &["-c", "synchronous_standby_names=standby"]).await?;
            let mut harness = Harness::start_on(folder, Servers::with_postgres(postgres), &[]).await?;
            harness.start_load()?;
            harness.wait_for_accepted(200).await?;

            let postgres = &harness.servers.postgres;
            anyhow::ensure!(postgres.sql("SELECT sync_state FROM pg_stat_replication").await? == "sync");
            postgres.exec(&["ha", "stop-standby"]).await?;

            let responses =
                try_join_all((0..40).map(|number| harness.post(number % 3, Duration::from_secs(60)))).await?;
            let acknowledged = responses.iter().filter(|(status, _)| *status == 202).count();
            anyhow::ensure!(
                acknowledged == 0,
                "{acknowledged} of 40 messages were acknowledged without the standby"
            );

            postgres.exec(&["ha", "fail-over"]).await?;
            harness.works().await?;
            anyhow::ensure!(
                postgres.sql("SHOW cluster_name").await? == "standby",
                "the old primary still answers"
            );
            harness.wait_for_accepted(200).await?;

            // The leader writes a further marker only if it has found the one before, or has reported its
            // loss.
            let now = postgres.sql("SELECT now()").await?;
            let is_marked = format!("SELECT max(complete_until) > '{now}' FROM markers");
            wait::until("the leader has checked the database", RECOVERY_TIMEOUT, async || {
                Ok((postgres.sql(&is_marked).await? == "t").then_some(()))
            })
            .await?;
            let overview = harness
                .cluster
                .client
                .get(&format!("{}/api/v1/overview", harness.url(0)?))
                .await?
                .success()?;
            anyhow::ensure!(!overview.body.to_string().contains("data_loss"), "{overview:?}");

            harness.finish().await
        })
    }
}
