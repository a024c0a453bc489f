//! The certificates of this node's two ports, reloaded when their files change.

use std::sync::Arc;
use std::time::Duration;

use hub_core::error::code;
use hub_node_runtime::lifecycle::{OnCancel, OnError, Stage, TaskKind, Tasks};
use hub_tls::{FileError, Files, Mode, Purpose, Tls};
use tracing::{info, warn};

use crate::coded::CodedError;
use crate::config::Config;

/// How often the files are checked.
const LOOK: Duration = Duration::from_secs(5);

const KIND: TaskKind = TaskKind {
    name: "certificates",
    stage: Stage::Base,
    on_error: OnError::Restart,
    on_cancel: OnCancel::Drop,
};

/// Encrypts each port. Cheap to clone.
#[derive(Clone)]
pub struct Encryption {
    /// For other nodes.
    pub raft: Arc<Tls>,
    /// For clients.
    pub rest: Arc<Tls>,
}

impl Encryption {
    /// Opens the configured files.
    ///
    /// # Errors
    /// A file cannot be used.
    pub fn open(config: &Config) -> Result<Self, CodedError> {
        let (raft, rest) = (&config.raft_tls, &config.rest_tls);
        Ok(Self {
            raft: port("raft.tls", raft.mode, Purpose::Peers, raft.files())?,
            rest: port("rest.tls", rest.mode, Purpose::Clients, rest.files())?,
        })
    }

    /// Starts reloading files that change.
    pub fn follow(&self, tasks: &Tasks) {
        if self.raft.mode() == Mode::Off && self.rest.mode() == Mode::Off {
            return;
        }
        let ports = self.clone();
        tasks.restarting(KIND, move |_| {
            let ports = ports.clone();
            async move {
                loop {
                    tokio::time::sleep(LOOK).await;
                    look("raft.tls", &ports.raft);
                    look("rest.tls", &ports.rest);
                }
            }
        });
    }
}

fn port(section: &str, mode: Mode, purpose: Purpose, files: Option<Files>) -> Result<Arc<Tls>, CodedError> {
    let Some(files) = files.filter(|_| mode != Mode::Off) else { return Ok(Arc::default()) };
    let unfit =
        |error: FileError| CodedError::new(code::CONFIG, format!("{section}.{}: {error}", error.setting));
    Tls::open(mode, purpose, files).map(Arc::new).map_err(unfit)
}

fn look(section: &str, port: &Tls) {
    match port.refresh() {
        None => {}
        Some(Ok(())) => info!(section, "new certificates are in use"),
        Some(Err(error)) => {
            let setting = format!("{section}.{}", error.setting);
            warn!(setting, %error, "the old certificates stay in use");
        }
    }
}
