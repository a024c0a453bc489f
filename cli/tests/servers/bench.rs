//! The load generator with nodes whose messages are in PostgreSQL.

use hub_test_servers::{Kind, Namespace};
use serde_json::Value;

use crate::support::bench::report;

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_database_can_be_measured_again() -> anyhow::Result<()> {
        let place = Namespace::on_shared(Kind::Postgres).await?;
        let short = ["messages", "--nodes", "1", "--clients", "8", "--duration", "1s", "--warm-up", "0s"];
        for _ in 0..2 {
            let (exit, report) = report(&[&short[..], &["--database-url", place.url()]].concat())?;
            assert_eq!(exit, Some(0), "{report}");
        }
        Ok(())
    }

    /// With the messages in a database, there is no group `messages`: the leader of `control` is killed.
    #[tokio::test(flavor = "multi_thread")]
    async fn messages_in_a_database_are_watched_while_the_leader_of_control_dies() -> anyhow::Result<()> {
        let place = Namespace::on_shared(Kind::Postgres).await?;
        let (exit, report) =
            report(&["failover", "--group", "messages", "--kills", "1", "--database-url", place.url()])?;
        assert_eq!((exit, &report["lost"]), (Some(0), &Value::from(0)), "{report}");
        assert!(report["group"] == "control" && report["writes"] == "messages", "{report}");
        assert!(report["accepted"].as_u64() > Some(100) && report["usual_gap"]["count"] == 1, "{report}");
        Ok(())
    }
}
