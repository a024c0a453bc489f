//! The leader's record of its followers: which entries they need, how far their snapshots are, and why one
//! does not catch up.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use hub_core::id::NodeId;
use hub_core::port::{CatchUp, SnapshotProgress, SnapshotReader};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::PEER_TIMEOUT;

/// A follower that answers does not catch up if it is this far behind, and has not gained on the leader for
/// as long.
const STALL_TIMEOUT: Duration = Duration::from_secs(20);
/// A follower that has been silent for this long is away, which is reported elsewhere.
const AWAY_TIMEOUT: Duration = Duration::from_secs(5);

/// What openraft knows about a follower.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct FollowerMetrics {
    /// The first entry that it is not known to have.
    pub(crate) next_index: u64,
    /// How many entries it lacks.
    pub(crate) lag: u64,
    /// The time since its last response; `None` before the first.
    pub(crate) silent_for: Option<Duration>,
}

impl FollowerMetrics {
    fn has_answered_within(&self, time: Duration) -> bool {
        self.silent_for.is_some_and(|silent| silent < time)
    }
}

/// The followers of one group. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Followers(Arc<Mutex<BTreeMap<NodeId, Follower>>>);

#[derive(Default)]
struct Follower {
    metrics: FollowerMetrics,
    /// When it began to fall behind, and where it was then.
    stall: Option<(Instant, FollowerMetrics)>,
    transfer: Option<Transfer>,
    failure: Option<Failure>,
}

struct Transfer {
    /// The first entry that the follower needs after the snapshot.
    next_index: u64,
    reader: Weak<dyn SnapshotReader>,
    progress: SnapshotProgress,
    /// Closed when the sender has ended.
    abort: oneshot::Sender<String>,
    installed_at: Option<Instant>,
}

/// Why the last transfer failed. It counts until another one gets further.
struct Failure {
    reason: String,
    sent_bytes: u64,
}

impl Follower {
    fn update(&mut self, metrics: FollowerMetrics, now: Instant) {
        // After an install, the follower may take a while to answer again.
        self.transfer.take_if(|transfer| match transfer.installed_at {
            Some(at) => now.saturating_duration_since(at) >= PEER_TIMEOUT,
            None => transfer.abort.is_closed(),
        });

        let is_behind =
            metrics.lag > 0 && self.transfer.is_none() && metrics.has_answered_within(AWAY_TIMEOUT);
        let stall = self
            .stall
            .filter(|(_, then)| metrics.lag >= then.lag && metrics.next_index < then.next_index + then.lag);
        self.stall = is_behind.then_some(stall.unwrap_or((now, metrics)));

        self.failure.take_if(|_| metrics.lag == 0 || metrics.next_index > self.metrics.next_index);
        self.metrics = metrics;
    }

    fn first_needed(&self) -> Option<u64> {
        match &self.transfer {
            Some(transfer) => Some(transfer.next_index.max(self.metrics.next_index)),
            None => self.metrics.has_answered_within(PEER_TIMEOUT).then_some(self.metrics.next_index),
        }
    }

    fn error(&self, now: Instant) -> Option<String> {
        if let Some(failure) = &self.failure {
            return self.metrics.has_answered_within(AWAY_TIMEOUT).then(|| failure.reason.clone());
        }

        let stalled_for = now.saturating_duration_since(self.stall?.0);
        (stalled_for >= STALL_TIMEOUT).then(|| {
            format!(
                "it lacks {} entries, and has not gained for {} s; see its checks, its disk and its network",
                self.metrics.lag,
                stalled_for.as_secs()
            )
        })
    }
}

impl Followers {
    /// Takes openraft's view of all followers, which is empty unless this node leads.
    pub(crate) fn update(&self, all: BTreeMap<NodeId, FollowerMetrics>, now: Instant) {
        let mut followers = self.0.lock();
        followers.retain(|node, _| all.contains_key(node));
        for (node, metrics) in all {
            followers.entry(node).or_default().update(metrics, now);
        }
    }

    /// The first entry that a follower needs from a log that begins at `first`.
    pub(crate) fn first_needed(&self, first: u64) -> Option<u64> {
        self.0.lock().values().filter_map(Follower::first_needed).filter(|index| *index >= first).min()
    }

    /// Ends each transfer for which `reason` gives one. It gets the first entry that the transfer needs, and
    /// the bytes that it pins.
    pub(crate) fn abort_transfers(&self, reason: impl Fn(u64, u64) -> Option<String>) {
        for follower in self.0.lock().values_mut() {
            let Some(transfer) =
                follower.transfer.as_ref().filter(|transfer| transfer.installed_at.is_none())
            else {
                continue;
            };
            let pinned = transfer.reader.upgrade().map_or(0, |reader| reader.pinned_bytes());

            if let Some(reason) = reason(transfer.next_index, pinned)
                && let Some(transfer) = follower.transfer.take()
            {
                // The sender may have ended by itself.
                let _ = transfer.abort.send(reason);
            }
        }
    }

    /// The followers that get a snapshot, or do not catch up.
    pub(crate) fn catching_up(&self, now: Instant) -> Vec<CatchUp> {
        let followers = self.0.lock();
        let all = followers.iter().map(|(node, follower)| {
            let running = follower.transfer.as_ref().filter(|transfer| !transfer.abort.is_closed());
            CatchUp {
                node: *node,
                snapshot: running.map(|transfer| transfer.progress),
                error: follower.error(now),
            }
        });
        all.filter(|one| one.snapshot.is_some() || one.error.is_some()).collect()
    }

    /// Keeps the log from `next_index` on while the result exists. That gets the reason if the transfer has
    /// to end.
    pub(super) fn begin_transfer(
        &self,
        node: NodeId,
        next_index: u64,
        reader: &Arc<dyn SnapshotReader>,
    ) -> oneshot::Receiver<String> {
        let (abort, aborted) = oneshot::channel();
        let progress = SnapshotProgress { sent_bytes: 0, total_bytes: reader.size() };
        let transfer =
            Transfer { next_index, reader: Arc::downgrade(reader), progress, abort, installed_at: None };
        self.0.lock().entry(node).or_default().transfer = Some(transfer);
        aborted
    }

    pub(super) fn record_progress(&self, node: NodeId, sent_bytes: u64) {
        if let Some(Follower { transfer: Some(transfer), failure, .. }) = self.0.lock().get_mut(&node) {
            transfer.progress.sent_bytes = sent_bytes;
            failure.take_if(|failure| sent_bytes > failure.sent_bytes);
        }
    }

    pub(super) fn record_install(&self, node: NodeId, now: Instant) {
        if let Some(Follower { transfer: Some(transfer), .. }) = self.0.lock().get_mut(&node) {
            transfer.installed_at = Some(now);
        }
    }

    pub(super) fn record_failure(&self, node: NodeId, reason: String, sent_bytes: u64) {
        self.0.lock().entry(node).or_default().failure = Some(Failure { reason, sent_bytes });
    }
}

#[cfg(test)]
mod tests {
    use hub_core::port::{Clock, StateMachine};

    use super::*;
    use crate::state_machine::MemoryOptions;
    use crate::testing::SystemClock;
    use crate::toy::Toy;

    const NODE: NodeId = NodeId(2);

    fn follower(next_index: u64, silent_seconds: u64) -> BTreeMap<NodeId, FollowerMetrics> {
        let silent_for = Some(Duration::from_secs(silent_seconds));
        [(NODE, FollowerMetrics { next_index, lag: 100 - next_index, silent_for })].into()
    }

    async fn reader() -> Arc<dyn SnapshotReader> {
        let dir = tempfile::tempdir().unwrap();
        let (machine, _) = MemoryOptions { dir: dir.path().to_owned() }.build::<Toy>().unwrap();
        machine.snapshot().await.unwrap()
    }

    #[test]
    fn the_log_does_not_grow_for_a_follower_that_is_silent_or_beyond_its_reach() {
        let (followers, now) = (Followers::default(), SystemClock.instant());
        followers.update(follower(10, 10), now);
        assert_eq!((followers.first_needed(10), followers.first_needed(11)), (Some(10), None));

        followers.update(follower(10, 60), now);
        assert_eq!(followers.first_needed(10), None);
    }

    #[tokio::test]
    async fn the_log_is_kept_from_a_snapshot_on_although_the_follower_is_silent() {
        let (followers, now) = (Followers::default(), SystemClock.instant());
        let transfer = followers.begin_transfer(NODE, 50, &reader().await);
        followers.update(follower(0, 600), now);
        assert_eq!(followers.first_needed(20), Some(50));

        followers.record_install(NODE, now);
        drop(transfer);
        followers.update(follower(50, 610), now + Duration::from_secs(10));
        assert_eq!(followers.first_needed(20), Some(50));

        followers.update(follower(50, 660), now + Duration::from_secs(60));
        assert_eq!(followers.first_needed(20), None, "it has not come back");
    }

    #[tokio::test]
    async fn a_failure_is_reported_until_a_transfer_gets_further() {
        let (followers, now) = (Followers::default(), SystemClock.instant());
        followers.update(follower(0, 0), now);
        followers.record_failure(NODE, "too slow".to_owned(), 7);
        let _transfer = followers.begin_transfer(NODE, 50, &reader().await);

        followers.record_progress(NODE, 7);
        assert_eq!(followers.catching_up(now)[0].error.as_deref(), Some("too slow"));
        followers.record_progress(NODE, 8);
        assert_eq!(followers.catching_up(now)[0].error, None);
    }

    #[test]
    fn a_follower_that_answers_and_does_not_gain_on_the_leader_is_reported() {
        let (followers, now) = (Followers::default(), SystemClock.instant());
        let later = now + STALL_TIMEOUT;
        followers.update(follower(10, 0), now);
        assert_eq!(followers.catching_up(now), []);
        assert!(followers.catching_up(later)[0].error.as_ref().unwrap().starts_with("it lacks 90 entries"));

        let too_slow = FollowerMetrics { lag: 200, ..follower(50, 0)[&NODE] };
        followers.update([(NODE, too_slow)].into(), later);
        assert_eq!(followers.catching_up(later).len(), 1);

        followers.update(follower(60, 0), later);
        assert_eq!(followers.catching_up(later), []);
    }
}
