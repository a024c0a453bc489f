//! A comparison with nodes whose messages are in PostgreSQL.

#![cfg(test)]

#[path = "../support/mod.rs"]
mod support;

use hub_test_servers::{Kind, Namespace};
use serde_json::Value;

use crate::support::report;

#[tokio::test(flavor = "multi_thread")]
async fn a_comparison_leaves_the_database_server_as_it_was() -> anyhow::Result<()> {
    let place = Namespace::on_shared(Kind::Postgres).await?;
    let chosen = ["--only", "old snapshot", "--only", "read back", "--database-url", place.url()];
    let (exit, report) =
        report(&[&["compare", "--rounds", "1", "--duration", "500ms"], &chosen[..]].concat())?;
    assert_eq!((exit, &report["lost"]), (Some(0), &Value::from(0)), "{report}");
    let lines = report["lines"].as_array().map(Vec::as_slice).unwrap_or_default();
    assert!(lines.len() == 2 && lines.iter().all(|line| line["values"][0].is_number()), "{report}");
    assert_eq!(place.sql("SELECT count(*) FROM pg_tables WHERE schemaname = 'public'").await?, "0");
    let left = "SELECT count(*) FROM pg_database WHERE datname LIKE 'message\\_hub\\_bench\\_%'";
    assert_eq!(place.sql(left).await?, "0");
    Ok(())
}
