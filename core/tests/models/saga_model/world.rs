//! One saga with its leader, a deposed leader, the store, the participants, those who signal it, and an
//! operator.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use hub_core::formats::Formats;
use hub_core::id::{MessageId, SagaId};
use hub_core::message::{DeadReason, Fingerprint, Status, Template};
use hub_core::origin::SagaPhase;
use hub_core::saga::{
    Cause, Definition, Instruction, Observation, Outcome, Resolution, Saga, Signal, SignalContent, Step,
};
use hub_core::time::Timestamp;
use uuid::Uuid;

use super::attempts::{Attempts, Response};

/// The clock moves by this much: first to the timeout of the saga or of a wait, then past the retention.
const TICK: Duration = Duration::from_secs(60);
pub(super) const LONG_RETENTION: Duration = Duration::from_secs(120);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Bug {
    None,
    KeepsDeadLetter,
    IgnoresRetention,
    NoBarrier,
    IgnoresRestore,
    DeliversAfterRestore,
    TrustsRetryRules,
    TrustsFanOut,
    SkipsWaits,
    ForgetsEarlySignals,
    AbortsAtPivot,
    CompensatesRestoredWait,
}

/// What a participant has stored about its step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Row {
    Missing,
    Done,
    Refused,
    Compensated,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Call {
    step: usize,
    is_action: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Message {
    call: Call,
    expires_at: Option<Timestamp>,
    status: Status,
    attempts: Attempts,
}

type Store = BTreeMap<MessageId, Message>;

/// What a leader has decided, but not done yet.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Intent {
    id: MessageId,
    message: Message,
    instruction: Instruction,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Event {
    Read,
    Act,
    DeposedActs,
    /// The leader dies or is deposed. What it was about to do may still happen, at any time. For the pivot,
    /// which has no expiry, the hub relies on the deadlines of its calls: they take effect before the next
    /// tick, or never.
    Crash,
    Tick,
    Abort,
    /// The sender's abort of a restored saga. It does not know whether the pivot has happened.
    RequestAbort,
    /// At any time, and any number of times.
    Signal {
        step: usize,
        rejects: bool,
    },
    /// Any leader's command for a wait that is due. Signals can come between the tick and this.
    TimeOut,
    Retry,
    Resolve {
        is_done: bool,
    },
    Backup,
    Restore,
    Arrive(Call),
    Message(MessageId, MessageEvent),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MessageEvent {
    Claim,
    Accept,
    Refuse,
    Expire,
    NoAnswer,
    /// A response that does not come from the participant's table.
    Respond(Response),
    /// An operator or a bulk job cancels it.
    Cancel,
    /// Its retries are used up, or its participant is no longer registered.
    GiveUp,
    Replay,
    Delete,
}

impl Event {
    pub(super) const fn is_progress(self) -> bool {
        use MessageEvent::{Accept, Claim, Expire};
        matches!(
            self,
            Self::Read
                | Self::Act
                | Self::Signal { .. }
                | Self::TimeOut
                | Self::Message(_, Claim | Accept | Expire)
        )
    }

    /// Faults are counted, which keeps the model finite.
    pub(super) const fn is_fault(self) -> bool {
        use MessageEvent::{Cancel, Delete, GiveUp, NoAnswer, Replay, Respond};
        matches!(
            self,
            Self::Crash
                | Self::Tick
                | Self::Abort
                | Self::RequestAbort
                | Self::Retry
                | Self::Backup
                | Self::Message(_, NoAnswer | Respond(_) | Cancel | GiveUp | Replay | Delete)
        )
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct World {
    pub(super) saga: Saga,
    pub(super) rows: Vec<Row>,
    /// Calls that the hub has given up on, and that may still arrive.
    pub(super) late_calls: BTreeSet<Call>,
    /// The steps that must wait, each with whether the signal that got a 200 has rejected it.
    pub(super) waits: BTreeMap<usize, Option<bool>>,
    store: Store,
    leader: Option<Intent>,
    deposed: Option<Intent>,
    backup: Option<Arc<(Saga, Store)>>,
    now: Timestamp,
    retention: Duration,
    faults_left: u8,
    bug: Bug,
}

impl World {
    /// One step for each letter: `c` has a compensation, `w` also waits, `a` only waits, `p` is the pivot,
    /// and `-` comes after it.
    pub(super) fn new(shape: &str, retention: Duration, faults: u8, bug: Bug) -> Self {
        let template = Template::new("a".parse().unwrap(), "b".parse().unwrap(), "t", "1");
        let waits = |letter| matches!(letter, 'w' | 'a');
        let step = |(index, letter)| Step {
            action: (letter != 'a').then(|| template.clone()),
            compensation: matches!(letter, 'c' | 'w').then(|| template.clone()),
            is_pivot: letter == 'p',
            wait_s: (waits(letter) && bug != Bug::SkipsWaits).then_some(60),
            ..Step::new(format!("s{index}").parse().unwrap(), template.clone())
        };
        let definition = Definition {
            owner: "a".into(),
            idempotency_key: None,
            key: None,
            timeout_s: 60,
            steps: shape.chars().enumerate().map(step).collect(),
            on_end: None,
            traceparent: None,
        };
        let now = Timestamp::EPOCH;
        Self {
            saga: Saga::start(SagaId(Uuid::nil()), Arc::new(definition), now),
            rows: vec![Row::Missing; shape.len()],
            waits: shape
                .chars()
                .enumerate()
                .filter(|(_, letter)| waits(*letter))
                .map(|(step, _)| (step, None))
                .collect(),
            late_calls: BTreeSet::new(),
            store: Store::new(),
            leader: None,
            deposed: None,
            backup: None,
            now,
            retention,
            faults_left: faults,
            bug,
        }
    }

    /// The events that may be possible.
    pub(super) fn events(&self) -> Vec<Event> {
        use MessageEvent::*;
        let mut events = vec![if self.leader.is_some() { Event::Act } else { Event::Read }, Event::Tick];
        events.extend(self.deposed.is_some().then_some(Event::DeposedActs));
        events.extend(self.backup.is_some().then_some(Event::Restore));
        if self.saga.ended_at().is_none() {
            events.extend([Event::Crash, Event::Abort, Event::Backup]);
            events.extend((self.saga.was_restored && !self.waits.is_empty()).then_some(Event::RequestAbort));
        }
        if self.saga.stuck_reason().is_some() {
            events.extend([
                Event::Retry,
                Event::Resolve { is_done: true },
                Event::Resolve { is_done: false },
            ]);
        }
        for step in self.waits.keys().copied() {
            events.extend([false, true].map(|rejects| Event::Signal { step, rejects }));
        }
        events.extend(self.saga.waits_until().filter(|end| *end <= self.now).map(|_| Event::TimeOut));
        events.extend(self.late_calls.iter().copied().map(Event::Arrive));
        for (id, message) in &self.store {
            // For other messages, each further fault leads to the same move as `GiveUp`.
            let is_decisive = message.call.is_action
                && (message.call.step == self.saga.definition.pivot() || self.saga.was_restored);
            let possible: &[_] = match message.status {
                Status::Pending if message.expires_at.is_some_and(|end| end <= self.now) => &[Expire],
                Status::Pending if is_decisive => &[Claim, Cancel, GiveUp],
                Status::Pending => &[Claim, GiveUp],
                Status::Delivering if is_decisive => &[
                    Accept,
                    Refuse,
                    NoAnswer,
                    Respond(Response::RetriedRejection),
                    Respond(Response::BadRequest),
                    Respond(Response::GatewayTimeout),
                    Respond(Response::FanOut),
                ],
                Status::Delivering => &[Accept, Refuse, NoAnswer],
                Status::DeadLetter => &[Replay, Delete],
                _ => &[Delete],
            };
            events.extend(possible.iter().map(|event| Event::Message(*id, *event)));
        }
        events.retain(|event| self.faults_left > 0 || !event.is_fault());
        events
    }

    /// `None` if the event is not possible, or changes nothing.
    pub(super) fn after(&self, event: Event) -> Option<Self> {
        let mut world = self.clone();
        world.apply(event)?;
        (world != *self)
            .then(|| Self { faults_left: world.faults_left - u8::from(event.is_fault()), ..world })
    }

    fn apply(&mut self, event: Event) -> Option<()> {
        match event {
            Event::Read => self.leader = Some(self.intent(self.read()?)),
            Event::Act => self.leader.take().map(|intent| self.act(intent))?,
            Event::DeposedActs => self.deposed.take().map(|intent| self.act(intent))?,
            Event::Crash => {
                self.deposed = self.leader.take();
                self.leader = (self.saga.is_active() && !self.saga.is_waiting())
                    .then(|| self.intent(Instruction::Send));
            }
            Event::Tick => {
                self.now = self.now.plus(TICK);
                let pivot = self.saga.definition.pivot();
                for intent in [&mut self.leader, &mut self.deposed] {
                    intent.take_if(|intent| intent.message.call.step == pivot);
                }
            }
            // After a restore, the operator first checks that the pivot has not happened.
            Event::Abort if self.saga.was_restored && self.has_done_pivot() => return None,
            Event::Abort if self.bug == Bug::AbortsAtPivot && self.saga.is_at_pivot() => {
                self.saga.cause = Some(Cause::Aborted)
            }
            Event::Abort => self.saga.abort_under(Formats::NEWEST, self.now).ok()?,
            Event::RequestAbort => self.saga.request_abort(self.now).ok()?,
            Event::Signal { step, rejects } => self.signal(step, rejects)?,
            Event::TimeOut if self.bug == Bug::CompensatesRestoredWait && self.saga.was_restored => {
                self.saga.abort(self.now).ok()?
            }
            Event::TimeOut => self.saga.time_out(self.saga.current.step, self.now).ok()?,
            // And before a restored pivot that its participant has never seen is retried, that no earlier
            // step is undone.
            Event::Retry
                if self.saga.was_restored
                    && self.saga.is_at_pivot()
                    && self.rows[self.saga.current.step] == Row::Missing
                    && self.rows.contains(&Row::Compensated) =>
            {
                return None;
            }
            Event::Retry => {
                self.withdraw()?;
                self.saga.retry(self.saga.current.message, self.now).ok()?;
            }
            Event::Resolve { is_done } => self.resolve(is_done)?,
            Event::Backup => self.backup = Some(Arc::new((self.saga.clone(), self.store.clone()))),
            Event::Restore => {
                (self.saga, self.store) = Arc::unwrap_or_clone(self.backup.take()?);
                (self.leader, self.deposed) = (None, None);
                self.late_calls.clear();
                for message in self.store.values_mut().filter(|message| message.status == Status::Delivering)
                {
                    (message.status, message.attempts.has_unanswered) = (Status::Pending, true);
                }
                if self.bug != Bug::IgnoresRestore {
                    self.saga.mark_restored(self.now);
                }
            }
            Event::Arrive(call) => {
                self.late_calls.remove(&call);
                self.participate(call, true);
            }
            Event::Message(id, event) => self.change_message(id, event)?,
        }
        Some(())
    }

    fn signal(&mut self, step: usize, rejects: bool) -> Option<()> {
        // The application knows what it has signalled, even if a restore has lost that.
        if self.saga.was_restored && self.waits[&step] == Some(!rejects) {
            return None;
        }

        let content =
            if rejects { SignalContent::Rejection("no".into()) } else { SignalContent::Value("1".into()) };
        let fingerprint = Fingerprint([rejects.into(); 16]);
        let signal = Signal { step, content, fingerprint, by: "a".into(), received_at: Timestamp::EPOCH };

        let is_early = !self.saga.is_waiting() || self.saga.current.step != step;
        if !(self.bug == Bug::ForgetsEarlySignals && is_early && self.saga.cause.is_none()) {
            self.saga.signal(signal, self.now).ok()?;
        }
        self.waits.insert(step, Some(rejects));
        Some(())
    }

    /// Whether the participant has done the action of this step, if it has one.
    pub(super) fn has_acted(&self, step: usize) -> bool {
        self.rows[step] == Row::Done || self.saga.definition.steps[step].action.is_none()
    }

    pub(super) fn has_done_pivot(&self) -> bool {
        self.rows.get(self.saga.definition.pivot()) == Some(&Row::Done)
    }

    fn read(&self) -> Option<Instruction> {
        let message = self.store.get(&self.saga.current.message);
        let observation = message.map(|message| self.observe(message));
        let retention = if self.bug == Bug::IgnoresRetention { Duration::MAX } else { self.retention };
        match self.saga.instruction(observation.clone(), self.now, retention) {
            Instruction::AwaitEnd
            | Instruction::AwaitRelease
            | Instruction::AwaitReplay
            | Instruction::Stop => None,
            Instruction::Discard if self.bug == Bug::KeepsDeadLetter => {
                Some(Instruction::Report(observation?.report))
            }
            instruction => Some(instruction),
        }
    }

    fn observe(&self, Message { status, attempts, .. }: &Message) -> Observation {
        let believed = |outcome: Outcome| Observation {
            status: *status,
            report: outcome.into(),
            is_final_rejection: true,
        };
        match self.bug {
            Bug::TrustsRetryRules if attempts.dead_reason == Some(DeadReason::Rejected) => {
                believed(Outcome::Rejected)
            }
            Bug::TrustsFanOut if *status == Status::Delivered => believed(Outcome::Delivered),
            _ => attempts.observe(*status),
        }
    }

    /// Whether the saga has compensated by itself, after its pivot had ended with this last response.
    pub(super) fn has_undone_pivot_after(&self, response: Option<Response>) -> bool {
        let pivot = self.saga.moves().rfind(|one| one.step == self.saga.definition.pivot());
        let message =
            pivot.filter(|one| one.resolution.is_none()).and_then(|one| self.store.get(&one.message));
        self.saga.cause.is_some() && message.is_some_and(|message| message.attempts.last == response)
    }

    fn intent(&self, instruction: Instruction) -> Intent {
        let current = &self.saga.current;
        let call = Call { step: current.step, is_action: current.phase == SagaPhase::Action };
        let message = Message {
            call,
            expires_at: self.saga.expires_at(),
            status: Status::Pending,
            attempts: Attempts::default(),
        };
        Intent { id: current.message, message, instruction }
    }

    fn act(&mut self, Intent { id, message, instruction }: Intent) {
        let is_untried = self.store.get(&id).is_some_and(|stored| stored.attempts == Attempts::default());

        match (instruction, self.store.get_mut(&id).map(|stored| &mut stored.status)) {
            (Instruction::Send, None) => {
                self.store.insert(id, message);
            }
            (Instruction::Cancel, Some(status @ Status::Pending)) => *status = Status::Cancelled,
            (Instruction::Withdraw, Some(status @ Status::Pending)) if is_untried => {
                *status = Status::Cancelled
            }
            (Instruction::Withdraw, Some(Status::Pending | Status::Delivering))
            | (Instruction::RefuseAbort, _) => {
                self.saga.refuse_abort(id);
            }
            (Instruction::Discard, Some(status @ Status::DeadLetter)) => *status = Status::Discarded,
            (Instruction::Report(report), _) => {
                self.saga.advance(id, report, self.now);
            }
            _ => {}
        }
    }

    /// What the API does before an operator's decision.
    fn withdraw(&mut self) -> Option<()> {
        self.act(self.intent(Instruction::Discard));
        self.act(self.intent(Instruction::Cancel));
        self.store
            .get(&self.saga.current.message)
            .is_none_or(|message| message.status.is_final())
            .then_some(())
    }

    /// The operator settles the step at its participant, and says so.
    fn resolve(&mut self, is_done: bool) -> Option<()> {
        self.withdraw()?;
        let current = &self.saga.current;
        let earlier_are_done = (0..current.step).all(|step| self.has_acted(step));
        self.rows[current.step] = match (current.phase, self.rows[current.step]) {
            (SagaPhase::Compensation, _) => Row::Compensated,
            (_, row) if self.saga.step()?.action.is_none() && earlier_are_done => row,
            (_, Row::Missing | Row::Done) if is_done && earlier_are_done => Row::Done,
            (_, Row::Missing) if !is_done => Row::Refused,
            _ => return None,
        };
        self.saga
            .resolve(current.message, Resolution { is_done, by: "o".into(), note: "n".into() }, self.now)
            .ok()
    }

    fn change_message(&mut self, id: MessageId, event: MessageEvent) -> Option<()> {
        let mut message = self.store.remove(&id)?;
        let attempts = &mut message.attempts;
        message.status = match event {
            MessageEvent::Claim if self.saga.withholds(id) && self.bug != Bug::DeliversAfterRestore => {
                Status::Expired
            }
            MessageEvent::Claim => Status::Delivering,
            MessageEvent::Accept | MessageEvent::Refuse => {
                let is_done = self.participate(message.call, event == MessageEvent::Accept);
                attempts.record(if is_done { Response::Done } else { Response::Rejection })
            }
            MessageEvent::NoAnswer => {
                self.late_calls.insert(message.call);
                attempts.has_unanswered = true;
                Status::Pending
            }
            MessageEvent::Respond(response) => {
                self.late_calls.extend((response == Response::GatewayTimeout).then_some(message.call));
                attempts.record(response)
            }
            MessageEvent::Expire => Status::Expired,
            MessageEvent::Cancel => Status::Cancelled,
            MessageEvent::GiveUp => Status::DeadLetter,
            MessageEvent::Replay => {
                attempts.dead_reason = None;
                Status::Pending
            }
            MessageEvent::Delete => return (id.time().plus(self.retention) <= self.now).then_some(()),
        };
        self.store.insert(id, message);
        Some(())
    }

    /// The table of a participant. Returns whether it responds with success.
    fn participate(&mut self, call: Call, is_willing: bool) -> bool {
        let row = &mut self.rows[call.step];
        *row = match (call.is_action, *row) {
            (true, Row::Missing) if is_willing => Row::Done,
            (true, Row::Missing) => Row::Refused,
            (false, Row::Missing) if self.bug == Bug::NoBarrier => Row::Missing,
            (false, Row::Missing | Row::Done) => Row::Compensated,
            (_, row) => row,
        };
        !call.is_action || *row == Row::Done
    }
}
