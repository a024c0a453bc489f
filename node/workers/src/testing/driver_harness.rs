//! For tests of the drivers: the real control machine and the real embedded store, with a clock that the test
//! moves.

use std::sync::Arc;
use std::time::{Duration, Instant};

use hub_core::backlog::BacklogLimits;
use hub_core::control::State;
use hub_core::id::NodeId;
use hub_core::message::{Filter, Record};
use hub_core::port::{Clock, MessageStore};
use hub_core::stats::Recorder;
use hub_core::time::{Moment, Timestamp};
use hub_storage::suite::ManualClock;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::embedded_store::EmbeddedStore;
use super::fake_control::{FakeControl, FakeCopy, control_group};
use crate::driver::Ports;
use crate::lifecycle::{ShutdownTokens, Worker};

pub(crate) const DAY: Duration = Duration::from_secs(86_400);

/// The clock of a cluster whose time is a day ahead of the date.
struct DayAhead(Arc<ManualClock>);

impl Clock for DayAhead {
    fn now(&self) -> Timestamp {
        self.0.now()
    }

    fn moment(&self) -> Moment {
        Moment { time: self.now(), date: self.wall() }
    }

    fn wall(&self) -> Timestamp {
        self.now().minus(DAY)
    }

    fn instant(&self) -> Instant {
        self.0.instant()
    }

    fn since_boot(&self) -> Duration {
        self.0.since_boot()
    }
}

pub(crate) struct DriverHarness {
    workers: JoinSet<()>,
    pub(crate) ports: Ports,
    pub(crate) control: Arc<FakeControl>,
    pub(crate) copy: Arc<FakeCopy>,
    pub(crate) embedded: EmbeddedStore,
}

impl DriverHarness {
    pub(crate) async fn new(backlog: BacklogLimits) -> Self {
        let embedded = EmbeddedStore::open(backlog).await;
        let control = control_group(NodeId(1), &embedded.clock);
        let copy = FakeCopy::new();
        let ports = Ports {
            stats: Recorder::new(embedded.clock.clone()),
            control_state: control.state.subscribe(),
            control: control.clone(),
            copy: copy.clone(),
            store: embedded.store.clone(),
            queue: embedded.store.clone(),
            max_age: DAY.into(),
            clock: Arc::new(DayAhead(embedded.clock.clone())),
        };
        Self { workers: JoinSet::new(), ports, control, copy, embedded }
    }

    pub(crate) fn spawn(&mut self, worker: impl Worker) {
        self.workers.spawn(
            worker.run(ShutdownTokens { soft: CancellationToken::new(), hard: CancellationToken::new() }),
        );
    }

    pub(crate) fn state(&self) -> State {
        self.control.state.borrow().clone()
    }

    /// Begins a new term, in which the driver starts from the control state alone.
    pub(crate) fn elect(&self) {
        self.control.leadership.send_modify(|leadership| leadership.term += 1);
    }

    /// All messages, oldest first.
    pub(crate) async fn messages(&self) -> Vec<Record> {
        self.embedded
            .store
            .list(&Filter::default(), None, 500)
            .await
            .unwrap()
            .items
            .into_iter()
            .rev()
            .collect()
    }
}

/// Polls until the check has a result.
pub(crate) async fn eventually<T>(mut check: impl AsyncFnMut() -> Option<T>) -> T {
    let polling = async {
        loop {
            match check().await {
                Some(result) => return result,
                None => tokio::time::sleep(Duration::from_millis(5)).await,
            }
        }
    };
    tokio::time::timeout(Duration::from_secs(60), polling).await.unwrap()
}
