//! `message-hub doctor`, run as operators do: it finds what `serve` would refuse, and nothing wrong with a
//! node that runs.

use std::net::TcpListener;
use std::path::Path;
use std::process::{Command, Output, Stdio};

use anyhow::ensure;
use hub_test_servers::ClosedPort;
use serde_json::Value;

use crate::support::{Http, TestNode, until};

const KEY: (&str, &str) = ("SECRET_KEY", "a secret key that is long enough for a test");

const ANY_PORT: &str = "127.0.0.1:0";

/// The exit code, and the findings that are not `ok`, for a node that is to listen at `rest`.
fn doctor(
    data: &Path,
    rest: &str,
    more: &[&str],
    env: &[(&str, &str)],
) -> anyhow::Result<(Option<i32>, Vec<Value>)> {
    let Output { status, stdout, stderr } = Command::new(env!("CARGO_BIN_EXE_message-hub"))
        .args(["doctor", "--output", "json", "--rest", rest, "--raft", ANY_PORT])
        // The machine's disk may be rather full.
        .args(["--set", "messages.min_free_percent=0", "--data"])
        .arg(data)
        .args(more)
        .env_clear()
        .envs(env.iter().copied())
        .current_dir(std::env::temp_dir())
        .output()?;
    ensure!(stderr.is_empty(), "{}", String::from_utf8_lossy(&stderr));
    let found: Vec<Value> = serde_json::from_slice(&stdout)?;
    Ok((status.code(), found.into_iter().filter(|one| one["status"] != "ok").collect()))
}

/// The only finding that fails: its code, and what it says.
fn failing((exit, found): (Option<i32>, Vec<Value>)) -> anyhow::Result<(String, String)> {
    let failing: Vec<_> = found.iter().filter(|one| one["status"] == "failing").collect();
    let [one] = failing.as_slice() else { anyhow::bail!("not one line: {found:?}") };
    ensure!(exit == Some(1) && one["cure"].is_string(), "{exit:?}: {one}");
    let text = |key: &str| one[key].as_str().unwrap_or_default().to_owned();
    Ok((text("code"), text("found")))
}

#[test]
fn it_finds_what_serve_would_refuse() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let data = folder.path().join("data");
    let taken = TcpListener::bind(ANY_PORT)?;
    let address = taken.local_addr()?.to_string();
    let file = tempfile::NamedTempFile::new()?;
    let below = file.path().join("below");
    let others = (ClosedPort::reserve()?, ClosedPort::reserve()?);
    let peers = format!("{},{}", others.0.address()?, others.1.address()?);
    let forming = ["--expect", "2", "--peers", &peers];
    let holder = format!("(process {})", std::process::id());
    for (found, code, says) in [
        (doctor(&data, ANY_PORT, &[], &[])?, "HUB-2002", "SECRET_KEY"),
        (doctor(&data, &address, &[], &[KEY])?, "HUB-2003", &holder),
        (doctor(&below, ANY_PORT, &[], &[KEY])?, "HUB-2013", "cannot be made"),
        (doctor(&data, ANY_PORT, &forming, &[KEY])?, "HUB-2001", "does not name this node"),
    ] {
        let (found, told) = failing(found)?;
        ensure!(found == code && told.contains(says), "{found} instead of {code}: {told}");
    }
    // A name that long is not valid, so no resolver is asked for it.
    let nowhere = format!("rest.advertise=http://{}:8200", "x".repeat(64));
    let (exit, found) = doctor(&data, ANY_PORT, &["--set", &nowhere], &[KEY])?;
    ensure!(exit == Some(0) && found.len() == 1 && found[0]["part"] == "own address", "{found:?}");
    ensure!(doctor(&data, ANY_PORT, &[], &[KEY])? == (Some(0), Vec::new()));
    ensure!(!data.exists(), "it leaves something behind");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn it_finds_no_fault_with_a_node_that_runs() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let http = Http::new();
    let data = folder.path().join("1");
    let mut node = TestNode::start(&data, &[]).await?;
    node.ready(&http).await?;
    let address = node.url.trim_start_matches("http://").to_owned();
    let found = tokio::task::spawn_blocking(move || doctor(&data, &address, &[], &[KEY])).await??;
    node.stop().await;
    ensure!(found == (Some(0), Vec::new()), "{found:?}");
    Ok(())
}

#[tokio::test]
async fn a_node_of_another_folder_is_no_failure() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let secret = [KEY];
    let mut node = Command::new(env!("CARGO_BIN_EXE_message-hub"))
        .args(["serve", "--rest", ANY_PORT, "--raft", ANY_PORT, "--data"])
        .arg(folder.path().join("1"))
        .env_clear()
        .envs(secret)
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()?;
    let endpoints = folder.path().join("1/endpoints.json");
    let listens = until("it listens", || async { Ok(std::fs::read(&endpoints)?) }).await;
    let found = listens.and_then(|endpoints| {
        let endpoints: Value = serde_json::from_slice(&endpoints)?;
        let url = endpoints["rest_url"].as_str().unwrap_or_default();
        doctor(
            &folder.path().join("2"),
            url.trim_start_matches("http://").trim_end_matches('/'),
            &[],
            &secret,
        )
    });
    node.kill()?;
    node.wait()?;
    let (exit, found) = found?;
    ensure!(exit == Some(0) && found.len() == 1 && found[0]["part"] == "ports", "{exit:?}: {found:?}");
    ensure!(found[0]["cure"].as_str().is_some_and(|cure| cure.contains("--data")), "{found:?}");
    Ok(())
}
