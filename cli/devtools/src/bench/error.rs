//! Why a measurement failed.

use std::path::PathBuf;

use message_hub_client as client;

use crate::dev_cluster;

/// Why a measurement failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The cluster did not start or answer.
    #[error(transparent)]
    Cluster(#[from] dev_cluster::Error),
    /// A call outside the measured ones failed.
    #[error(transparent)]
    Call(#[from] client::Error),
    /// The connection to a node failed.
    #[error("{0}")]
    Connection(String),
    /// The receiver cannot listen.
    #[error("the receiver cannot listen")]
    Receiver(#[source] std::io::Error),
    /// The data would be on a file system in memory, where the figures are worthless.
    #[error(
        "{} is a {kind}: nothing written there reaches a disk, so the figures would be worthless; choose a folder on a disk \
         with --data",
        path.display()
    )]
    InMemoryFileSystem {
        /// The folder that was chosen for the nodes' data.
        path: PathBuf,
        /// The file system.
        kind: String,
    },
    /// The folder cannot be used.
    #[error("{}", path.display())]
    Folder {
        /// The folder that was chosen for the nodes' data.
        path: PathBuf,
        /// The error of the operating system.
        #[source]
        source: std::io::Error,
    },
    /// The arguments cannot be used.
    #[error("{0}")]
    Usage(String),
    /// The histogram cannot be created.
    #[error("cannot count latencies")]
    Histogram(#[from] hdrhistogram::CreationError),
    /// The cluster did not reach a state in time.
    #[error("{0}")]
    Timeout(String),
}
