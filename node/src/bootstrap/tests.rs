//! Nodes that look for a cluster, among peers with scripted answers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use hub_node_workers::clock::{HubClock, SystemTimeSource, TimeSource};
use parking_lot::Mutex;

use super::*;

/// Peers that give their answers in order and repeat the last one.
#[derive(Default)]
struct FakePeers {
    probes: Mutex<BTreeMap<String, Vec<PeerState>>>,
    joins: Mutex<BTreeMap<String, Vec<Result<u64, &'static str>>>>,
    invitation: Option<Invitation>,
    /// The peers that have promised to wait for another founder.
    promised: Vec<&'static str>,
    /// The peers whose clocks are an hour behind.
    slow: Vec<&'static str>,
}

impl FakePeers {
    fn probes(self, peer: &str, probes: &[PeerState]) -> Self {
        self.probes.lock().insert(peer.to_owned(), probes.to_vec());
        self
    }

    fn joins(self, peer: &str, joins: &[Result<u64, &'static str>]) -> Self {
        self.joins.lock().insert(peer.to_owned(), joins.to_vec());
        self
    }
}

fn next<T: Clone>(responses: &Mutex<BTreeMap<String, Vec<T>>>, peer: &str) -> Option<T> {
    let mut responses = responses.lock();
    let list = responses.get_mut(peer)?;
    if list.len() > 1 { Some(list.remove(0)) } else { list.first().cloned() }
}

#[async_trait]
impl PeerClient for FakePeers {
    async fn probe(&self, peer: &str) -> (PeerState, Option<Timestamp>) {
        let state = next(&self.probes, peer).unwrap_or(PeerState::Unreachable);
        let lag = if self.slow.contains(&peer) { Duration::from_hours(1) } else { Duration::ZERO };
        (state, (state != PeerState::Unreachable).then(|| SystemTimeSource.wall().minus(lag)))
    }

    async fn join(&self, peer: &str, _card: &JoinRequest) -> Result<Joined, JoinError> {
        match next(&self.joins, peer) {
            Some(Ok(node)) => Ok(Joined { node: NodeId(node), cluster: 7, generation: 1, nodes: Vec::new() }),
            Some(Err("never")) => Err(JoinError::Rejected(CodedError::new(code::OTHER_CLUSTER, "no"))),
            Some(Err(reason)) => Err(JoinError::Unavailable(reason.to_owned())),
            None => Err(JoinError::Unavailable("silent".to_owned())),
        }
    }

    async fn promise(&self, peer: &str, founder: &str) -> bool {
        peer != founder && !self.promised.contains(&peer)
    }
}

impl BootstrapEnv for FakePeers {
    fn invitation(&self) -> Option<Invitation> {
        self.invitation.clone()
    }

    fn promise(&self, _founder: &str) -> Result<bool, CodedError> {
        Ok(true)
    }

    fn report_waiting(&self, _reason: &str) {}
}

const A: &str = "127.0.0.1:1001";
const B: &str = "127.0.0.1:1002";
const C: &str = "127.0.0.1:1003";

fn join_request(me: &str) -> JoinRequest {
    JoinRequest {
        node: None,
        cluster: None,
        generation: 0,
        incarnation: 1,
        raft_addr: me.to_owned(),
        rest_url: "http://127.0.0.1:1".to_owned(),
        database: false,
        database_id: None,
    }
}

async fn bootstrap_as(
    me: &str,
    fake: FakePeers,
    join: &[&str],
    expect: u16,
) -> Result<BootstrapOutcome, CodedError> {
    let peers = |list: &[&str]| {
        let split = list.iter().map(|text| text.rsplit_once(':').unwrap());
        split.map(|(host, port)| HostPort { host: host.to_owned(), port: port.parse().unwrap() }).collect()
    };
    let raft = Raft {
        listen: me.parse().unwrap(),
        advertise: None,
        profile: crate::config::RaftProfile::Default,
        cluster_name: None,
        join: peers(join),
        join_timeout: Duration::from_secs(4),
        expect,
        peers: if expect > 0 { peers(&[C, A, B]) } else { Vec::new() },
        two_nodes: false,
        remove_dead_after: Duration::ZERO,
        plain_peers: false,
        cluster_key: None,
        other_cluster_key: None,
        max_waiting: crate::config::ByteSize(1),
        log_bytes: None,
        log_age: std::time::Duration::from_secs(86_400),
        finish_upgrades: false,
    };
    let request = join_request(me);
    let clock = HubClock::default();
    let bootstrapper =
        Bootstrapper { client: &fake, env: &fake, request: &request, clock: &clock, listen: raft.listen };
    bootstrapper.run(&raft).await
}

fn joined(entry: Result<BootstrapOutcome, CodedError>) -> u64 {
    match entry.unwrap() {
        BootstrapOutcome::Joined(joined) => joined.node.0,
        BootstrapOutcome::InitCluster => panic!("founded a cluster"),
    }
}

#[tokio::test]
async fn alone_it_founds() {
    assert_eq!(
        bootstrap_as("127.0.0.1:0", FakePeers::default(), &[], 0).await.unwrap(),
        BootstrapOutcome::InitCluster
    );
}

#[tokio::test]
async fn where_it_is_missed_it_joins() {
    let invitation = Invitation { name: String::new(), node: NodeId(1), peers: vec![B.to_owned()] };
    let fake = FakePeers { invitation: Some(invitation), ..FakePeers::default() }.joins(B, &[Ok(6)]);
    assert_eq!(joined(bootstrap_as(A, fake, &[], 0).await), 6);
}

#[tokio::test]
async fn joins_at_whichever_peer_answers_and_asks_again() {
    let fake = FakePeers::default().joins(B, &[Err("no leader"), Err("no leader"), Ok(5)]);
    assert_eq!(joined(bootstrap_as(A, fake, &[C, B], 0).await), 5);
}

#[tokio::test]
async fn a_final_refusal_ends_it_and_silence_too() {
    let fake = FakePeers::default().joins(B, &[Err("never")]);
    assert_eq!(bootstrap_as(A, fake, &[B], 0).await.unwrap_err().code, code::OTHER_CLUSTER);
    assert_eq!(bootstrap_as(A, FakePeers::default(), &[B], 0).await.unwrap_err().code, code::NOT_REACHABLE);
}

#[tokio::test]
async fn the_first_founds_once_a_majority_waits_and_the_others_join() {
    let fake = FakePeers::default().probes(B, &[PeerState::Unreachable, PeerState::Fresh]);
    assert_eq!(bootstrap_as(A, fake, &[], 3).await.unwrap(), BootstrapOutcome::InitCluster);
    let founded = [PeerState::Fresh, PeerState::Member(7, NodeId(1))];
    let fake = FakePeers::default().probes(A, &founded).joins(A, &[Err("not yet"), Ok(4)]);
    assert_eq!(joined(bootstrap_as(B, fake, &[], 3).await), 4);
}

#[tokio::test]
async fn a_founder_that_lost_its_folder_joins_the_cluster_that_lives() {
    let member = [PeerState::Member(7, NodeId(2))];
    let fake = FakePeers::default().probes(B, &member).probes(C, &[PeerState::Fresh]).joins(B, &[Ok(9)]);
    assert_eq!(joined(bootstrap_as(A, fake, &[], 3).await), 9);
    assert_eq!(bootstrap_as(A, FakePeers::default(), &[], 3).await.unwrap_err().code, code::NOT_REACHABLE);
}

#[tokio::test]
async fn a_founder_with_too_few_promises_gives_up() {
    let others = [B, C, "127.0.0.1:1004", "127.0.0.1:1005"];
    let fake = FakePeers { promised: others[1..].to_vec(), ..FakePeers::default() };
    let fake = others.iter().fold(fake, |fake, peer| fake.probes(peer, &[PeerState::Fresh]));
    let request = join_request(A);
    let clock = HubClock::default();
    let listen = A.parse().unwrap();
    let bootstrapper = Bootstrapper { client: &fake, env: &fake, request: &request, clock: &clock, listen };
    let mode = BootstrapMode::Expect { expect: 5, first: true };
    let others = others.map(str::to_owned).to_vec();
    let deadline = clock.instant() + Duration::from_secs(1);
    assert_eq!(
        bootstrapper.discover(mode, others, "", deadline).await.unwrap_err().code,
        code::NOT_REACHABLE
    );
}

/// A machine without a battery: its wall clock stands in 1970 until it is set.
#[derive(Clone, Default)]
struct UnsetClock(Arc<AtomicBool>);

impl TimeSource for UnsetClock {
    fn wall(&self) -> Timestamp {
        if self.0.load(Ordering::SeqCst) { SystemTimeSource.wall() } else { Timestamp::EPOCH }
    }

    fn since_boot(&self) -> Duration {
        SystemTimeSource.since_boot()
    }

    fn instant(&self) -> Instant {
        SystemTimeSource.instant()
    }
}

#[tokio::test]
async fn a_node_founds_nothing_before_its_clock_is_set() {
    let fake = FakePeers::default();
    let request = join_request(A);
    let machine = UnsetClock::default();
    let clock = HubClock::new(machine.clone());
    let listen = A.parse().unwrap();
    let bootstrapper = Bootstrapper { client: &fake, env: &fake, request: &request, clock: &clock, listen };
    let found = |limit: Duration| {
        bootstrapper.discover(BootstrapMode::Init(Duration::ZERO), Vec::new(), "", clock.instant() + limit)
    };
    let refused = found(RETRY_BACKOFF * 2).await.unwrap_err();
    assert_eq!(refused.code, code::CLOCK);
    assert!(refused.detail.contains("shows 1970-01-01"), "{refused}");
    let set = async {
        tokio::time::sleep(RETRY_BACKOFF / 2).await;
        machine.0.store(true, Ordering::SeqCst);
    };
    let (entry, ()) = tokio::join!(found(Duration::from_secs(60)), set);
    assert_eq!(entry.unwrap(), BootstrapOutcome::InitCluster);
}

#[tokio::test]
async fn a_node_founds_a_cluster_only_if_most_clocks_agree_with_its_own() {
    let found = |running: &[&str], slow: &[&'static str]| {
        let fake = FakePeers { slow: slow.to_vec(), ..FakePeers::default() };
        bootstrap_as(
            A,
            running.iter().fold(fake, |fake, peer| fake.probes(peer, &[PeerState::Fresh])),
            &[],
            3,
        )
    };

    let (majority, tie, minority) =
        tokio::join!(found(&[B, C], &[B]), found(&[B], &[B]), found(&[B, C], &[B, C]));

    assert_eq!(majority.unwrap(), BootstrapOutcome::InitCluster);
    for refused in [tie.unwrap_err(), minority.unwrap_err()] {
        assert_eq!(refused.code, code::CLOCK);
        assert!(refused.detail.contains(B), "{refused}");
    }
}

#[tokio::test]
async fn a_node_that_waits_for_the_founder_names_a_differing_clock() {
    let wait = |slow: &[&'static str]| {
        let fake = FakePeers { slow: slow.to_vec(), ..FakePeers::default() };
        bootstrap_as(B, fake.probes(A, &[PeerState::Fresh]).probes(C, &[PeerState::Fresh]), &[], 3)
    };

    let (differing, agreeing) = tokio::join!(wait(&[A]), wait(&[]));

    let (differing, agreeing) = (differing.unwrap_err(), agreeing.unwrap_err());
    assert!(differing.detail.contains(&format!("clock differs by more than 5 s from {A};")), "{differing}");
    assert!(!agreeing.detail.contains("clock"), "{agreeing}");
}

#[tokio::test]
async fn a_node_founds_nothing_after_the_peers_that_contradict_its_clock_have_stopped() {
    let stops = [PeerState::Fresh, PeerState::Unreachable];
    let fake = FakePeers { slow: vec![B, C], ..FakePeers::default() };

    let refused = bootstrap_as(A, fake.probes(B, &stops).probes(C, &stops), &[], 3).await.unwrap_err();

    assert_eq!(refused.code, code::CLOCK);
}
