//! A control group of one for tests of workers: the real machine, applied at once, with a leader that the
//! test sets.

use std::sync::Arc;

use async_trait::async_trait;
use hub_core::control::{Command, Machine, Reply, State};
use hub_core::delivery::RetryPolicy;
use hub_core::formats::Formats;
use hub_core::id::{NodeId, RequestId};
use hub_core::port::{Clock, Committed, CopyBarrier, Entry, Leadership, MemoryMachine, ReadError, Submitted};
use hub_core::registry::{DeliverySettings, HealthCheck, Registration};
use hub_storage::suite::{FakeLog, FakeReplicator, Written};
use parking_lot::Mutex;
use tokio::sync::watch;
use uuid::Uuid;

/// A copy of the control state that has everything, until a test holds it back.
pub(crate) struct FakeCopy {
    /// The revision that it has.
    pub(crate) copied: watch::Sender<u64>,
    wanted: watch::Sender<u64>,
}

impl FakeCopy {
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self { copied: watch::Sender::new(u64::MAX), wanted: watch::Sender::new(0) })
    }

    /// Returns once somebody waits for this revision or a later one.
    pub(crate) async fn is_awaited(&self, revision: u64) {
        self.wanted.subscribe().wait_for(|wanted| *wanted >= revision).await.unwrap();
    }
}

#[async_trait]
impl CopyBarrier for FakeCopy {
    async fn wait_for(&self, revision: u64) {
        self.wanted.send_modify(|wanted| *wanted = revision.max(*wanted));
        self.copied.subscribe().wait_for(|copied| *copied >= revision).await.unwrap();
    }
}

pub(crate) type FakeControl = FakeReplicator<ControlLog>;

/// A group without services, and with the formats of a new cluster; `leader` leads.
pub(crate) fn control_group(leader: NodeId, clock: &Arc<impl Clock>) -> Arc<FakeControl> {
    let leadership = watch::Sender::new(Leadership { term: 1, leader: Some(leader), ready: true });
    let log = ControlLog {
        machine: Mutex::default(),
        state: watch::Sender::new(State::default()),
        leadership: leadership.subscribe(),
        clock: clock.clone(),
    };
    log.apply(Command::FinishUpgrade(Formats::NEWEST));
    Arc::new(FakeReplicator::over(log, leadership))
}

pub(crate) struct ControlLog {
    machine: Mutex<(u64, Machine)>,
    pub(crate) state: watch::Sender<State>,
    leadership: watch::Receiver<Leadership>,
    clock: Arc<dyn Clock>,
}

impl ControlLog {
    /// Applies a command in an entry of the current term.
    pub(crate) fn apply(&self, command: Command) -> Committed<Reply> {
        let mut held = self.machine.lock();
        let (index, machine) = &mut *held;
        *index += 1;
        let commands = vec![Submitted { request: RequestId(Uuid::nil()), command }];
        let term = self.leadership.borrow().term;
        let reply =
            machine.apply(&Entry { index: *index, term, now: self.clock.now(), commands }).pop().unwrap();
        self.state.send_replace(machine.view());
        Committed { index: *index, reply }
    }

    /// Registers a service with one instance, `i0`.
    pub(crate) fn register(&self, name: &str, url: &str, health_check: HealthCheck) {
        self.register_instance(name, ("i0", url), health_check);
    }

    /// Registers an instance, by its id and URL, beside the existing ones.
    pub(crate) fn register_instance(&self, name: &str, (id, url): (&str, &str), health_check: HealthCheck) {
        self.register_as(Registration { health_check, ..registration(name, (id, url)) });
    }

    /// Registers a service with these settings.
    pub(crate) fn register_as(&self, registration: Registration) {
        let reply = self.apply(Command::Register(Box::new(registration))).reply;
        assert!(matches!(reply, Reply::Service { .. }), "{reply:?}");
    }
}

/// The registration of one instance, by its id and URL, without any settings.
pub(crate) fn registration(name: &str, (id, url): (&str, &str)) -> Registration {
    Registration {
        name: name.parse().unwrap(),
        version: None,
        instances: vec![(id.parse().unwrap(), url.into(), 1)],
        delivery: DeliverySettings::default(),
        retry: RetryPolicy::default(),
        health_check: HealthCheck::default(),
        transactions_path: None,
        breaker: None,
        message_types: Vec::new(),
        metadata: None,
        tags: Vec::new(),
        label: None,
        fresh_secret: format!("whsec_{:032}", 1).into(),
        is_own_secret: false,
        publications_only: false,
        if_revision: None,
    }
}

#[async_trait]
impl FakeLog for ControlLog {
    type Command = Command;
    type Reply = Reply;

    async fn write(&self, _: u64, proposals: Vec<Submitted<Command>>) -> Written<Reply> {
        Ok(proposals.into_iter().map(|proposal| self.apply(proposal.command)).collect())
    }

    async fn catch_up(&self) -> Result<u64, ReadError> {
        Ok(self.state.borrow().revision)
    }
}
