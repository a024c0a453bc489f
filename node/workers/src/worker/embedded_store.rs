//! For tests: the real embedded store of a lone node, with a clock that the test moves, and faults in its
//! log.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Instant;

use async_trait::async_trait;
use hub_core::id::{MessageId, NodeId};
use hub_core::message::{NewMessage, Record};
use hub_core::port::{
    AcceptMode, BacklogLimits, Clock, Committed, Consistency, IdSource, Leadership, MessageStore,
    ProposeError, ReadError, Replicator, Submitted,
};
use hub_storage::sqlite::{Command, DiskLimit, Feed, Options, Reply, SqliteMachine, Store, StoreOptions};
use hub_storage::suite::{
    LocalReplicator, ManualClock, SequentialIds, TestSlots, plain_message, store_ports,
};
use parking_lot::Mutex;
use tempfile::TempDir;

/// What becomes of a proposal.
#[derive(Clone, Copy)]
pub(super) enum Fault {
    /// It is certainly not written.
    Refused,
    /// It is written, but its reply is lost.
    ReplyLost,
    /// Its process dies first, so it never returns.
    Crash,
}

type Script = Box<dyn FnMut(&Command) -> Option<Fault> + Send>;

/// The group of the messages.
pub(super) struct FaultyLog {
    log: LocalReplicator<SqliteMachine>,
    script: Mutex<Option<Script>>,
    /// The commands that were written.
    pub(super) written: AtomicU32,
    pub(super) crashed: tokio::sync::Notify,
}

impl FaultyLog {
    /// From now on, `script` decides about each proposal that is not a settlement.
    pub(super) fn set_faults(&self, script: impl FnMut(&Command) -> Option<Fault> + Send + 'static) {
        *self.script.lock() = Some(Box::new(script));
    }
}

#[async_trait]
impl Replicator<Command, Reply> for FaultyLog {
    async fn propose(
        &self,
        proposal: Submitted<Command>,
        deadline: Instant,
    ) -> Result<Committed<Reply>, ProposeError> {
        let fault = self.script.lock().as_mut().and_then(|script| script(&proposal.command));
        match fault {
            Some(Fault::Refused) => return Err(ProposeError::Overloaded),
            Some(Fault::Crash) => {
                self.crashed.notify_one();
                return std::future::pending().await;
            }
            Some(Fault::ReplyLost) | None => {}
        }
        self.written.fetch_add(1, Ordering::SeqCst);
        let committed = self.log.propose(proposal, deadline).await;
        if fault.is_some() { Err(ProposeError::Unknown("the reply is lost".to_owned())) } else { committed }
    }

    async fn propose_in_term(
        &self,
        term: u64,
        proposals: Vec<Submitted<Command>>,
        deadline: Instant,
    ) -> Result<Vec<Committed<Reply>>, ProposeError> {
        self.written.fetch_add(1, Ordering::SeqCst);
        self.log.propose_in_term(term, proposals, deadline).await
    }

    async fn read_barrier(&self, deadline: Instant) -> Result<u64, ReadError> {
        self.log.read_barrier(deadline).await
    }

    fn leadership(&self) -> Leadership {
        self.log.leadership()
    }

    async fn leadership_changed(&self, seen: Leadership) -> Leadership {
        self.log.leadership_changed(seen).await
    }
}

pub(super) struct EmbeddedStore {
    pub(super) store: Arc<Store>,
    pub(super) log: Arc<FaultyLog>,
    pub(super) clock: Arc<ManualClock>,
    ids: SequentialIds,
    _folder: TempDir,
}

impl EmbeddedStore {
    pub(super) async fn open(backlog: BacklogLimits) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let clock = Arc::new(ManualClock::default());
        let feed = Feed::new(NodeId(1), Arc::new(TestSlots::default()));
        let machine =
            Options { folder: folder.path().join("db"), readers: 1 }.open(feed.clone()).await.unwrap();
        let reader = machine.reader();
        let log = Arc::new(FaultyLog {
            log: LocalReplicator::new(machine, NodeId(1), feed.clone(), clock.clone()),
            script: Mutex::default(),
            written: AtomicU32::new(0),
            crashed: tokio::sync::Notify::new(),
        });
        let disk_limit = DiskLimit { bytes: 0, percent: 0 }.into();
        let options = StoreOptions {
            backlog: backlog.into(),
            disk_limit,
            ..StoreOptions::new(folder.path().to_owned())
        };
        let (_, store) = options.build(store_ports(log.clone(), reader, feed, clock.clone()));
        Self { store: Arc::new(store), log, clock, ids: SequentialIds::default(), _folder: folder }
    }

    pub(super) fn deadline(&self) -> Instant {
        self.clock.instant() + std::time::Duration::from_secs(60)
    }

    pub(super) fn message(&self, target: &str) -> NewMessage {
        let now = self.clock.now();
        plain_message(self.ids.message_id(now), "sender".parse().unwrap(), target.parse().unwrap(), now)
    }

    pub(super) async fn accept(&self, message: NewMessage) -> MessageId {
        self.store
            .accept(vec![message], AcceptMode::Each, self.deadline())
            .await
            .unwrap()
            .remove(0)
            .unwrap()
            .id
    }

    pub(super) async fn record(&self, id: MessageId) -> Record {
        self.store.get(id, Consistency::Stale, self.deadline()).await.unwrap().unwrap()
    }
}
