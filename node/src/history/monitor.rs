//! Measures this node's store and volume, works out the byte limit, and warns if the cluster needs one.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use async_trait::async_trait;
use hub_core::control::State;
use hub_core::history::{GrowthForecast, HistoryLimit, Volume};
use hub_core::port::{Check, CheckStatus, Clock as _, StoreStatus};
use hub_core::reloadable::Reloadable;
use hub_core::size::format_bytes;
use hub_node_workers::lifecycle::{ShutdownTokens, Worker};
use hub_raft::Transport;
use hub_storage::sqlite::Store;
use tokio::sync::watch;

use super::Metrics;
use crate::context::NodeContext;
use crate::groups::MessageGroup;
use crate::telemetry::disk_space;

const INTERVAL: Duration = Duration::from_secs(1);
const ERROR_BACKOFF: Duration = Duration::from_secs(10);

pub(crate) struct StoreMonitor {
    pub(crate) context: NodeContext,
    /// The folder of the group `messages`.
    pub(crate) folder: PathBuf,
    pub(crate) store: Store,
    pub(crate) group: MessageGroup,
    pub(crate) transport: Transport,
    pub(crate) state: watch::Receiver<State>,
    pub(crate) metrics: Metrics,
    /// Gets each measurement.
    pub(crate) status: Reloadable<Option<StoreStatus>>,
    /// Gets the warning, on the leader.
    pub(crate) check: Reloadable<Option<Check>>,
}

#[async_trait]
impl Worker for StoreMonitor {
    async fn run(self, _: ShutdownTokens) {
        let mut forecast = GrowthForecast::default();
        loop {
            if let Err(error) = self.measure(&mut forecast).await {
                tracing::warn!(%error, "cannot measure the message store");
                tokio::time::sleep(ERROR_BACKOFF).await;
            }
            tokio::time::sleep(INTERVAL).await;
        }
    }
}

impl StoreMonitor {
    async fn measure(&self, forecast: &mut GrowthForecast) -> io::Result<()> {
        let own = self.volume()?;
        let headroom = self.transport.headroom();
        headroom.record_volume(self.transport.node(), own);
        let volumes: Vec<_> =
            self.group.status().voters.into_iter().map(|voter| headroom.volume(voter)).collect();

        let usage = self.store.usage().await.map_err(io::Error::other)?;
        let now = self.context.clock.now();
        forecast.record(now, usage.bytes);

        let setting = self.context.settings.current().messages.retention_bytes;
        let limit_bytes = HistoryLimit::effective(setting, &self.state.borrow()).resolve(&volumes);
        // Between two rounds of the leader, the store is a little above its limit.
        let is_bounded = limit_bytes.is_some_and(|limit| {
            usage.bytes.saturating_sub(limit) <= limit / 10 && limit <= own.available_bytes
        });
        let status = StoreStatus {
            used_bytes: usage.bytes,
            limit_bytes,
            history_since: usage.history_since,
            trimmed_until: usage.trimmed_until,
            capacity_bytes: HistoryLimit::capacity(&volumes),
            full_in: forecast
                .time_to_grow(own.available_bytes.saturating_sub(usage.bytes))
                .filter(|_| !is_bounded),
            key_retention: usage.key_retention,
        };
        self.metrics.update(&status, now);
        self.status.set(Some(status));

        let needs_limit = limit_bytes.is_none()
            && setting != Some(HistoryLimit::Unlimited)
            && HistoryLimit::Auto.resolve(&volumes).is_some_and(|auto| usage.bytes > auto);
        self.check.set(
            (needs_limit && self.store.is_leader()).then(|| Self::missing_limit_check(usage.bytes, own)),
        );
        Ok(())
    }

    fn volume(&self) -> io::Result<Volume> {
        // A large file may be deleted meanwhile. In this order it counts twice for a moment, which deletes no
        // history.
        let own_files = folder_size(&self.folder)?;
        let (free, size) = disk_space(&self.folder)?;

        let reserve = self.context.settings.current().messages.disk_limit().required_free(size);
        Ok(Volume {
            usable_bytes: size.saturating_sub(reserve),
            available_bytes: free.saturating_add(own_files).saturating_sub(reserve),
        })
    }

    fn missing_limit_check(used: u64, volume: Volume) -> Check {
        let detail = format!(
            "the store takes {} of {}, and its history has no byte limit: set messages.retention_bytes to auto on all nodes, or \
             to 0 to keep it so",
            format_bytes(used),
            format_bytes(volume.available_bytes)
        );
        Check { name: "history", status: CheckStatus::Degraded, detail }
    }
}

/// The total size of the files in and below a folder.
pub(crate) fn folder_size(folder: &Path) -> io::Result<u64> {
    let mut total = 0;
    for entry in std::fs::read_dir(folder)? {
        let entry = entry?;
        total += match entry.metadata() {
            Ok(found) if found.is_dir() => folder_size(&entry.path())?,
            Ok(found) => found.len(),
            Err(error) if error.kind() == io::ErrorKind::NotFound => 0,
            Err(error) => return Err(error),
        };
    }
    Ok(total)
}
