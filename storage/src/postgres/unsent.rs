//! Messages that a flush may have written for a broker without learning the outcome, so no node publishes them. They are
//! found as soon as the database answers, without waiting until they are overdue.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use hub_core::id::{MessageId, ServiceName};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;
use uuid::Uuid;

use super::fault::Fault;
use super::inner::Inner;
use super::row;
use crate::rabbitmq::UNDERTAKEN;

/// Marks messages as not being published by any node, and returns those that exist.
pub(super) const PARK: &str = "UPDATE deliveries SET publish_after = NULL \
     WHERE id = ANY($1) AND owner IS NULL AND publish_after IS NOT NULL RETURNING id";
/// Pause before looking again, because a stalled server may write them only now.
const AGAIN: Duration = Duration::from_millis(500);
/// Maximum number kept here; the sweepers find the others when they are overdue.
const KEPT: usize = 50_000;

/// The messages to look for.
#[derive(Default)]
pub(super) struct Unsent {
    rows: Mutex<BTreeMap<Uuid, (ServiceName, Instant)>>,
    news: Notify,
}

impl Unsent {
    fn rows(&self) -> MutexGuard<'_, BTreeMap<Uuid, (ServiceName, Instant)>> {
        self.rows.lock()
    }

    /// Adds a message that may have been written.
    pub(super) fn add(&self, id: MessageId, target: &ServiceName, now: Instant) {
        let mut rows = self.rows();
        if rows.len() < KEPT {
            rows.insert(id.0, (target.clone(), now + UNDERTAKEN));
        }
        drop(rows);
        self.news.notify_one();
    }
}

/// Looks for these messages for as long as the store runs.
pub(super) async fn find(inner: &Inner) {
    loop {
        if inner.unsent.rows().is_empty() {
            inner.unsent.news.notified().await;
        }
        if let Err(error) = look(inner).await {
            tracing::debug!(%error, "cannot look for unpublished messages yet");
        }
        tokio::time::sleep(AGAIN).await;
    }
}

async fn look(inner: &Inner) -> Result<(), Fault> {
    let ids: Vec<Uuid> = inner.unsent.rows().keys().copied().collect();
    let query = sqlx::query(PARK).bind(ids);
    let found = inner.work.write("looking for messages to publish", inner.soon(), query).await?;
    let found = found.iter().map(|found| row::get::<Uuid>(found, 0)).collect::<Result<Vec<_>, _>>()?;
    let now = inner.ports.clock.instant();
    let mut rows = inner.unsent.rows();
    let targets: Vec<ServiceName> =
        found.iter().filter_map(|id| rows.remove(id)).map(|(target, _)| target).collect();
    // By then a sweeper has found the message, or it does not exist.
    rows.retain(|_, (_, until)| *until > now);
    drop(rows);
    inner.signals.waits(targets, None);
    Ok(())
}
