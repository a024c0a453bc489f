//! `message-hub transactions` against a hub that gives fixed answers: what the command tells people beside
//! the data.

use std::process::{Output, Stdio};

use anyhow::ensure;
use axum::routing::get;
use axum::{Json, Router};
use hub_types::cluster::ClusterView;
use serde_json::{Value, json};

/// Runs a command against a hub with paused transactions. `standstill` is what that hub says of its restore.
async fn transactions(arguments: &[&str], standstill: Value) -> anyhow::Result<Output> {
    let pause = json!({"by": "restore", "since": "2026-12-20T05:38:44.059Z"});
    let page = json!({"items": [], "next_cursor": null, "pause": pause});
    let id = "00000000-0001-8000-8000-000000000001";
    let decided = json!({"id": id, "outcome": "committed", "phase2": "done", "status": "committed"});
    let cluster = ClusterView { standstill: serde_json::from_value(standstill)?, ..ClusterView::default() };
    let list = get(move || async move { Json(page) }).post(move || async move { Json(decided) });
    let routes = Router::new()
        .route("/api/v1/transactions", list)
        .route("/api/v1/cluster", get(move || async move { Json(cluster) }));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    let url = format!("http://{}", listener.local_addr()?);
    let mut command = tokio::process::Command::new(env!("CARGO_BIN_EXE_message-hub"));
    command.arg("transactions").args(arguments).args(["--url", &url]);
    command.env_clear().current_dir(std::env::temp_dir()).stdin(Stdio::null()).kill_on_drop(true);
    let output = tokio::select! {
        served = axum::serve(listener, routes).into_future() => anyhow::bail!("{served:?}"),
        output = command.output() => output?,
    };
    ensure!(output.status.success(), "{output:?}");
    Ok(output)
}

#[tokio::test]
async fn a_pause_comes_with_the_command_that_ends_it() -> anyhow::Result<()> {
    let restored = json!({"backup_at": "2026-12-20T05:38:44.059Z"});
    for (standstill, resumes_cluster) in [(Value::Null, false), (restored, true)] {
        let stderr = String::from_utf8(transactions(&["list"], standstill).await?.stderr)?;
        assert!(stderr.contains("message-hub transactions resume"), "{stderr}");
        assert_eq!(stderr.contains("message-hub cluster resume, then"), resumes_cluster, "{stderr}");
    }
    Ok(())
}

#[tokio::test]
async fn a_transaction_of_nothing_is_reported() -> anyhow::Result<()> {
    let empty = vec!["begin", "--one-shot"];
    let full = vec!["begin", "--one-shot", "--participant", "stock"];
    for (line, warns) in [(empty, true), (full, false)] {
        let output = transactions(&line, Value::Null).await?;
        assert!(String::from_utf8(output.stdout)?.contains("committed"));
        let stderr = String::from_utf8(output.stderr)?;
        assert_eq!(stderr.contains("did nothing"), warns, "{stderr}");
    }
    Ok(())
}
