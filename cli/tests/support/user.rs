//! Runs the command line against a node.

use std::path::Path;

use anyhow::{Context, ensure};
use serde_json::Value;
use tokio::process::Command;

/// A user with their own home folder.
pub(crate) struct User<'a> {
    pub(crate) home: &'a Path,
    pub(crate) url: &'a str,
}

impl User<'_> {
    pub(crate) fn command(&self, words: &str) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_message-hub"));
        command.args(words.split(' ')).env_clear().env("HOME", self.home).current_dir(self.home);
        command
    }

    /// Runs a command that prints JSON; its exit code and what it printed.
    pub(crate) async fn run(&self, words: &str) -> anyhow::Result<(Option<i32>, Value)> {
        let mut command = self.command(words);
        let output = command.args(["--output", "json"]).env("MESSAGE_HUB_URL", self.url).output().await?;
        let stderr = || String::from_utf8_lossy(&output.stderr).into_owned();
        let printed = if output.stdout.is_empty() { b"null" } else { &*output.stdout };
        Ok((output.status.code(), serde_json::from_slice(printed).with_context(stderr)?))
    }

    /// Runs a command that must succeed; what it printed.
    pub(crate) async fn succeed(&self, words: &str) -> anyhow::Result<Value> {
        let (exit, printed) = self.run(words).await?;
        ensure!(exit == Some(0), "{words}: {exit:?}: {printed}");
        Ok(printed)
    }
}
