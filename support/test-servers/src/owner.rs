//! Which process a container belongs to, and how the container is removed once that process has ended.

use std::path::Path;
use std::process::Stdio;

use anyhow::Context;
use tokio::process::Command;
use tokio::sync::OnceCell;

/// The label of every container that names its owner.
pub(crate) const LABEL: &str = "message-hub.owner";

/// A process. Its start time distinguishes it from a later one with the same id.
#[derive(Clone, Debug)]
pub(crate) struct Owner {
    pid: u32,
    label: String,
}

impl Owner {
    /// This process.
    ///
    /// # Errors
    /// `/proc` cannot be read.
    pub(crate) fn current() -> anyhow::Result<Self> {
        Self::from_pid(std::process::id())
    }

    /// The process that started this test program: the runner, which outlives it and also starts the other
    /// programs of the run.
    ///
    /// # Errors
    /// As [`Owner::current`].
    pub(crate) fn runner() -> anyhow::Result<Self> {
        Self::from_pid(std::os::unix::process::parent_id())
    }

    /// A running process.
    ///
    /// # Errors
    /// The process has ended, or `/proc` cannot be read.
    pub(crate) fn from_pid(pid: u32) -> anyhow::Result<Self> {
        let path = format!("/proc/{pid}/stat");
        let stat = std::fs::read_to_string(&path).with_context(|| path.clone())?;
        // The fields after the name in brackets, which may contain anything.
        let fields = stat.rsplit_once(')').map(|(_, fields)| fields).with_context(|| path.clone())?;
        let started = fields.split_whitespace().nth(19).with_context(|| path.clone())?;
        Ok(Self { pid, label: format!("{pid}:{started}") })
    }

    /// `id:start time`.
    pub(crate) fn label(&self) -> &str {
        &self.label
    }

    /// Starts a process that removes the owner's containers once the owner has ended. It outlives the owner
    /// and this process.
    ///
    /// # Errors
    /// The script cannot be run.
    pub(crate) fn spawn_reaper(&self) -> anyhow::Result<()> {
        // In its own process group, so that whatever ends a test does not end it, too.
        script(&["sweep", &self.pid.to_string()]).process_group(0).spawn().context("deploy/servers sweep")?;
        Ok(())
    }
}

/// Makes sure that the containers of this process are removed once it has ended, together with any that
/// earlier runs left. Runs once for each process.
///
/// # Errors
/// The script cannot be run.
pub(crate) async fn prepare() -> anyhow::Result<()> {
    static DONE: OnceCell<()> = OnceCell::const_new();
    DONE.get_or_try_init(async || Owner::current()?.spawn_reaper()).await.copied()
}

/// The path of `deploy/servers`.
pub(crate) fn path() -> &'static Path {
    Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../../deploy/servers"))
}

fn script(arguments: &[&str]) -> Command {
    let mut command = Command::new(path());
    command.args(arguments).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    command
}
