//! Passes stored messages on that a release or a promotion has made claimable: to the broker, or to this
//! node's dispatcher.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use sqlx::postgres::PgRow;
use uuid::Uuid;

use super::broker_publisher::{BrokerPublisher, Outgoing};
use super::broker_rows::read_outgoing;
use super::error::PgError;
use super::floors::QueuePosition;
use super::inner::Inner;
use super::row;
use super::unpublished::PARK;
use crate::rabbitmq::PUBLISH_GRACE;

/// A message that has entered the queue of its target.
pub(super) struct QueuedMessage {
    pub(super) message: Outgoing,
    /// Time until it is due.
    wait: Duration,
    position: QueuePosition,
}

impl QueuedMessage {
    /// Reads the columns `id`, `target`, `priority`, `flow`, `due` and `wait`.
    pub(super) fn read(row: &PgRow) -> Result<Self, PgError> {
        Ok(Self {
            message: read_outgoing(row)?,
            wait: row::duration(row, "wait")?,
            position: QueuePosition::read(row)?,
        })
    }
}

/// For how many milliseconds the sweeper leaves publishing to this node; `None` without a broker.
pub(super) fn publish_grace(inner: &Inner) -> Option<i64> {
    inner.ports.publisher.as_ref().map(|_| row::millis(PUBLISH_GRACE))
}

/// The rows of those that are due must have this node's [`publish_grace`].
pub(super) async fn dispatch(inner: &Inner, queued: Vec<QueuedMessage>, deadline: Instant) {
    queued.iter().for_each(|one| inner.record_waiting(one.position.clone(), one.wait.is_zero()));

    let (due, later): (Vec<_>, Vec<_>) = queued.into_iter().partition(|one| one.wait.is_zero());
    let later = later.iter().map(|one| one.wait).min().map(|wait| inner.ports.clock.now().plus(wait));
    let due = due.into_iter().map(|one| one.message);
    if let Some(publisher) = &inner.ports.publisher {
        publish(inner, &**publisher, due.collect(), deadline).await;
        inner.signals.notify_due([], later);
    } else {
        inner.signals.notify_due(due.map(|one| one.target), later);
    }
}

/// Publishes messages that are marked as being published by this node. Those for which the broker has no room
/// follow later.
async fn publish(inner: &Inner, publisher: &dyn BrokerPublisher, due: Vec<Outgoing>, deadline: Instant) {
    let (outgoing, parked): (Vec<_>, Vec<_>) = due
        .into_iter()
        .partition(|one| !inner.bypasses_broker(&one.target) && publisher.reserve(&one.target).is_some());
    if !outgoing.is_empty() {
        publisher.publish(outgoing);
    }
    if parked.is_empty() {
        return;
    }
    let (targets, ids): (BTreeSet<_>, Vec<Uuid>) =
        parked.into_iter().map(|one| (one.target, one.id.0)).unzip();
    if park(inner, ids, deadline).await {
        inner.signals.notify_due(targets, None);
    }
}

/// Marks the messages as not being published by any node; returns whether that succeeded.
pub(super) async fn park(inner: &Inner, ids: Vec<Uuid>, deadline: Instant) -> bool {
    let parked = inner.work.write("parking messages", deadline, sqlx::query(PARK).bind(ids)).await;
    if let Err(error) = &parked {
        tracing::debug!(%error, "unpublished messages will be found when they are overdue");
    }
    parked.is_ok()
}
