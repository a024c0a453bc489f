//! Keeps a copy of the control state in an external database, so that the database and the key are enough to
//! restore the cluster.
//!
//! The leader writes each change at once, and changes that arrive meanwhile share the next write. A write is
//! atomic, so the copy is always the state at one log index. The drivers of sagas and transactions wait for
//! it before they act, and so do the requests whose acknowledgement must outlive the nodes.
//!
//! This file has what the rest of the node sees. `writer` does the work.

mod changes;
mod keys;
mod ownership;
#[cfg(test)]
mod tests;
mod writer;

use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use hub_core::port::{Check, CheckStatus, CopyBarrier};
use tokio::sync::watch;

pub use self::keys::CopyKey;
pub use self::writer::{CopyWriter, Ports};

/// What this node knows about the copy.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Progress {
    /// The copy has the state up to `revision`, and was current at that moment.
    Copied { revision: u64, at: Instant },
    /// The database has another cluster's copy, which this explains.
    Foreign(String),
    /// The same, and this cluster must not work with the database.
    Forbidden(String),
}

#[derive(Clone, Debug)]
struct Status {
    progress: Progress,
    /// Why the database refuses to write or show the copy, if an operator has to change that.
    refusal: Option<String>,
}

/// The copy as the rest of the node sees it.
#[derive(Clone)]
pub struct ControlCopy {
    has_key: bool,
    status: watch::Receiver<Status>,
    /// The highest revision that somebody has waited for.
    wanted: Arc<watch::Sender<u64>>,
}

impl ControlCopy {
    /// The check for `/readyz`.
    #[must_use]
    pub fn check(&self) -> Check {
        let Status { progress, refusal } = self.status.borrow().clone();
        let (status, detail) = match (progress, refusal) {
            (Progress::Foreign(explanation), _) => (CheckStatus::Degraded, explanation),
            (Progress::Forbidden(explanation), _) => (CheckStatus::Failing, explanation),
            _ if !self.has_key => {
                (CheckStatus::Ok, "the database gets no copy without a SECRET_KEY".to_owned())
            }
            (_, Some(refusal)) => (
                CheckStatus::Degraded,
                format!("sagas and transactions wait, because the control state cannot be copied: {refusal}"),
            ),
            (Progress::Copied { .. }, None) => {
                (CheckStatus::Ok, "the leader copies the control state to the database".to_owned())
            }
        };
        Check { name: Check::CONTROL_COPY, status, detail }
    }

    /// Why this node has to stop, if it does.
    #[must_use]
    pub fn forbidden_reason(&self) -> Option<String> {
        match &self.status.borrow().progress {
            Progress::Forbidden(explanation) => Some(explanation.clone()),
            _ => None,
        }
    }

    /// How long ago the copy was last known to be current. Zero if the cluster keeps none.
    fn lag(&self, now: Instant) -> Duration {
        match self.status.borrow().progress {
            Progress::Copied { at, .. } if self.has_key => now.saturating_duration_since(at),
            _ => Duration::ZERO,
        }
    }
}

#[async_trait]
impl CopyBarrier for ControlCopy {
    async fn wait_for(&self, revision: u64) {
        if !self.has_key {
            return;
        }
        self.wanted.send_if_modified(|wanted| {
            let is_higher = revision > *wanted;
            *wanted = revision.max(*wanted);
            is_higher
        });

        let is_reached = |status: &Status| match status.progress {
            Progress::Copied { revision: copied, .. } => copied >= revision,
            Progress::Foreign(_) => true,
            Progress::Forbidden(_) => false,
        };
        if self.status.clone().wait_for(is_reached).await.is_err() {
            // The node is stopping, and the copy may never get it.
            std::future::pending::<()>().await;
        }
    }
}
