//! The writer of the copy, with the real control machine and a database in memory.

use std::collections::{HashMap, HashSet};

use futures::FutureExt;
use hub_core::control::{Command, Machine, State};
use hub_core::formats::Formats;
use hub_core::id::NodeId;
use hub_core::port::{ControlCopyStore, CopyHeader, CopyUpdate, CopyVersion, EncryptedRecord, StoreError};
use hub_core::registry::HealthCheck;
use hub_core::time::Timestamp;
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::*;
use crate::clock::HubClock;
use crate::lifecycle::{ShutdownTokens, Worker};
use crate::testing::driver_harness::eventually;
use crate::testing::fake_control::{FakeControl, control_group};

const KEY: &[u8] = b"the secret key";

#[derive(Clone, Default)]
struct Tables {
    header: Option<(CopyHeader, EncryptedRecord)>,
    records: HashMap<Uuid, EncryptedRecord>,
    /// How many records were ever written.
    written: usize,
    is_down: bool,
}

#[derive(Default)]
struct Database(Mutex<Tables>);

impl Database {
    fn tables(&self) -> Result<parking_lot::MutexGuard<'_, Tables>, StoreError> {
        let down = || StoreError::Unavailable { reason: "down".to_owned(), retryable: true };
        Some(self.0.lock()).filter(|tables| !tables.is_down).ok_or_else(down)
    }

    fn state(&self, secret: &[u8]) -> Option<State> {
        let (key, tables) = (CopyKey::new(secret).unwrap(), self.0.lock());
        let root = key.decrypt(&tables.header.as_ref()?.1)?;
        let records = tables.records.values().map(|record| key.decrypt(record).unwrap());
        Some(Machine::from_records(root, records).unwrap().state().clone())
    }
}

#[async_trait]
impl ControlCopyStore for Database {
    async fn copy_header(&self, _: Instant) -> Result<Option<CopyHeader>, StoreError> {
        Ok(self.tables()?.header.as_ref().map(|(header, _)| *header))
    }

    async fn copy_record_ids(&self, _: Instant) -> Result<HashSet<Uuid>, StoreError> {
        Ok(self.tables()?.records.keys().copied().collect())
    }

    async fn update_copy(&self, update: CopyUpdate, _: Instant) -> Result<Option<CopyVersion>, StoreError> {
        let mut tables = self.tables()?;
        if tables.header.as_ref().map(|(header, _)| header.version) != update.base {
            return Ok(None);
        }

        tables.written += update.added.len();
        tables.records.retain(|id, _| !update.removed.contains(id));
        tables.records.extend(update.added.into_iter().map(|record| (record.id, record)));
        assert_eq!(tables.records.len(), update.record_count);

        let version =
            CopyVersion { sequence: update.base.map_or(1, |base| base.sequence + 1), root: update.root.id };
        let header = CopyHeader {
            version,
            source: update.source,
            has_open_work: update.has_open_work,
            written_at: Timestamp::EPOCH,
            age: Duration::ZERO,
        };
        tables.header = Some((header, update.root));
        Ok(Some(version))
    }
}

struct Node {
    control: Arc<FakeControl>,
    copy: ControlCopy,
    _task: JoinSet<()>,
}

fn cluster(id: u128) -> Arc<FakeControl> {
    let control = control_group(NodeId(1), &Arc::new(HubClock::default()));
    control.apply(Command::InitCluster { cluster: id });
    control
}

impl Node {
    fn start(database: &Arc<Database>, control: &Arc<FakeControl>, secret: &[u8]) -> Self {
        let ports = Ports {
            control_state: control.state.subscribe(),
            control: control.clone(),
            store: database.clone(),
            key: Some(Arc::new(CopyKey::new(secret).unwrap())),
            generation: 0,
            accepted: None,
            clock: Arc::new(HubClock::default()),
        };
        let (writer, copy) = CopyWriter::new(ports, &prometheus::Registry::new()).unwrap();

        let mut task = JoinSet::new();
        task.spawn(
            writer.run(ShutdownTokens { soft: CancellationToken::new(), hard: CancellationToken::new() }),
        );
        Self { control: Arc::clone(control), copy, _task: task }
    }

    fn state(&self) -> State {
        self.control.state.borrow().clone()
    }

    /// Returns the revision.
    fn register(&self, name: &str) -> u64 {
        self.control.register(name, "http://10.0.0.1", HealthCheck::default());
        self.state().revision
    }

    async fn wait_for(&self, revision: u64) {
        tokio::time::timeout(Duration::from_secs(60), self.copy.wait_for(revision)).await.unwrap();
    }
}

#[tokio::test]
async fn the_copy_has_each_change_once_its_barrier_is_passed() {
    let database = Arc::default();
    let node = Node::start(&database, &cluster(1), KEY);

    node.register("stock");
    node.wait_for(node.register("mail")).await;
    assert_eq!(database.state(KEY), Some(node.state()));

    let removed = node.control.apply(Command::Deregister { service: "stock".parse().unwrap(), force: true });
    node.wait_for(removed.index).await;
    assert_eq!(database.state(KEY), Some(node.state()));
}

#[tokio::test]
async fn the_barrier_holds_while_the_database_is_down() {
    let database = Arc::new(Database(Mutex::new(Tables { is_down: true, ..Tables::default() })));
    let node = Node::start(&database, &cluster(1), KEY);
    let revision = node.register("stock");

    tokio::time::sleep(Duration::from_millis(50)).await;
    assert!(node.copy.wait_for(revision).now_or_never().is_none());

    database.0.lock().is_down = false;
    node.wait_for(revision).await;
}

#[tokio::test]
async fn a_follower_learns_from_the_database_how_far_the_leader_has_come() {
    let database = Arc::default();
    let leader = Node::start(&database, &cluster(1), KEY);
    let following = cluster(1);
    following.leadership.send_modify(|leadership| leadership.ready = false);
    let follower = Node::start(&database, &following, KEY);

    follower.wait_for(leader.register("stock")).await;

    assert_eq!(database.state(KEY), Some(leader.state()));
}

#[tokio::test]
async fn a_new_leader_writes_only_what_is_missing_unless_it_has_a_new_key() {
    let (database, control) = (Arc::<Database>::default(), cluster(1));
    let mut written = Vec::new();

    for (service, secret) in [("stock", KEY), ("mail", KEY), ("pay", b"the next key")] {
        let node = Node::start(&database, &control, secret);
        node.wait_for(node.register(service)).await;
        assert_eq!(database.state(secret), Some(node.state()));
        written.push(std::mem::take(&mut database.0.lock().written));
    }

    assert_eq!(written, [1, 1, 3]);
}

#[tokio::test]
async fn an_idle_leader_repairs_a_copy_that_has_lost_writes() {
    let database = Arc::<Database>::default();
    let node = Node::start(&database, &cluster(1), KEY);
    node.wait_for(node.register("stock")).await;
    let earlier = database.0.lock().clone();
    node.wait_for(node.register("mail")).await;

    *database.0.lock() = earlier;

    eventually(async || database.state(KEY).filter(|copied| *copied == node.state())).await;
}

#[tokio::test]
async fn a_new_cluster_has_to_stop_and_leaves_the_copy_of_another_one() {
    let database = Arc::default();
    let lost = Node::start(&database, &cluster(1), KEY);
    lost.wait_for(lost.register("stock")).await;
    let copied = lost.state();
    drop(lost);

    let control = cluster(2);
    control.state.send_modify(|state| state.founded_with = Some(Formats::NEWEST));
    let new = Node::start(&database, &control, KEY);

    let reason = eventually(async || new.copy.forbidden_reason()).await;
    assert!(reason.contains("--join") && reason.contains("--from-database"), "{reason}");
    assert_eq!(new.copy.check().status, CheckStatus::Failing);
    assert_eq!(database.state(KEY), Some(copied));
}

#[tokio::test]
async fn an_upgraded_cluster_works_without_a_copy_and_leaves_that_of_another_one() {
    let database = Arc::default();
    let lost = Node::start(&database, &cluster(1), KEY);
    lost.wait_for(lost.register("stock")).await;
    let copied = lost.state();
    drop(lost);

    let control = cluster(2);
    let upgraded = Node::start(&database, &control, KEY);
    let revision = upgraded.register("mail");
    control.state.send_modify(|state| state.founded_with = Some(Formats::V0_6));
    upgraded.wait_for(revision).await;

    let check = upgraded.copy.check();
    assert!(check.status == CheckStatus::Degraded && check.detail.contains("--from-database"), "{check:?}");
    assert_eq!(database.state(KEY), Some(copied));
}
