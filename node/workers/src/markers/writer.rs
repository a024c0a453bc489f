//! Writes the markers while this node leads, and tells the cluster when the database has lost one.
//!
//! - A *marker* is a row that the leader writes to the database, and then records in the control state. It is
//!   written only if the database has the marker before it. So a database that has the newest recorded marker
//!   has every write that came before that.
//! - A *series* is the markers of one run of the writer: they share a random id, and are numbered from 1. Any
//!   failure ends it, so that a later write cannot be mistaken for one that was lost.
//! - A *request* comes from [`Markers::record`], and is answered once a marker that was written after it is
//!   recorded.
//! - The *change token* is a number from the database that changes whenever a message does. Without requests,
//!   a marker is written only if it has changed.
//! - A *rewind* is a database that lacks the newest recorded marker: it went back in time, for example in a
//!   failover to a standby that was behind.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use hub_core::control::{Command, DatabaseCommand, Marker};
use hub_core::log_throttle::LogThrottle;
use hub_core::port::{IdSource, MarkerStatus, MarkerStore};
use hub_core::reloadable::Reloadable;
use hub_core::time::Timestamp;
use prometheus::PullingGauge;
use tokio::sync::{Mutex, mpsc, oneshot};

use super::{Markers, Shared};
use crate::driver::{Ports, StepError};
use crate::lifecycle::{ShutdownTokens, Worker};

/// Without requests, the interval between two checks. A shorter loss of plain messages may go unnoticed.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_BACKOFF: Duration = Duration::from_millis(250);
/// Most messages in one lookup.
const LOOKUP_BATCH: usize = 1_000;

pub struct MarkerWriter {
    shared: Shared,
    ids: Arc<dyn IdSource>,
    requests: Mutex<mpsc::UnboundedReceiver<oneshot::Sender<()>>>,
}

impl MarkerWriter {
    /// Creates the writer and its handle. `retention` is how long the store keeps messages that have ended.
    ///
    /// # Errors
    /// Its metric is registered already.
    pub fn new(
        ports: Ports,
        store: Arc<dyn MarkerStore>,
        ids: Arc<dyn IdSource>,
        retention: Reloadable<Duration>,
        registry: &prometheus::Registry,
    ) -> Result<(Self, Markers), prometheus::Error> {
        let state = ports.control_state.clone();
        registry.register(Box::new(PullingGauge::new(
            "hub_postgres_data_loss",
            "1 if PostgreSQL has lost writes, until an operator acknowledges that",
            Box::new(move || state.borrow().database.loss.is_some().into()),
        )?))?;

        let (requests, receiver) = mpsc::unbounded_channel();
        let shared = Shared { ports, store, retention, requests };
        Ok((Self { shared: shared.clone(), ids, requests: Mutex::new(receiver) }, Markers(Some(shared))))
    }

    /// Writes one series after another.
    async fn lead(&self) {
        let throttle = LogThrottle::default();
        loop {
            if let Err(error) = self.write_series().await
                && throttle.should_log((), self.shared.ports.clock.instant()).is_some()
            {
                tracing::warn!(%error, "cannot record a marker; sagas and the messages of transactions wait");
            }
            tokio::time::sleep(RETRY_BACKOFF).await;
        }
    }

    /// Writes a new series, until a step fails or the newest marker is missing.
    async fn write_series(&self) -> Result<(), StepError> {
        let ports = &self.shared.ports;
        let mut requests = self.requests.lock().await;
        // While the database is away, requests time out and are repeated. They must not pile up.
        let mut waiting: Vec<_> = std::iter::from_fn(|| requests.try_recv().ok()).collect();

        ports.control.read_barrier(ports.deadline()).await?;
        let mut previous = ports.control_state.borrow().database.marker;
        // The store refuses all other calls to a database that lacks the marker.
        if let Some(newest) = previous
            && let MarkerStatus::Missing { since } =
                self.shared.store.find_marker(newest, ports.deadline()).await?
        {
            return self.report_rewind(newest, since).await;
        }

        let series = self.ids.request_id().0;
        let mut sequence = 1;
        let mut marked_token = None;

        loop {
            // An idle database gets no new marker, so that it cannot lose one.
            let mut is_needed = !waiting.is_empty();
            if !is_needed {
                let token = self.shared.store.change_token(ports.deadline()).await?;
                is_needed = marked_token.replace(token) != Some(token);
            }

            if is_needed {
                let marker = Marker { writer: self.shared.store.writer_id(series), sequence };
                if !self.shared.store.write_marker(previous, marker, ports.deadline()).await? {
                    // The next series reports the loss.
                    return Ok(());
                }
                ports.propose(Command::Database(DatabaseCommand::Marked { previous, marker })).await?;
                previous = Some(marker);
                sequence += 1;

                for request in waiting.drain(..) {
                    // Its caller may have timed out.
                    let _ = request.send(());
                }
            }

            let _requested_or_due =
                tokio::time::timeout(CHECK_INTERVAL, requests.recv_many(&mut waiting, usize::MAX)).await;
        }
    }

    /// Records that the database may lack writes from `since` on, and gives it a new marker. Only the last
    /// step replaces `lost` in the control state: if this node dies before it, the next leader finds the same
    /// loss.
    async fn report_rewind(&self, lost: Marker, since: Timestamp) -> Result<(), StepError> {
        let ports = &self.shared.ports;
        tracing::error!(%since, "the database went back in time: see `message-hub overview`");
        self.report_lost_messages(since).await?;

        let marker = Marker { writer: self.ids.request_id().0, sequence: 1 };
        self.shared.store.write_marker(None, marker, ports.deadline()).await?;
        hub_failpoint::hit("rewind_found");
        ports.propose(Command::Database(DatabaseCommand::Rewound { lost, marker, since })).await
    }

    /// Reports those messages of the transactions in the control state that the database lacks. Leaves out
    /// those that are older than both `since` and the retention, because the store may have deleted them.
    async fn report_lost_messages(&self, since: Timestamp) -> Result<(), StepError> {
        let ports = &self.shared.ports;
        let since = since.min(self.shared.retained_since());
        let transactions = ports.control_state.borrow().transactions.all().clone();

        let mut messages = Vec::new();
        for transaction in transactions.values() {
            let recent = transaction.messages.iter().filter(|message| message.time() >= since);
            messages.extend(recent.map(|message| (transaction.id, *message)));
        }

        for batch in messages.chunks(LOOKUP_BATCH) {
            let ids: Vec<_> = batch.iter().map(|(_, message)| *message).collect();
            let missing = self.shared.store.missing_messages(&ids, ports.deadline()).await?;
            let lost = batch.iter().copied().filter(|(_, message)| missing.contains(message)).collect();
            self.shared.report_lost(lost).await?;
        }
        Ok(())
    }
}

#[async_trait]
impl Worker for MarkerWriter {
    async fn run(self, tokens: ShutdownTokens) {
        tokens.soft.run_until_cancelled(self.shared.ports.while_leading(|_| false, || self.lead())).await;
    }
}
