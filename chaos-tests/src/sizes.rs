//! How much the fault tests do: little in a normal run, much with `HUB_LONG=1`.

use std::time::Duration;

/// The numbers of a run.
#[derive(Clone, Copy, Debug)]
pub struct Sizes {
    /// How often the leader of `messages` is killed, or frozen, in one run.
    pub leader_faults: usize,
    /// Faults that are shorter than an election timeout.
    pub short_faults: usize,
    /// How often the leader of `control` is killed, and the least time between two kills.
    pub kills_in_turn: (usize, Duration),
    /// Transfers that must succeed under each of these leaders, and after each other fault.
    pub transfers: (usize, usize),
    /// Clients that transfer money. They keep the machine busy, but leave time for the tests that run beside
    /// theirs.
    pub clients: usize,
    /// Transactions that are decided while their participant is down.
    pub in_doubt: usize,
    /// Messages accepted for each of these faults.
    pub for_each_fault: usize,
    /// Messages answered before the loss of power.
    pub before_power_cut: usize,
    /// Power cuts at chosen moments of the write path.
    pub power_cuts: usize,
    /// How often all faults occur in turn.
    pub rounds: usize,
    /// How often in a row one node loses its folder.
    pub in_a_row: usize,
    /// How long a server is frozen.
    pub freeze_duration: Duration,
    /// Senders that are active while faults occur.
    pub senders: usize,
    /// How long each sender pauses before a message.
    pub pace: Duration,
    /// The same, for tests that need a steady load rather than a heavy one.
    pub calm_pace: Duration,
    /// The same, while a heavy load proves nothing: the test waits for something else.
    pub idle_pace: Duration,
    /// How long a sender pauses before it repeats a request.
    pub retry_backoff: Duration,
    /// How long a stopping node still takes requests (`node.drain_delay`).
    pub drain_delay: &'static str,
    /// The Raft profile, as a setting, for tests that are not about elections. Rare heartbeats leave the
    /// processors to others.
    pub calm_profile: &'static str,
    /// Messages accepted before each fault.
    pub between: usize,
    /// Messages sent at once before the queue is emptied: more than all hubs take from a queue at a time.
    pub burst: usize,
    /// Messages accepted while a transaction is held open.
    pub beside_held: usize,
    /// Messages that wait for an unavailable service.
    pub backlog: usize,
    /// Bytes of a publication to 100 subscribers.
    pub publication_bytes: usize,
    /// Callers that wait for replies at one node.
    pub waiters: usize,
    /// Dead letters that one job replays, how many a second, and how often its leader is killed.
    pub job: (usize, usize, usize),
    /// Stored publications that a backfill copies, their ordering keys, and how many it copies a second.
    pub backfill: (usize, usize, usize),
    /// Deliveries that must not add a log entry.
    pub deliveries: usize,
    /// Services of ten instances each in an idle cluster.
    pub services: usize,
    /// How many seconds it is idle.
    pub idle_s: u64,
    /// Breaker trips for which the time until every node knows is measured.
    pub trips: usize,
    /// Bits flipped in message databases.
    pub flipped_bits: usize,
    /// Messages of 100 KB in these databases.
    pub large_messages: usize,
    /// Size of a small volume in megabytes, and the number of 0.9 MB messages that pass through it.
    pub volume: (usize, usize),
    /// Size of a volume with default settings, and how much passes through it, in megabytes; and how many
    /// messages a second.
    pub history: (usize, usize, usize),
    /// Size of a volume that open messages fill to 60 %, in megabytes.
    pub full_volume: usize,
    /// How long a soak makes faults, unless `HUB_SOAK_SECONDS` says otherwise.
    pub soak_duration: Duration,
    /// How often each kind of its work begins, unless `HUB_SOAK_PACE_MS` says otherwise.
    pub soak_pace: Duration,
    /// Messages of 2 KB that wait in its store from the first fault to the last.
    pub soak_backlog: usize,
    /// Whether a test that breaks no server starts its own all the same, instead of using those that all
    /// tests share.
    pub own_servers: bool,
    /// Whether a target and each server fail in every way with every store.
    pub all_fault_kinds: bool,
    /// Whether all tests load the machine, even those that mostly wait in a short run.
    pub heavy: bool,
    /// Time limit of a scenario. One that hangs ends after this, with its logs.
    pub limit: Duration,
}

const SHORT: Sizes = Sizes {
    leader_faults: 2,
    short_faults: 18,
    kills_in_turn: (2, Duration::from_secs(5)),
    transfers: (40, 60),
    clients: 40,
    in_doubt: 300,
    for_each_fault: 300,
    before_power_cut: 300,
    power_cuts: 10,
    rounds: 1,
    in_a_row: 2,
    freeze_duration: Duration::from_secs(10),
    senders: 12,
    pace: Duration::from_millis(200),
    calm_pace: Duration::from_millis(400),
    idle_pace: Duration::from_secs(3),
    retry_backoff: Duration::from_millis(200),
    drain_delay: "0s",
    calm_profile: "raft.profile=wan",
    between: 40,
    burst: 2_000,
    beside_held: 300,
    backlog: 1_000,
    publication_bytes: 100 << 10,
    waiters: 200,
    job: (1_000, 200, 1),
    backfill: (600, 50, 100),
    deliveries: 500,
    services: 20,
    idle_s: 12,
    trips: 2,
    flipped_bits: 3,
    large_messages: 5,
    volume: (700, 820),
    history: (480, 110, 80),
    full_volume: 400,
    soak_duration: Duration::from_secs(96),
    soak_pace: Duration::from_secs(3),
    soak_backlog: 100,
    own_servers: false,
    all_fault_kinds: false,
    heavy: false,
    limit: Duration::from_secs(540),
};

const LONG: Sizes = Sizes {
    leader_faults: 20,
    short_faults: 1_200,
    kills_in_turn: (40, Duration::from_secs(15)),
    transfers: (100, 150),
    clients: 80,
    in_doubt: 1_000,
    for_each_fault: 4_000,
    before_power_cut: 2_000,
    power_cuts: 200,
    rounds: 8,
    in_a_row: 5,
    freeze_duration: Duration::from_secs(30),
    senders: 64,
    pace: Duration::from_millis(100),
    calm_pace: Duration::from_millis(100),
    idle_pace: Duration::ZERO,
    retry_backoff: Duration::from_millis(50),
    drain_delay: "1s",
    calm_profile: "raft.profile=default",
    between: 5_000,
    burst: 10_000,
    beside_held: 60_000,
    backlog: 1_000_000,
    publication_bytes: 3 << 20,
    waiters: 1_000,
    job: (100_000, 2_000, 2),
    backfill: (200_000, 1_000, 5_000),
    deliveries: 100_000,
    services: 1_000,
    idle_s: 60,
    trips: 20,
    flipped_bits: 200,
    large_messages: 500,
    volume: (1_500, 12_000),
    history: (2_048, 6_144, 500),
    full_volume: 2_048,
    soak_duration: Duration::from_secs(3600),
    soak_pace: Duration::from_millis(500),
    soak_backlog: 5_000,
    own_servers: true,
    all_fault_kinds: true,
    heavy: true,
    limit: Duration::from_secs(2 * 3600),
};

/// The sizes for this run.
pub fn current() -> &'static Sizes {
    if std::env::var("HUB_LONG").is_ok_and(|long| long == "1") { &LONG } else { &SHORT }
}
