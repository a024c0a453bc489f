//! `participant check` finds that the example does all its duties, and finds the one that each other
//! participant neglects.

use std::collections::HashMap;
use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use axum::extract::{Path as Segment, State};
use axum::http::{HeaderMap, StatusCode};
use axum::routing::get;
use axum::{Json, Router};
use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hub_devtools::participant_check::{Coordinator, Duty, Options, Restart, run_checks};
use hyper::{Method, Request};
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use parking_lot::{Mutex, MutexGuard};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tokio::io::AsyncReadExt as _;

/// The program of the example. A whole `cargo test` builds it; if only some tests run, this builds it.
fn example() -> anyhow::Result<PathBuf> {
    let program = Path::new(env!("CARGO_BIN_EXE_message-hub")).with_file_name("examples").join("participant");
    if !program.is_file() {
        let profile = program.parent().and_then(Path::parent).context("no folder of programs")?;
        let mut build = Command::new(env!("CARGO"));
        build.args(["build", "--workspace", "--example", "participant", "--target-dir"]);
        build.arg(profile.parent().context("no target folder")?).current_dir(env!("CARGO_MANIFEST_DIR"));
        if let Some(name) = profile.file_name().filter(|name| *name != "debug") {
            build.arg("--profile").arg(name);
        }
        let output = build.output()?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    }
    Ok(program)
}

/// A process that ends with the test.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _gone = self.0.kill();
        let _status = self.0.wait();
    }
}

/// Starts the example, which says where it listens.
fn start(folder: &Path, arguments: &[&str]) -> anyhow::Result<(Running, String)> {
    let mut command = Command::new(example()?);
    command.args(["--listen", "127.0.0.1:0", "--database"]).arg(folder.join("bank.db")).args(arguments);
    let mut child = Running(command.stdout(Stdio::piped()).spawn()?);
    let mut line = String::new();
    BufReader::new(child.0.stdout.take().context("no output")?).read_line(&mut line)?;
    ensure!(line.starts_with("http://"), "{line:?}");
    Ok((child, line.trim().to_owned()))
}

fn check(arguments: &[&str]) -> anyhow::Result<(Option<i32>, Value)> {
    let mut command = Command::new(env!("CARGO_BIN_EXE_message-hub"));
    let output = command.args(["participant", "check", "--output", "json"]).args(arguments).output()?;
    let words = String::from_utf8_lossy(&output.stderr);
    let found = serde_json::from_slice(&output.stdout).with_context(|| words.into_owned())?;
    Ok((output.status.code(), found))
}

const WORK: &str = r#"{"check": {"account": "alice", "amount": -10}}"#;

#[test]
fn the_example_does_all_of_its_duties_though_calls_fail() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let (_running, url) = start(folder.path(), &["--account", "alice=1000", "--failure-rate", "0.2"])?;
    let (exit, found) = check(&[&url, "--metadata", WORK])?;
    assert_eq!(exit, Some(0), "{found:#}");
    assert_eq!(found.as_array().map(Vec::len), Some(Duty::ALL.len() - 1), "all but the restart: {found:#}");
    Ok(())
}

#[test]
fn a_vote_of_the_example_outlasts_its_process() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let (running, url) = start(folder.path(), &["--account", "alice=1000"])?;
    let pids = folder.path().join("pids");
    // The one that was killed is a child of this test, so it is gone once it no longer listens.
    let line = format!(
        "echo restarting; kill -9 {}; '{}' --listen {} --database '{}' > /dev/null 2>&1 & echo $! > '{}'",
        running.0.id(),
        example()?.display(),
        url.trim_start_matches("http://"),
        folder.path().join("bank.db").display(),
        pids.display(),
    );
    let checked = check(&[&url, "--metadata", WORK, "--restart-command", &line]);
    if let Ok(pid) = std::fs::read_to_string(&pids) {
        let pid = Pid::from_raw(pid.trim().parse()?).context("no process id")?;
        kill_process(pid, Signal::TERM).context("the second process was gone")?;
    }
    let (exit, found) = checked?;
    assert_eq!(exit, Some(0), "{found:#}");
    assert_eq!(
        found[Duty::ALL.len() - 1],
        json!({"duty": "restart", "passed": true, "rule": Duty::Restart.rule()})
    );
    Ok(())
}

/// A participant without a disk, which neglects one duty.
struct FaultyParticipant {
    neglects: Option<Duty>,
    rows: Mutex<HashMap<String, (&'static str, u64)>>,
    restarted: PathBuf,
}

type Reply = (StatusCode, Json<Value>);

fn state_reply(state: &str) -> Reply {
    (StatusCode::OK, Json(json!({ "state": state })))
}

fn rejection(reason: &str) -> Reply {
    (StatusCode::CONFLICT, Json(json!({ "reason": reason })))
}

fn header(headers: &HeaderMap, name: &str) -> String {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default().to_owned()
}

impl FaultyParticipant {
    fn rows(&self) -> MutexGuard<'_, HashMap<String, (&'static str, u64)>> {
        self.rows.lock()
    }

    fn neglects(&self, duty: Duty) -> bool {
        self.neglects == Some(duty)
    }

    fn prepare(&self, key: &str, epoch: u64) -> Reply {
        let mut rows = self.rows();
        let known = rows.get(key).copied();
        match known {
            Some((_, last)) if last > epoch && !self.neglects(Duty::StaleEpoch) => rejection("stale_epoch"),
            Some(("aborted", _)) if !self.neglects(Duty::LatePrepare) => rejection("rolled back"),
            Some((state @ ("prepared" | "committed"), last)) => {
                rows.insert(key.to_owned(), (state, last.max(epoch)));
                state_reply("prepared")
            }
            _ => {
                rows.insert(key.to_owned(), ("prepared", epoch));
                state_reply("prepared")
            }
        }
    }

    fn end(&self, key: &str, epoch: u64, end: &'static str) -> Reply {
        let mut rows = self.rows();
        let careless = match end {
            "committed" => self.neglects(Duty::CommitAfterAbort),
            _ => self.neglects(Duty::AbortAfterCommit),
        };
        match rows.get(key).copied() {
            Some((_, last)) if last > epoch && !self.neglects(Duty::StaleEpoch) => {
                return rejection("stale_epoch");
            }
            Some((state, _)) if state == end && self.neglects(Duty::Repeat) => {
                return rejection("done already");
            }
            Some((state, _)) if state == end || state == "prepared" || careless => {}
            Some((state, _)) => return rejection(state),
            None if end == "aborted" || self.neglects(Duty::UnknownCommit) => {}
            None => return (StatusCode::NOT_FOUND, Json(Value::Null)),
        }
        rows.insert(key.to_owned(), (end, epoch));
        state_reply(end)
    }

    fn status(&self, key: &str) -> Reply {
        if std::fs::remove_file(&self.restarted).is_ok() {
            self.rows().clear();
        }
        match self.rows().get(key) {
            Some(_) if self.neglects(Duty::Status) => state_reply("fine"),
            Some((state, _)) => state_reply(state),
            None => (StatusCode::NOT_FOUND, Json(Value::Null)),
        }
    }
}

async fn call(
    State(faulty): State<Arc<FaultyParticipant>>,
    Segment(phase): Segment<String>,
    headers: HeaderMap,
) -> Reply {
    let key = header(&headers, "hub-tx-id") + &header(&headers, "hub-tx-branch");
    let epoch = header(&headers, "hub-tx-epoch").parse().unwrap_or_default();
    assert_eq!(header(&headers, "hub-tx-phase"), phase);
    assert!(header(&headers, "webhook-signature").starts_with("v1,"), "a call is not signed");
    match &*phase {
        "prepare" if faulty.neglects(Duty::Vote) => rejection("never"),
        "prepare" if faulty.neglects(Duty::Overtaken) => {
            let known = faulty.rows().contains_key(&key);
            // Reads first and writes later: the abort may come in between.
            tokio::time::sleep(Duration::from_millis(50)).await;
            if known {
                return faulty.prepare(&key, epoch);
            }
            faulty.rows().insert(key, ("prepared", epoch));
            state_reply("prepared")
        }
        "prepare" => faulty.prepare(&key, epoch),
        "commit" => faulty.end(&key, epoch, "committed"),
        "abort" => faulty.end(&key, epoch, "aborted"),
        _ => faulty.status(&key),
    }
}

fn options(listener: &tokio::net::TcpListener, secret: Option<&str>) -> anyhow::Result<Options> {
    Ok(Options {
        url: format!("http://{}", listener.local_addr()?),
        path: "/tx".into(),
        secret: secret.map(Into::into),
        metadata: None,
        own_metadata: None,
        timeout: Duration::from_secs(10),
    })
}

/// What the check finds first about a service that gives every call this answer.
async fn first_finding(answer: StatusCode) -> anyhow::Result<String> {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    let hub = Coordinator::new(&options(&listener, None)?)?;
    let routes = Router::new().fallback(move || async move { answer });
    let findings = tokio::select! {
        served = axum::serve(listener, routes).into_future() => anyhow::bail!("{served:?}"),
        findings = run_checks(&hub, None) => findings?,
    };
    let first = findings.into_iter().next().context("no findings")?;
    assert_eq!((first.duty, first.passed), (Duty::Vote, false));
    first.found.context("no words")
}

#[tokio::test]
async fn a_service_that_says_yes_to_everything_is_no_participant() -> anyhow::Result<()> {
    let found = first_finding(StatusCode::OK).await?;
    assert!(found.contains(r#"answer {"state": "prepared"}"#), "{found}");
    Ok(())
}

#[tokio::test]
async fn a_participant_that_refuses_unsigned_calls_may_want_a_secret() -> anyhow::Result<()> {
    let found = first_finding(StatusCode::UNAUTHORIZED).await?;
    assert!(found.contains("--secret") && !found.contains("--metadata"), "{found}");
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    let hub = Coordinator::new(&options(&listener, None)?)?;
    let hangs_up = async {
        while let Ok((mut call, _)) = listener.accept().await {
            let _asked = call.read(&mut [0; 4096]).await;
        }
    };
    let error = tokio::select! {
        () = hangs_up => anyhow::bail!("nobody can call"),
        findings = run_checks(&hub, None) => findings.err().context("it was examined")?.to_string(),
    };
    assert!(error.contains("--secret"), "{error}");
    Ok(())
}

/// The duties that the check finds neglected by a participant that neglects this one.
async fn neglected_duties(neglects: Option<Duty>) -> anyhow::Result<Vec<Duty>> {
    let folder = tempfile::tempdir()?;
    let restarted = folder.path().join("restarted");
    let command = match neglects {
        Some(Duty::Restart) => format!("touch '{}'", restarted.display()),
        _ => "true".to_owned(),
    };
    let faulty = Arc::new(FaultyParticipant { neglects, rows: Mutex::default(), restarted });
    let routes = Router::new().route("/tx/{phase}", get(call).post(call)).with_state(faulty);
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    let options = options(&listener, Some("whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw"))?;
    let hub = Coordinator::new(&options)?;
    let restart = Restart::Command(command);
    let findings = tokio::select! {
        served = axum::serve(listener, routes).into_future() => anyhow::bail!("{served:?}"),
        findings = run_checks(&hub, Some(&restart)) => findings?,
    };
    Ok(findings.into_iter().filter(|finding| !finding.passed).map(|finding| finding.duty).collect())
}

#[tokio::test]
async fn a_participant_that_does_all_its_duties_passes() -> anyhow::Result<()> {
    assert_eq!(neglected_duties(None).await?, []);
    Ok(())
}

#[tokio::test]
async fn each_neglected_duty_is_found() -> anyhow::Result<()> {
    for duty in Duty::ALL {
        let found = neglected_duties(Some(duty)).await?;
        // Without votes or status nothing else can be seen either; a late prepare is one that was overtaken.
        let others: &[Duty] = match duty {
            Duty::Vote | Duty::Status => &Duty::ALL,
            Duty::LatePrepare => &[Duty::Overtaken],
            _ => &[],
        };
        let fits = found.contains(&duty) && found.iter().all(|one| *one == duty || others.contains(one));
        assert!(fits, "{duty:?} was neglected, and {found:?} were found");
    }
    Ok(())
}

/// One request; the status and what the body says.
async fn send_request(
    method: Method,
    url: String,
    headers: &[(&str, &str)],
    body: &Value,
) -> anyhow::Result<(StatusCode, Value)> {
    let client = Client::builder(TokioExecutor::new()).build_http::<Full<Bytes>>();
    let mut request = Request::builder().method(method).uri(url).header("content-type", "application/json");
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    let answer = client.request(request.body(Full::from(body.to_string()))?).await?;
    let status = answer.status();
    let body = answer.into_body().collect().await?.to_bytes();
    Ok((status, serde_json::from_slice(&body).unwrap_or(Value::Null)))
}

#[tokio::test]
async fn the_example_asks_the_hub_once_the_deadline_has_passed() -> anyhow::Result<()> {
    let outcome =
        |Segment(id): Segment<String>| async move { Json(json!({"id": id, "outcome": "committed"})) };
    let hub = Router::new().route("/api/v1/transactions/{id}/outcome", get(outcome));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    let hub_url = format!("http://{}", listener.local_addr()?);
    let folder = tempfile::tempdir()?;
    let (_running, url) = start(folder.path(), &["--account", "bob=1", "--hub", &hub_url])?;
    let asked = async {
        let headers = [
            ("hub-tx-id", "t"),
            ("hub-tx-branch", "to"),
            ("hub-tx-epoch", "1"),
            ("hub-tx-deadline", "2026-01-01T00:00:00.000Z"),
        ];
        let order = json!({"metadata": {"to": {"account": "bob", "amount": 5}}});
        let (status, _) =
            send_request(Method::POST, format!("{url}/transactions/prepare"), &headers, &order).await?;
        ensure!(status == StatusCode::OK, "{status}");
        loop {
            let (_, books) = send_request(Method::GET, format!("{url}/books"), &[], &Value::Null).await?;
            if books["branches"] == json!([["t", "to", "committed"]]) {
                return anyhow::Ok(books);
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    let books = tokio::select! {
        served = axum::serve(listener, hub).into_future() => anyhow::bail!("{served:?}"),
        asked = tokio::time::timeout(Duration::from_secs(60), asked) => asked??,
    };
    assert_eq!(books["accounts"]["bob"], 6);
    Ok(())
}
