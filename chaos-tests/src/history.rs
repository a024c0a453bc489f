//! The history of a soak: what clients, services and faults did, in the order in which it happened. A file
//! holds one record in each line, as JSON.
//!
//! An intent is recorded before its request, and a result after its response. So if a result precedes an
//! intent here, it did so in the hub, too.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Write};
use std::path::Path;
use std::time::Instant;

use anyhow::Context;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

/// Microseconds since the history began.
pub type Time = u64;

/// One second of [`Time`].
pub const SECOND: Time = 1_000_000;

/// How many leases the tenant of [`Work::Limited`] may hold at a time.
pub const TENANT_LIMIT: usize = 2;

/// An event with its time. No two have the same.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Record {
    /// When it happened.
    pub at: Time,
    /// What happened.
    pub event: Event,
}

/// What can happen. A `key` names a message, a saga or a transaction: it is the idempotency key, and part of
/// the content.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
#[expect(missing_docs, reason = "each variant explains its fields")]
pub enum Event {
    /// The run began, and is to contain these faults. If it is `long`, it is checked for leaks.
    Began { seed: u64, nodes: usize, faults: Vec<FaultKind>, long: bool },

    /// A client is about to send a message.
    Sent(Message),
    /// The hub has acknowledged a request, or a repeat of it.
    Accepted { key: String, id: String },
    /// A client is about to confirm a held message, in a call or a check-back, or to commit its transaction.
    Released { key: String },
    /// The hub has refused, cancelled, discarded or rolled back a message, or may have.
    Withdrawn { key: String, outcome: Withdrawal },
    /// A client that waited has got the reply. A target replies with the key.
    Replied { key: String, reply: String },

    /// A message has reached a target. A copy names its `publication`.
    Arrived { attempt: Attempt, id: String, publication: Option<String> },
    /// A target is about to answer, with a response, an ack or a nack.
    Answered { attempt: Attempt, answer: Answer },
    /// A consumer has got or extended a lease of this many seconds, with a request that began at `asked_at`.
    Leased { attempt: Attempt, asked_at: Time, seconds: u64, extended: bool },
    /// A request for leases that began at `asked_at` has ended without a response, or with 504.
    ReceiveLost { target: String, asked_at: Time },
    /// The record of a pulled message shows that this lease has expired.
    LeaseExpired { attempt: Attempt },
    /// The hub has confirmed a consumer's ack.
    Acked { attempt: Attempt },
    /// The hub has confirmed a consumer's snooze of this many seconds, whose request began at `asked_at`.
    Snoozed { attempt: Attempt, asked_at: Time, seconds: u64 },

    /// A client has learned the outcome of a transaction.
    Decided { id: String, participants: Vec<String>, committed: bool },
    /// What a participant has stored about a transaction when the run ends.
    Branch { id: String, participant: String, state: BranchState },
    /// A client has learned the outcome of a saga.
    SagaEnded { key: String, steps: Vec<Step>, completed: bool },
    /// The end message of a saga has reached its sender.
    SagaAnnounced { key: String, id: String, completed: bool },
    /// A schedule was to fire in each second from `first` to `last`, in Unix time.
    Scheduled { first: i64, last: i64 },
    /// The run that was due in this `second` has arrived, so many seconds `late`.
    Ran { second: i64, id: String, late: i64 },

    /// A client is about to start a saga that waits.
    SagaSent(WaitingSaga),
    /// The hub has refused to start this saga, because another one holds its saga key.
    KeyHeld { saga: String },
    /// A client is about to send a signal.
    SignalSent(Signal),
    /// The hub has answered a signal. Without this event, its outcome is unknown.
    SignalAnswered { signal: Signal, outcome: SignalOutcome },
    /// The hub has answered an abort.
    AbortAnswered { saga: String, outcome: AbortOutcome },
    /// A message has brought the values of these signals, by step. An end message has the key of its saga.
    Carried { key: String, signals: BTreeMap<String, String> },
    /// What a saga shows of its waits, after its end and after the last response to a signal for it.
    WaitsShown { saga: String, waits: Vec<WaitState> },

    /// An operator, or the hub itself, has done this.
    Did(MaintenanceTask),
    /// A fault that was begun at `since` has taken effect, as the `evidence` shows.
    FaultBegan { kind: FaultKind, since: Time, evidence: String },
    /// A fault is over.
    FaultEnded { kind: FaultKind },
    /// The last fault is over.
    Healed,
    /// The run has stopped waiting for the hub, which still has this `open`.
    Drained { open: Vec<String> },

    /// How often a node's present process has compared its replica of a group with others, and whether they
    /// differ.
    Compared { node: usize, group: String, checks: u64, differ: bool },
    /// What each node uses; `None` while it is down.
    Sampled(Vec<Option<Usage>>),
    /// Something that the manual does not allow, such as a 500.
    Unexpected(String),
}

/// A message, as its sender means it.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct Message {
    /// Its key.
    pub key: String,
    /// What it is part of.
    pub work: Work,
    /// Its target, or the subscribers of its topic.
    pub targets: Vec<String>,
    /// Its ordering key.
    pub ordering_key: Option<String>,
    /// Its delay, in seconds.
    pub delay: u64,
}

/// One call of a target for a message, or one lease.
#[derive(Clone, Debug, Deserialize, Serialize, PartialEq, Eq)]
pub struct Attempt {
    /// The key of the message.
    pub key: String,
    /// Who has got it.
    pub target: String,
    /// From 1.
    pub number: u32,
}

/// The kinds of work.
#[derive(Clone, Copy, Debug, Default, Deserialize, Serialize, PartialEq, Eq)]
#[serde(rename_all = "snake_case")]
pub enum Work {
    /// A pushed message. Its sender repeats the request even after a success.
    #[default]
    Plain,
    /// A message whose sender tries only once.
    Impatient,
    /// Several messages in one request.
    Batch,
    /// Messages with an ordering key.
    Ordered,
    /// The same, for a target at which a dead letter blocks its key.
    Strict,
    /// Keyed messages to a topic.
    Publication,
    /// A message that a consumer fetches.
    Pulled,
    /// A pushed message that its target acks later.
    Deferred,
    /// A message whose sender waits for the reply.
    Request,
    /// A held message, which its sender confirms or discards.
    Held,
    /// A delayed message, which is cancelled about when it is due.
    Cancelled,
    /// A transfer between two banks, with a message.
    Transaction,
    /// A saga's actions and compensations.
    Saga,
    /// The same for a saga that has a key, and waits for signals.
    Checkout,
    /// A message to a service with few workers and a slow handler.
    Slow,
    /// Pushed messages of a tenant whose endpoint is down from time to time.
    Failing,
    /// Pulled messages of one tenant, at a service with a limit for each tenant.
    Limited,
    /// Messages among the backlog that a bulk job cancels.
    Unwanted,
    /// What fills the store before the first fault, and is consumed after the last.
    Backlog,
}

impl Work {
    /// All that go on during the faults.
    pub const ONGOING: [Self; 17] = [
        Self::Plain,
        Self::Impatient,
        Self::Batch,
        Self::Ordered,
        Self::Strict,
        Self::Publication,
        Self::Pulled,
        Self::Deferred,
        Self::Request,
        Self::Held,
        Self::Cancelled,
        Self::Transaction,
        Self::Saga,
        Self::Checkout,
        Self::Slow,
        Self::Failing,
        Self::Limited,
    ];
}

/// What the hub has said about a message that it is not to deliver.
#[derive(Clone, Copy, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[serde(rename_all = "snake_case")]
pub enum Withdrawal {
    /// It has never arrived, and never will.
    Certain,
    /// It is cancelled, but an attempt was made.
    MayHaveArrived,
    /// The cancellation got no answer.
    Unknown,
}

/// What a target says to an attempt.
#[derive(Clone, Copy, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[serde(rename_all = "snake_case")]
pub enum Answer {
    /// It has done the work.
    Done,
    /// The hub is to try again.
    Failed,
    /// The hub is to try again after a snooze.
    Snoozed,
    /// The hub is to give up.
    Rejected,
}

/// A participant's part of a transaction.
#[derive(Clone, Copy, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[serde(rename_all = "snake_case")]
pub enum BranchState {
    /// It has voted yes, and waits.
    Prepared,
    /// It has done the work.
    Committed,
    /// It has voted no, or rolled back.
    Aborted,
}

/// A step of a saga, by the keys of its messages.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Step {
    /// Its action.
    pub action: String,
    /// Its compensation. The pivot has none.
    pub compensation: Option<String>,
}

/// A saga that waits, as its sender means it.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct WaitingSaga {
    /// Its key in the history, which no other saga has.
    pub key: String,
    /// Its `key` in the API, which it may share with others.
    pub saga_key: String,
    /// Its steps. The last one is the pivot.
    pub steps: Vec<WaitingStep>,
}

/// A step of such a saga.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct WaitingStep {
    /// The name by which signals address it.
    pub name: String,
    /// The key of its action, if it has one.
    pub action: Option<String>,
    /// That of its compensation.
    pub compensation: Option<String>,
    /// Whether it needs a signal.
    pub waits: bool,
}

/// A signal. Equal ones are repeats.
#[derive(Clone, Debug, Deserialize, Serialize, PartialEq, Eq)]
pub struct Signal {
    /// The saga that it is meant for.
    pub saga: String,
    /// The name of the step.
    pub step: String,
    /// What it says.
    pub content: SignalContent,
}

/// What a signal says.
#[derive(Clone, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[serde(rename_all = "snake_case")]
pub enum SignalContent {
    /// The saga may go on, with this value.
    Value(String),
    /// The saga must compensate, for this reason.
    Reject(String),
}

impl SignalContent {
    /// `None` if it rejects the step.
    pub fn value(&self) -> Option<&str> {
        if let Self::Value(value) = self { Some(value) } else { None }
    }
}

/// What the hub has said to a signal.
#[derive(Clone, Copy, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[serde(rename_all = "snake_case")]
pub enum SignalOutcome {
    /// 200: the saga has it.
    Taken,
    /// 409: the saga had begun to compensate.
    Late,
    /// 409: the step has another signal.
    Second,
}

/// What the hub has said to an abort.
#[derive(Clone, Copy, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[serde(rename_all = "snake_case")]
pub enum AbortOutcome {
    /// 200: the saga compensates.
    Aborted,
    /// 202: it does unless its pivot has had an attempt.
    Undecided,
    /// 409: its pivot may have been tried.
    TooLate,
}

/// The wait of a step, as its saga shows it.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct WaitState {
    /// The name of the step.
    pub step: String,
    /// The signal that the step has.
    pub signal: Option<SignalContent>,
    /// Whether the wait has begun. It does not if its signal comes early.
    pub began: bool,
    /// Whether its timeout has ended it.
    pub timed_out: bool,
}

/// What goes on beside the work.
#[derive(Clone, Copy, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[serde(rename_all = "snake_case")]
pub enum MaintenanceTask {
    /// A service was paused and resumed.
    Pause,
    /// A dead letter was replayed.
    Replay,
    /// A backup was saved and verified.
    Backup,
    /// The hub asked a sender about a held message.
    CheckBack,
    /// A finished message was deleted.
    Retention,
    /// A bulk job cancelled messages.
    BulkCancel,
    /// The hub paused a failing tenant.
    TenantPause,
    /// A service registered again, and an operator's setting stayed.
    Registration,
}

/// The kinds of fault.
#[derive(Clone, Copy, Debug, Deserialize, Serialize, PartialEq, Eq, PartialOrd, Ord)]
#[serde(rename_all = "snake_case")]
pub enum FaultKind {
    /// A node gets SIGKILL.
    Kill,
    /// A node gets SIGSTOP.
    Freeze,
    /// A node loses power, which tears what it has not synced.
    PowerCut,
    /// All nodes lose power at once.
    Blackout,
    /// A node's writes fail with ENOSPC.
    FullDisk,
    /// A node comes back without its data.
    EmptiedNode,
    /// Each node in turn stops in an orderly way, and starts again.
    RollingRestart,
    /// Nothing passes between a node and the others.
    Partition,
    /// The calls of the others do not reach a node, but its own calls work.
    InboundCut,
    /// A node's calls do not reach the others, but theirs work.
    OutboundCut,
    /// The calls to a node are slow, and lose packets.
    Delay,
    /// A node's wall clock jumps, and later jumps back.
    ClockStep,
    /// PostgreSQL is killed.
    PostgresRestart,
    /// RabbitMQ is stopped.
    RabbitMqRestart,
    /// Redis is killed.
    RedisRestart,
    /// A node's writes and syncs do not return.
    HungDisk,
    /// Nothing passes between one node and PostgreSQL.
    PostgresCut,
    /// RabbitMQ has a memory alarm.
    RabbitMqAlarm,
}

/// What a node uses at one moment.
#[derive(Clone, Copy, Debug, Default, Deserialize, Serialize)]
pub struct Usage {
    /// Resident memory, in bytes.
    pub memory: u64,
    /// Open files and sockets.
    pub files: u64,
    /// Bytes in its data folder.
    pub disk: u64,
}

/// Writes a history.
#[derive(Debug)]
pub struct Recorder {
    began: Instant,
    output: Mutex<Output>,
}

#[derive(Debug)]
struct Output {
    file: BufWriter<File>,
    last: Time,
    failure: Option<io::Error>,
}

impl Recorder {
    /// Begins a history in this file.
    ///
    /// # Errors
    /// The file cannot be created.
    pub fn create(path: &Path) -> anyhow::Result<Self> {
        let output = Output { file: BufWriter::new(File::create(path)?), last: 0, failure: None };
        #[expect(clippy::disallowed_methods, reason = "a history records real time")]
        let began = Instant::now();
        Ok(Self { began, output: Mutex::new(output) })
    }

    /// The present time.
    pub fn now(&self) -> Time {
        self.began.elapsed().as_micros() as Time
    }

    /// Appends an event. If that fails, [`Recorder::flush`] says so.
    pub fn record(&self, event: Event) {
        let mut output = self.output.lock();
        output.last = self.now().max(output.last + 1);

        let line = serde_json::to_string(&Record { at: output.last, event }).map_err(io::Error::from);
        if let Err(error) = line.and_then(|line| writeln!(output.file, "{line}")) {
            output.failure.get_or_insert(error);
        }
    }

    /// Writes out all events so far.
    ///
    /// # Errors
    /// An event is missing from the file.
    pub fn flush(&self) -> anyhow::Result<()> {
        let mut output = self.output.lock();
        output.failure.take().map_or_else(|| output.file.flush(), Err).context("the history is incomplete")
    }
}

/// Reads a history.
///
/// # Errors
/// The file cannot be read, or holds something else.
pub fn read(path: &Path) -> anyhow::Result<Vec<Record>> {
    let file = File::open(path).with_context(|| path.display().to_string())?;
    let parse = |(line, number): (io::Result<String>, usize)| {
        serde_json::from_str(&line?).with_context(|| format!("line {number} of {}", path.display()))
    };
    BufReader::new(file).lines().zip(1..).map(parse).collect()
}
