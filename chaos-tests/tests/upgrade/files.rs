//! `messages send --file` derives the same idempotency keys as in the last release.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::ensure;
use hub_chaos_tests::cluster::Cluster;
use hub_chaos_tests::support::{TARGETS, receiver};
use hub_chaos_tests::{program, scenario};
use serde_json::Value;
use tokio::process::Command;

#[test]
fn lines_that_the_released_program_has_sent_are_not_sent_again() -> anyhow::Result<()> {
    scenario::run_concurrently("upgrade-files", async |dir| {
        let cluster = Cluster::start(dir, 1, &[]).await?;
        let _receiver = receiver(&cluster, Duration::ZERO).await?;
        let send = async |program: PathBuf, options: &[&str], rows: &str| {
            std::fs::write(dir.path().join("rows"), rows)?;
            let output = Command::new(program)
                .args(["messages", "send", "--target", TARGETS[0], "--type", "t"])
                .args(["--file", "rows", "--output", "json"])
                .args(options)
                .env_clear()
                .env("MESSAGE_HUB_URL", &cluster.urls()?[0])
                .env("MESSAGE_HUB_TOKEN", cluster.client.token())
                .current_dir(dir.path())
                .output()
                .await?;
            ensure!(output.status.success(), "{output:?}");
            Ok(serde_json::from_slice::<Value>(&output.stdout)?)
        };

        for (old, new) in
            [("{\"content\": 1}\n{\"content\": 1}\n", "{\"content\": 1}\n"), ("content.a\nx\ny\n", "z\n")]
        {
            send(program::released()?, &[], old).await?;
            let report = send(program::message_hub()?, &["--resume"], &[old, new].concat()).await?;
            ensure!(report["sent_before"] == 2 && report["sent"] == 1, "{old}: {report}");
        }
        Ok(())
    })
}
