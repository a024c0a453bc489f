//! This node's view of the other nodes: which of them answer, and what their clocks show.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use hub_core::history::Volume;
use hub_core::id::NodeId;
use hub_core::port::{Clock, Trouble};
use hub_core::time::{ClockSample, Moment, Timestamp};
use hub_tls::Mode;
use parking_lot::Mutex;

use crate::network::Transport;
use crate::proto as pb;

/// How often each node is asked.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A node that has not answered for this long is not live.
const LIVENESS_TIMEOUT: Duration = Duration::from_secs(3);
/// Time limit for one answer.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

/// Which nodes answer. Cheap to clone.
#[derive(Clone)]
pub struct Peers {
    transport: Transport,
    statuses: Arc<Mutex<BTreeMap<NodeId, PeerStatus>>>,
}

/// A node's last answer, and when it arrived.
struct PeerStatus {
    received_at: Instant,
    version: String,
    applied: BTreeMap<String, u64>,
    logged: BTreeMap<String, u64>,
    /// The groups in which it leads or follows a leader that has a majority.
    led_groups: BTreeSet<String>,
    tls: Mode,
    troubles: Vec<Trouble>,
}

impl Peers {
    /// Starts with no answers.
    #[must_use]
    pub fn new(transport: &Transport) -> Self {
        Self { transport: transport.clone(), statuses: Arc::default() }
    }

    /// The other nodes that answered recently.
    #[must_use]
    pub fn live(&self) -> BTreeSet<NodeId> {
        let now = self.transport.inner.clock.instant();
        let statuses = self.statuses.lock();
        let recent = statuses
            .iter()
            .filter(|(_, status)| now.saturating_duration_since(status.received_at) < LIVENESS_TIMEOUT);
        recent.map(|(node, _)| *node).collect()
    }

    /// How long ago a node last answered; `None` if it has not answered yet.
    #[must_use]
    pub fn last_seen_ago(&self, node: NodeId) -> Option<Duration> {
        let now = self.transport.inner.clock.instant();
        self.statuses.lock().get(&node).map(|status| now.saturating_duration_since(status.received_at))
    }

    /// The version that a node runs, as last reported; `None` if it has not answered yet.
    #[must_use]
    pub fn version(&self, node: NodeId) -> Option<String> {
        self.statuses.lock().get(&node).map(|status| status.version.clone())
    }

    /// Index of the last entry that a node has applied in each group, as last reported.
    #[must_use]
    pub fn applied(&self, node: NodeId) -> BTreeMap<String, u64> {
        self.statuses.lock().get(&node).map(|status| status.applied.clone()).unwrap_or_default()
    }

    /// Index of the last entry in a node's log of each group, as last reported.
    #[must_use]
    pub fn logged(&self, node: NodeId) -> BTreeMap<String, u64> {
        self.statuses.lock().get(&node).map(|status| status.logged.clone()).unwrap_or_default()
    }

    /// Whether a node has a leader in this group, as last reported.
    #[must_use]
    pub fn has_leader(&self, node: NodeId, group: &str) -> bool {
        self.statuses.lock().get(&node).is_some_and(|status| status.led_groups.contains(group))
    }

    /// A node's mode of encryption between nodes, as last reported; `None` if it has not answered yet.
    #[must_use]
    pub fn tls(&self, node: NodeId) -> Option<Mode> {
        if node == self.transport.node() {
            return Some(self.transport.inner.tls_mode());
        }
        self.statuses.lock().get(&node).map(|status| status.tls)
    }

    /// Why the latest connection to a node failed, if the node runs but the TLS handshake failed.
    #[must_use]
    pub fn tls_failure(&self, node: NodeId) -> Option<String> {
        self.transport.inner.tls_failure(node)
    }

    /// What is wrong with another node, as last reported.
    #[must_use]
    pub fn troubles(&self, node: NodeId) -> Vec<Trouble> {
        self.statuses.lock().get(&node).map(|status| status.troubles.clone()).unwrap_or_default()
    }

    /// Polls all members; `members` lists them.
    pub async fn run(self, members: impl Fn() -> Vec<NodeId> + Send) {
        loop {
            let others = members().into_iter().filter(|node| *node != self.transport.node());
            self.probe_available(others.collect()).await;

            let live = self.live();
            self.transport.inner.round_trips.lock().retain(|node| live.contains(node));
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Asks these nodes now. Returns those that answer, are not about to stop, and take part in at least as
    /// many groups as this node.
    pub async fn probe_available(&self, nodes: Vec<NodeId>) -> BTreeSet<NodeId> {
        let requests = nodes.into_iter().map(|node| async move { self.poll(node).await.then_some(node) });
        futures::future::join_all(requests).await.into_iter().flatten().collect()
    }

    /// Tells the other nodes, when they ask, that this one is about to stop.
    pub fn announce_leaving(&self) {
        self.transport.inner.leaving.store(true, Ordering::Relaxed);
    }

    /// Whether the node answered, and can vote from now on.
    async fn poll(&self, node: NodeId) -> bool {
        let client = self.transport.inner.client(node);
        let sent_at = self.transport.inner.clock.instant();
        let Ok(Ok(reply)) = tokio::time::timeout(REQUEST_TIMEOUT, client.status(pb::StatusRequest {})).await
        else {
            return false;
        };
        self.transport.headroom().record_peer(node, reply.disk_low);
        if let Some(pb::Volume { usable_bytes, available_bytes }) = reply.volume {
            self.transport.headroom().record_volume(node, Volume { usable_bytes, available_bytes });
        }

        for status in &reply.groups {
            if let Some((group, report)) = self.transport.inner.group(&status.group).zip(status.replica) {
                group.compare_replica(node, report);
            }
        }

        let votes = !reply.leaving && reply.groups.len() >= self.transport.inner.groups().len();
        let logged = reply.groups.iter().map(|group| (group.group.clone(), group.last_log_index)).collect();
        let led_groups =
            reply.groups.iter().filter(|group| group.leader != 0).map(|group| group.group.clone()).collect();
        let applied = reply.groups.into_iter().map(|group| (group.group, group.applied_index)).collect();
        let received_at = self.transport.inner.clock.instant();
        self.transport.inner.round_trips.lock().record(node, received_at.saturating_duration_since(sent_at));
        let tls = reply.tls.parse().unwrap_or_default();
        self.transport.inner.record_tls_mode(node, tls);
        let trouble_from_proto = |pb::Trouble { check, detail, failing }| Trouble { check, detail, failing };
        let troubles = reply.troubles.into_iter().map(trouble_from_proto).collect();
        self.statuses.lock().insert(
            node,
            PeerStatus { received_at, version: reply.version, applied, logged, led_groups, tls, troubles },
        );
        votes
    }

    /// The current wall-clock times of the live nodes that answer within `limit`.
    pub async fn sample_clocks(&self, limit: Duration) -> Vec<ClockSample> {
        self.sample_clocks_of(self.live(), limit).await
    }

    /// The same for all nodes whose address is known, because a node that starts does not know yet which are
    /// live.
    pub async fn sample_all_clocks(&self, limit: Duration) -> Vec<ClockSample> {
        let known = self.transport.inner.addresses().into_iter().map(|(node, _)| node);
        let others: Vec<_> = known.filter(|node| *node != self.transport.node()).collect();
        self.sample_clocks_of(others, limit).await
    }

    /// The current wall-clock times of those of `nodes` that answer within `limit`.
    pub async fn sample_clocks_of(
        &self,
        nodes: impl IntoIterator<Item = NodeId>,
        limit: Duration,
    ) -> Vec<ClockSample> {
        let requests = nodes.into_iter().map(|node| self.sample_clock(node, limit));
        let answers = futures::future::join_all(requests).await;

        // The clocks have gone on while this node waited for the slowest answer.
        let now = self.transport.inner.clock.instant();
        let current = |(sample, received_at): (ClockSample, Instant)| {
            sample.plus(now.saturating_duration_since(received_at))
        };
        answers.into_iter().flatten().map(current).collect()
    }

    /// Measures one round trip to a node; `None` if it does not answer within `limit`.
    pub async fn round_trip(&self, node: NodeId, limit: Duration) -> Option<Duration> {
        let started = self.transport.inner.clock.instant();
        let (_, received_at) = self.sample_clock(node, limit).await?;
        Some(received_at.saturating_duration_since(started))
    }

    /// A node's clock, and the moment for which it is estimated.
    async fn sample_clock(&self, node: NodeId, limit: Duration) -> Option<(ClockSample, Instant)> {
        let clock: &Arc<dyn Clock> = &self.transport.inner.clock;
        let client = self.transport.inner.client(node);
        let started = clock.instant();
        let reply =
            tokio::time::timeout(limit, client.wall_clock(pb::WallClockRequest {})).await.ok()?.ok()?;

        let received_at = clock.instant();
        let trip = received_at.saturating_duration_since(started);
        let wall = Timestamp::from_millis(reply.wall_ms);
        let moment = reply.hub_time_ms.zip(reply.date_ms).map(|(time, date)| Moment {
            time: Timestamp::from_millis(time),
            date: Timestamp::from_millis(date),
        });
        Some((ClockSample { node, wall, moment }.plus(trip / 2), received_at))
    }
}
