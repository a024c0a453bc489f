//! A database that answers but cannot write: a hub refuses messages at once, says why, and recovers by
//! itself.

use std::time::Duration;

use hub_chaos_tests::{doctor, scenario, wait};
use hub_test_servers::{Kind, Server};

use super::degraded::{SingleHub, find_problem, is_not_ready};
use super::startup_errors::{STARTUP_TIMEOUT, is_ready, logged_problems};

/// A message is refused within this time, although accepting one may take ten seconds.
const REJECT_TIMEOUT: Duration = Duration::from_secs(5);

/// A write blocker: the command that causes it, the command that ends it, and what a hub says about it.
struct WriteBlocker<'a> {
    begin: &'a str,
    end: &'a str,
    expected_text: &'a str,
}

/// Locks the tables for as long as its session lives.
const LOCK: WriteBlocker<'_> = WriteBlocker {
    begin: "psql -U message_hub -d message_hub -c \"SET application_name = 'report'\" -c BEGIN -c 'LOCK TABLE messages' \
            -c 'SELECT pg_sleep(3600)' >/dev/null 2>&1 &",
    end: "psql -U message_hub -d message_hub -c \"SELECT pg_terminate_backend(pid) FROM pg_stat_activity \
          WHERE application_name = 'report'\"",
    expected_text: "(report)",
};
const STANDBY: WriteBlocker<'_> = WriteBlocker {
    begin: "psql -U message_hub -d message_hub -c \"ALTER SYSTEM SET synchronous_standby_names = 'gone'\" \
            -c 'SELECT pg_reload_conf()'",
    end: "psql -U message_hub -d message_hub -c 'ALTER SYSTEM RESET synchronous_standby_names' \
          -c 'SELECT pg_reload_conf()'",
    expected_text: "synchronous_standby_names",
};

mod extended {
    use super::*;

    #[test]
    fn a_database_that_cannot_write_is_told_with_the_cause() -> anyhow::Result<()> {
        scenario::run_concurrently("hindered", async |folder| {
            let server = Server::launch(Kind::Postgres).await?;
            let environment = [("DATABASE_URL", server.url())];
            let (node, hub) = SingleHub::start(folder, &environment).await?;
            for WriteBlocker { begin, end, expected_text } in [LOCK, STANDBY] {
                server.exec(&["sh", "-c", begin]).await?;
                // The hub notices even if nobody sends anything.
                is_not_ready(&node, expected_text).await?;
                let refused = tokio::time::timeout(REJECT_TIMEOUT, hub.send("target")).await??;
                anyhow::ensure!(refused.status == 503, "{refused:?}");
                let found = doctor::run_doctor(&node.data(), &environment).await?;
                let one = find_problem(&found, "postgres")?;
                anyhow::ensure!(one.status == "failing" && one.found.contains(expected_text), "{one:#?}");
                server.exec(&["sh", "-c", end]).await?;
                is_ready(&node).await?;
                wait::until("messages are taken again", STARTUP_TIMEOUT, async || {
                    Ok((hub.send("target").await?.status == 202).then_some(()))
                })
                .await?;
                hub.delivers("target").await?;
            }
            let log = node.log()?;
            let problems = logged_problems(&log);
            anyhow::ensure!(problems.len() <= 12, "{} complaints: {problems:#?}", problems.len());
            Ok(())
        })
    }
}
