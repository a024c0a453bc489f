//! Steps that the tests of backups share between the two stores.

use std::path::{Path, PathBuf};
use std::process::Output;
use std::time::Duration;

use anyhow::ensure;
use hyper::Method;
use tokio::process::Command;

use super::{Http, TestNode};

/// How long to watch that nothing happens.
pub(crate) const QUIET_PERIOD: Duration = Duration::from_secs(3);

/// Runs the program as an operator does.
pub(crate) async fn run_cli(arguments: &[&str], url: &str) -> anyhow::Result<Output> {
    let mut command = Command::new(env!("CARGO_BIN_EXE_message-hub"));
    Ok(command.args(arguments).env("MESSAGE_HUB_URL", url).env_remove("MESSAGE_HUB_TOKEN").output().await?)
}

pub(crate) fn output_text(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

/// The same, but it must succeed. Returns the output.
pub(crate) async fn run_ok(arguments: &[&str], url: &str) -> anyhow::Result<String> {
    let output = run_cli(arguments, url).await?;
    ensure!(output.status.success(), "{arguments:?}: {}", output_text(&output));
    Ok(String::from_utf8(output.stdout)?)
}

/// Checks that the node is ready, and reports the restore hold and how to resume it.
pub(crate) async fn assert_restore_hold(http: &Http, node: &TestNode) -> anyhow::Result<()> {
    node.ready(http).await?;
    let (_, text) = http.get(&format!("{}/readyz?verbose", node.url)).await?;
    let text = text.as_str().unwrap_or_default();
    ensure!(text.starts_with("degraded") && text.contains("message-hub cluster resume"), "{text}");
    let (_, cluster) = http.get(&format!("{}/api/v1/cluster", node.url)).await?;
    ensure!(cluster["standstill"]["backup_at"].is_string(), "{cluster}");
    Ok(())
}

pub(crate) fn path(folder: &Path, name: &str) -> (PathBuf, String) {
    let path = folder.join(name);
    let text = path.to_string_lossy().into_owned();
    (path, text)
}

pub(crate) async fn pause(http: &Http, node: &TestNode, word: &str) -> anyhow::Result<()> {
    let path = format!("{}/api/v1/services/later/{word}", node.url);
    let (status, answer) = http.call(Method::PUT, &path, None).await?;
    ensure!(status.is_success(), "{status}: {answer}");
    Ok(())
}
