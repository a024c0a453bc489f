//! One node of the cluster: a process and where it listens.

use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use hub_platform::FolderWatcher;
use rustix::process::{Pid, Signal};
use tokio::process::{Child, Command};
use url::Url;

use super::{Endpoints, Error, PARENT_PID, folder};

/// Environment variables that every node inherits. Others could change the settings of a measurement by
/// accident, so `dev` passes its settings on explicitly.
const INHERITED_ENV: [&str; 8] =
    ["PATH", "HOME", "TMPDIR", "LANG", "RUST_BACKTRACE", "RUST_LOG", "LOG_LEVEL", "LD_PRELOAD"];

/// How to start one node.
#[derive(Clone, Debug)]
pub(super) struct NodeSpec {
    /// Its id; if it has none yet, its place in the cluster, counted from 1.
    pub(super) number: u64,
    pub(super) program: PathBuf,
    pub(super) folder: PathBuf,
    pub(super) log: PathBuf,
    pub(super) listen: IpAddr,
    pub(super) rest_port: u16,
    pub(super) raft_port: u16,
    pub(super) join: Vec<String>,
    pub(super) arguments: Vec<String>,
    pub(super) environment: Vec<(String, String)>,
}

/// One node of the cluster.
#[derive(Debug)]
pub struct Node {
    spec: NodeSpec,
    child: Option<Child>,
    endpoints: Option<Endpoints>,
}

impl Node {
    /// Starts the process; it does not listen yet.
    pub(super) fn start(spec: NodeSpec) -> Result<Self, Error> {
        let program = absolute_program(&spec.program).map_err(|source| Error::Spawn { source })?;
        let mut node = Self { spec: NodeSpec { program, ..spec }, child: None, endpoints: None };
        node.spawn()?;
        Ok(node)
    }

    /// Starts the process, with the same folder and ports as before.
    pub(super) fn spawn(&mut self) -> Result<(), Error> {
        let spec = &self.spec;
        std::fs::create_dir_all(&spec.folder).map_err(Error::folder(&spec.folder))?;
        let log = std::fs::OpenOptions::new()
            .create(true)
            .append(true)
            .open(&spec.log)
            .map_err(Error::folder(&spec.log))?;
        let errors = log.try_clone().map_err(Error::folder(&spec.log))?;
        let mut command = Command::new(&spec.program);
        command
            .arg("serve")
            .arg("--data")
            .arg(&spec.folder)
            .arg("--rest")
            .arg(SocketAddr::new(spec.listen, spec.rest_port).to_string())
            .arg("--raft")
            .arg(format!("127.0.0.1:{}", spec.raft_port))
            .args(spec.join.iter().flat_map(|peer| ["--join", peer]))
            .args(&spec.arguments)
            // Otherwise the node would read a `message-hub.toml` in our current folder.
            .current_dir(&spec.folder)
            .env_clear()
            .envs(INHERITED_ENV.iter().filter_map(|name| Some((*name, std::env::var_os(name)?))))
            .envs(spec.environment.clone())
            .env(PARENT_PID, std::process::id().to_string())
            .stdin(Stdio::null())
            .stdout(log)
            .stderr(errors)
            // Ctrl-C must reach only us; we stop the nodes cleanly.
            .process_group(0)
            .kill_on_drop(true);
        self.child = Some(command.spawn().map_err(|source| Error::Spawn { source })?);
        Ok(())
    }

    /// Waits until the node reports where it listens. It then keeps these ports.
    pub(super) async fn wait_listening(&mut self, within: Duration) -> Result<(), Error> {
        let watch = FolderWatcher::new(&self.spec.folder).map_err(Error::folder(&self.spec.folder))?;
        let Some(child) = self.child.as_mut() else { return Ok(()) };
        let pid = child.id().unwrap_or(0);
        let read_endpoints = async {
            loop {
                if let Some(endpoints) = Endpoints::read(&self.spec.folder, pid) {
                    return Ok(endpoints);
                }
                tokio::select! {
                    changed = watch.changed() => changed.map_err(Error::folder(&self.spec.folder))?,
                    status = child.wait() => {
                        let status = status.map_err(|source| Error::Spawn { source })?;
                        let number = self.spec.number;
                        let log = self.spec.log.clone();
                        return Err(Error::Exited { number, status, tail: folder::tail(&log, 15), log });
                    }
                }
            }
        };
        let mut endpoints = tokio::time::timeout(within, read_endpoints).await.unwrap_or_else(|_| {
            let last = format!("node {} does not listen", self.spec.number);
            Err(Error::Timeout { within, last, data: self.spec.folder.clone() })
        })?;
        if self.spec.listen.is_unspecified() {
            // The node reports the name of this machine, which may not resolve.
            let loopback = if self.spec.listen.is_ipv4() { "127.0.0.1" } else { "[::1]" };
            let _valid_for_http = endpoints.rest_url.set_host(Some(loopback));
        }

        self.spec.rest_port = endpoints.rest_url.port().unwrap_or(self.spec.rest_port);
        let raft_port = endpoints.raft_addr.rsplit_once(':').and_then(|(_, port)| port.parse().ok());
        self.spec.raft_port = raft_port.unwrap_or(self.spec.raft_port);
        self.endpoints = Some(endpoints);
        Ok(())
    }

    /// Takes over the id that the cluster gave it, and moves its log to this path. The running process keeps
    /// the file open, and goes on writing to it.
    pub(super) fn set_id(&mut self, id: u64, log: PathBuf) -> Result<(), Error> {
        self.spec.number = id;
        if self.spec.log != log {
            std::fs::rename(&self.spec.log, &log).map_err(Error::folder(&log))?;
            self.spec.log = log;
        }
        Ok(())
    }

    /// Its id; if it has none yet, its place in the cluster, counted from 1.
    pub(super) const fn number(&self) -> u64 {
        self.spec.number
    }

    /// Sets the addresses of the nodes to join at the next start.
    pub(super) fn set_join(&mut self, peers: Vec<String>) {
        self.spec.join = peers;
    }

    /// Its process id; `None` while it is down.
    #[must_use]
    pub fn pid(&self) -> Option<u32> {
        self.child.as_ref().and_then(Child::id)
    }

    /// Where it listens, or listened before it went down.
    #[must_use]
    pub const fn endpoints(&self) -> Option<&Endpoints> {
        self.endpoints.as_ref()
    }

    /// Its ports: one for REST, one for other nodes. A port that was not chosen is 0 until the node listens.
    pub(super) const fn ports(&self) -> (u16, u16) {
        (self.spec.rest_port, self.spec.raft_port)
    }

    /// Base URL of its REST API.
    #[must_use]
    pub fn url(&self) -> Option<&Url> {
        self.endpoints.as_ref().map(|endpoints| &endpoints.rest_url)
    }

    /// The program that it runs.
    #[must_use]
    pub fn program(&self) -> &Path {
        &self.spec.program
    }

    /// Its log file.
    #[must_use]
    pub fn log(&self) -> &Path {
        &self.spec.log
    }

    /// Its data folder.
    #[must_use]
    pub fn folder(&self) -> &Path {
        &self.spec.folder
    }

    /// Returns when its process has ended; never while it is down.
    pub(super) async fn wait(&mut self) -> std::io::Result<ExitStatus> {
        match self.child.as_mut() {
            Some(child) => {
                let status = child.wait().await;
                self.child = None;
                status
            }
            None => std::future::pending().await,
        }
    }

    /// Kills its process, as a power cut would, and waits until it has ended.
    pub(super) async fn kill(&mut self) -> std::io::Result<()> {
        if let Some(mut child) = self.child.take() {
            child.start_kill()?;
            child.wait().await?;
        }
        Ok(())
    }

    /// Asks its process to stop cleanly.
    pub(super) fn terminate(&self) {
        // It may have ended already, which is fine.
        let _unless_gone = self.signal(Signal::TERM);
    }

    /// Sends a signal to the process. Fails if there is none.
    pub(super) fn signal(&self, signal: Signal) -> std::io::Result<()> {
        let pid = self.pid().and_then(|pid| i32::try_from(pid).ok()).and_then(Pid::from_raw);
        Ok(rustix::process::kill_process(pid.ok_or(rustix::io::Errno::SRCH)?, signal)?)
    }

    /// Waits until its process has ended, and kills it after `within`.
    pub(super) async fn wait_or_kill(&mut self, within: Duration) -> std::io::Result<()> {
        if let Some(child) = self.child.as_mut()
            && tokio::time::timeout(within, child.wait()).await.is_err()
        {
            child.start_kill()?;
            child.wait().await?;
        }
        self.child = None;
        Ok(())
    }
}

/// The program's path from the root, since the process starts in the node's folder. A name without a folder
/// is looked up in PATH.
fn absolute_program(program: &Path) -> std::io::Result<PathBuf> {
    if program.components().count() == 1 { Ok(program.to_owned()) } else { std::path::absolute(program) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_is_found_from_the_folder_of_a_node() {
        let here = std::env::current_dir().unwrap();
        for (given, wanted) in
            [("old", "old".into()), ("./old", here.join("old")), ("/bin/old", "/bin/old".into())]
        {
            assert_eq!(absolute_program(Path::new(given)).unwrap(), wanted);
        }
    }
}
