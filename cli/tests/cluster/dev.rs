//! `dev` with real processes: its nodes take settings from the environment, commands find it, and the demo
//! leaves nothing behind that fails.

use std::io::{BufRead as _, BufReader, Read as _};
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Output, Stdio};
use std::time::Duration;

use anyhow::{Context, ensure};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

/// A running `dev` with one node.
struct Dev {
    child: Child,
    url: String,
    token: String,
    /// Kept open, so that it can go on printing.
    _shown: BufReader<ChildStdout>,
}

impl Dev {
    fn start(data: &Path, arguments: &[&str]) -> anyhow::Result<Self> {
        Self::with_home(data, &[&["--data", &data.to_string_lossy()], arguments].concat())
    }

    fn with_home(home: &Path, arguments: &[&str]) -> anyhow::Result<Self> {
        let mut child = Command::new(env!("CARGO_BIN_EXE_message-hub"))
            .args(["dev", "--nodes", "1", "--port", "0"])
            .args(arguments)
            .env_clear()
            .env("HOME", home)
            .env("MESSAGE_HUB_LIMITS__CALLER_PER_SECOND", "3")
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()?;
        let mut shown = BufReader::new(child.stdout.take().context("no stdout")?);
        let mut url = String::new();
        let mut token = String::new();
        let mut line = String::new();
        while !line.starts_with("Ctrl-C") {
            line.clear();
            ensure!(shown.read_line(&mut line)? > 0, "it ended: {:?}", child.wait_with_output()?);
            let set = line.trim().strip_prefix("export ").and_then(|set| set.split_once('='));
            match set {
                Some(("MESSAGE_HUB_URL", value)) => value.clone_into(&mut url),
                Some(("MESSAGE_HUB_TOKEN", value)) => value.clone_into(&mut token),
                _ => {}
            }
        }
        Ok(Self { child, url, token, _shown: shown })
    }

    /// Runs another command; what it printed as JSON.
    fn run(&self, words: &str) -> anyhow::Result<Value> {
        let output = Command::new(env!("CARGO_BIN_EXE_message-hub"))
            .args(words.split(' '))
            .args(["--output", "json"])
            .env_clear()
            .envs([("MESSAGE_HUB_URL", &self.url), ("MESSAGE_HUB_TOKEN", &self.token)])
            .output()?;
        ensure!(output.status.success(), "{words}: {output:?}");
        Ok(serde_json::from_slice(&output.stdout)?)
    }

    /// Waits until the demo's service is paused, or is not.
    fn until_paused(&self, wanted: bool) -> anyhow::Result<()> {
        for _ in 0..600 {
            if self.run("services get demo").is_ok_and(|service| service["paused"] == wanted) {
                return Ok(());
            }
            std::thread::sleep(Duration::from_millis(100));
        }
        anyhow::bail!("not within a minute: paused is {wanted}")
    }

    /// Stops it; what it said on standard error.
    fn stop(mut self) -> anyhow::Result<String> {
        kill_process(Pid::from_child(&self.child), Signal::TERM)?;
        let mut stderr = String::new();
        self.child.stderr.take().context("no stderr")?.read_to_string(&mut stderr)?;
        let status = self.child.wait()?;
        ensure!(status.success(), "{status}: {stderr}");
        Ok(stderr)
    }
}

/// Runs a command as a user who has only these variables.
fn run_in(home: &Path, words: &str, variables: &[(&str, &str)]) -> anyhow::Result<Output> {
    let mut command = Command::new(env!("CARGO_BIN_EXE_message-hub"));
    command.args(words.split(' ')).env_clear().env("HOME", home).envs(variables.iter().copied());
    Ok(command.output()?)
}

#[test]
fn commands_without_settings_find_dev() -> anyhow::Result<()> {
    let home = tempfile::tempdir()?;
    let dev = Dev::with_home(home.path(), &["--no-demo"])?;

    // The sender is that of the token.
    let sent =
        run_in(home.path(), "messages send --target a --type t --content 1 --allow-unregistered", &[])?;
    let shown = run_in(home.path(), "whoami --show-token", &[])?;
    let token = dev.token.clone();
    dev.stop()?;

    ensure!(sent.status.success(), "{sent:?}");
    assert_eq!(String::from_utf8(shown.stdout)?.trim(), token);
    ensure!(!home.path().join(".config/message-hub/dev.json").exists());
    Ok(())
}

#[test]
fn a_command_with_an_address_a_context_or_a_token_does_not_use_dev() -> anyhow::Result<()> {
    let home = tempfile::tempdir()?;
    let dev = Dev::with_home(home.path(), &["--no-demo"])?;
    let token_file = home.path().join("token");
    std::fs::write(&token_file, "own")?;

    let mut outputs = Vec::new();
    for variable in [
        ("MESSAGE_HUB_URL", dev.url.as_str()),
        ("MESSAGE_HUB_TOKEN", "own"),
        ("MESSAGE_HUB_TOKEN_FILE", &token_file.to_string_lossy()),
    ] {
        outputs.push(run_in(home.path(), "whoami", &[variable])?);
    }
    let added = run_in(home.path(), &format!("context add own --url {}", dev.url), &[])?;
    outputs.push(run_in(home.path(), "whoami --context own", &[])?);
    dev.stop()?;

    ensure!(added.status.success(), "{added:?}");
    for output in outputs {
        // Refused, or nothing listens at the default address.
        ensure!(matches!(output.status.code(), Some(3 | 5)), "{output:?}");
        ensure!(String::from_utf8(output.stderr)?.contains("`message-hub dev` is running, but"));
    }
    Ok(())
}

#[test]
fn a_command_that_fails_after_dev_was_killed_names_the_stale_file() -> anyhow::Result<()> {
    let home = tempfile::tempdir()?;
    let mut dev = Dev::with_home(home.path(), &["--no-demo", "--data", &home.path().to_string_lossy()])?;
    dev.child.kill()?;
    dev.child.wait()?;

    for words in ["services list", "messages send --target a --type t --content 1", "whoami --show-token"] {
        let output = run_in(home.path(), words, &[])?;
        let stderr = String::from_utf8(output.stderr)?;
        ensure!(stderr.contains("dev.json was ignored") && !stderr.contains(&dev.url), "{words}: {stderr}");
    }
    Ok(())
}

#[test]
fn the_service_of_the_demo_rests_while_no_demo_runs() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let dev = Dev::start(folder.path(), &[])?;
    dev.until_paused(false)?;
    dev.run("messages send --sender tester --target demo --type t --content 1 --delay 1h")?;
    std::thread::sleep(Duration::from_secs(3));
    let stderr = dev.stop()?;
    ensure!(
        stderr.contains("asked again") && !stderr.contains("(asked again 0)\nstopping"),
        "no limit: {stderr}"
    );

    let dev = Dev::start(folder.path(), &["--no-demo"])?;
    dev.until_paused(true)?;
    dev.stop()?;

    let dev = Dev::start(folder.path(), &[])?;
    dev.until_paused(false)?;
    dev.stop().map(drop)
}

#[test]
fn a_token_stays_valid_after_a_restart_and_is_needed_on_another_address() -> anyhow::Result<()> {
    let home = tempfile::tempdir()?;
    let first = Dev::with_home(home.path(), &["--no-demo"])?;
    let token = first.token.clone();
    first.stop()?;

    let mut second = Dev::with_home(home.path(), &["--no-demo", "--listen", "0.0.0.0"])?;
    second.url = second.url.replace("127.0.0.1", "127.0.0.2");
    second.token = token;
    let with_old_token = second.run("services list");
    second.token.clear();
    let without_token = second.run("services list");
    second.stop()?;

    with_old_token?;
    ensure!(without_token.is_err_and(|error| error.to_string().contains("token")));
    Ok(())
}
