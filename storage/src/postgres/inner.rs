//! State shared by the parts of the store.

use std::sync::Arc;
use std::time::Instant;

use hub_core::fairness::Head;
use parking_lot::Mutex;
use tokio::sync::mpsc::UnboundedSender;

use super::accept::WriteQueue;
use super::backlog::CounterShards;
use super::claim::ExpiryScanner;
use super::connector::Connector;
use super::floors::{Floors, QueuePosition};
use super::flow_index::FlowIndex;
use super::load::LoadTracker;
use super::options::{Options, Ports};
use super::pool_handle::PoolHandle;
use super::queue_reader::LaterRetries;
use super::setup::default_deadline;
use super::signals::Signals;
use super::unpublished::Unpublished;
use super::write_health::WriteHealth;
use super::{promoter, retention};
use crate::backlog_rooms::BacklogRooms;
use crate::schedulers::Schedulers;

pub(super) struct Inner {
    pub(super) options: Options,
    pub(super) ports: Ports,
    pub(super) connector: Connector,
    /// Connections for the delivery of messages.
    pub(super) work: PoolHandle,
    /// Connections for users' reads, so that they never delay deliveries.
    pub(super) reads: PoolHandle,
    /// A connection for probe writes, which check whether messages can be written.
    pub(super) probes: PoolHandle,
    pub(super) queue: WriteQueue,
    pub(super) write_health: WriteHealth,
    pub(super) unpublished: Unpublished,
    pub(super) signals: Signals,
    pub(super) promotions: UnboundedSender<promoter::Request>,
    pub(super) shards: CounterShards,
    pub(super) floors: Arc<Floors>,
    /// What holds a snapshot that slows this node down.
    pub(super) old_snapshot: Mutex<Option<String>>,
    pub(super) loads: LoadTracker,
    pub(super) rooms: BacklogRooms,
    pub(super) schedulers: Schedulers,
    pub(super) flow_index: FlowIndex,
    pub(super) later_retries: LaterRetries,
    pub(super) expiry_scanner: ExpiryScanner,
    pub(super) retention: retention::Progress,
}

impl Inner {
    /// The deadline for calls that have none of their own.
    pub(super) fn default_deadline(&self) -> Instant {
        default_deadline(self.ports.clock.instant())
    }

    /// Makes sure that claims find a row which this node has put into its queue.
    pub(super) fn record_waiting(&self, position: QueuePosition, is_due: bool) {
        let QueuePosition { ref target, priority, flow, due, id } = position;
        if is_due {
            let flow = self.flow_index.flow(flow);
            self.schedulers.with(target, |scheduler| scheduler.add(priority, flow, Head { due, id }));
        }
        self.floors.lower([position]);
    }
}
