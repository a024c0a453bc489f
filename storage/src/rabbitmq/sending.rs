//! Publishes one letter and reports the result. A slow queue delays only its own letters.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use lapin::options::BasicPublishOptions;
use lapin::{Channel, Confirmation};
use prometheus::IntCounter;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use super::error::Error;
use super::letter::Letter;
use super::topology::Topology;

/// A letter that is not confirmed within this time is late.
const PROMPT: Duration = Duration::from_secs(1);
/// How much longer to wait for its confirmation. After that, the row is left to the sweeper.
const CONFIRM: Duration = Duration::from_secs(19);

/// How publishing one letter ended.
pub(super) struct Done {
    pub(super) letter: Letter,
    /// `None` if the confirmation did not arrive in time, or the letter was given up.
    pub(super) result: Option<Result<Confirmation, Error>>,
}

/// What letters need to be sent over one connection.
#[derive(Clone)]
pub(super) struct Sender {
    channel: Channel,
    topology: Arc<Topology>,
    published: IntCounter,
    late: Arc<Late>,
    /// Ends the wait for confirmations that will not come.
    given_up: CancellationToken,
}

/// Counts late letters.
#[derive(Default)]
struct Late {
    count: AtomicUsize,
    more: Notify,
}

/// Counts a letter as late until it is dropped.
struct IsLate<'a>(&'a Late);

impl<'a> IsLate<'a> {
    fn new(late: &'a Late) -> Self {
        late.count.fetch_add(1, Ordering::Relaxed);
        late.more.notify_one();
        Self(late)
    }
}

impl Drop for IsLate<'_> {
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
            late: Arc::default(),
            given_up: CancellationToken::new(),
        }
    }

    /// The number of late letters. Other letters do not wait for them.
    pub(super) fn late(&self) -> usize {
        self.late.count.load(Ordering::Relaxed)
    }

    /// Waits until another letter is late.
    pub(super) async fn is_slower(&self) {
        self.late.more.notified().await;
    }

    /// Ends the wait for confirmations.
    pub(super) fn give_up(&self) {
        self.given_up.cancel();
    }

    /// Publishes a letter as soon as its queue is known to answer, and waits for the confirmation.
    pub(super) async fn deliver(self, queue: String, letter: Letter) -> Done {
        let result = self.given_up.run_until_cancelled(self.in_time(&queue, &letter)).await.flatten();
        Done { letter, result }
    }

    async fn publish(&self, queue: &str, letter: &Letter) -> Result<Confirmation, Error> {
        let (kind, target) = letter.address();
        self.topology.ensure(kind, target).await?;
        self.published.inc_by(letter.count().into());
        let options = BasicPublishOptions { mandatory: true, ..BasicPublishOptions::default() };
        let body = letter.content.body();
        let properties = letter.content.properties();
        let sent =
            self.channel.basic_publish("".into(), queue.into(), options, body.as_bytes(), properties).await;
        let failed = |source| Error::with_queue("write to", queue, source);
        sent.map_err(failed)?.await.map_err(failed)
    }

    async fn in_time(&self, queue: &str, letter: &Letter) -> Option<Result<Confirmation, Error>> {
        let mut published = pin!(self.publish(queue, letter));
        if let Ok(done) = tokio::time::timeout(PROMPT, &mut published).await {
            return Some(done);
        }
        let _late = IsLate::new(&self.late);
        let (kind, target) = letter.address();
        self.topology.doubt(kind, target);
        tokio::time::timeout(CONFIRM, published).await.ok()
    }
}
