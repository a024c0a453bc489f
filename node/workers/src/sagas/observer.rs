//! Reads what has become of the messages of sagas, many in one call.
//!
//! Thousands of steps can end together. With a call for each, they would take all connections to the store,
//! and run into their deadlines before any of them has finished.

use hub_core::id::MessageId;
use hub_core::message::Status;
use hub_core::port::{Consistency, StoreError};
use hub_core::saga::Observation;
use tokio::sync::{Mutex, mpsc, oneshot};

use crate::driver::Ports;
use crate::markers::Markers;

/// Most messages in one read. Each comes with its content.
const BATCH_SIZE: usize = 100;

/// `None` if the store does not have the message.
type Observed = Result<Option<Observation>, StoreError>;
type Request = (MessageId, oneshot::Sender<Observed>);

pub(super) struct Observer {
    ports: Ports,
    markers: Markers,
    requests: mpsc::UnboundedSender<Request>,
    queue: Mutex<mpsc::UnboundedReceiver<Request>>,
}

impl Observer {
    pub(super) fn new(ports: Ports, markers: Markers) -> Self {
        let (requests, queue) = mpsc::unbounded_channel();
        Self { ports, markers, requests, queue: Mutex::new(queue) }
    }

    /// Waits for a read that begins after this call. The wait has no deadline, because a later read is only
    /// newer.
    pub(super) async fn observe(&self, id: MessageId) -> Observed {
        let (response, observed) = oneshot::channel();
        self.requests.send((id, response)).map_err(|_| StoreError::Overloaded)?;
        observed.await.map_err(|_| StoreError::Overloaded)?
    }

    /// Serves the requests in their order. Never returns.
    pub(super) async fn run(&self) {
        let mut queue = self.queue.lock().await;
        let mut batch = Vec::new();

        while queue.recv_many(&mut batch, BATCH_SIZE).await > 0 {
            batch.retain(|(_, response)| !response.is_closed());
            let unfinished = self.answer_delivered(std::mem::take(&mut batch)).await;
            if unfinished.is_empty() {
                continue;
            }

            let ids: Vec<MessageId> = unfinished.iter().map(|(id, _)| *id).collect();
            let results = self.read_latest(&ids).await.unwrap_or_else(|error| vec![Err(error); ids.len()]);
            for ((_, response), observed) in unfinished.into_iter().zip(results) {
                // The saga may have moved on meanwhile.
                let _ = response.send(observed);
            }
        }
    }

    /// The usual end is final, so it needs no read barrier. Returns the other requests.
    async fn answer_delivered(&self, requests: Vec<Request>) -> Vec<Request> {
        let ids: Vec<MessageId> = requests.iter().map(|(id, _)| *id).collect();
        let records = self.ports.store.get_many(&ids, Consistency::Stale, self.ports.deadline()).await;

        let mut others = Vec::new();
        for ((id, response), record) in requests.into_iter().zip(records) {
            let observed = match record {
                Ok(Some(record)) if record.status == Status::Delivered => {
                    Ok(Some(Observation::new(&record, false)))
                }
                Ok(_) => {
                    others.push((id, response));
                    continue;
                }
                Err(error) => Err(error),
            };
            let _ = response.send(observed);
        }
        others
    }

    async fn read_latest(&self, ids: &[MessageId]) -> Result<Vec<Observed>, StoreError> {
        let Ports { store, queue, .. } = &self.ports;
        let deadline = self.ports.deadline();
        let records = store.get_many(ids, Consistency::Linearizable, deadline).await;
        let summaries = queue.statuses(ids, Consistency::Stale, deadline).await?;

        // Open messages count too: an abort must not withdraw a pivot whose attempt may have been lost.
        let suspect_until = self.markers.may_lack_writes_until().await?;

        let observed = records.into_iter().zip(summaries).map(|(record, summary)| {
            let Some(record) = record? else { return Ok(None) };
            let observation =
                Observation::new(&record, summary.is_none_or(|summary| summary.has_unanswered_attempt));

            let is_suspect = Some(record.message.id.time()) <= suspect_until;
            Ok(Some(if is_suspect { observation.after_database_restart() } else { observation }))
        });
        Ok(observed.collect())
    }
}
