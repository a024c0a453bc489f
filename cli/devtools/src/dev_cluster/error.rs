//! Why a cluster on this machine does not start.

use std::path::PathBuf;
use std::time::Duration;

use hub_core::error::{Code, code};

/// Why a cluster on this machine does not start.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The data folder cannot be used.
    #[error("{}: the data folder cannot be used: {}", Code::of_io(source), path.display())]
    Folder {
        /// The folder, or the file in it.
        path: PathBuf,
        /// Why.
        #[source]
        source: std::io::Error,
    },
    /// The process of a node cannot be started or ended.
    #[error("cannot start a node")]
    Spawn {
        /// Why.
        #[source]
        source: std::io::Error,
    },
    /// Another process uses the port.
    #[error(
        "{}: port {port} is in use; stop the process that uses it, or choose other ports: --port BASE (0 for free ones)",
        code::PORT_IN_USE
    )]
    Port {
        /// The port.
        port: u16,
    },
    /// Ports run from 1 to 65535.
    #[error("--port {base} leaves no room for the ports of all nodes")]
    PortRange {
        /// The first port.
        base: u16,
    },
    /// A node ended before it was ready.
    #[error("node {number} ended at once ({status}); the end of {}:\n{tail}", log.display())]
    Exited {
        /// The node's id; if it has none yet, its place in the cluster, counted from 1.
        number: u64,
        /// How it ended.
        status: std::process::ExitStatus,
        /// Its log.
        log: PathBuf,
        /// The last lines of its log.
        tail: String,
    },
    /// The cluster did not form in time.
    #[error("the nodes were not ready within {:.0} s: {last}; their logs are in {}", within.as_secs_f64(), data.display())]
    Timeout {
        /// The time limit.
        within: Duration,
        /// What was still missing.
        last: String,
        /// Where their logs are.
        data: PathBuf,
    },
    /// The nodes would not find each other, since their ports have changed.
    #[error(
        "{}: its nodes know each other by their earlier ports: use --port 0 to keep those, or use another folder",
        path.display()
    )]
    PortsChanged {
        /// The data folder of the cluster.
        path: PathBuf,
    },
    /// The folder belongs to a larger cluster.
    #[error("{}: the folder holds {found} nodes: start with --nodes {found}, or use another folder", path.display())]
    Nodes {
        /// The data folder of the cluster.
        path: PathBuf,
        /// How many nodes it holds.
        found: usize,
    },
    /// A key or token could not be created.
    #[error("cannot create a key: {0}")]
    Key(String),
    /// The live traffic cannot start.
    #[error("the demo cannot start: {0}")]
    Demo(String),
    /// A call to the cluster failed.
    #[error(transparent)]
    Call(#[from] message_hub_client::Error),
}

impl Error {
    pub(super) fn folder(path: impl Into<PathBuf>) -> impl FnOnce(std::io::Error) -> Self {
        let path = path.into();
        move |source| Self::Folder { path, source }
    }
}
