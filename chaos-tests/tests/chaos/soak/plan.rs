//! Which faults happen when: a pure function of seed, duration and store.
//!
//! A run is a series of episodes. In each, a fault of the nodes meets one of the network, and at times a
//! clock step or the restart of a server. Other episodes have a single long fault, during which work must go
//! on.
//! Each round of episodes has every kind of fault, so even the shortest run has.

use std::collections::BTreeSet;
use std::time::Duration;

use hub_chaos_tests::history::FaultKind::{self, *};
use rand::rngs::SmallRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};

/// The least time for an episode and the calm after it, if the run has more than one round.
const EPISODE: Duration = Duration::from_secs(20);
/// In a shorter run, keys, logs and caches still fill up.
const LEVELS_OFF_AFTER: Duration = Duration::from_secs(30 * 60);

/// One for each episode of a round.
const NODE_FAULTS: [FaultKind; 7] = [Kill, Freeze, PowerCut, Blackout, FullDisk, EmptiedNode, RollingRestart];
/// For all episodes but the rolling restart, which needs every node to get ready.
const NETWORK_FAULTS: [FaultKind; 6] = [Partition, Partition, Partition, InboundCut, OutboundCut, Delay];
const SERVER_FAULTS: [FaultKind; 3] = [PostgresRestart, RabbitMqRestart, RedisRestart];
/// Long enough for the checker to demand progress.
const LONG_FAULT: Duration = Duration::from_secs(35);
const CLOCK_STEPS_PER_ROUND: usize = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Store {
    BuiltIn,
    /// PostgreSQL, RabbitMQ and Redis.
    Servers,
}

impl Store {
    /// The faults that get an episode of their own in each round.
    fn long_faults(self) -> &'static [FaultKind] {
        match self {
            Self::BuiltIn => &[HungDisk],
            Self::Servers => &[HungDisk, PostgresCut, RabbitMqAlarm, RabbitMqRestart],
        }
    }

    fn episodes_per_round(self) -> usize {
        NODE_FAULTS.len() + self.long_faults().len()
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::BuiltIn => "built-in",
            Self::Servers => "servers",
        }
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Plan {
    pub(super) seed: u64,
    pub(super) duration: Duration,
    pub(super) store: Store,
    pub(super) episodes: Vec<Episode>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Episode {
    /// In the order in which they begin. All begin before the first one ends.
    pub(super) faults: Vec<Fault>,
    /// Their indexes, in the order in which they end.
    pub(super) endings: Vec<usize>,
    /// How long all of them are in effect together.
    pub(super) overlap: Duration,
    /// The time for this episode and the calm after it.
    pub(super) length: Duration,
    /// Whether the process of the first node must go on. A leak shows only in a process that lives long.
    pub(super) spares_first_node: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Fault {
    pub(super) kind: FaultKind,
    pub(super) victim: Role,
    /// The pause before it begins, and before it ends.
    pub(super) stagger: Duration,
    /// Chooses the details: which sectors are torn, or how far a clock jumps.
    pub(super) seed: u64,
}

/// A node, by what it is when the episode begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    /// Of `messages`; with servers, of `control`.
    Leader,
    ControlLeader,
    /// The node so many places after the leader.
    Follower(usize),
}

impl Plan {
    pub(super) fn new(seed: u64, duration: Duration, store: Store) -> Self {
        let mut rng = SmallRng::seed_from_u64(seed);
        let per_round = store.episodes_per_round() as u32;
        let rounds = (duration.div_duration_f64(EPISODE * per_round) as u32).max(1);
        let length = duration / (rounds * per_round);

        let mut episodes = Vec::new();
        for round in 0..rounds {
            let spares_first_node = round >= (rounds / 2).max(1);
            for kinds in combinations(&mut rng, store, spares_first_node) {
                episodes.push(Episode::new(&mut rng, &kinds, length, spares_first_node));
            }
            for kind in store.long_faults() {
                let episode = Episode::new(&mut rng, &[*kind], length, spares_first_node);
                episodes.push(Episode { overlap: LONG_FAULT, ..episode });
            }
        }

        // The shortest run must not leave it to chance whether a leader dies, freezes or is impaired.
        for fault in
            episodes.iter_mut().take(store.episodes_per_round()).flat_map(|episode| &mut episode.faults)
        {
            match fault.kind {
                Kill | Freeze | HungDisk | PostgresCut => fault.victim = Role::Leader,
                PowerCut => fault.victim = Role::ControlLeader,
                _ => {}
            }
        }
        Self { seed, duration, store, episodes }
    }

    /// Whether an episode is left out at this time, so that a slow machine ends each half of the run on time.
    /// The first round never is.
    pub(super) fn is_too_late(&self, number: usize, elapsed: Duration) -> bool {
        let end = if self.episodes[number].spares_first_node { self.duration } else { self.duration / 2 };
        number >= self.store.episodes_per_round() && elapsed > end
    }

    /// Whether the run is long enough to show leaks.
    pub(super) fn is_long(&self) -> bool {
        self.duration >= LEVELS_OFF_AFTER
    }

    pub(super) fn kinds(&self) -> Vec<FaultKind> {
        let faults = self.episodes.iter().flat_map(|episode| &episode.faults);
        faults.map(|fault| fault.kind).collect::<BTreeSet<_>>().into_iter().collect()
    }
}

/// The faults of each episode of one round. That of the nodes comes last: the others need running nodes to
/// show that they work.
fn combinations(rng: &mut SmallRng, store: Store, spares_first_node: bool) -> Vec<Vec<FaultKind>> {
    let mut clocks = deck(rng, &[ClockStep; CLOCK_STEPS_PER_ROUND], NODE_FAULTS.len());
    let mut networks = deck(rng, &NETWORK_FAULTS, NETWORK_FAULTS.len());
    let server_faults: &[_] = if store == Store::Servers { &SERVER_FAULTS } else { &[] };
    let mut servers = deck(rng, server_faults, NETWORK_FAULTS.len());

    let mut round = Vec::new();
    for node in NODE_FAULTS {
        let (network, server) = match node {
            RollingRestart => (Some(Delay), None),
            _ => (networks.pop().flatten(), servers.pop().flatten()),
        };
        let node = match node {
            Blackout if spares_first_node => PowerCut,
            RollingRestart if spares_first_node => Kill,
            node => node,
        };
        round.push([clocks.pop().flatten(), network, server, Some(node)].into_iter().flatten().collect());
    }
    round.shuffle(rng);
    round
}

/// These faults and as many blanks as fill the deck, shuffled.
fn deck(rng: &mut SmallRng, kinds: &[FaultKind], size: usize) -> Vec<Option<FaultKind>> {
    let mut deck: Vec<_> = kinds.iter().copied().map(Some).collect();
    deck.resize(size, None);
    deck.shuffle(rng);
    deck
}

impl Episode {
    fn new(rng: &mut SmallRng, kinds: &[FaultKind], length: Duration, spares_first_node: bool) -> Self {
        let fault = |kind: &FaultKind| Fault {
            kind: *kind,
            victim: match rng.random_range(0..5) {
                0 | 1 => Role::Leader,
                2 => Role::ControlLeader,
                other => Role::Follower(other - 2),
            },
            stagger: Duration::from_millis(rng.random_range(0..1_500)),
            seed: rng.random(),
        };
        let faults: Vec<_> = kinds.iter().map(fault).collect();

        let mut endings: Vec<_> = (0..faults.len()).collect();
        endings.shuffle(rng);

        // A node that is cut off may write nothing, and so not notice a full disk. And a node that starts
        // needs its servers.
        if kinds.iter().any(|kind| *kind == FullDisk || SERVER_FAULTS.contains(kind)) {
            endings.sort_by_key(|index| NODE_FAULTS.contains(&kinds[*index]));
        }

        // Some outlast the claims and leases of the nodes that they hit.
        let millis = if rng.random_ratio(1, 7) { 12_000..16_000 } else { 1_000..4_000 };
        let overlap = Duration::from_millis(rng.random_range(millis));
        Self { faults, endings, overlap, length, spares_first_node }
    }
}

#[test]
fn the_seed_alone_chooses_the_faults() {
    let plan = |seed| Plan::new(seed, Duration::from_secs(600), Store::Servers).episodes;
    assert_eq!(plan(1), plan(1));
    assert_ne!(plan(1), plan(2));
}

#[test]
fn the_shortest_plan_has_every_kind_of_fault_and_only_long_ones_alone() {
    for (seed, (store, kinds)) in (0..100).zip([(Store::BuiltIn, 13), (Store::Servers, 18)].iter().cycle()) {
        let plan = Plan::new(seed, Duration::ZERO, *store);
        assert_eq!(plan.kinds().len(), *kinds);
        assert!(
            plan.episodes.iter().all(|episode| episode.faults.len() > 1 || episode.overlap == LONG_FAULT)
        );
    }
}

#[test]
fn a_slow_run_keeps_its_first_round_and_its_second_half() {
    let plan = Plan::new(1, EPISODE * 32, Store::BuiltIn);
    let kept =
        |elapsed| (0..plan.episodes.len()).filter(|number| !plan.is_too_late(*number, elapsed)).count();

    assert_eq!(kept(plan.duration / 2), 32);
    assert_eq!(kept(plan.duration), 24);
    assert_eq!(kept(2 * plan.duration), 8);
}
