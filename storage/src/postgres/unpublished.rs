//! Messages that a flush may have written for a broker without learning the outcome, so no node publishes
//! them. They are found as soon as the database answers, without waiting until they are overdue.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use hub_core::id::{MessageId, ServiceName};
use parking_lot::Mutex;
use tokio::sync::Notify;
use uuid::Uuid;

use super::error::PgError;
use super::inner::Inner;
use super::row;
use crate::rabbitmq::PUBLISH_GRACE;

/// Marks messages as not being published by any node, and returns those that exist.
pub(super) const PARK: &str = "UPDATE deliveries SET publish_after = NULL \
     WHERE id = ANY($1) AND owner IS NULL AND publish_after IS NOT NULL RETURNING id";
/// Interval between polls, because a stalled server may write them only now.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Maximum number kept here; the sweepers find the others when they are overdue.
const MAX_TRACKED: usize = 50_000;

/// The messages to look for.
#[derive(Default)]
pub(super) struct Unpublished {
    rows: Mutex<BTreeMap<Uuid, (ServiceName, Instant)>>,
    notify: Notify,
}

impl Unpublished {
    /// Adds a message that may have been written.
    pub(super) fn add(&self, id: MessageId, target: &ServiceName, now: Instant) {
        let mut rows = self.rows.lock();
        if rows.len() < MAX_TRACKED {
            rows.insert(id.0, (target.clone(), now + PUBLISH_GRACE));
        }
        drop(rows);
        self.notify.notify_one();
    }
}

/// Looks for these messages for as long as the store runs.
pub(super) async fn run(inner: &Inner) {
    loop {
        if inner.unpublished.rows.lock().is_empty() {
            inner.unpublished.notify.notified().await;
        }
        if let Err(error) = park_written(inner).await {
            tracing::debug!(%error, "cannot look for unpublished messages yet");
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn park_written(inner: &Inner) -> Result<(), PgError> {
    let ids: Vec<Uuid> = inner.unpublished.rows.lock().keys().copied().collect();
    let query = sqlx::query(PARK).bind(ids);
    let found = inner.work.write("looking for messages to publish", inner.default_deadline(), query).await?;
    let found = found.iter().map(row::scalar::<Uuid>).collect::<Result<Vec<_>, _>>()?;
    let now = inner.ports.clock.instant();
    let mut rows = inner.unpublished.rows.lock();
    let targets: Vec<ServiceName> =
        found.iter().filter_map(|id| rows.remove(id)).map(|(target, _)| target).collect();
    // By then a sweeper has found the message, or it does not exist.
    rows.retain(|_, (_, until)| *until > now);
    drop(rows);
    inner.signals.notify_due(targets, None);
    Ok(())
}
