//! Compacts this node's database after an erasure, so that the erased content leaves the file.

use std::error::Error;
use std::path::PathBuf;
use std::time::Duration;

use async_trait::async_trait;
use hub_core::error::chain;
use hub_core::membership::headroom::DiskHeadroom;
use hub_core::port::{Check, CheckStatus, Clock as _};
use hub_core::reloadable::Reloadable;
use hub_core::size::format_bytes;
use hub_node_workers::lifecycle::{ShutdownTokens, Worker};
use hub_storage::sqlite::{CompactedCopy, Compactor, Store};
use prometheus::Gauge;
use tokio_util::sync::CancellationToken;

use crate::context::NodeContext;
use crate::telemetry::disk_space;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
const MAX_ERROR_BACKOFF: Duration = Duration::from_secs(600);

type CompactionError = Box<dyn Error + Send + Sync>;

pub(crate) struct CompactionWorker {
    pub(crate) context: NodeContext,
    /// The folder of the group `messages`.
    pub(crate) folder: PathBuf,
    pub(crate) store: Store,
    pub(crate) compactor: Compactor,
    /// Gets the age of the first erasure that waits.
    pub(crate) pending: Gauge,
    /// Gets the reason for which the last compaction failed.
    pub(crate) check: Reloadable<Option<Check>>,
}

#[async_trait]
impl Worker for CompactionWorker {
    async fn run(self, tokens: ShutdownTokens) {
        tokio::select! {
            () = self.compact_when_due(&tokens.soft) => {}
            () = self.update_gauge() => {}
        }
    }
}

impl CompactionWorker {
    /// How long the first erasure has been waiting, if there is one.
    async fn waiting_time(&self) -> Option<Duration> {
        Some(self.context.clock.now().since(self.compactor.erased_since().await?))
    }

    async fn update_gauge(&self) {
        loop {
            self.pending.set(self.waiting_time().await.unwrap_or_default().as_secs_f64());
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn compact_when_due(&self, stop: &CancellationToken) {
        // One compaction serves all erasures of this time, and has as long again to finish.
        let delay = self.context.config.raft.log_age / 2;
        let backoff = (delay / 5).min(MAX_ERROR_BACKOFF);

        let mut pause = POLL_INTERVAL;
        while stop.run_until_cancelled(tokio::time::sleep(pause)).await.is_some() {
            let is_due = self.waiting_time().await.is_some_and(|waited| waited >= delay);
            let failure = if is_due { self.compact(stop).await.err() } else { None };

            pause = if failure.is_some() { backoff } else { POLL_INTERVAL };
            self.check.set(failure.map(|error| {
                let error = chain(&*error);
                tracing::warn!(%error, "cannot compact the message database; trying again");
                let detail = format!("erased content is still in the database file: {error}");
                Check { name: "erasure", status: CheckStatus::Degraded, detail }
            }));
        }
    }

    async fn compact(&self, stop: &CancellationToken) -> Result<(), CompactionError> {
        let started = self.context.clock.instant();
        let Some(copy) = stop.run_until_cancelled(self.copy()).await else { return Ok(()) };
        copy?.install().await?;

        let took = self.context.clock.instant().saturating_duration_since(started);
        tracing::info!(?took, "compacted the message database, which removes erased content from its file");
        Ok(())
    }

    /// Writes the copy, but never at the cost of new messages.
    async fn copy(&self) -> Result<CompactedCopy, CompactionError> {
        let needed = self.store.usage().await?.bytes;
        let (free, size) = disk_space(&self.folder)?;
        let spare =
            free.saturating_sub(self.context.settings.current().messages.disk_limit().required_free(size));
        if needed > spare {
            let (needed, spare) = (format_bytes(needed), format_bytes(spare));
            return Err(
                format!("a compaction needs {needed}, and the disk can spare {spare}; make room").into()
            );
        }

        let disk_runs_low = async {
            while self.store.headroom() == DiskHeadroom::Enough {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        tokio::select! {
            copy = self.compactor.copy() => Ok(copy?),
            () = disk_runs_low => Err("the disk ran low during a compaction; make room".into()),
        }
    }
}
