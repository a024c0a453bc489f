//! Status, transfer, hand-over and drain, with groups whose state the test sets.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use async_trait::async_trait;
use hub_core::control::{Command, Member, Refusal, Reply, State};
use hub_core::id::NodeId;
use hub_core::port::{
    Check, CheckStatus, Clock, ClusterControl, ClusterError, Committed, Group, GroupStatus, Leadership,
    Replicator, Role, Submitted, Trouble,
};
use hub_core::time::Timestamp;
use hub_storage::suite::{FakeLog, FakeReplicator, Written};
use parking_lot::Mutex;
use prometheus::Registry;
use tokio::sync::watch;

use super::*;
use crate::clock::HubClock;
use crate::ids::Ids;
use crate::lifecycle::Tasks;

/// A group that changes its leader on request, after a set number of failures.
struct FakeGroup {
    status: Mutex<GroupStatus>,
    failures: Mutex<u32>,
    lost: AtomicBool,
}

impl FakeGroup {
    fn new(leader: u64, voters: &[u64]) -> Arc<Self> {
        let voters = voters.iter().copied().map(NodeId).collect();
        let status = GroupStatus { leader: Some(NodeId(leader)), term: 1, voters, ..GroupStatus::default() };
        Arc::new(Self { status: Mutex::new(status), failures: Mutex::new(0), lost: AtomicBool::new(false) })
    }

    fn lead(&self, leader: Option<u64>) {
        self.status.lock().leader = leader.map(NodeId);
    }
}

#[async_trait]
impl GroupAdmin for FakeGroup {
    fn status(&self) -> GroupStatus {
        self.status.lock().clone()
    }

    fn has_had_leader_contact(&self) -> bool {
        true
    }

    fn has_lost_majority(&self) -> bool {
        self.lost.load(Ordering::Relaxed)
    }

    async fn transfer(&self, to: Option<NodeId>, _deadline: Instant) -> Result<NodeId, ClusterError> {
        {
            let mut failures = self.failures.lock();
            if *failures > 0 {
                *failures -= 1;
                return Err(ClusterError::Unfinished("on purpose".to_owned()));
            }
        }
        let mut status = self.status.lock();
        let heir = to.or_else(|| status.voters.iter().copied().find(|voter| Some(*voter) != status.leader));
        status.leader = heir;
        Ok(heir.unwrap())
    }
}

/// A control group that applies commands at once, and whose draining node hands over like a real one.
struct MemberLog {
    state: watch::Sender<State>,
    groups: Vec<Arc<FakeGroup>>,
}

impl MemberLog {
    async fn apply(&self, command: Command) -> Reply {
        let (node, draining) = match command {
            Command::SetDraining { node, draining } => (node, draining),
            Command::Remove { node } => {
                self.state.send_modify(|state| drop(state.members.remove(&node)));
                return Reply::Done;
            }
            _ => unreachable!("only drains and removes"),
        };
        let known = self.state.borrow().members.contains_key(&node);
        if !known {
            return Reply::Refused(Refusal::NoNode);
        }
        self.state.send_modify(|state| state.members.get_mut(&node).unwrap().draining = draining);
        for group in self.groups.iter().filter(|_| draining) {
            if group.status().leader == Some(node) {
                group.transfer(None, HubClock::paused().instant()).await.unwrap();
            }
        }
        Reply::Done
    }
}

#[async_trait]
impl FakeLog for MemberLog {
    type Command = Command;
    type Reply = Reply;

    async fn write(&self, _: u64, proposals: Vec<Submitted<Command>>) -> Written<Reply> {
        let mut replies = Vec::new();
        for proposal in proposals {
            replies.push(Committed { index: 1, reply: self.apply(proposal.command).await });
        }
        Ok(replies)
    }
}

/// The nodes that answered lately, and those of them that still do.
struct FakePeers(BTreeSet<NodeId>, Arc<Mutex<BTreeSet<NodeId>>>);

#[async_trait]
impl Peers for FakePeers {
    fn live(&self) -> BTreeSet<NodeId> {
        self.0.clone()
    }

    fn last_contact(&self, _: NodeId) -> Option<Duration> {
        None
    }

    async fn ping(&self, nodes: Vec<NodeId>) -> BTreeSet<NodeId> {
        let answering = self.1.lock();
        nodes.into_iter().filter(|node| answering.contains(node)).collect()
    }

    fn announce_shutdown(&self) {}

    fn applied(&self, _: NodeId) -> BTreeMap<String, u64> {
        BTreeMap::new()
    }

    fn has_leader(&self, _: NodeId, _: Group) -> bool {
        false
    }

    fn logged(&self, node: NodeId) -> BTreeMap<String, u64> {
        BTreeMap::from([("control".to_owned(), node.0), ("messages".to_owned(), 10 - node.0)])
    }

    fn tls(&self, _: NodeId) -> Option<&'static str> {
        None
    }

    fn tls_failure(&self, _: NodeId) -> Option<String> {
        None
    }

    fn troubles(&self, _: NodeId) -> Vec<Trouble> {
        Vec::new()
    }
}

struct Fixture {
    port: ControlPort,
    control: Arc<FakeGroup>,
    messages: Arc<FakeGroup>,
    answering: Arc<Mutex<BTreeSet<NodeId>>>,
}

fn member(id: u64) -> Member {
    Member {
        id: NodeId(id),
        incarnation: u128::from(id),
        raft_addr: format!("10.0.0.{id}:8300").into(),
        rest_url: format!("http://10.0.0.{id}:8200").into(),
        version: "1".into(),
        draining: false,
        joined_at: Timestamp::EPOCH,
    }
}

async fn fixture(voters: &[u64], live: &[u64]) -> Fixture {
    fixture_with(voters, live, true).await
}

async fn fixture_with(voters: &[u64], live: &[u64], embedded: bool) -> Fixture {
    fixture_over(voters, live, embedded, |_| Arc::new(Vec::new)).await
}

async fn fixture_over(
    voters: &[u64],
    live: &[u64],
    embedded: bool,
    store: impl FnOnce(watch::Sender<State>) -> StoreChecks,
) -> Fixture {
    let control = FakeGroup::new(1, voters);
    let messages = FakeGroup::new(2, voters);
    let mut state = State::default();
    for id in voters {
        state.members.insert(NodeId(*id), member(*id));
        state.last_node = state.last_node.max(NodeId(*id));
    }
    let (state, view) = watch::channel(state);
    let store = store(state.clone());
    let clock = Arc::new(HubClock::paused());
    clock.mark_settled();
    let groups = vec![control.clone(), messages.clone()];
    let leadership = watch::Sender::new(Leadership { term: 1, leader: Some(NodeId(1)), ready: true });
    let proposals: Arc<dyn Replicator<Command, Reply>> =
        Arc::new(FakeReplicator::over(MemberLog { state, groups }, leadership));
    let as_port: Arc<dyn Clock> = clock.clone();
    let tasks = Tasks::new(as_port.clone(), &Registry::new()).unwrap();
    let followed =
        [Group::Control, Group::Messages].map(|group| watch_group(group, &proposals, &as_port, &tasks));
    for one in &followed {
        tokio::time::timeout(Duration::from_secs(30), one.wait_caught_up()).await.unwrap();
    }
    let [first, second] = followed;
    let live: BTreeSet<NodeId> = live.iter().copied().map(NodeId).collect();
    let answering = Arc::new(Mutex::new(live.clone()));
    let port = ControlPort::new(ControlPortParts {
        node: NodeId(1),
        generation: 1,
        state: view,
        proposals,
        groups: GroupHandles {
            control: GroupHandle { group: Group::Control, admin: control.clone(), watch: first },
            messages: embedded.then(|| GroupHandle {
                group: Group::Messages,
                admin: messages.clone(),
                watch: second,
            }),
        },
        peers: Arc::new(FakePeers(live, Arc::clone(&answering))),
        clock,
        ids: Arc::new(Ids::new()),
        store_status: None.into(),
        store,
        claimed: watch::channel(None).1,
    });
    Fixture { port, control, messages, answering }
}

fn soon() -> Instant {
    HubClock::paused().instant() + Duration::from_secs(30)
}

#[tokio::test(start_paused = true)]
async fn the_status_shows_the_role_and_liveness_of_each_node() {
    let fixture = fixture(&[1, 2, 3], &[2]).await;
    let status = fixture.port.status();
    assert_eq!(status.nodes.iter().map(|node| node.live).collect::<Vec<_>>(), [true, true, false]);
    assert!(status.nodes.iter().all(|node| node.role == Role::Voter));
    assert!(!fixture.port.quorum_without(NodeId(2)).await.unwrap().safe);
    assert!(fixture.port.quorum_without(NodeId(3)).await.unwrap().safe);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_has_just_gone_does_not_count() {
    let fixture = fixture(&[1, 2, 3], &[2, 3]).await;
    assert!(fixture.port.quorum_without(NodeId(3)).await.unwrap().safe);
    fixture.answering.lock().remove(&NodeId(2));
    assert!(fixture.port.status().nodes.iter().all(|node| node.live), "it has answered lately");
    let check = fixture.port.quorum_without(NodeId(3)).await.unwrap();
    assert!(!check.safe, "{}", check.reason);
    assert!(matches!(fixture.port.remove(NodeId(3), soon()).await, Err(ClusterError::Unsafe(_))));
}

#[tokio::test(start_paused = true)]
async fn a_node_that_is_about_to_stop_does_not_count_itself() {
    let fixture = fixture(&[1, 2, 3], &[2, 3]).await;
    fixture.port.mark_stopping();
    assert!(!fixture.port.quorum_without(NodeId(3)).await.unwrap().safe);
    assert!(fixture.port.quorum_without(NodeId(1)).await.unwrap().safe);
}

#[tokio::test(start_paused = true)]
async fn a_stopping_node_is_not_ready() {
    let fixture = fixture(&[1], &[]).await;
    assert!(fixture.port.readiness().is_ready(), "{:?}", fixture.port.readiness());
    fixture.port.mark_stopping();
    assert!(!fixture.port.readiness().is_ready());
}

#[tokio::test(start_paused = true)]
async fn without_a_majority_only_a_database_keeps_a_node_in_service() {
    for (embedded, status) in [(true, CheckStatus::Failing), (false, CheckStatus::Degraded)] {
        let fixture = fixture_with(&[1, 2, 3], &[2], embedded).await;
        for group in [&fixture.control, &fixture.messages] {
            group.lost.store(true, Ordering::Relaxed);
        }
        let readiness = fixture.port.readiness();
        assert_eq!(readiness.status(), status, "{readiness:?}");
        assert!(readiness.checks[0].detail.contains("3 does not answer"), "{readiness:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn without_a_majority_the_node_with_the_newest_data_is_named() {
    let fixture = fixture(&[1, 2, 3, 4, 5], &[2, 4]).await;
    for group in [&fixture.control, &fixture.messages] {
        group.lost.store(true, Ordering::Relaxed);
    }
    for check in &fixture.port.readiness().checks[..2] {
        assert!(check.detail.contains("nodes 3, 5 do not answer"), "{check:?}");
        let command = "run `message-hub cluster recover --data FOLDER` on node 2:";
        assert!(check.detail.contains(command), "{check:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_state_can_change_while_readiness_is_told() {
    let fixture = fixture_over(&[1], &[], true, |state| {
        Arc::new(move || {
            let state = state.clone();
            let (done, changed) = std::sync::mpsc::channel();
            std::thread::spawn(move || {
                state.send_modify(|state| state.cluster = None);
                done.send(()).unwrap();
            });
            let in_time = changed.recv_timeout(Duration::from_secs(20)).is_ok();
            let status = if in_time { CheckStatus::Ok } else { CheckStatus::Failing };
            vec![Check { name: "change", status, detail: String::new() }]
        })
    })
    .await;
    assert!(fixture.port.readiness().is_ready(), "{:?}", fixture.port.readiness());
}

#[tokio::test(start_paused = true)]
async fn leadership_is_transferred_only_to_a_known_node() {
    let fixture = fixture(&[1, 2, 3], &[2, 3]).await;
    let port = &fixture.port;
    assert_eq!(port.transfer(Group::Control, Some(NodeId(3)), soon()).await, Ok(NodeId(3)));
    assert_eq!(port.transfer(Group::Control, Some(NodeId(3)), soon()).await, Ok(NodeId(3)));
    assert_eq!(port.transfer(Group::Control, Some(NodeId(9)), soon()).await, Err(ClusterError::NoNode));
    assert_eq!(port.transfer(Group::Messages, None, soon()).await, Ok(NodeId(1)));
}

#[tokio::test(start_paused = true)]
async fn a_drained_node_leads_nothing_and_is_not_ready_until_the_end_of_the_drain() {
    let fixture = fixture(&[1, 2, 3], &[2, 3]).await;
    fixture.port.drain(NodeId(1), soon()).await.unwrap();
    assert_ne!(fixture.control.status().leader, Some(NodeId(1)));
    assert_ne!(fixture.messages.status().leader, Some(NodeId(1)));
    assert!(!fixture.port.readiness().is_ready());
    fixture.port.undrain(NodeId(1), soon()).await.unwrap();
    assert!(fixture.port.readiness().is_ready());
    assert_eq!(fixture.port.drain(NodeId(9), soon()).await, Err(ClusterError::NoNode));
}

#[tokio::test(start_paused = true)]
async fn a_drained_node_stays_unready_after_its_removal() {
    let fixture = fixture(&[1, 2, 3], &[2, 3]).await;
    fixture.port.drain(NodeId(1), soon()).await.unwrap();
    fixture.port.remove(NodeId(1), soon()).await.unwrap();

    assert!(fixture.control.status().voters.contains(&NodeId(1)), "it has not left the groups yet");
    assert!(!fixture.port.readiness().is_ready());
}

#[tokio::test(start_paused = true)]
async fn without_a_group_of_messages_only_control_counts() {
    let fixture = fixture_with(&[1, 2, 3], &[2, 3], false).await;
    let port = &fixture.port;
    assert_eq!(port.status().messages, None);
    assert!(port.readiness().checks.iter().all(|check| check.name != "messages"));
    let refused = port.transfer(Group::Messages, None, soon()).await;
    assert_eq!(refused, Err(ClusterError::NoGroup(Group::Messages)));
    assert!(!port.quorum_without(NodeId(1)).await.unwrap().reason.contains("messages"));
    port.drain(NodeId(1), soon()).await.unwrap();
    port.remove(NodeId(3), soon()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_drain_or_transfer_is_refused_if_no_other_node_can_lead() {
    let lone = fixture(&[1], &[]).await;
    assert!(matches!(lone.port.drain(NodeId(1), soon()).await, Err(ClusterError::Unsafe(_))));
    let transfer = lone.port.transfer(Group::Control, None, soon()).await;
    assert!(matches!(transfer, Err(ClusterError::Unsafe(_))));
    let others_dead = fixture(&[1, 2, 3], &[]).await;
    assert!(matches!(others_dead.port.drain(NodeId(1), soon()).await, Err(ClusterError::Unsafe(_))));
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_has_lost_its_majority_for_a_moment_hands_over_before_it_goes() {
    let clock = HubClock::paused();
    let unknown = |voters: &[u64]| {
        let group = FakeGroup::new(1, voters);
        group.lead(None);
        group
    };
    // It regains its majority, or another node is elected.
    for (comes_back, heir) in [(1, 2), (3, 3)] {
        let group = unknown(&[1, 2, 3]);
        let back = async {
            tokio::task::yield_now().await;
            group.lead(Some(comes_back));
        };
        let (handed, ()) =
            tokio::join!(transfer_leadership("control", &*group, NodeId(1), &|_| true, &clock, soon()), back);
        assert!(handed);
        assert_eq!(group.status().leader, Some(NodeId(heir)));
    }
    // There is nothing to wait for: the node does not vote, or too few voters are live to elect a leader.
    for (voters, live) in
        [(&[2, 3][..], &[2, 3][..]), (&[1], &[]), (&[1, 2, 3], &[]), (&[1, 2, 3, 4, 5], &[2])]
    {
        let group = unknown(voters);
        let is_live = |voter: NodeId| live.contains(&voter.0);
        assert!(
            transfer_leadership("control", &*group, NodeId(1), &is_live, &clock, soon()).await,
            "{voters:?} {live:?}"
        );
    }
    let passed = clock.instant() + Duration::from_millis(100);
    let group = unknown(&[1, 2, 3]);
    assert!(!transfer_leadership("control", &*group, NodeId(1), &|_| true, &clock, passed).await);
}

#[tokio::test(start_paused = true)]
async fn a_drain_does_not_end_while_nobody_is_known_to_lead() {
    let fixture = fixture(&[1, 2, 3], &[2, 3]).await;
    fixture.messages.lead(None);
    let passed = HubClock::paused().instant() + Duration::from_millis(200);
    let drained = fixture.port.drain(NodeId(1), passed).await;
    assert!(matches!(drained, Err(ClusterError::Unfinished(_))), "{drained:?}");
    fixture.messages.lead(Some(3));
    assert_eq!(fixture.port.drain(NodeId(1), soon()).await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn a_hand_over_is_tried_again_until_it_happened() {
    let clock = HubClock::paused();
    let group = FakeGroup::new(1, &[1, 2]);
    *group.failures.lock() = 2;
    assert!(transfer_leadership("control", &*group, NodeId(1), &|_| true, &clock, soon()).await);
    assert_eq!(group.status().leader, Some(NodeId(2)));

    let lone = FakeGroup::new(1, &[1]);
    assert!(!transfer_leadership("control", &*lone, NodeId(1), &|_| true, &clock, soon()).await);
    let left_alone = FakeGroup::new(1, &[1, 2]);
    assert!(!transfer_leadership("control", &*left_alone, NodeId(1), &|_| false, &clock, soon()).await);
    let stuck = FakeGroup::new(1, &[1, 2]);
    *stuck.failures.lock() = u32::MAX;
    let passed = clock.instant() + Duration::from_millis(100);
    assert!(!transfer_leadership("control", &*stuck, NodeId(1), &|_| true, &clock, passed).await);
}
