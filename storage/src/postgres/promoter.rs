//! Gives ordering keys their heads. Triggers mark each key that gains or loses a row
//! (`0012_ordering_deliveries.sql`), so no writer locks a key. One task on each node processes the marks:
//! after this node's keyed writes, and every second for those of nodes that died. The statement that ends a
//! delivered head promotes its successor itself, which saves a round trip.

use std::time::{Duration, Instant};

use tokio::sync::{mpsc, oneshot};
use uuid::Uuid;

use super::dispatch::{self, QueuedMessage};
use super::error::PgError;
use super::floors::{Floors, above_floor};
use super::inner::Inner;
use super::row;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Most marks in one statement.
const MAX_MARKS: usize = 1_000;

/// One node promotes at a time, and its next statement sees what the others did. Both are sent as one simple
/// query, so the server never waits for a node while it holds the lock.
const LOCK: &str = "SELECT pg_advisory_xact_lock(4854, 4)";

/// A request for a promotion. It is dropped when that has ended.
pub(super) type Request = oneshot::Sender<()>;

pub(super) fn statement(publish_grace: Option<i64>, floors: &Floors) -> String {
    let publish_grace = publish_grace.map_or_else(|| "NULL".to_owned(), |millis| millis.to_string());
    let queue_floors = floors
        .to_json()
        .map_or_else(|| "NULL".to_owned(), |json| format!("'{}'", json.to_string().replace('\'', "''")));
    format!(
        include_str!("sql/promote.sql"),
        first_mark = floors.first_mark(),
        max_marks = MAX_MARKS,
        promote_keys = promote_keys(&publish_grace, &queue_floors)
    )
}

/// The part of a statement that makes the heads. The arguments are SQL expressions.
pub(super) fn promote_keys(publish_grace: &str, floors: &str) -> String {
    format!(
        include_str!("sql/promote_keys.sql"),
        publish_grace = publish_grace,
        above_floor = above_floor(floors, "t.target")
    )
}

/// Waits until the keys of a committed write have their heads. That write must not time out because of this,
/// so it waits for only half of the time that is left. If the promotion fails, the marks stay for the next
/// one.
pub(super) async fn promote(inner: &Inner, deadline: Instant) {
    let (request, ended) = oneshot::channel();
    if inner.promotions.send(request).is_ok() {
        let timeout = deadline.saturating_duration_since(inner.ports.clock.instant()) / 2;
        let _ended_or_late = tokio::time::timeout(timeout, ended).await;
    }
}

/// Promotes for as long as the store runs. Requests that arrive together share a statement.
pub(super) async fn run(inner: &Inner, mut requests: mpsc::UnboundedReceiver<Request>) {
    let mut has_more = false;
    loop {
        let mut waiting = Vec::new();
        let timeout = if has_more { Duration::ZERO } else { POLL_INTERVAL };
        let _requested_or_due =
            tokio::time::timeout(timeout, requests.recv_many(&mut waiting, MAX_MARKS)).await;

        // The floor of an idle node does not rise, so its poll would hold the lock for longer and longer. The
        // scan below the floors asks for a promotion if it finds a mark.
        if waiting.is_empty() && !has_more && inner.floors.is_enabled() {
            continue;
        }
        has_more = promote_marked(inner).await.unwrap_or_else(|error| {
            tracing::debug!(%error, "the heads of ordering keys could not be promoted yet");
            false
        });
    }
}

/// Returns whether marks may be left.
async fn promote_marked(inner: &Inner) -> Result<bool, PgError> {
    let query = format!("{LOCK};\n{}", statement(dispatch::publish_grace(inner), &inner.floors));
    let deadline = inner.default_deadline();
    let guard = inner.work.acquire(deadline).await?;
    let rows = guard.finish_with_script("promoting the heads of ordering keys", &query).await?;

    let mut has_more = false;
    let mut heads = Vec::new();
    // The first row is that of the lock.
    for row in rows.iter().skip(1) {
        has_more = row::get(row, "has_more")?;
        if let Some(id) = row::get(row, "last_mark")? {
            inner.floors.record_promoted_mark(id);
        }
        if row::get::<Option<Uuid>>(row, "id")?.is_some() {
            heads.push(QueuedMessage::read(row)?);
        }
    }
    dispatch::dispatch(inner, heads, deadline).await;
    Ok(has_more)
}
