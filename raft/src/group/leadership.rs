//! Reports the leader, according to openraft, the applied log and recent contact.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use hub_core::id::NodeId;
use hub_core::port::{Leadership, StateMachine};
use openraft::Instant as _;
use openraft::async_runtime::watch::WatchReceiver;
use tokio::sync::{Notify, watch};

use super::core::{Core, Group};
use crate::config::Profile;
use crate::proto as pb;

/// How long a leader is reported without evidence that a majority follows it. An ordinary election takes less
/// time.
pub(super) const fn leader_timeout(profile: Profile) -> Duration {
    match profile {
        Profile::Default | Profile::Fast => Duration::from_secs(2),
        Profile::Wan => Duration::from_secs(10),
    }
}

/// When the leader was last heard from, and whether it still has a majority.
pub(super) struct LeaderContact {
    epoch: Instant,
    /// When the leader was last heard from, in milliseconds after `begin`.
    last_contact_ms: AtomicU64,
    has_had_contact: AtomicBool,
    quorum_lost: AtomicBool,
    /// The group accepts no more writes.
    closed: AtomicBool,
    /// The term whose leader reports that it has lost its majority; 0 if none does.
    resigned_term: AtomicU64,
    /// Notified when `resigned` changes.
    resigned_changed: Notify,
    /// A question to the leader is pending.
    probe_in_flight: AtomicBool,
}

impl LeaderContact {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            epoch: now,
            last_contact_ms: AtomicU64::new(0),
            has_had_contact: AtomicBool::new(false),
            quorum_lost: AtomicBool::new(false),
            closed: AtomicBool::new(false),
            resigned_term: AtomicU64::new(0),
            resigned_changed: Notify::new(),
            probe_in_flight: AtomicBool::new(false),
        }
    }

    /// Records that the leader was heard from at `now`.
    pub(super) fn record(&self, now: Instant) {
        self.has_had_contact.store(true, Ordering::Relaxed);
        let millis = now.saturating_duration_since(self.epoch).as_millis();
        self.last_contact_ms.fetch_max(u64::try_from(millis).unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    /// Whether the leader (this node or another) has lost its majority or is gone, or the group is closed.
    pub(super) fn is_quorum_lost(&self) -> bool {
        self.quorum_lost.load(Ordering::Relaxed) || self.closed.load(Ordering::Relaxed)
    }

    /// When the leader was last heard from.
    pub(super) fn last_contact(&self) -> Instant {
        self.epoch + Duration::from_millis(self.last_contact_ms.load(Ordering::Relaxed))
    }

    /// Claims the right to ask; `None` while another question is pending.
    fn try_begin_probe(self: &Arc<Self>) -> Option<ProbeGuard> {
        (!self.probe_in_flight.swap(true, Ordering::AcqRel)).then(|| ProbeGuard(Arc::clone(self)))
    }

    /// Records what the leader of `term` reports about itself.
    fn record_probe(&self, term: u64, has_majority: bool) {
        let resigned = if has_majority { 0 } else { term };
        if self.resigned_term.swap(resigned, Ordering::Relaxed) != resigned {
            self.resigned_changed.notify_one();
        }
    }
}

/// A pending question. Dropping it allows the next one.
struct ProbeGuard(Arc<LeaderContact>);

impl Drop for ProbeGuard {
    fn drop(&mut self) {
        self.0.probe_in_flight.store(false, Ordering::Release);
    }
}

impl<M: StateMachine> Core<M> {
    /// The leadership according to openraft. A leader is ready once it has applied an entry of its own term.
    pub(super) fn current_leadership(&self) -> Leadership {
        let metrics = self.raft.server_metrics();
        let (state, vote, leader) = {
            let metrics = metrics.borrow_watched();
            (metrics.state, metrics.vote, metrics.current_leader)
        };
        let term = vote.leader_id().term;
        let applied = self.applied.borrow().as_ref().map(|id| id.committed_leader_id().term);
        let leads = state.is_leader() && leader == Some(self.transport.node().0);
        Leadership { term, leader: leader.map(NodeId), ready: leads && applied == Some(term) }
    }

    /// Whether this node leads a group without other members. openraft's timer then has nothing to do: nobody
    /// needs heartbeats, and a leader starts no election.
    fn is_sole_member(&self) -> bool {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let members = metrics.membership_config.membership().nodes().map(|(id, _)| *id);
        metrics.state.is_leader() && members.eq([self.transport.node().0])
    }

    /// When the leader of `term` was last confirmed: by a message from it, or on the leader itself by a
    /// quorum. `None` if it needs no confirmation.
    fn confirmed_at(&self, term: u64) -> Option<Instant> {
        let me = self.transport.node().0;
        let servers = self.raft.server_metrics();
        // A sole voter needs no confirmation.
        if servers.borrow_watched().membership_config.membership().voter_ids().eq([me]) {
            return None;
        }
        if self.leading().is_none() {
            // A leader may still send heartbeats after it has lost its majority.
            let resigned = self.leader_contact.resigned_term.load(Ordering::Relaxed) == term;
            return Some(if resigned {
                self.leader_contact.epoch
            } else {
                self.leader_contact.last_contact()
            });
        }
        let data = self.raft.data_metrics();
        let ago = data.borrow_watched().last_quorum_acked.map(|at| at.elapsed());
        let acked = ago.and_then(|ago| self.clock.instant().checked_sub(ago));
        Some(acked.unwrap_or(self.leader_contact.epoch))
    }

    /// Asks the leader of `term` whether it still has a majority. A leader that has lost it reports no
    /// leader.
    async fn probe_leader(&self, leader: NodeId, term: u64, limit: Duration) {
        let client = self.transport.inner.client(leader);
        let Ok(Ok(reply)) = tokio::time::timeout(limit, client.status(pb::StatusRequest {})).await else {
            return;
        };
        let groups = reply.groups;
        if let Some(group) = groups.iter().find(|group| *group.group == *self.options.name) {
            self.leader_contact.record_probe(term, group.term != term || group.leader != 0);
        }
    }

    /// On a follower: asks the leader whether it still has a majority.
    fn spawn_leader_probe(self: &Arc<Self>, current: Leadership, limit: Duration) {
        // A silent leader need not be asked.
        let has_contact =
            self.clock.instant().saturating_duration_since(self.leader_contact.last_contact()) < limit;
        let leader = current.leader.filter(|leader| has_contact && *leader != self.transport.node());
        if let Some(leader) = leader
            && let Some(probe) = self.leader_contact.try_begin_probe()
        {
            let core = Arc::clone(self);
            self.tasks.spawn(async move {
                core.probe_leader(leader, current.term, limit).await;
                drop(probe);
            });
        }
    }

    /// Why openraft itself has failed; `None` if it has not.
    fn fatal_error(&self) -> Option<String> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        metrics.running_state.as_ref().err().map(ToString::to_string)
    }
}

impl<M: StateMachine> Group<M> {
    /// Whether there has been no leader with a majority for longer than an election takes. Nothing can be
    /// written then.
    #[must_use]
    pub fn has_lost_majority(&self) -> bool {
        self.core.leader_contact.is_quorum_lost()
    }

    /// Whether a leader has reached this node since its start, or it has led itself. The leader that it names
    /// may be only the one that it remembers.
    #[must_use]
    pub fn has_had_leader_contact(&self) -> bool {
        self.core.leader_contact.has_had_contact.load(Ordering::Relaxed)
    }

    /// Refuses every write, as if there were no leader, until the process ends.
    pub fn close(&self) {
        self.core.leader_contact.closed.store(true, Ordering::Relaxed);
    }
}

/// Keeps `reported` up to date until the group ends.
///
/// openraft names the last leader until another is elected, which never happens without a majority. So if a
/// leader has been silent for long, or says that it has lost its majority, this reports that there is none.
/// Silence causes no event, so it is checked periodically.
pub(super) async fn watch_leadership<M: StateMachine>(
    core: Arc<Core<M>>,
    reported: watch::Sender<Leadership>,
) {
    let contact_timeout = leader_timeout(core.options.profile);
    let mut servers = core.raft.server_metrics();
    let mut applied = core.applied.clone();
    let mut seen = Leadership::default();
    let mut since = core.clock.instant();
    loop {
        // The timer would keep an idle node busy.
        core.raft.allow_ticks(!core.is_sole_member());
        let current = core.current_leadership();
        let instant = core.clock.instant();
        if (current.term, current.leader) != (seen.term, seen.leader) {
            (seen, since) = (current, instant);
        }
        core.leader_contact.has_had_contact.fetch_or(current.ready, Ordering::Relaxed);
        let is_unready_leader = current.leader == Some(core.transport.node()) && !current.ready;
        let confirmed_at = core.confirmed_at(current.term).map_or(instant, |at| at.max(since));
        let left = contact_timeout.saturating_sub(instant.saturating_duration_since(confirmed_at));
        let is_lost = left.is_zero();
        core.leader_contact.quorum_lost.store(is_lost, Ordering::Relaxed);
        let nobody = Leadership { term: current.term, ..Leadership::default() };
        publish_leadership(&core, &reported, if is_lost { nobody } else { current });
        core.spawn_leader_probe(current, contact_timeout / 4);
        let alive = tokio::select! {
            changed = servers.changed() => changed.is_ok(),
            changed = applied.changed(), if is_unready_leader => changed.is_ok(),
            () = core.leader_contact.resigned_changed.notified() => true,
            () = tokio::time::sleep(if is_lost { contact_timeout / 32 } else { left.min(contact_timeout / 4) }) => true,
        };
        // openraft reports a failure before it closes its channels.
        if let Some(reason) = core.fatal_error() {
            core.fail(reason);
            return;
        }
        if !alive {
            core.fail("consensus layer ended".to_owned());
            return;
        }
    }
}

fn publish_leadership<M: StateMachine>(
    core: &Core<M>,
    reported: &watch::Sender<Leadership>,
    now: Leadership,
) {
    let change = core.leader_history.lock().observe(now, core.transport.node());
    core.metrics.leader_changes.inc_by(change.is_new_leader.into());
    core.metrics.failovers.inc_by(change.is_failover.into());

    let changed = reported.send_if_modified(|current| std::mem::replace(current, now) != now);
    if changed {
        tracing::debug!(group = %core.options.name, ?now, "leadership");
    }
}

#[cfg(test)]
mod tests {
    use prometheus::Registry;

    use super::*;
    use crate::config::GroupOptions;
    use crate::network::GroupEndpoint;
    use crate::state_machine::MemoryOptions;
    use crate::testing::{FakeFollower, transport, wait_until};
    use crate::toy::Toy;
    use crate::type_config::NodeAddr;

    #[test]
    #[expect(clippy::disallowed_methods, reason = "the test needs some instant")]
    fn what_was_heard_last_counts() {
        let begin = Instant::now();
        let contact = LeaderContact::new(begin);
        assert_eq!(contact.last_contact(), begin);
        contact.record(begin + Duration::from_secs(2));
        contact.record(begin + Duration::from_secs(1));
        assert_eq!(contact.last_contact(), begin + Duration::from_secs(2));
    }

    #[test]
    fn an_ordinary_election_is_over_before_a_leader_counts_as_lost() {
        for profile in [Profile::Default, Profile::Fast, Profile::Wan] {
            assert!(leader_timeout(profile) > profile.failover(), "{profile:?}");
        }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_leader_without_other_members_rests_until_one_joins() {
        let dir = tempfile::tempdir().unwrap();
        let (leader, here) = transport(1).await;
        let (other, there) = transport(2).await;
        let follower = Arc::new(FakeFollower { accepts_entries: true, ..FakeFollower::default() });
        other.inner.register(&"toys".into(), Arc::clone(&follower) as Arc<dyn GroupEndpoint>);
        let (machine, _) = MemoryOptions { dir: dir.path().join("state") }.build::<Toy>().unwrap();
        let options = GroupOptions::new("toys", dir.path().join("toys"));
        let group = Group::open(options, machine, &leader, None, &Registry::new()).await.unwrap();
        group.initialize(&here).await.unwrap();
        wait_until("a leader", async || group.status().leadership.ready).await;
        // openraft reports its state whenever it has been woken.
        let mut reports = group.core.raft.metrics();
        let quiet = Duration::from_millis(200);
        wait_until("rest", async || tokio::time::timeout(quiet, reports.changed()).await.is_err()).await;
        group.core.raft.add_learner(2, NodeAddr { addr: there }).await.unwrap();
        wait_until("heartbeats", async || follower.heartbeats.load(Ordering::Relaxed) > 10).await;
        other.shutdown().await;
        leader.shutdown().await;
        group.shutdown().await;
    }

    #[test]
    #[expect(clippy::disallowed_methods, reason = "the test needs some instant")]
    fn there_is_one_question_at_a_time() {
        let contact = Arc::new(LeaderContact::new(Instant::now()));
        let probe = contact.try_begin_probe();
        assert!(probe.is_some() && contact.try_begin_probe().is_none());
        drop(probe);
        assert!(contact.try_begin_probe().is_some());
    }
}
