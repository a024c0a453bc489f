//! Options of a group, and how they map to openraft's configuration.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use hub_core::reloadable::Reloadable;
use openraft::{Config, SnapshotPolicy};
use tokio::sync::watch;

use crate::log_store::LogOptions;

/// How fast a dead leader is detected. After a leader dies, an election starts after the upper timeout plus a
/// random time in the range.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Profile {
    /// Heartbeats every 50 ms, election timeout 200-400 ms.
    #[default]
    Default,
    /// Heartbeats every 50 ms, election timeout 150-250 ms: for lightly loaded machines in one room.
    Fast,
    /// Heartbeats every 500 ms, election timeout 2-4 s: for nodes at different sites.
    Wan,
}

impl Profile {
    /// Heartbeat interval, and the minimum and maximum election timeout, in ms.
    const fn timing(self) -> (u64, u64, u64) {
        match self {
            Self::Default => (50, 200, 400),
            Self::Fast => (50, 150, 250),
            Self::Wan => (500, 2_000, 4_000),
        }
    }

    /// The time between two heartbeats.
    pub(crate) const fn heartbeat(self) -> Duration {
        Duration::from_millis(self.timing().0)
    }

    /// The longest round trip between two nodes with which votes and heartbeats arrive in time.
    #[must_use]
    pub const fn max_round_trip(self) -> Duration {
        Duration::from_millis(self.timing().1 * 3 / 4)
    }

    /// Approximate time without a leader after one dies.
    #[must_use]
    pub const fn failover(self) -> Duration {
        let (_, low, high) = self.timing();
        Duration::from_millis(high + u64::midpoint(low, high))
    }
}

/// Options of one group. The defaults are those of `control`.
#[derive(Clone, Debug)]
pub struct GroupOptions {
    /// Its name: `control` or `messages`. Part of every message between nodes, and a label of the metrics.
    pub name: Arc<str>,
    /// Folder of its log.
    pub log_dir: PathBuf,
    /// Folder for copies of the state that are being received, or written for a backup; emptied at start.
    pub snapshot_dir: PathBuf,
    /// Sizes of the log.
    pub log: LogOptions,
    /// Timing of heartbeats and elections.
    pub profile: Profile,
    /// Entries between two checkpoints.
    pub checkpoint_every: u64,
    /// Entries kept in the log behind the checkpoint, for followers that were briefly away; fewer when they
    /// are large ([`LogOptions::max_bytes`]).
    pub keep_entries: u64,
    /// Maximum number of unanswered proposals in this node; more are refused as overloaded.
    pub max_pending: usize,
    /// Maximum total size of unanswered proposals, in bytes.
    pub max_pending_bytes: Reloadable<usize>,
    /// The state machine recognises repeated requests, so a proposal with an unknown outcome is retried until
    /// its deadline.
    pub retry_indeterminate: bool,
    /// While this is false, the node refuses all proposals as a leader. It still votes, replicates, forwards
    /// proposals and changes the membership.
    pub may_write: watch::Receiver<bool>,
}

impl GroupOptions {
    /// Options of a group with the defaults, its data below `dir`.
    #[must_use]
    pub fn new(name: &str, dir: PathBuf) -> Self {
        Self {
            name: name.into(),
            log_dir: dir.join("log"),
            snapshot_dir: dir.join("copies"),
            log: LogOptions::default(),
            profile: Profile::default(),
            checkpoint_every: 10_000,
            keep_entries: 10_000,
            max_pending: 32_768,
            max_pending_bytes: (128 << 20).into(),
            retry_indeterminate: true,
            may_write: watch::channel(true).1,
        }
    }

    /// # Errors
    /// openraft rejects the combination of options.
    pub(crate) fn openraft_config(&self) -> Result<Arc<Config>, String> {
        let (heartbeat_interval, election_timeout_min, election_timeout_max) = self.profile.timing();
        let config = Config {
            cluster_name: self.name.to_string(),
            heartbeat_interval,
            election_timeout_min,
            election_timeout_max,
            install_snapshot_timeout: 30_000,
            max_payload_entries: 1_024,
            replication_lag_threshold: self.checkpoint_every.saturating_add(self.keep_entries),
            snapshot_policy: SnapshotPolicy::LogsSinceLast(self.checkpoint_every),
            // `group::log_purge` purges instead, because it also counts bytes, which openraft does not.
            max_in_snapshot_log_to_keep: u64::MAX,
            api_channel_size: Some(4_096),
            enable_pre_vote: Some(true),
            enable_leader_restore: Some(false),
            // `quorum_loss_probe_interval` stays unset: it would cost a healthy leader its leadership after a
            // pause of 400 ms. `group::check_quorum` does the same safely.
            // A follower whose folder is an older copy is sent the log again, and does not vote until it has
            // caught up (`group::log_regression_guard`).
            allow_log_reversion: Some(true),
            ..Config::default()
        };
        let config = config.validate().map_err(|error| error.to_string())?;
        Ok(Arc::new(config))
    }
}
