//! For tests: the real embedded store of a lone node, with a clock that the test moves, and faults in its
//! log.

use std::sync::Arc;
use std::time::Instant;

use hub_core::backlog::BacklogLimits;
use hub_core::id::{MessageId, NodeId};
use hub_core::message::{NewMessage, Record};
use hub_core::port::{AcceptMode, Clock, Consistency, IdSource, MessageStore};
use hub_storage::sqlite::{DiskLimit, Feed, Options, SqliteMachine, Store, StoreOptions};
use hub_storage::suite::{
    LocalReplicator, ManualClock, SequentialIds, TestSlots, plain_message, store_ports,
};
use tempfile::TempDir;

pub(crate) struct EmbeddedStore {
    pub(crate) store: Arc<Store>,
    pub(crate) log: Arc<LocalReplicator<SqliteMachine>>,
    pub(crate) clock: Arc<ManualClock>,
    ids: SequentialIds,
    _folder: TempDir,
}

impl EmbeddedStore {
    pub(crate) async fn open(backlog: BacklogLimits) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let clock = Arc::new(ManualClock::default());
        let feed = Feed::new(NodeId(1), Arc::new(TestSlots::default()));
        let machine =
            Options { folder: folder.path().join("db"), readers: 1 }.open(feed.clone()).await.unwrap();
        let reader = machine.reader();
        let log = Arc::new(LocalReplicator::new(machine, NodeId(1), feed.clone(), clock.clone()));
        let disk_limit = DiskLimit { bytes: 0, percent: 0 }.into();
        let options = StoreOptions {
            backlog: backlog.into(),
            disk_limit,
            ..StoreOptions::new(folder.path().to_owned())
        };
        let (_, store) = options.build(store_ports(log.clone(), reader, feed, clock.clone()));
        Self { store: Arc::new(store), log, clock, ids: SequentialIds::default(), _folder: folder }
    }

    pub(crate) fn deadline(&self) -> Instant {
        self.clock.instant() + std::time::Duration::from_secs(60)
    }

    pub(crate) fn message(&self, target: &str) -> NewMessage {
        let now = self.clock.now();
        plain_message(self.ids.message_id(now), "sender".parse().unwrap(), target.parse().unwrap(), now)
    }

    pub(crate) async fn accept(&self, message: NewMessage) -> MessageId {
        self.store
            .accept(vec![message], AcceptMode::Each, self.deadline())
            .await
            .unwrap()
            .remove(0)
            .unwrap()
            .id
    }

    pub(crate) async fn record(&self, id: MessageId) -> Record {
        self.store.get(id, Consistency::Stale, self.deadline()).await.unwrap().unwrap()
    }
}
