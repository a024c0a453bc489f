//! A control group of one for tests of workers: the real machine, applied at once, with a leader that the
//! test sets.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Instant;

use async_trait::async_trait;
use hub_core::control::{Command, Formats, Machine, Registration, Reply, State};
use hub_core::delivery::RetryPolicy;
use hub_core::id::{NodeId, RequestId};
use hub_core::port::{
    Clock, Committed, CopyBarrier, Entry, Leadership, MemoryMachine, ProposeError, ReadError, Replicator,
    Submitted,
};
use hub_core::registry::{DeliverySettings, HealthCheck};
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

/// The group.
pub(crate) struct FakeControl {
    machine: Mutex<(u64, Machine)>,
    pub(crate) state: watch::Sender<State>,
    pub(crate) leadership: watch::Sender<Leadership>,
    clock: Arc<dyn Clock>,
    /// Commands that were proposed.
    pub(crate) proposals: AtomicU32,
    /// The next proposal fails.
    pub(crate) fails: AtomicBool,
}

impl FakeControl {
    /// Without services, and with the formats of a new cluster; `leader` leads.
    pub(crate) fn new(leader: NodeId, clock: &Arc<impl Clock>) -> Arc<Self> {
        let leading = Leadership { term: 1, leader: Some(leader), ready: true };
        let control = Arc::new(Self {
            machine: Mutex::default(),
            state: watch::Sender::new(State::default()),
            leadership: watch::Sender::new(leading),
            clock: clock.clone(),
            proposals: AtomicU32::new(0),
            fails: AtomicBool::new(false),
        });
        control.apply(Command::FinishUpgrade(Formats::NEWEST));
        control
    }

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
impl Replicator<Command, Reply> for FakeControl {
    async fn propose(
        &self,
        proposal: Submitted<Command>,
        _: Instant,
    ) -> Result<Committed<Reply>, ProposeError> {
        self.proposals.fetch_add(1, Ordering::SeqCst);
        if self.fails.swap(false, Ordering::SeqCst) {
            return Err(ProposeError::NoLeader);
        }
        Ok(self.apply(proposal.command))
    }

    async fn propose_in_term(
        &self,
        term: u64,
        proposals: Vec<Submitted<Command>>,
        deadline: Instant,
    ) -> Result<Vec<Committed<Reply>>, ProposeError> {
        if self.leadership.borrow().term != term {
            return Err(ProposeError::LeadershipMoved);
        }
        let mut results = Vec::new();
        for proposal in proposals {
            results.push(self.propose(proposal, deadline).await?);
        }
        Ok(results)
    }

    async fn read_barrier(&self, _: Instant) -> Result<u64, ReadError> {
        Ok(self.state.borrow().revision)
    }

    fn leadership(&self) -> Leadership {
        *self.leadership.borrow()
    }

    async fn leadership_changed(&self, seen: Leadership) -> Leadership {
        let mut changes = self.leadership.subscribe();
        let changed = changes.wait_for(|now| *now != seen).await;
        *changed.unwrap()
    }
}
