//! Publishes one envelope and reports the result. A slow queue delays only its own envelopes.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use lapin::options::BasicPublishOptions;
use lapin::{Channel, Confirmation};
use prometheus::IntCounter;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use super::envelope::Envelope;
use super::error::Error;
use super::topology::Topology;

/// An envelope that is not confirmed within this time is late.
const LATE_THRESHOLD: Duration = Duration::from_secs(1);
/// How much longer to wait for its confirmation. After that, the row is left to the sweeper.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(19);

/// How publishing one envelope ended.
pub(super) struct PublishResult {
    pub(super) envelope: Envelope,
    /// `None` if the confirmation did not arrive in time, or the envelope was given up.
    pub(super) result: Option<Result<Confirmation, Error>>,
}

/// What envelopes need to be sent over one connection.
#[derive(Clone)]
pub(super) struct Sender {
    channel: Channel,
    topology: Arc<Topology>,
    published: IntCounter,
    late_count: Arc<LateCounter>,
    /// Ends the wait for confirmations that will not come.
    cancelled: CancellationToken,
}

/// Counts late envelopes.
#[derive(Default)]
struct LateCounter {
    count: AtomicUsize,
    increased: Notify,
}

/// Counts an envelope as late until it is dropped.
struct LateGuard<'a>(&'a LateCounter);

impl<'a> LateGuard<'a> {
    fn new(late: &'a LateCounter) -> Self {
        late.count.fetch_add(1, Ordering::Relaxed);
        late.increased.notify_one();
        Self(late)
    }
}

impl Drop for LateGuard<'_> {
    fn drop(&mut self) {
        self.0.count.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Sender {
    /// Uses a channel with publisher confirms.
    pub(super) fn new(channel: Channel, topology: &Arc<Topology>, published: &IntCounter) -> Self {
        Self {
            channel,
            topology: Arc::clone(topology),
            published: published.clone(),
            late_count: Arc::default(),
            cancelled: CancellationToken::new(),
        }
    }

    /// The number of late envelopes. Other envelopes do not wait for them.
    pub(super) fn late_count(&self) -> usize {
        self.late_count.count.load(Ordering::Relaxed)
    }

    /// Waits until another envelope is late.
    pub(super) async fn wait_for_late(&self) {
        self.late_count.increased.notified().await;
    }

    /// Ends the wait for confirmations.
    pub(super) fn cancel(&self) {
        self.cancelled.cancel();
    }

    /// Publishes an envelope as soon as its queue is known to answer, and waits for the confirmation.
    pub(super) async fn deliver(self, queue: String, envelope: Envelope) -> PublishResult {
        let result =
            self.cancelled.run_until_cancelled(self.publish_with_timeout(&queue, &envelope)).await.flatten();
        PublishResult { envelope, result }
    }

    async fn publish(&self, queue: &str, envelope: &Envelope) -> Result<Confirmation, Error> {
        let (kind, target) = envelope.destination();
        self.topology.ensure(kind, target).await?;
        self.published.inc_by(envelope.count().into());
        let options = BasicPublishOptions { mandatory: true, ..BasicPublishOptions::default() };
        let body = envelope.payload.body();
        let properties = envelope.payload.properties();
        let sent =
            self.channel.basic_publish("".into(), queue.into(), options, body.as_bytes(), properties).await;
        let failed = |source| Error::with_queue("write to", queue, source);
        sent.map_err(failed)?.await.map_err(failed)
    }

    async fn publish_with_timeout(
        &self,
        queue: &str,
        envelope: &Envelope,
    ) -> Option<Result<Confirmation, Error>> {
        let mut published = pin!(self.publish(queue, envelope));
        if let Ok(done) = tokio::time::timeout(LATE_THRESHOLD, &mut published).await {
            return Some(done);
        }
        let _late = LateGuard::new(&self.late_count);
        let (kind, target) = envelope.destination();
        self.topology.invalidate(kind, target);
        tokio::time::timeout(CONFIRM_TIMEOUT, published).await.ok()
    }
}
