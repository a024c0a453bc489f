//! Notices an external database that went back in time. The leader of `control` writes markers to it and
//! records them in the control state: every second while messages change, and before each step of a saga or
//! transaction that relies on the database.

mod writer;

use std::sync::Arc;
use std::time::Duration;

use hub_core::control::{Command, DatabaseCommand};
use hub_core::id::MessageId;
use hub_core::port::{MarkerStore, StoreError};
use hub_core::reloadable::Reloadable;
use hub_core::time::Timestamp;
use hub_core::transaction::TransactionId;
use tokio::sync::{mpsc, oneshot};

pub use self::writer::MarkerWriter;
use super::driver::{Ports, StepError};

/// Asks for markers. The default is that of the built-in store, which needs none.
#[derive(Clone, Default)]
pub struct Markers(Option<Shared>);

#[derive(Clone)]
struct Shared {
    ports: Ports,
    store: Arc<dyn MarkerStore>,
    /// How long the store keeps messages that have ended.
    retention: Reloadable<Duration>,
    /// A request that fails is dropped.
    requests: mpsc::UnboundedSender<oneshot::Sender<()>>,
}

impl Markers {
    /// Whether the cluster writes markers.
    pub(super) const fn is_active(&self) -> bool {
        self.0.is_some()
    }

    /// Waits for a new marker. From then on, the cluster notices if the database loses a write that it had at
    /// this call. Fails if it has lost one already. Calls that arrive together share a marker.
    pub(super) async fn record(&self) -> Result<(), StoreError> {
        let Some(shared) = &self.0 else { return Ok(()) };
        let failed =
            || StoreError::Unavailable { reason: "no marker could be recorded".to_owned(), retryable: true };

        let (request, recorded) = oneshot::channel();
        shared.requests.send(request).map_err(|_| failed())?;
        match tokio::time::timeout_at(shared.ports.deadline().into(), recorded).await {
            Ok(Ok(())) => Ok(()),
            _ => Err(failed()),
        }
    }

    /// Up to which time a failover may have lost writes that no marker covered yet.
    pub(super) async fn may_lack_writes_until(&self) -> Result<Option<Timestamp>, StoreError> {
        let Some(shared) = &self.0 else { return Ok(None) };

        let primary_since = shared.store.primary_since(shared.ports.deadline()).await?;
        Ok(Some(primary_since.unwrap_or(Timestamp::MAX)))
    }

    /// Reports the messages of transactions that the store does not have, each with the time of its decision.
    /// A held message is never deleted, so the retention explains only those that were decided long ago.
    pub(super) async fn report_missing(
        &self,
        messages: Vec<(TransactionId, MessageId, Timestamp)>,
    ) -> Result<(), StepError> {
        let Some(shared) = &self.0 else { return Ok(()) };

        let retained_since = shared.retained_since();
        let lost = messages.into_iter().filter(|(.., decided_at)| *decided_at >= retained_since);
        shared.report_lost(lost.map(|(transaction, message, _)| (transaction, message)).collect()).await
    }
}

impl Shared {
    /// The store has deleted no message that was open since then.
    fn retained_since(&self) -> Timestamp {
        self.ports.clock.now().minus(*self.retention.get())
    }

    async fn report_lost(&self, messages: Vec<(TransactionId, MessageId)>) -> Result<(), StepError> {
        if messages.is_empty() {
            return Ok(());
        }

        for (transaction, message_id) in &messages {
            tracing::error!(%transaction, %message_id, "the database has lost a message of a transaction");
        }
        self.ports.propose(Command::Database(DatabaseCommand::MessagesLost { messages })).await
    }
}
