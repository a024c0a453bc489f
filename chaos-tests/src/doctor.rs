//! Runs `message-hub doctor` as an operator would.

use std::path::Path;
use std::process::Stdio;

use anyhow::Context;
use serde::Deserialize;
use tokio::process::Command;

use crate::client::SECRET_KEY;
use crate::program;

/// One line of its output.
#[derive(Clone, Debug, Deserialize)]
pub struct Finding {
    /// The part that it is about.
    pub part: String,
    /// `ok`, `degraded` or `failing`.
    pub status: String,
    /// What was found.
    pub found: String,
    /// How to fix it.
    pub cure: Option<String>,
    /// The code with which a start would be refused.
    pub code: Option<String>,
}

impl Finding {
    /// Whether something is wrong.
    pub fn is_problem(&self) -> bool {
        self.status != "ok"
    }
}

/// Runs the command with this data folder and environment, and returns its findings.
///
/// # Errors
/// The output contains anything other than findings, the exit code does not match them, or a problem has no
/// remedy.
pub async fn run_doctor(data: &Path, environment: &[(&'static str, String)]) -> anyhow::Result<Vec<Finding>> {
    let output = Command::new(program::message_hub()?)
        // Other tests may hold the usual ports.
        .args(["doctor", "--output", "json", "--rest", "127.0.0.1:0", "--raft", "127.0.0.1:0", "--data"])
        .arg(data)
        .env_clear()
        .env("SECRET_KEY", SECRET_KEY)
        .envs(environment.iter().map(|(name, value)| (name, value)))
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .output()
        .await?;
    let stdout = String::from_utf8(output.stdout)?;
    let aside = String::from_utf8(output.stderr)?;
    anyhow::ensure!(aside.is_empty(), "it prints more than its findings: {aside}");
    let findings: Vec<Finding> = serde_json::from_str(&stdout).with_context(|| stdout.clone())?;
    let failing = findings.iter().any(|finding| finding.status == "failing");
    anyhow::ensure!(output.status.code() == Some(i32::from(failing)), "{}: {stdout}", output.status);
    let helpless = findings.iter().find(|finding| finding.is_problem() && finding.cure.is_none());
    anyhow::ensure!(helpless.is_none(), "no cure: {helpless:?}");
    Ok(findings)
}
