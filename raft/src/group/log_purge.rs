//! Keeps the log within its limits. Every node keeps as much as they allow, because any may lead when an
//! absent node returns.
//!
//! Entries covered by a checkpoint are purged when there are enough newer ones, when the log's files have
//! grown too large or too old, or when the disk lacks free space. Entries that a follower needs stay longer,
//! but never at the cost of new messages. At that bound, the follower gets a snapshot instead, or the
//! transfer of its snapshot ends.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use hub_core::id::NodeId;
use hub_core::membership::headroom::DiskHeadroom;
use hub_core::port::StateMachine;
use hub_core::size::format_bytes;
use hub_core::time::Timestamp;
use openraft::Instant as _;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::Fatal;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::core::{Core, Group};
use crate::config::GroupOptions;
use crate::log_store::{LogAge, PurgeableChunks};
use crate::snapshot::FollowerMetrics;
use crate::type_config::{C, LogId};

/// Interval between checks. New entries cannot trigger them: a node whose log must shrink may refuse entries.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Minimum number of entries worth a purge.
const MIN_PURGE_ENTRIES: u64 = 1_024;

/// For followers that lack entries, the log may grow to this many times its limit. A follower that installs a
/// copy of the state needs the entries after that copy next.
const FOLLOWER_SIZE_FACTOR: u64 = 4;
/// This many files stay for followers even on a low disk, so that a short delay does not cost them a
/// snapshot.
const MIN_FOLLOWER_CHUNKS: u64 = 4;
/// A transfer may always pin this much, so that a leader with a low disk can still send its state to a larger
/// one.
const MIN_PINNED_BYTES: u64 = 16 << 20;

/// The progress of a log: the last entry purged, covered by a checkpoint, and applied.
#[derive(Clone, Copy, Debug, Default)]
struct LogProgress {
    purged: Option<u64>,
    checkpoint: Option<u64>,
    applied: Option<u64>,
    /// The first entry that a follower lacks; `None` if there is no live follower.
    first_unreplicated: Option<u64>,
    /// The last entry of the files that are too old.
    expired: Option<u64>,
}

/// The files of a log that is too large for its limit or for the disk.
#[derive(Clone, Copy, Debug, Default)]
struct SizePressure {
    /// The files above the limit. They stay while followers lack their entries.
    over_soft_limit: Option<PurgeableChunks>,
    /// The files above the higher limit, which a low disk lowers. They go even if followers lack their
    /// entries.
    over_hard_limit: Option<PurgeableChunks>,
    /// The files whose space the disk lacks. They stay while followers lack their entries: a copy of the
    /// state needs more.
    disk_shortfall: Option<PurgeableChunks>,
    /// The disk may have no room for a checkpoint, so none is made.
    is_disk_full: bool,
}

/// The steps that shorten the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct PurgePlan {
    /// Whether a newer checkpoint is needed to purge enough.
    checkpoint: bool,
    /// The last entry to purge.
    purge: Option<u64>,
}

/// The index after `last`.
fn next_index(last: Option<u64>) -> u64 {
    last.map_or(0, |last| last + 1)
}

fn plan_purge(progress: LogProgress, pressure: SizePressure, options: &GroupOptions) -> PurgePlan {
    let first = next_index(progress.purged);
    let covered = next_index(progress.checkpoint);
    let lacked = progress.first_unreplicated.unwrap_or(u64::MAX);
    let end = |files: Option<PurgeableChunks>| next_index(files.map(|files| files.last_index));
    let too_large = end(pressure.over_soft_limit)
        .max(end(pressure.disk_shortfall))
        .max(next_index(progress.expired))
        .min(lacked)
        .max(end(pressure.over_hard_limit));
    let too_many = covered.saturating_sub(options.keep_entries).min(lacked);
    let worth = MIN_PURGE_ENTRIES.min(options.checkpoint_every).max(1);
    let too_many = if too_many >= first + worth { too_many } else { 0 };
    let end = too_large.min(covered).max(too_many);
    PurgePlan {
        checkpoint: too_large > covered && progress.applied > progress.checkpoint && !pressure.is_disk_full,
        purge: end.checked_sub(1).filter(|last| *last >= first),
    }
}

/// Why a transfer that pins this much has to end. Pinned changes need as much space again when they are
/// written back, so they must also fit into the `spare` bytes of the disk.
fn pin_excess(pinned: u64, limit: u64, spare: u64) -> Option<String> {
    let cure = match pinned {
        ..=MIN_PINNED_BYTES => return None,
        _ if pinned > spare => "give the leader more disk space",
        _ if pinned > limit => "raise raft.log_bytes",
        _ => return None,
    };
    Some(format!(
        "newer changes had grown to {} on the leader; {cure}, or lower the load",
        format_bytes(pinned)
    ))
}

impl<M: StateMachine> Core<M> {
    fn follower_metrics(&self) -> BTreeMap<NodeId, FollowerMetrics> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let end = next_index(metrics.last_log_index);
        let silent_for = |node: &u64| Some(metrics.heartbeat.as_ref()?.get(node)?.as_ref()?.elapsed());

        let followers = metrics.replication.iter().flatten().filter(|(node, _)| **node != metrics.id);
        followers
            .map(|(node, matched)| {
                let next_index = next_index(matched.as_ref().map(LogId::index));
                (
                    NodeId(*node),
                    FollowerMetrics {
                        next_index,
                        lag: end.saturating_sub(next_index),
                        silent_for: silent_for(node),
                    },
                )
            })
            .collect()
    }

    fn log_progress(&self) -> LogProgress {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let index = |id: &Option<LogId>| id.as_ref().map(LogId::index);
        LogProgress {
            purged: index(&metrics.purged),
            checkpoint: index(&metrics.snapshot),
            applied: index(&metrics.last_applied),
            first_unreplicated: self.followers.first_needed(next_index(index(&metrics.purged))),
            expired: None,
        }
    }

    fn max_follower_bytes(&self) -> u64 {
        self.options.log.max_bytes.saturating_mul(FOLLOWER_SIZE_FACTOR)
    }

    fn min_follower_bytes(&self) -> u64 {
        self.options.log.chunk_bytes as u64 * MIN_FOLLOWER_CHUNKS
    }

    fn size_pressure(&self) -> SizePressure {
        let headroom = self.transport.headroom();
        let shortfall = headroom.space().shortfall();
        let mut hard_limit = self.max_follower_bytes();
        if shortfall > 0 {
            hard_limit =
                hard_limit.min(self.log.size().saturating_sub(shortfall).max(self.min_follower_bytes()));
        }

        SizePressure {
            over_soft_limit: self.log.chunks_over_limit(self.options.log.max_bytes),
            over_hard_limit: self.log.chunks_over_limit(hard_limit),
            disk_shortfall: self.log.oldest_chunks(shortfall),
            is_disk_full: headroom.current() == DiskHeadroom::Exhausted,
        }
    }

    /// Ends the transfers that pin too much of the log or of the disk.
    fn bound_transfers(&self, pressure: SizePressure) {
        let space = self.transport.headroom().space();
        self.followers.abort_transfers(|next_index, pinned| {
            if pressure.over_hard_limit.is_some_and(|files| files.last_index >= next_index) {
                let cure = if space.shortfall() > 0 {
                    "give the leader more disk space"
                } else {
                    "raise raft.log_bytes"
                };
                return Some(format!(
                    "the leader's log had grown to {}; {cure}, or lower the load",
                    format_bytes(self.log.size())
                ));
            }

            let spare =
                space.free.saturating_add(self.log.bytes_before(next_index)).saturating_sub(space.reserve);
            pin_excess(pinned, self.max_follower_bytes(), spare)
        });
    }

    async fn purge_log(&self, expired: Option<u64>) -> Result<(), Fatal<C>> {
        let now = self.clock.instant();
        self.followers.update(self.follower_metrics(), now);
        self.snapshots.expire(now);

        let pressure = self.size_pressure();
        self.bound_transfers(pressure);

        let steps = plan_purge(LogProgress { expired, ..self.log_progress() }, pressure, &self.options);
        if let Some(last) = steps.purge {
            // The consensus layer delays the purge while it sends any of these entries, however long that
            // takes.
            self.raft.purge(last).await?;
            if pressure.over_hard_limit.is_some() {
                self.force_purge_index.send_replace(last);
            }
        }
        if steps.checkpoint {
            self.raft.checkpoint().await?;
        }
        Ok(())
    }
}

impl<M: StateMachine> Group<M> {
    /// Bytes of the log that are deleted as soon as the disk lacks space.
    #[must_use]
    pub fn reclaimable_log_bytes(&self) -> u64 {
        let core = &self.core;
        let unneeded = core.log.bytes_before(core.log_progress().first_unreplicated.unwrap_or(u64::MAX));
        unneeded.max(core.log.size().saturating_sub(core.min_follower_bytes()))
    }
}

/// Shortens the log whenever it is too long or too old, until the group ends.
pub(super) async fn run<M: StateMachine>(core: Arc<Core<M>>) {
    let expired = watch::Sender::new(None);
    let purge = async {
        loop {
            let expired = *expired.borrow();
            // `leadership::watch_leadership` reports a failure.
            if core.purge_log(expired).await.is_err() {
                return;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };

    tokio::select! {
        () = purge => {}
        () = watch_age(&core, &expired) => {}
    }
}

/// Keeps `expired` at the last entry of the files that are too old.
async fn watch_age<M: StateMachine>(core: &Core<M>, expired: &watch::Sender<Option<u64>>) {
    let age = Arc::new(Mutex::new(LogAge::new(core.log.clone(), core.options.log.max_age)));
    let interval = age.lock().interval();
    loop {
        tokio::time::sleep(interval).await;
        let since_epoch = core.clock.wall().since(Timestamp::EPOCH);
        let now = SystemTime::UNIX_EPOCH + since_epoch;
        let has_room = core.transport.headroom().current() == DiskHeadroom::Enough;

        let age = Arc::clone(&age);
        let checked = tokio::task::spawn_blocking(move || {
            let mut age = age.lock();
            if has_room {
                age.close_old_file(now)?;
            }
            age.last_expired_index(now)
        });
        match checked.await.map_err(io::Error::other).flatten() {
            Ok(index) => _ = expired.send_replace(index),
            Err(error) => {
                tracing::warn!(%error, group = %core.options.name, "cannot check the age of the log")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use hub_core::id::RequestId;
    use hub_core::port::{Clock, Replicator, Submitted};
    use prometheus::Registry;
    use uuid::Uuid;

    use super::*;
    use crate::state_machine::MemoryOptions;
    use crate::testing::{SystemClock, TEST_TIMEOUT, transport, wait_until};
    use crate::toy::{Set, Toy};

    fn options(checkpoint_every: u64, keep_entries: u64) -> GroupOptions {
        let options = GroupOptions::new("toys", Path::new("").to_owned());
        GroupOptions { checkpoint_every, keep_entries, ..options }
    }

    fn reach(purged: u64, checkpoint: u64) -> LogProgress {
        let purged = Some(purged);
        let checkpoint = Some(checkpoint);
        LogProgress { purged, checkpoint, applied: Some(1_000), ..LogProgress::default() }
    }

    fn files(last_index: Option<u64>) -> Option<PurgeableChunks> {
        last_index.map(|last_index| PurgeableChunks { last_index, bytes: 1 })
    }

    fn after(
        purged: u64,
        checkpoint: u64,
        surplus: Option<u64>,
        options: &GroupOptions,
    ) -> (bool, Option<u64>) {
        let pressure = SizePressure { over_soft_limit: files(surplus), ..SizePressure::default() };
        let steps = plan_purge(reach(purged, checkpoint), pressure, options);
        (steps.checkpoint, steps.purge)
    }

    #[test]
    fn entries_go_behind_a_checkpoint_when_they_are_too_many_or_too_large() {
        let options = options(50, 100);
        assert_eq!(after(100, 249, None, &options), (false, None), "not worth it");
        assert_eq!(after(100, 250, None, &options), (false, Some(150)));
        // The size limit may purge more entries than the number limit, or fewer.
        assert_eq!(after(100, 250, Some(200), &options), (false, Some(200)));
        assert_eq!(after(100, 250, Some(120), &options), (false, Some(150)));
        assert_eq!(after(200, 250, Some(200), &options), (false, None), "already purged");
        // Entries not covered by a checkpoint stay until they are.
        assert_eq!(after(200, 250, Some(300), &options), (true, Some(250)));
        assert_eq!(after(200, 1_000, Some(1_100), &options), (false, Some(1_000)), "nothing more is applied");
        assert_eq!(
            plan_purge(LogProgress::default(), SizePressure::default(), &options),
            PurgePlan::default()
        );
    }

    #[test]
    fn what_a_follower_lacks_stays_up_to_a_limit() {
        let purge = |lacked, surplus, excess| {
            let progress = LogProgress { first_unreplicated: Some(lacked), ..reach(100, 300) };
            let pressure = SizePressure {
                over_soft_limit: files(surplus),
                over_hard_limit: files(excess),
                ..SizePressure::default()
            };
            plan_purge(progress, pressure, &options(50, 100)).purge
        };
        assert_eq!(purge(301, None, None), Some(200), "it has everything");
        assert_eq!(purge(180, None, None), Some(179));
        assert_eq!(purge(180, Some(250), None), Some(179));
        assert_eq!(purge(50, Some(250), None), None, "it installs a copy");
        assert_eq!(purge(50, Some(250), Some(120)), Some(120));
        assert_eq!(purge(180, Some(250), Some(120)), Some(179), "it has what must go");
        assert_eq!(purge(110, Some(250), Some(400)), Some(300), "only what a checkpoint covers");
    }

    #[test]
    fn a_disk_that_lacks_space_takes_it_from_the_log() {
        let after = |last, first_unreplicated, is_disk_full| {
            let pressure =
                SizePressure { disk_shortfall: files(Some(last)), is_disk_full, ..SizePressure::default() };
            let steps = plan_purge(
                LogProgress { first_unreplicated, ..reach(100, 200) },
                pressure,
                &options(50, 100),
            );
            (steps.checkpoint, steps.purge)
        };
        assert_eq!(after(150, None, false), (false, Some(150)));
        assert_eq!(after(300, None, false), (true, Some(200)));
        assert_eq!(after(300, Some(120), false), (false, Some(119)), "a follower lacks the rest");
        assert_eq!(after(300, None, true), (false, Some(200)), "no room for a checkpoint");
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_log_below_its_limits_shrinks_by_what_the_disk_lacks() {
        let dir = tempfile::tempdir().unwrap();
        let (transport, address) = transport(1).await;
        let mut options = GroupOptions::new("toys", dir.path().join("toys"));
        options.log.chunk_bytes = 10_000;
        let log_dir = options.log_dir.clone();
        let (machine, _) = MemoryOptions { dir: dir.path().join("state") }.build::<Toy>().unwrap();
        let group = Group::open(options, machine, &transport, None, &Registry::new()).await.unwrap();
        group.initialize(&address).await.unwrap();
        for number in 0..50 {
            let command = Set::Key("key".to_owned(), "x".repeat(4_000));
            let proposal = Submitted { request: RequestId(Uuid::from_u128(number)), command };
            group.propose(proposal, SystemClock.instant() + TEST_TIMEOUT).await.unwrap();
        }
        let size = || -> u64 {
            let files = std::fs::read_dir(&log_dir).unwrap();
            // A file may be deleted meanwhile.
            files.filter_map(|file| Some(file.unwrap().metadata().ok()?.len())).sum()
        };
        let before = size();
        assert_eq!(group.status().purged_index, 0);
        assert!(group.reclaimable_log_bytes() > 150_000, "the log counts as space for new messages");
        transport.headroom().set_space(crate::DiskSpace { free: 2_000_000, reserve: 2_150_000 });
        wait_until("a shorter log", async || size() + 150_000 <= before).await;
        transport.shutdown().await;
        group.shutdown().await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn an_old_entry_leaves_all_files_of_an_idle_log_which_opens_again() {
        let dir = tempfile::tempdir().unwrap();
        let (transport, address) = transport(1).await;
        let mut options = GroupOptions::new("toys", dir.path().join("toys"));
        options.log.chunk_bytes = 100_000;
        let log_dir = options.log_dir.clone();
        let open = async |max_age| {
            let mut options = options.clone();
            options.log.max_age = max_age;
            let (machine, view) = MemoryOptions { dir: dir.path().join("state") }.build::<Toy>().unwrap();
            (Group::open(options, machine, &transport, None, &Registry::new()).await.unwrap(), view)
        };
        let files_with = |text: &str| {
            let paths = std::fs::read_dir(&log_dir).unwrap().map(|file| file.unwrap().path());
            // A file may be deleted meanwhile.
            let files = paths.filter_map(|path| std::fs::read(path).ok());
            files.filter(|bytes| String::from_utf8_lossy(bytes).contains(text)).count()
        };
        let set = async |group: &Group<_>, number: u128, value: &str| {
            let command = Set::Key("key".to_owned(), value.to_owned());
            let proposal = Submitted { request: RequestId(Uuid::from_u128(number)), command };
            group.propose(proposal, SystemClock.instant() + TEST_TIMEOUT).await.unwrap();
        };

        let (group, _) = open(Duration::from_secs(3_600)).await;
        group.initialize(&address).await.unwrap();
        set(&group, 1, "first private").await;
        assert_eq!(files_with("first private"), 1);
        group.shutdown().await;

        let (group, _) = open(Duration::from_secs(3)).await;
        group.split_syncs().await;
        for number in 2..20 {
            set(&group, number, "second private").await;
        }
        assert!(files_with("second private") >= 2, "the file `recent` has none");
        set(&group, 20, "last").await;
        wait_until("no old entry", async || files_with("private") + files_with("last") == 0).await;
        let applied = group.status().applied_index;
        group.shutdown().await;

        let (group, view) = open(Duration::from_secs(3)).await;
        assert!(view.view_at().0 >= applied);
        set(&group, 21, "after").await;
        transport.shutdown().await;
        group.shutdown().await;
    }

    #[test]
    fn a_transfer_ends_when_it_pins_more_than_the_limit_or_the_spare_disk() {
        let excess = |pinned: u64, spare: u64| pin_excess(pinned << 20, 100 << 20, spare << 20);
        assert_eq!(excess(100, 100), None);
        assert_eq!(excess(16, 0), None, "a low disk alone prevents no transfer");
        assert!(excess(101, 500).unwrap().contains("101.0 MiB on the leader; raise raft.log_bytes"));
        assert!(excess(51, 50).unwrap().contains("more disk space"));
    }
}
