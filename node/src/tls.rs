//! The certificates of this node's two ports, reloaded when their files change, and the checks of them.

use std::sync::Arc;
use std::time::Duration;

use hub_core::error::code;
use hub_core::port::{Check, CheckStatus};
use hub_core::reloadable::Reloadable;
use hub_node_workers::lifecycle::{OnCancel, OnError, Stage, TaskKind, Tasks};
use hub_tls::{FileError, Files, Mode, PortKind, Tls};
use tracing::{error, info, warn};

use crate::config::Config;
use crate::error::CodedError;

/// How often the files are checked.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

const TASK: TaskKind = TaskKind {
    name: "certificates",
    stage: Stage::Base,
    on_error: OnError::Restart,
    on_cancel: OnCancel::Drop,
};

/// Encrypts each port. Cheap to clone.
#[derive(Clone)]
pub(crate) struct NodeTls {
    /// For other nodes.
    pub raft: Arc<Tls>,
    /// For clients.
    pub rest: Arc<Tls>,
    /// What was wrong when the files were last checked.
    checks: Reloadable<Vec<Check>>,
}

impl NodeTls {
    /// Opens the configured files.
    ///
    /// # Errors
    /// A file cannot be used.
    pub(crate) fn open(config: &Config) -> Result<Self, CodedError> {
        let raft = &config.raft_tls;
        let rest = &config.rest_tls;
        Ok(Self {
            raft: open_port("raft.tls", raft.mode, PortKind::Peers, raft.files())?,
            rest: open_port("rest.tls", rest.mode, PortKind::Clients, rest.files())?,
            checks: Vec::new().into(),
        })
    }

    /// A check for each problem with the certificates. None fails: open connections still work.
    #[must_use]
    pub(crate) fn checks(&self) -> Vec<Check> {
        Vec::clone(&self.checks.get())
    }

    /// Verifies the certificates in use, and logs when others begin to refuse one.
    fn update_checks(&self) {
        let raft = rejection_check(Check::RAFT_CERTIFICATE, &self.raft, "other nodes");
        let rest = rejection_check(Check::REST_CERTIFICATE, &self.rest, "clients");
        let mut checks: Vec<Check> = raft.into_iter().chain(rest).collect();
        let before = self.checks.get();
        for check in checks.iter().filter(|check| !before.contains(check)) {
            error!("{}", check.detail);
        }
        checks.extend(self.unused_files());
        self.checks.set(checks);
    }

    fn unused_files(&self) -> Option<Check> {
        let errors: Vec<String> = [("raft.tls", &self.raft), ("rest.tls", &self.rest)]
            .into_iter()
            .filter_map(|(section, port)| port.reload_error().map(|error| format!("{section}.{error}")))
            .collect();
        let detail =
            format!("the old certificates stay in use until you correct the files: {}", errors.join("; "));
        (!errors.is_empty()).then_some(Check {
            name: "certificate_files",
            status: CheckStatus::Degraded,
            detail,
        })
    }

    /// Starts reloading files that change, and checking the certificates.
    pub(crate) fn watch(&self, tasks: &Tasks) {
        if self.raft.mode() == Mode::Off && self.rest.mode() == Mode::Off {
            return;
        }
        self.update_checks();
        let ports = self.clone();
        tasks.spawn_restarting(TASK, move |_| {
            let ports = ports.clone();
            async move {
                loop {
                    tokio::time::sleep(POLL_INTERVAL).await;
                    reload("raft.tls", &ports.raft);
                    reload("rest.tls", &ports.rest);
                    ports.update_checks();
                }
            }
        });
    }
}

fn open_port(
    section: &str,
    mode: Mode,
    purpose: PortKind,
    files: Option<Files>,
) -> Result<Arc<Tls>, CodedError> {
    let Some(files) = files.filter(|_| mode != Mode::Off) else { return Ok(Arc::default()) };
    let config_error =
        |error: FileError| CodedError::new(code::CONFIG, format!("{section}.{}: {error}", error.setting));
    Tls::open(mode, purpose, files).map(Arc::new).map_err(config_error)
}

/// The check of a port whose certificate `others` refuse.
fn rejection_check(name: &'static str, port: &Tls, others: &str) -> Option<Check> {
    let FileError { path, cause, .. } = port.certificate_error()?;
    let path = path.display();
    let detail = format!(
        "{others} refuse this node's certificate, so no new connection works: {cause}; replace {path} and its key, without a restart"
    );
    Some(Check { name, status: CheckStatus::Degraded, detail })
}

fn reload(section: &str, port: &Tls) {
    match port.reload() {
        None => {}
        Some(Ok(())) => info!(section, "new certificates are in use"),
        Some(Err(error)) => {
            let setting = format!("{section}.{}", error.setting);
            warn!(setting, %error, "the old certificates stay in use");
        }
    }
}
