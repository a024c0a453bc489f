//! What watches a node from outside: `message-hub health` for containers, notifications for systemd.

use std::net::TcpListener;
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, ensure};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

const KEY: &str = "a cluster key that is long enough for a test";

fn message_hub(arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_message-hub"));
    command.args(arguments).env_clear().current_dir(std::env::temp_dir()).stdin(Stdio::null());
    command
}

/// A node, which ends with the test.
struct Node(Child);

impl Node {
    fn start(data: &Path, arguments: &[&str], notify: Option<&Path>) -> anyhow::Result<Self> {
        let mut command = message_hub(&["serve", "--no-auth", "--set", "node.drain_delay=0s"]);
        command.args(["--set", "messages.min_free_percent=0"]);
        command.args(arguments).arg("--data").arg(data).env("CLUSTER_KEY", KEY).stderr(Stdio::null());
        if let Some(socket) = notify {
            command.env("NOTIFY_SOCKET", socket);
        }
        Ok(Self(command.spawn()?))
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        let _unless_gone = self.0.kill();
        let _status = self.0.wait();
    }
}

/// Exit code and output of `health`, asked again until `accept` takes them or a minute is over.
fn health(url: &str, options: &[&str], accept: impl Fn(i32, &str) -> bool) -> anyhow::Result<(i32, String)> {
    let mut last = String::new();
    for _ in 0..600 {
        let output = message_hub(&["health", "--url", url]).args(options).output()?;
        let code = output.status.code().context("health was killed")?;
        let text = String::from_utf8([output.stdout, output.stderr].concat())?;
        if accept(code, &text) {
            return Ok((code, text));
        }
        last = format!("{code}: {text}");
        std::thread::sleep(Duration::from_millis(100));
    }
    anyhow::bail!("{options:?} still ends with {last}")
}

fn free_port() -> anyhow::Result<u16> {
    Ok(TcpListener::bind("127.0.0.1:0")?.local_addr()?.port())
}

#[test]
fn health_tells_ready_waiting_and_gone_apart() -> anyhow::Result<()> {
    // Servers of this test that take connections and say nothing.
    let listeners = [TcpListener::bind("127.0.0.1:0")?, TcpListener::bind("127.0.0.1:0")?];
    let silent = listeners.iter().map(TcpListener::local_addr).collect::<Result<Vec<_>, _>>()?;
    health(&format!("http://{}", silent[0]), &["--timeout", "1s"], |code, _| code == 5)?;

    let folder = tempfile::tempdir()?;
    let rest = format!("127.0.0.1:{}", free_port()?);
    let url = format!("http://{rest}");
    let data = folder.path().join("alone");
    let node = Node::start(&data, &["--rest", &rest, "--raft", "127.0.0.1:0"], None)?;
    let (_, text) = health(&url, &["-o", "json"], |code, _| code == 0)?;
    ensure!(serde_json::from_str::<Value>(&text)?["status"] == "ok", "{text}");
    // With several addresses, one that answers does not speak for the others.
    let both = format!("{url},http://{}", silent[0]);
    let (_, text) = health(&both, &["--timeout", "1s", "-o", "json"], |code, _| code == 5)?;
    let seen: Value = serde_json::from_str(&text)?;
    ensure!(seen["nodes"][0]["ok"] == true && seen["nodes"][1]["ok"] == false, "{text}");
    drop(node);

    // One of three nodes that are to form a cluster; the others do not answer.
    let me = format!("127.0.0.1:{}", free_port()?);
    let peers = format!("{me},{},{}", silent[0], silent[1]);
    let forming = ["--rest", &rest, "--raft", &me, "--expect", "3", "--peers", &peers];
    let _node = Node::start(&folder.path().join("forming"), &forming, None)?;
    health(&url, &["--live"], |code, _| code == 0)?;
    let (_, text) = health(&url, &[], |code, _| code == 3)?;
    ensure!(text.contains("HUB-"), "no reason is given: {text}");
    Ok(())
}

/// The next notification with this line.
fn notification(socket: &UnixDatagram, wanted: &str) -> anyhow::Result<String> {
    let mut buffer = [0; 4096];
    loop {
        let length = socket.recv(&mut buffer).with_context(|| format!("no {wanted} came"))?;
        let text = String::from_utf8_lossy(buffer.get(..length).unwrap_or_default()).into_owned();
        if text.lines().any(|line| line == wanted) {
            return Ok(text);
        }
        ensure!(!text.contains("STOPPING=1"), "{wanted} is missing before {text}");
    }
}

#[test]
fn systemd_is_notified_when_the_node_is_up_and_when_it_stops() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let path = folder.path().join("notify");
    let socket = UnixDatagram::bind(&path)?;
    socket.set_read_timeout(Some(Duration::from_secs(60)))?;
    let data = folder.path().join("data");
    let settings = ["--rest", "127.0.0.1:0", "--raft", "127.0.0.1:0", "--set", "node.drain_limit=5m"];
    let mut node = Node::start(&data, &settings, Some(&path))?;
    let ready = notification(&socket, "READY=1")?;
    let endpoints: Value = serde_json::from_slice(&std::fs::read(data.join("endpoints.json"))?)?;
    let url = endpoints["rest_url"].as_str().context("no rest_url")?;
    ensure!(ready.contains(&format!("STATUS=node 1 serves {url}")), "{ready}");

    kill_process(Pid::from_child(&node.0), Signal::TERM)?;
    let stopping = notification(&socket, "STOPPING=1")?;
    // The drain limit, and ten seconds to close the files.
    ensure!(stopping.contains("EXTEND_TIMEOUT_USEC=310000000"), "{stopping}");
    ensure!(node.0.wait()?.success());
    Ok(())
}
