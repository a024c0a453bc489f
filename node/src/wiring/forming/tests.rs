//! Nodes that look for a cluster, among peers with scripted answers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use hub_core::time::Timestamp;
use hub_node_workers::clock::{HubClock, Machine, SystemMachine};
use parking_lot::Mutex;

use super::*;

/// Peers that give their answers in order and repeat the last one.
#[derive(Default)]
struct Fake {
    probes: Mutex<BTreeMap<String, Vec<Probe>>>,
    joins: Mutex<BTreeMap<String, Vec<Result<u64, &'static str>>>>,
    invitation: Option<Invitation>,
    /// The peers that have promised to wait for another founder.
    promised: Vec<&'static str>,
}

impl Fake {
    fn probes(self, peer: &str, probes: &[Probe]) -> Self {
        self.probes.lock().insert(peer.to_owned(), probes.to_vec());
        self
    }

    fn joins(self, peer: &str, joins: &[Result<u64, &'static str>]) -> Self {
        self.joins.lock().insert(peer.to_owned(), joins.to_vec());
        self
    }
}

fn next<T: Clone>(answers: &Mutex<BTreeMap<String, Vec<T>>>, peer: &str) -> Option<T> {
    let mut answers = answers.lock();
    let list = answers.get_mut(peer)?;
    if list.len() > 1 { Some(list.remove(0)) } else { list.first().cloned() }
}

#[async_trait]
impl Contact for Fake {
    async fn probe(&self, peer: &str) -> Probe {
        next(&self.probes, peer).unwrap_or(Probe::Silent)
    }

    async fn join(&self, peer: &str, _card: &Card) -> Result<Joined, JoinError> {
        match next(&self.joins, peer) {
            Some(Ok(node)) => Ok(Joined { node: NodeId(node), cluster: 7, generation: 1, nodes: Vec::new() }),
            Some(Err("never")) => Err(JoinError::Never(CodedError::new(code::OTHER_CLUSTER, "no"))),
            Some(Err(reason)) => Err(JoinError::Later(reason.to_owned())),
            None => Err(JoinError::Later("silent".to_owned())),
        }
    }

    async fn promise(&self, peer: &str, founder: &str) -> bool {
        peer != founder && !self.promised.contains(&peer)
    }
}

impl Surroundings for Fake {
    fn invitation(&self) -> Option<Invitation> {
        self.invitation.clone()
    }

    fn promise(&self, _founder: &str) -> Result<bool, CodedError> {
        Ok(true)
    }

    fn say(&self, _reason: &str) {}
}

const A: &str = "127.0.0.1:1001";
const B: &str = "127.0.0.1:1002";
const C: &str = "127.0.0.1:1003";

fn card(me: &str) -> Card {
    Card {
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

async fn enter_as(me: &str, fake: Fake, join: &[&str], expect: u16) -> Result<Entry, CodedError> {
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
        finish_upgrades: false,
    };
    let card = card(me);
    let clock = HubClock::default();
    let seeker = Seeker { contact: &fake, around: &fake, card: &card, clock: &clock, listen: raft.listen };
    seeker.enter(&raft).await
}

fn joined(entry: Result<Entry, CodedError>) -> u64 {
    match entry.unwrap() {
        Entry::Joined(joined) => joined.node.0,
        Entry::Found => panic!("founded a cluster"),
    }
}

#[tokio::test]
async fn alone_it_founds() {
    assert_eq!(enter_as("127.0.0.1:0", Fake::default(), &[], 0).await.unwrap(), Entry::Found);
}

#[tokio::test]
async fn where_it_is_missed_it_joins() {
    let invitation = Invitation { name: String::new(), node: NodeId(1), peers: vec![B.to_owned()] };
    let fake = Fake { invitation: Some(invitation), ..Fake::default() }.joins(B, &[Ok(6)]);
    assert_eq!(joined(enter_as(A, fake, &[], 0).await), 6);
}

#[tokio::test]
async fn joins_at_whichever_peer_answers_and_asks_again() {
    let fake = Fake::default().joins(B, &[Err("no leader"), Err("no leader"), Ok(5)]);
    assert_eq!(joined(enter_as(A, fake, &[C, B], 0).await), 5);
}

#[tokio::test]
async fn a_final_refusal_ends_it_and_silence_too() {
    let fake = Fake::default().joins(B, &[Err("never")]);
    assert_eq!(enter_as(A, fake, &[B], 0).await.unwrap_err().code, code::OTHER_CLUSTER);
    assert_eq!(enter_as(A, Fake::default(), &[B], 0).await.unwrap_err().code, code::NOT_REACHABLE);
}

#[tokio::test]
async fn the_first_founds_once_a_majority_waits_and_the_others_join() {
    let fake = Fake::default().probes(B, &[Probe::Silent, Probe::Fresh]);
    assert_eq!(enter_as(A, fake, &[], 3).await.unwrap(), Entry::Found);
    let founded = [Probe::Fresh, Probe::Member(7, NodeId(1))];
    let fake = Fake::default().probes(A, &founded).joins(A, &[Err("not yet"), Ok(4)]);
    assert_eq!(joined(enter_as(B, fake, &[], 3).await), 4);
}

#[tokio::test]
async fn a_founder_that_lost_its_folder_joins_the_cluster_that_lives() {
    let member = [Probe::Member(7, NodeId(2))];
    let fake = Fake::default().probes(B, &member).probes(C, &[Probe::Fresh]).joins(B, &[Ok(9)]);
    assert_eq!(joined(enter_as(A, fake, &[], 3).await), 9);
    assert_eq!(enter_as(A, Fake::default(), &[], 3).await.unwrap_err().code, code::NOT_REACHABLE);
}

#[tokio::test]
async fn a_founder_with_too_few_promises_gives_up() {
    let others = [B, C, "127.0.0.1:1004", "127.0.0.1:1005"];
    let fake = Fake { promised: others[1..].to_vec(), ..Fake::default() };
    let fake = others.iter().fold(fake, |fake, peer| fake.probes(peer, &[Probe::Fresh]));
    let card = card(A);
    let clock = HubClock::default();
    let listen = A.parse().unwrap();
    let seeker = Seeker { contact: &fake, around: &fake, card: &card, clock: &clock, listen };
    let order = Order::Form { expect: 5, first: true };
    let others = others.map(str::to_owned).to_vec();
    let deadline = clock.instant() + Duration::from_secs(1);
    assert_eq!(seeker.seek(order, others, "", deadline).await.unwrap_err().code, code::NOT_REACHABLE);
}

/// A machine without a battery: its wall clock stands in 1970 until it is set.
#[derive(Clone, Default)]
struct Unset(Arc<AtomicBool>);

impl Machine for Unset {
    fn wall(&self) -> Timestamp {
        if self.0.load(Ordering::SeqCst) { SystemMachine.wall() } else { Timestamp::EPOCH }
    }

    fn since_boot(&self) -> Duration {
        SystemMachine.since_boot()
    }

    fn instant(&self) -> Instant {
        SystemMachine.instant()
    }
}

#[tokio::test]
async fn a_node_founds_nothing_before_its_clock_is_set() {
    let fake = Fake::default();
    let card = card(A);
    let machine = Unset::default();
    let clock = HubClock::new(machine.clone());
    let listen = A.parse().unwrap();
    let seeker = Seeker { contact: &fake, around: &fake, card: &card, clock: &clock, listen };
    let found =
        |limit: Duration| seeker.seek(Order::Found(Duration::ZERO), Vec::new(), "", clock.instant() + limit);
    let refused = found(PAUSE * 2).await.unwrap_err();
    assert_eq!(refused.code, code::CLOCK);
    assert!(refused.detail.contains("shows 1970-01-01"), "{refused}");
    let set = async {
        tokio::time::sleep(PAUSE / 2).await;
        machine.0.store(true, Ordering::SeqCst);
    };
    let (entry, ()) = tokio::join!(found(Duration::from_secs(60)), set);
    assert_eq!(entry.unwrap(), Entry::Found);
}
