//! The process itself: refused starts with their codes and exit codes, settings that are read again, and an
//! orderly end.

use std::ffi::OsStr;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Context, ensure};
use hub_core::access::Scope;
use hub_devtools::token::Claims;
use hub_node_workers::clock::SystemTimeSource;
use hub_test_servers::ClosedPort;
use hub_types::cluster::ClusterView;
use rustix::process::{Pid, Signal, kill_process};
use secrecy::ExposeSecret as _;
use serde_json::Value;

use crate::support::{Http, Receiver, single_node};

const KEY: &str = "a secret key that is long enough for a test";

fn serve(folder: &Path) -> Command {
    serve_at(folder, "127.0.0.1:0", "127.0.0.1:0")
}

fn serve_at(folder: &Path, rest: &str, raft: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_message-hub"));
    command
        .args(["serve", "--rest", rest, "--raft", raft, "--log-format", "json", "--data"])
        .arg(folder)
        .env_clear()
        .env("MESSAGE_HUB_MESSAGES__MIN_FREE_PERCENT", "0")
        .current_dir(std::env::temp_dir())
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    command
}

fn assert_start_fails(command: &mut Command, code: &str, exit: i32) -> anyhow::Result<()> {
    let Output { status, stderr, .. } = command.output()?;
    let text = String::from_utf8(stderr)?;
    ensure!(text.contains(code), "{code} is missing: {text}");
    ensure!(status.code() == Some(exit), "{status} instead of {exit}: {text}");
    Ok(())
}

#[test]
fn refused_starts_say_why_with_a_code() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let data = folder.path().join("data");
    assert_start_fails(&mut serve(&data), "HUB-2002", 2)?;
    assert_start_fails(serve(&data).env("SECRET_KEY", "short"), "HUB-2002", 2)?;
    assert_start_fails(serve(&data).env("SECRET_KEY", KEY).args(["--set", "rest.lissten=1"]), "HUB-2001", 2)?;
    assert_start_fails(serve(&data).env("SECRET_KEY", KEY).env("DATABASE_URL", "mysql://x"), "HUB-2001", 2)?;
    assert_start_fails(serve(&data).env("SECRET_KEY", KEY).env("TRANSACTION_TIMEOUT", "0s"), "HUB-2001", 2)?;
    assert_start_fails(
        serve(&data).env("SECRET_KEY", KEY).env("MESSAGE_HUB_RAFT__TLS__MODE", "allow"),
        "HUB-2001",
        2,
    )?;
    assert_start_fails(serve_at(&data, "127.0.0.1:0", "0.0.0.0:0").env("SECRET_KEY", KEY), "HUB-2010", 3)?;
    let taken = TcpListener::bind("127.0.0.1:0")?;
    let address = taken.local_addr()?.to_string();
    assert_start_fails(serve_at(&data, &address, "127.0.0.1:0").env("SECRET_KEY", KEY), "HUB-2003", 3)?;
    let file = tempfile::NamedTempFile::new()?;
    assert_start_fails(serve(&file.path().join("below")).env("SECRET_KEY", KEY), "HUB-2013", 1)?;
    assert_start_fails(serve(file.path()).env("SECRET_KEY", KEY), "HUB-2013", 1)?;
    assert_start_fails(serve(file.path()).env("SECRET_KEY", KEY), "not a directory", 1)?;
    assert_start_fails(serve(file.path()).env("SECRET_KEY", KEY), "Correct the path", 1)?;
    Ok(())
}

/// Runs a command other than `serve`. Returns its exit code and all its output.
fn run(args: &[&str], env: &[(&str, &OsStr)]) -> anyhow::Result<(Option<i32>, String)> {
    let mut command = Command::new(env!("CARGO_BIN_EXE_message-hub"));
    command.args(args).env_clear().envs(env.iter().copied()).current_dir(std::env::temp_dir());
    let Output { status, stdout, stderr } = command.output()?;
    Ok((status.code(), String::from_utf8([stdout, b"\n".to_vec(), stderr].concat())?))
}

#[test]
fn settings_are_checked_as_people_leave_them() -> anyhow::Result<()> {
    let file = tempfile::NamedTempFile::new()?;
    let text = "\u{feff}[log]\r\nlevel = \"warning\"\r\n";
    std::fs::write(file.path(), text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>())?;
    let cases: [(&str, &OsStr, i32, &str); 6] = [
        ("MESSAGE_HUB_CONFIG", OsStr::new(""), 0, "is valid"),
        ("MESSAGE_HUB_CONFIG", file.path().as_os_str(), 0, "is valid"),
        ("LOG_LEVEL", OsStr::new("\"CRITICAL\"\r"), 0, "is valid"),
        ("LOG_LEVEL", OsStr::new("loud"), 2, "must be error, warn, info, debug or trace, not loud"),
        ("DATABASE_URL", OsStr::from_bytes(b"postgres://hub:\xe9@db/hub"), 2, "byte 0xE9"),
        ("MESSAGE_HUB_MESSAGES__MAX_AGE", OsStr::new("5M"), 2, "write 5m for minutes, or 5mo for months"),
    ];
    for (name, value, exit, expected) in cases {
        let (code, text) = run(&["config", "check"], &[(name, value)])?;
        ensure!(code == Some(exit) && text.contains(expected), "{name}={value:?}: {code:?}: {text}");
    }
    Ok(())
}

#[test]
fn a_usage_error_lists_only_options_that_were_typed() -> anyhow::Result<()> {
    let env = [("MESSAGE_HUB_URL", OsStr::new("hub:8200")), ("MESSAGE_HUB_TOKEN", OsStr::new("a"))];
    for (args, usage) in [
        (&["messages", "get"][..], "messages get <ID>"),
        (&["messages", "get", "--token", "b"][..], "messages get --token <TOKEN> <ID>"),
    ] {
        let (code, text) = run(args, &env)?;
        ensure!(code == Some(2) && text.contains(&format!("Usage: message-hub {usage}\n")), "{text}");
    }
    Ok(())
}

#[test]
fn the_exit_code_stays_if_nobody_reads_the_output() -> anyhow::Result<()> {
    let (reader, writer) = std::io::pipe()?;
    drop(reader);
    let mut doctor = Command::new(env!("CARGO_BIN_EXE_message-hub"));
    doctor.args(["doctor", "--set", "rest.lissten=1"]).env_clear().stdout(writer).stderr(Stdio::null());
    let status = doctor.status()?;
    ensure!(status.code() == Some(1), "{status}");
    Ok(())
}

/// Answers a request in place of a hub.
fn respond_once(hub: &TcpListener, body: &str) -> anyhow::Result<()> {
    respond_with(hub, "200 OK", body).map(drop)
}

/// The same with this status. Returns the request.
fn respond_with(hub: &TcpListener, status: &str, body: &str) -> anyhow::Result<String> {
    let (mut call, _) = hub.accept()?;
    let mut request = [0; 4096];
    let size = call.read(&mut request)?;
    ensure!(size > 0, "no request");
    let length = body.len();
    let head = format!("HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n");
    call.write_all((head + body).as_bytes())?;
    Ok(String::from_utf8_lossy(request.get(..size).unwrap_or_default()).into_owned())
}

/// A hub that gives these answers, one after another, and returns the requests.
fn mock_hub(answers: Vec<(&'static str, &'static str)>) -> anyhow::Result<(String, Requests)> {
    let hub = TcpListener::bind("127.0.0.1:0")?;
    let address = hub.local_addr()?.to_string();
    let answer = move || answers.iter().map(|(status, body)| respond_with(&hub, status, body)).collect();
    Ok((address, Requests(std::thread::spawn(answer))))
}

/// Runs a command that asks the hub at `url`.
fn run_cli(words: &str, url: &str) -> anyhow::Result<(Option<i32>, String)> {
    run(&words.split(' ').chain(["--url", url]).collect::<Vec<_>>(), &[])
}

struct Requests(JoinHandle<anyhow::Result<Vec<String>>>);

impl Requests {
    fn all(self) -> anyhow::Result<Vec<String>> {
        self.0.join().map_err(|_| anyhow::anyhow!("the hub has failed"))?
    }
}

#[test]
fn a_context_on_the_command_line_gets_no_token_of_another_cluster() -> anyhow::Result<()> {
    let home = tempfile::tempdir()?;
    let (url, requests) = mock_hub(vec![("200 OK", r#"{"items":[],"default_max_concurrency":8}"#); 2])?;
    let env = [
        ("HOME", home.path().as_os_str()),
        ("OWN_TOKEN", OsStr::new("own")),
        ("MESSAGE_HUB_TOKEN", OsStr::new("another")),
        ("MESSAGE_HUB_CA_FILE", OsStr::new("/nowhere/at/all")),
    ];
    let (exit, text) = run(&["context", "add", "here", "--url", &url, "--token-env", "OWN_TOKEN"], &env)?;
    ensure!(exit == Some(0) && !text.contains("warning"), "{exit:?}: {text}");
    // A token that was typed counts, even if it is the one in the environment.
    for typed in ["", " --token another"] {
        let line = format!("services list --context here{typed}");
        let (exit, text) = run(&line.split(' ').collect::<Vec<_>>(), &env)?;
        ensure!(exit == Some(0), "{exit:?}: {text}");
    }
    for (request, token) in requests.all()?.iter().zip(["own", "another"]) {
        ensure!(request.contains(&format!("authorization: Bearer {token}\r\n")), "{request}");
    }

    let (exit, text) = run(&["context", "add", "there", "--url", &url, "--token-env", "ONW_TOKEN"], &env)?;
    ensure!(exit == Some(0) && text.contains("ONW_TOKEN is not set"), "{exit:?}: {text}");
    let (exit, text) = run(&["services", "list", "--context", "there"], &env)?;
    ensure!(exit == Some(2) && text.contains("ONW_TOKEN, which is not set"), "{exit:?}: {text}");
    Ok(())
}

#[test]
fn a_node_that_is_down_does_not_hide_the_cluster() -> anyhow::Result<()> {
    let down = ClosedPort::reserve()?;
    let cluster = serde_json::to_string(&ClusterView { node_id: 7, ..ClusterView::default() })?;
    let cluster = ("200 OK", &*cluster.leak());
    let (url, requests) = mock_hub(vec![
        cluster,
        cluster,
        ("200 OK", r#"{"safe":true,"reason":"3 voters, 2 live without node 7"}"#),
    ])?;
    let urls = format!("{},{url}", down.address()?);
    for words in ["cluster status", "cluster quorum"] {
        let (exit, text) = run_cli(words, &urls)?;
        ensure!(exit == Some(0), "{words}: {exit:?}: {text}");
    }
    let last = requests.all()?.pop().context("no request")?;
    ensure!(last.starts_with("GET /api/v1/cluster/quorum?without=7 "), "{last}");
    Ok(())
}

#[test]
fn the_address_of_another_program_is_not_taken_for_a_hub() -> anyhow::Result<()> {
    for (words, status, body, expected) in [
        ("cluster status", "200 OK", "{}", "did not answer like a Message Hub: missing field `generation`"),
        ("cluster members", "200 OK", "{}", "did not answer like a Message Hub"),
        ("overview", "200 OK", "{}", "did not answer like a Message Hub"),
        ("services list", "200 OK", "<!doctype html>", "did not answer like a Message Hub"),
        ("services list", "404 Not Found", r#"{"detail":"Not Found"}"#, "the answer is not from the hub"),
    ] {
        let (url, _requests) = mock_hub(vec![(status, body)])?;
        let (exit, text) = run_cli(words, &url)?;
        let wanted = if status == "200 OK" { 1 } else { 3 };
        ensure!(exit == Some(wanted) && text.contains(expected), "{words}: {exit:?}: {text}");
        ensure!(text.contains("check the URL"), "{words}: {text}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn whoever_misspells_the_service_of_a_list_is_told() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let receiver = Receiver::start().await?;
    let mut node = single_node(SystemTimeSource, folder.path(), &Http::new(), &receiver).await?;

    for words in [
        "dead-letters list --service traget",
        "messages list --target traget",
        "transactions list --participant traget",
        "messages cancel --service traget --yes",
    ] {
        let (exit, text) = run_cli(words, &node.url)?;
        let expected = "no service traget is registered; did you mean target?";
        ensure!(exit == Some(0) && text.contains(expected), "{words}: {exit:?}: {text}");
    }
    node.stop().await;
    Ok(())
}

#[test]
fn people_read_why_a_node_is_degraded() -> anyhow::Result<()> {
    let checks = r#"{"status":"degraded","node_id":1,"version":"0.7.0","leaders":{"control":1},
        "checks":{"disk":{"status":"ok","detail":"-"},"store":{"status":"degraded","detail":"is slow"}}}"#;
    let (url, _requests) =
        mock_hub(vec![("200 OK", "degraded"), ("200 OK", checks), ("200 OK", "degraded")])?;
    let (exit, text) = run_cli("health", &url)?;
    ensure!(exit == Some(0) && text.trim() == "degraded: store: is slow", "{exit:?}: {text}");
    let (exit, text) = run_cli("health --output json", &url)?;
    let document: Value = serde_json::from_str(&text)?;
    ensure!(exit == Some(0) && document == serde_json::json!({ "status": "degraded" }), "{text}");
    Ok(())
}

#[test]
fn a_recovery_without_a_folder_names_the_folder() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let missing = folder.path().join("missing").display().to_string();
    let (exit, text) = run(&["cluster", "recover", "--data", &missing], &[])?;
    ensure!(exit == Some(2) && text.contains("HUB-2001"), "{exit:?}: {text}");
    ensure!(text.contains(&format!("there is no folder {missing}")), "{text}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn scripts_find_on_standard_output_what_has_changed() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let receiver = Receiver::start().await?;
    let mut node = single_node(SystemTimeSource, folder.path(), &Http::new(), &receiver).await?;

    for (words, wanted) in [
        ("services test target", "outcome delivered"),
        ("breakers reset target", "state closed"),
        ("services pause target", "paused true"),
    ] {
        let mut command = Command::new(env!("CARGO_BIN_EXE_message-hub"));
        let output = command.args(words.split(' ')).args(["--url", &node.url]).env_clear().output()?;
        let printed = String::from_utf8(output.stdout)?;
        let mut lines = printed.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" "));
        ensure!(output.status.success() && lines.any(|line| line == wanted), "{words}: {printed}");
    }
    node.stop().await;
    Ok(())
}

#[test]
fn a_message_is_followed_to_its_end_though_nobody_reads_the_output() -> anyhow::Result<()> {
    const ID: &str = "019ab0c4-7d1e-7a3b-8f52-2b1f6f0c9f10";
    let hub = TcpListener::bind("127.0.0.1:0")?;
    let url = hub.local_addr()?.to_string();
    let _answers = std::thread::spawn(move || {
        for status in ["pending", "delivered"] {
            let sent = r#""sender_service":"shop","target_service":"stock","message_type":"t","content":1,
                "priority":4,"retry_count":0,"created_at":"2026-01-01T00:00:00Z""#;
            respond_once(&hub, &format!(r#"{{"id":"{ID}","status":"{status}",{sent}}}"#))?;
        }
        anyhow::Ok(())
    });
    let (reader, writer) = std::io::pipe()?;
    drop(reader);
    let mut watch = Command::new(env!("CARGO_BIN_EXE_message-hub"));
    watch.args(["messages", "watch", ID, "--url", &url]).env_clear().stdout(writer).stderr(Stdio::null());
    let status = watch.status()?;
    ensure!(status.success(), "{status}");
    Ok(())
}

#[test]
fn the_home_folder_is_found_without_a_shell() -> anyhow::Result<()> {
    let home = tempfile::tempdir()?;
    let env = [("HOME", home.path().as_os_str())];
    let (exit, text) = run(&["certs", "--out=~/certs", "--node", "hub-1"], &env)?;
    ensure!(exit == Some(0) && home.path().join("certs/hub-1.pem").exists(), "{exit:?}: {text}");
    let missing = format!("there is no file {}", home.path().join("hub.backup").display());
    for args in [
        &["backup", "verify", "~/hub.backup"][..],
        &["backup", "restore", "$HOME/hub.backup", "--data=~/new"],
    ] {
        let (exit, text) = run(args, &env)?;
        ensure!(exit == Some(2) && text.contains(&missing), "{args:?}: {exit:?}: {text}");
    }
    std::fs::write(home.path().join("hub.backup"), "{}")?;
    let (exit, text) = run(&["backup", "save", "~/hub.backup"], &env)?;
    ensure!(exit == Some(2) && text.contains("already exists"), "{exit:?}: {text}");
    Ok(())
}

#[test]
fn a_backup_that_is_stopped_leaves_nothing_behind() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let (exit, text) = run(&["backup", "save", "--force", &folder.path().display().to_string()], &[])?;
    ensure!(exit == Some(2) && text.contains("is a folder"), "{exit:?}: {text}");
    // It takes the call and never answers.
    let silent = TcpListener::bind("127.0.0.1:0")?;
    let mut child = Command::new(env!("CARGO_BIN_EXE_message-hub"))
        .args(["backup", "save", "hub.backup", "--url", &silent.local_addr()?.to_string()])
        .env_clear()
        .current_dir(folder.path())
        .stderr(Stdio::null())
        .spawn()?;
    let files = || anyhow::Ok(std::fs::read_dir(folder.path())?.count());
    while files()? == 0 {
        ensure!(child.try_wait()?.is_none(), "it ended by itself");
        std::thread::sleep(Duration::from_millis(20));
    }
    kill_process(Pid::from_child(&child), Signal::TERM)?;
    let status = child.wait()?;
    ensure!(status.code() == Some(1), "{status}");
    assert_eq!(files()?, 0, "a part of the backup is left");
    Ok(())
}

#[test]
fn a_key_in_quotes_is_the_same_key() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let data = folder.path().join("data");
    let quoted = format!("'{KEY}'");
    let mut child = serve(&data).env("SECRET_KEY", &quoted).args(["--set", "node.drain_delay=0s"]).spawn()?;
    wait_until_up(&mut child, &data)?;
    // As an earlier version signed it, and as this one does.
    let mut written = Claims::new(&"reader".parse()?, &[Scope::ServicesRead], Duration::from_secs(60));
    written.iss = Some("earlier".to_owned());
    let written = written.sign(&quoted.as_str().into())?.expose_secret().to_owned();
    let key = OsStr::new(&quoted);
    let (_, clean) = run(
        &["token", "--service", "reader", "--scope", "services:read, messages:read"],
        &[("SECRET_KEY", key)],
    )?;
    let clean = clean.lines().find(|line| line.matches('.').count() == 2 && !line.contains(' '));
    let clean = clean.context("no token")?;
    let address = rest_address(&data)?;
    for token in [written, format!("Bearer {clean}\r\n")] {
        let env = [("MESSAGE_HUB_TOKEN", OsStr::new(&token)), ("MESSAGE_HUB_URL", OsStr::new(&address))];
        // Right after its start, the node does not know its services yet.
        let is_taken = (0..200).any(|_| {
            std::thread::sleep(Duration::from_millis(50));
            run(&["services", "list"], &env).is_ok_and(|(code, _)| code == Some(0))
        });
        ensure!(is_taken, "{token:?}: {}", run(&["services", "list"], &env)?.1);
    }
    kill_process(Pid::from_child(&child), Signal::TERM)?;
    child.wait()?;
    Ok(())
}

/// Waits until the node has written its addresses.
fn wait_until_up(child: &mut Child, folder: &Path) -> anyhow::Result<()> {
    for _ in 0..600 {
        if folder.join("endpoints.json").exists() {
            return Ok(());
        }
        if let Some(status) = child.try_wait()? {
            let mut text = String::new();
            child.stderr.take().context("no stderr")?.read_to_string(&mut text)?;
            anyhow::bail!("{status}: {text}");
        }
        std::thread::sleep(Duration::from_millis(100));
    }
    anyhow::bail!("not up in time")
}

#[test]
fn where_the_log_is_json_so_is_its_end() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let taken = TcpListener::bind("127.0.0.1:0")?;
    let mut start = serve_at(&folder.path().join("data"), &taken.local_addr()?.to_string(), "127.0.0.1:0");
    let text = String::from_utf8(start.env("SECRET_KEY", KEY).output()?.stderr)?;
    let lines = text.lines().map(serde_json::from_str::<Value>).collect::<Result<Vec<_>, _>>();
    let lines = lines.with_context(|| format!("not all of it is JSON: {text}"))?;
    let last = lines.last().context("nothing was said")?;
    ensure!(last["code"] == "HUB-2003" && last["cure"].is_string(), "{last}");
    Ok(())
}

#[test]
fn a_signal_ends_it_in_good_order_and_a_second_at_once() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let data = folder.path().join("data");
    for (drain_delay, signals, exit) in [("0s", 1, 0), ("60s", 2, 1)] {
        let mut child = serve(&data)
            .env("SECRET_KEY", KEY)
            .args(["--set", &format!("node.drain_delay={drain_delay}"), "--set", "node.drain_limit=120s"])
            .spawn()?;
        wait_until_up(&mut child, &data)?;
        let pid = Pid::from_child(&child);
        kill_process(pid, Signal::TERM)?;
        if signals == 2 {
            // The node must have handled the first signal, or both count as one.
            wait_for_line(&mut child, "draining")?;
            kill_process(pid, Signal::INT)?;
        }
        let status = child.wait()?;
        ensure!(status.code() == Some(exit), "{status} after {signals} signals");
        // An end without a drain leaves the file behind; the next start replaces it.
        let _unless_gone = std::fs::remove_file(data.join("endpoints.json"));
    }
    Ok(())
}

#[test]
fn a_hangup_has_the_settings_read_again() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let data = folder.path().join("data");
    let file = folder.path().join("hub.toml");
    std::fs::write(&file, "[messages]\nmax_content_bytes = 10\n")?;
    let mut start = serve(&data);
    start.args(["--no-auth", "--set", "node.drain_delay=0s", "--config"]).arg(&file);
    let mut child = start.spawn()?;
    wait_until_up(&mut child, &data)?;
    let pid = Pid::from_child(&child);
    let address = rest_address(&data)?;
    let message =
        r#"{"sender_service":"t","target_service":"no","message_type":"t.made","content":"0123456789"}"#;
    // A message that is short enough is refused for its unknown target, once the node can look that up.
    let sent = |status: &str| {
        let answer = (0..600).find_map(|_| {
            std::thread::sleep(Duration::from_millis(50));
            post(&address, "/api/v1/messages", message).filter(|answer| !answer.contains(" 503 "))
        });
        ensure!(answer.as_ref().is_some_and(|answer| answer.contains(status)), "{answer:?}, not {status}");
        Ok(())
    };
    sent(" 413 ")?;

    let good = "[messages]\nmax_content_bytes = 100\n[log]\nlevel = \"debug\"\n";
    let mut reload = |text: &str, wanted: &str| {
        std::fs::write(&file, text)?;
        kill_process(pid, Signal::HUP)?;
        wait_for_line(&mut child, wanted)
    };
    reload(good, r#"messages.max_content_bytes = \"100\", log.level = \"debug\""#)?;
    sent(" 404 ")?;
    let wrong = "[messages]\nmax_content_bytes = 10\n[rest]\nmax_in_flight = \"many\"\n";
    let place = format!("rest.max_in_flight: must be a whole number, 0 or more ({} line 4)", file.display());
    reload(wrong, &place)?;
    for empty in ["", "\u{feff} \n"] {
        reload(empty, "no setting was changed: the settings file is empty")?;
    }
    sent(" 404 ")?;
    reload(&format!("{good}[raft]\ncluster_name = \"other\"\n"), r#"raft.cluster_name = \"other\""#)?;
    ensure!(
        http_get(&address, "/metrics")?.contains("\nhub_settings_awaiting_restart 1\n"),
        "it is not counted"
    );
    assert_eq!(get(&address, "/livez")?, "200");
    wait_for_line(&mut child, r#""level":"DEBUG""#)?;
    kill_process(pid, Signal::TERM)?;
    let status = child.wait()?;
    ensure!(status.code() == Some(0), "{status}");
    Ok(())
}

/// A folder and everything in it.
fn list_recursively(path: &Path, found: &mut Vec<PathBuf>) -> anyhow::Result<()> {
    found.push(path.to_owned());
    if path.is_dir() {
        for entry in std::fs::read_dir(path)? {
            list_recursively(&entry?.path(), found)?;
        }
    }
    Ok(())
}

#[test]
fn what_a_node_writes_is_for_its_user_alone() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let data = folder.path().join("data");
    for start in ["new", "made by an earlier version"] {
        let mut child = serve(&data).args(["--no-auth", "--set", "node.drain_delay=0s"]).spawn()?;
        wait_until_up(&mut child, &data)?;
        let mut found = Vec::new();
        list_recursively(&data, &mut found)?;
        for name in ["identity.json", "messages/db", "control/log"] {
            ensure!(found.contains(&data.join(name)), "{name} is missing: {found:?}");
        }
        for path in &found {
            let mode = std::fs::metadata(path)?.permissions().mode() & 0o7777;
            let right = if path.is_dir() { 0o700 } else { 0o600 };
            ensure!(mode == right, "{start}: {} has mode {mode:o}", path.display());
        }
        kill_process(Pid::from_child(&child), Signal::TERM)?;
        ensure!(child.wait()?.success(), "it did not end well");
        found.clear();
        list_recursively(&data, &mut found)?;
        for path in found {
            let mode = if path.is_dir() { 0o755 } else { 0o644 };
            std::fs::set_permissions(&path, std::fs::Permissions::from_mode(mode))?;
        }
    }
    Ok(())
}

#[test]
fn an_unknown_node_is_not_taken_for_one_that_must_not_stop() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let data = folder.path().join("data");
    let mut child = serve(&data).args(["--no-auth", "--set", "node.drain_delay=0s"]).spawn()?;
    wait_until_up(&mut child, &data)?;
    let address = rest_address(&data)?;
    // Right after its start it does not know itself yet.
    let is_ready = (0..600).any(|_| {
        std::thread::sleep(Duration::from_millis(50));
        get(&address, "/readyz").is_ok_and(|status| status == "200")
    });
    ensure!(is_ready, "the node is not ready in time");
    let url = format!("http://{address}");
    let quorum = |without: &[&str]| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_message-hub"));
        command.env_clear().args(["cluster", "quorum", "--url", &url]).args(without).output()
    };
    // The node that is asked votes alone.
    let cases: [(&[&str], i32, &str); 3] = [
        (&[], 3, "without node 1"),
        (&["--without", "1"], 3, "without node 1"),
        (&["--without", "99"], 2, "no node 99"),
    ];
    for (without, exit, expected) in cases {
        let Output { status, stdout, stderr } = quorum(without)?;
        let text = String::from_utf8([stdout, stderr].concat())?;
        ensure!(status.code() == Some(exit) && text.contains(expected), "{without:?}: {status}: {text}");
    }
    kill_process(Pid::from_child(&child), Signal::TERM)?;
    child.wait()?;
    Ok(())
}

/// The REST address of a running node.
fn rest_address(data: &Path) -> anyhow::Result<String> {
    let endpoints: Value = serde_json::from_slice(&std::fs::read(data.join("endpoints.json"))?)?;
    let url = endpoints["rest_url"].as_str().context("no url")?;
    Ok(url.trim_start_matches("http://").to_owned())
}

/// One request over a connection of its own; the head of its answer, if there is one.
fn post(address: &str, path: &str, body: &str) -> Option<String> {
    let mut stream = TcpStream::connect(address).ok()?;
    stream.set_read_timeout(Some(Duration::from_secs(20))).ok()?;
    let length = body.len();
    let head = format!(
        "POST {path} HTTP/1.1\r\nhost: hub\r\nconnection: close\r\ncontent-type: application/json\r\n"
    );
    stream.write_all(format!("{head}content-length: {length}\r\n\r\n{body}").as_bytes()).ok()?;
    let mut answer = [0; 64];
    let read = stream.read(&mut answer).ok()?;
    Some(String::from_utf8_lossy(answer.get(..read)?).into_owned()).filter(|answer| !answer.is_empty())
}

#[test]
fn a_disk_that_fails_ends_it_at_once_with_a_code() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let data = folder.path().join("data");
    // Files may grow to 2 MiB; what is beyond fails as a broken disk does.
    let mut child = Command::new("sh")
        .args(["-c", "trap '' XFSZ; ulimit -f 4096; exec \"$@\"", "sh", env!("CARGO_BIN_EXE_message-hub")])
        .args([
            "serve",
            "--rest",
            "127.0.0.1:0",
            "--raft",
            "127.0.0.1:0",
            "--no-auth",
            "--log-format",
            "json",
        ])
        // A node that waited for the drain limit would not end within this test's time.
        .args(["--set", "node.drain_limit=3600s", "--set", "targets.allowed=127.0.0.0/8"])
        // The machine's disk may be rather full.
        .args(["--set", "messages.min_free_percent=0", "--data"])
        .arg(&data)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()?;
    wait_until_up(&mut child, &data)?;
    let address = rest_address(&data)?;
    let mut stderr = child.stderr.take().context("no stderr")?;
    let reader = std::thread::spawn(move || {
        let mut text = String::new();
        stderr.read_to_string(&mut text).map(|_| text)
    });
    // A delivery that is never answered runs when it happens.
    let silent = TcpListener::bind("127.0.0.1:0")?;
    let service = format!(r#"{{"name":"silent","url":"http://{}"}}"#, silent.local_addr()?);
    let registered = (0..300).any(|_| {
        std::thread::sleep(Duration::from_millis(100));
        post(&address, "/api/v1/services/register", &service).is_some_and(|answer| answer.contains(" 201"))
    });
    ensure!(registered, "the service was not registered");
    let content = hub_devtools::bench::incompressible_text(100_000);
    let message = format!(
        r#"{{"sender_service":"t","target_service":"silent","message_type":"t.made","content":"{content}"}}"#
    );
    let deadline = 120;
    for _ in 0..deadline {
        if child.try_wait()?.is_some() {
            break;
        }
        if post(&address, "/api/v1/messages", &message).is_none() {
            std::thread::sleep(Duration::from_millis(500));
        }
    }
    let status = child.try_wait()?;
    if status.is_none() {
        child.kill()?;
    }
    let text = reader.join().map_err(|_| anyhow::anyhow!("reading failed"))??;
    ensure!(status.and_then(|status| status.code()) == Some(1), "{status:?}: {text}");
    ensure!(text.contains("HUB-2013"), "{text}");
    Ok(())
}

#[test]
fn a_trace_collector_that_takes_nothing_is_told_once() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let data = folder.path().join("data");
    // It hangs up on everybody.
    let collector = TcpListener::bind("127.0.0.1:0")?;
    let endpoint = format!("http://{}", collector.local_addr()?);
    let (counted, calls) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        for call in collector.incoming() {
            drop(call);
            if counted.send(()).is_err() {
                break;
            }
        }
    });
    let mut child = serve(&data)
        .args(["--no-auth", "--set", "node.drain_delay=0s", "--set", "messages.min_free_percent=0"])
        .env("OTEL_EXPORTER_OTLP_ENDPOINT", endpoint)
        .spawn()?;
    wait_until_up(&mut child, &data)?;
    let address = rest_address(&data)?;
    let body = r#"{"sender_service":"t","target_service":"none","message_type":"t.made","content":1}"#;
    let send = || post(&address, "/api/v1/messages?allow_unregistered=true", body);
    let taken = (0..300).any(|_| {
        std::thread::sleep(Duration::from_millis(100));
        send().is_some_and(|answer| answer.contains(" 202"))
    });
    ensure!(taken, "no message was taken");
    for _ in 0..3 {
        calls.recv_timeout(Duration::from_secs(60)).context("the collector was not called again")?;
        ensure!(send().is_some_and(|answer| answer.contains(" 202")), "a message was not taken");
    }
    kill_process(Pid::from_child(&child), Signal::TERM)?;
    let output = child.wait_with_output()?;
    let text = String::from_utf8(output.stderr)?;
    ensure!(output.status.success(), "{}: {text}", output.status);
    assert_eq!(text.matches("the trace collector accepts no spans").count(), 1, "{text}");
    Ok(())
}

fn wait_for_line(child: &mut Child, wanted: &str) -> anyhow::Result<()> {
    let mut stderr = child.stderr.take().context("no stderr")?;
    let mut seen = Vec::new();
    let mut buffer = [0; 4096];
    loop {
        let read = stderr.read(&mut buffer)?;
        ensure!(read > 0, "it ended without {wanted:?}: {}", String::from_utf8_lossy(&seen));
        seen.extend_from_slice(buffer.get(..read).unwrap_or_default());
        if String::from_utf8_lossy(&seen).contains(wanted) {
            // Later output must not meet a closed pipe.
            child.stderr = Some(stderr);
            return Ok(());
        }
    }
}

/// The whole answer to one GET.
fn http_get(address: &str, path: &str) -> anyhow::Result<String> {
    let mut stream = TcpStream::connect(address)?;
    write!(stream, "GET {path} HTTP/1.1\r\nhost: hub\r\nconnection: close\r\n\r\n")?;
    let mut text = String::new();
    stream.read_to_string(&mut text)?;
    Ok(text)
}

/// The status of one GET.
fn get(address: &str, path: &str) -> anyhow::Result<String> {
    Ok(http_get(address, path)?.split(' ').nth(1).context("no status")?.to_owned())
}

#[test]
fn requests_have_their_line_when_that_is_wanted() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let data = folder.path().join("data");
    for (wanted, lines) in
        [("false", vec!["/nowhere 404"]), ("true", vec!["/openapi.json 200", "/nowhere 404"])]
    {
        let mut child = serve(&data).args(["--no-auth"]).env("LOG_REQUESTS", wanted).spawn()?;
        wait_until_up(&mut child, &data)?;
        let address = rest_address(&data)?;
        for (path, status) in [("/livez", "200"), ("/openapi.json", "200"), ("/nowhere", "404")] {
            assert_eq!(get(&address, path)?, status, "{path}");
        }
        kill_process(Pid::from_child(&child), Signal::TERM)?;
        let output = child.wait_with_output()?;
        let text = String::from_utf8(output.stderr)?;
        let logged = text.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        let requests = logged.filter(|line| line["target"] == "hub_api::request" && line["level"] == "INFO");
        let found: Vec<String> = requests
            .map(|line| format!("{} {}", line["path"].as_str().unwrap_or(""), line["status"]))
            .collect();
        assert_eq!(found, lines, "{text}");
    }
    Ok(())
}
