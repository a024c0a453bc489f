//! One node: a real `message-hub serve` process with its own disk.

use std::fs::{self, OpenOptions};
use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use anyhow::Context;
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};
use serde::Deserialize;
use tokio::process::{Child, Command};

use crate::client::SECRET_KEY;
use crate::shim::{Disk, OWN_ADDRESS};
use crate::{address, program, sizes, wait};

/// The environment variable for the percentage of its disk that a node leaves free.
pub const MIN_FREE_PERCENT: &str = "MESSAGE_HUB_MESSAGES__MIN_FREE_PERCENT";

/// Time limit until a started process reports where it listens.
pub(crate) const START_TIMEOUT: Duration = Duration::from_secs(60);

/// What a node writes to its data folder once it listens.
#[derive(Clone, Debug, Deserialize)]
pub struct Endpoints {
    /// Its process.
    pub pid: u32,
    /// Base URL of its REST interface.
    pub rest_url: String,
    /// `host:port` for other nodes.
    pub raft_addr: String,
}

/// A node, running or not.
#[derive(Debug)]
pub struct Node {
    number: usize,
    disk: Disk,
    log: PathBuf,
    child: Option<Child>,
    endpoints: Option<Endpoints>,
    settings: Vec<String>,
    environment: Vec<(&'static str, String)>,
    program: Option<PathBuf>,
}

/// The first free port from `first` on. It is outside the range that the system assigns: the tests' services
/// use assigned ports, and no target may have the port of a node, whatever its address.
fn free_port(address: Ipv4Addr, first: u16) -> anyhow::Result<u16> {
    let free = |port: &u16| TcpListener::bind((address, *port)).is_ok();
    (first..first + 1_000).find(free).context("no port is free")
}

impl Node {
    /// Creates a node that was never started. `number` (from 1) names it in logs; `settings` are
    /// `section.key=value`.
    ///
    /// # Errors
    /// Its folders cannot be created.
    pub fn new(number: usize, library: &Path, folder: &Path, settings: &[&str]) -> anyhow::Result<Self> {
        let home = folder.join(format!("node-{number}"));
        let disk = Disk::new(library, &home)?;
        // As if an installer had created it long ago.
        fs::create_dir_all(disk.root().join("data"))?;
        let settings = settings.iter().map(|setting| (*setting).to_owned()).collect();
        let log = home.join("node.log");
        let environment = Vec::new();
        Ok(Self { number, disk, log, child: None, endpoints: None, settings, environment, program: None })
    }

    /// Makes its next processes run this program instead of the one under test.
    pub fn set_program(&mut self, program: &Path) {
        self.program = Some(program.to_owned());
    }

    /// Sets an environment variable for its next processes.
    pub fn set_env(&mut self, name: &'static str, value: &str) {
        self.environment.retain(|(known, _)| *known != name);
        self.environment.push((name, value.to_owned()));
    }

    /// Its number, from 1.
    pub fn number(&self) -> usize {
        self.number
    }

    pub fn disk(&self) -> &Disk {
        &self.disk
    }

    pub fn data(&self) -> PathBuf {
        self.disk.root().join("data")
    }

    /// Everything that its processes have printed so far.
    ///
    /// # Errors
    /// It was never started.
    pub fn log(&self) -> anyhow::Result<String> {
        Ok(fs::read_to_string(&self.log)?)
    }

    /// Base URL of its REST interface; it stays the same for all its processes.
    ///
    /// # Errors
    /// It has never listened.
    pub fn url(&self) -> anyhow::Result<&str> {
        Ok(&self.endpoints.as_ref().context("the node never listened")?.rest_url)
    }

    /// The address under which other nodes reach it.
    ///
    /// # Errors
    /// It has never listened.
    pub fn raft_addr(&self) -> anyhow::Result<&str> {
        Ok(&self.endpoints.as_ref().context("the node never listened")?.raft_addr)
    }

    /// Deletes its data, as if it had got a new disk.
    ///
    /// # Errors
    /// It runs, or has never run.
    pub fn erase(&self) -> anyhow::Result<()> {
        anyhow::ensure!(self.child.is_none(), "node {} runs", self.number);
        fs::remove_dir_all(self.disk.shadow())?;
        fs::remove_dir_all(self.data())?;
        Ok(fs::create_dir(self.data())?)
    }

    /// Gives its next process another port for other nodes; returns the new address.
    ///
    /// # Errors
    /// It has never listened.
    pub fn relocate(&mut self) -> anyhow::Result<String> {
        let endpoints = self.endpoints.as_mut().context("the node never listened")?;
        let (address, port) = endpoints.raft_addr.rsplit_once(':').context("an address has a port")?;
        endpoints.raft_addr = format!("{address}:{}", port.parse::<u16>()? + 1_000);
        Ok(endpoints.raft_addr.clone())
    }

    /// Starts a process, without waiting until it listens. A node that ran before uses its old ports.
    ///
    /// # Errors
    /// The process does not start.
    pub fn launch(&mut self, arguments: &[&str]) -> anyhow::Result<()> {
        anyhow::ensure!(self.child.is_none(), "node {} runs already", self.number);
        let log = OpenOptions::new().create(true).append(true).open(&self.log)?;
        let address = address::node(u8::try_from(self.number)?);
        let port = |from: Option<&str>, first| match from.and_then(|addr| addr.rsplit(':').next()) {
            Some(port) => Ok(port.parse()?),
            None => free_port(address, first),
        };
        let rest = port(self.endpoints.as_ref().map(|own| own.rest_url.trim_end_matches('/')), 20_000)?;
        let raft = port(self.endpoints.as_ref().map(|own| own.raft_addr.as_str()), 25_000)?;
        let mut command = Command::new(match &self.program {
            Some(program) => program.clone(),
            None => program::message_hub()?,
        });
        command
            .arg("serve")
            .arg("--data")
            .arg(self.data())
            .args(["--rest", &format!("{address}:{rest}"), "--raft", &format!("{address}:{raft}")])
            .args(self.settings.iter().flat_map(|setting| ["--set", setting]))
            .args(arguments)
            .current_dir(self.disk.root())
            .env_clear()
            .env("SECRET_KEY", SECRET_KEY)
            .env("ALLOWED_TARGETS", "127.0.0.0/8")
            // A fault between a node and its target should not hold messages back for a minute.
            .env("CIRCUIT_BREAKER_TIMEOUT", "1s")
            // The machine's disk may be nearly full.
            .env(MIN_FREE_PERCENT, "0")
            .env("MESSAGE_HUB_NODE__DRAIN_DELAY", sizes::current().drain_delay)
            .env("RUST_BACKTRACE", "1")
            .env(OWN_ADDRESS, address.to_string())
            .envs(self.disk.environment())
            .envs(self.environment.iter().map(|(name, value)| (name, value)))
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .kill_on_drop(true);
        self.child = Some(command.spawn()?);
        Ok(())
    }

    /// Starts a process and waits until it listens.
    ///
    /// # Errors
    /// The process ended instead, or takes too long.
    pub async fn start(&mut self, arguments: &[&str]) -> anyhow::Result<()> {
        self.launch(arguments)?;
        self.wait_until_listening().await
    }

    /// Waits until the launched process listens.
    ///
    /// # Errors
    /// The process ended instead, or takes too long.
    pub async fn wait_until_listening(&mut self) -> anyhow::Result<()> {
        let file = self.data().join("endpoints.json");
        let what = format!("node {} listens", self.number);
        let child = self.child.as_mut().context("launched")?;
        let number = self.number;
        let endpoints = wait::until(&what, START_TIMEOUT, async || {
            if let Some(status) = child.try_wait()? {
                return Ok(Some(Err(anyhow::anyhow!("node {number} ended: {status}"))));
            }
            let found: Endpoints = serde_json::from_slice(&fs::read(&file)?)?;
            Ok((Some(found.pid) == child.id()).then_some(Ok(found)))
        });
        self.endpoints = Some(endpoints.await??);
        Ok(())
    }

    /// Sends SIGKILL, and checks that the process died of it.
    ///
    /// # Errors
    /// The process was not running, or ended in another way.
    pub async fn kill(&mut self) -> anyhow::Result<()> {
        self.signal(Signal::KILL)?;
        self.wait_killed().await
    }

    /// Sends a signal, without waiting for its effect.
    ///
    /// # Errors
    /// The process has ended.
    pub fn signal(&self, signal: Signal) -> anyhow::Result<()> {
        Ok(kill_process(self.pid()?, signal)?)
    }

    /// The most memory that the process has had resident, in bytes.
    ///
    /// # Errors
    /// The node does not run.
    pub fn peak_memory(&self) -> anyhow::Result<u64> {
        let status = fs::read_to_string(format!("/proc/{}/status", self.pid()?.as_raw_nonzero()))?;
        let kibibytes = status.lines().find_map(|line| line.strip_prefix("VmHWM:")?.strip_suffix("kB"));
        Ok(kibibytes.context("no peak in the status")?.trim().parse::<u64>()? << 10)
    }

    fn pid(&self) -> anyhow::Result<Pid> {
        let pid = self.child.as_ref().and_then(Child::id).context("the node does not run")?;
        Pid::from_raw(pid.try_into()?).context("a process has a number")
    }

    /// Sends SIGSTOP, and checks that the whole process is frozen.
    ///
    /// # Errors
    /// The process is not running.
    pub async fn freeze(&self) -> anyhow::Result<()> {
        self.signal(Signal::STOP)?;
        self.wait_frozen().await
    }

    /// Waits until the whole process is frozen.
    ///
    /// # Errors
    /// That does not happen in time.
    pub async fn wait_frozen(&self) -> anyhow::Result<()> {
        let pid = self.pid()?;
        let options = WaitIdOptions::STOPPED | WaitIdOptions::NOHANG;
        wait::until("the process is frozen", START_TIMEOUT, async || {
            Ok(waitid(WaitId::Pid(pid), options)?.map(drop))
        })
        .await
    }

    /// Sends SIGCONT: the process continues.
    ///
    /// # Errors
    /// The process is not running.
    pub fn thaw(&self) -> anyhow::Result<()> {
        self.signal(Signal::CONT)
    }

    /// Waits until a SIGKILL has taken effect.
    ///
    /// # Errors
    /// The process ended in another way.
    pub async fn wait_killed(&mut self) -> anyhow::Result<()> {
        self.wait_killed_within(Duration::from_secs(30)).await
    }

    /// The same, with another time limit.
    ///
    /// # Errors
    /// It ended otherwise, or not in time.
    pub async fn wait_killed_within(&mut self, limit: Duration) -> anyhow::Result<()> {
        let status = self.wait_exit(limit).await?;
        anyhow::ensure!(
            status.signal() == Some(9),
            "node {} ended with {status}, not by SIGKILL",
            self.number
        );
        Ok(())
    }

    /// Waits until the process ends by itself.
    ///
    /// # Errors
    /// It did not end within `limit`, or was not running.
    pub async fn wait_exit(&mut self, limit: Duration) -> anyhow::Result<ExitStatus> {
        let child = self.child.as_mut().context("the node does not run")?;
        let what = || format!("node {} still runs after {limit:?}", self.number);
        let status = tokio::time::timeout(limit, child.wait()).await.with_context(what)??;
        self.child = None;
        Ok(status)
    }

    /// Sends SIGTERM, and waits until the process has ended in an orderly way.
    ///
    /// # Errors
    /// It did not end, or not successfully.
    pub async fn stop(&mut self) -> anyhow::Result<()> {
        self.signal(Signal::TERM)?;
        let status = self.wait_exit(Duration::from_secs(60)).await?;
        anyhow::ensure!(status.success(), "node {} left with {status}", self.number);
        Ok(())
    }

    /// Whether its process is running.
    ///
    /// # Errors
    /// The system does not report it.
    pub fn is_running(&mut self) -> anyhow::Result<bool> {
        Ok(match self.child.as_mut() {
            Some(child) => child.try_wait()?.is_none(),
            None => false,
        })
    }
}
