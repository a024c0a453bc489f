//! The projection of transactions in the table `transactions`, for people who query the database. The hub
//! itself bases no decision on it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use hub_core::port::{Clock, ProjectionError, StoreError, TransactionProjection as Port};
use hub_core::time::Timestamp;
use hub_core::transaction::{Branch, BranchEnd, Decision, Transaction, TransactionId, Vote};
use parking_lot::Mutex;
use serde_json::{Value, json};
use sqlx::Postgres;
use sqlx::postgres::PgArguments;
use sqlx::query::Query;
use uuid::Uuid;

use super::connector::Connector;
use super::pool::Pool;
use super::pool_handle::PoolHandle;
use super::row::{self, millis};
use super::setup::SetupError;
use super::text;
use crate::ServerUrl;

/// Keeps rows of a later state. Repairs rows of the same state.
const UPSERT: &str = "INSERT INTO transactions AS c (id, status, participants, messages, outcome, reason, created_at, expires_at, \
      decided_at, finished_at, version, epoch, decision_index, metadata, revision, generation) \
     SELECT t.id, t.status, t.participants::jsonb, t.messages::jsonb, t.outcome, t.reason, hub_time(t.created), \
      hub_time(t.expires), hub_time(t.decided), hub_time(t.finished), t.version, t.epoch, t.decision_index, \
      CASE WHEN t.odd THEN coalesce(hub_jsonb(t.metadata), '{}') ELSE t.metadata::jsonb END, $16::int8, $17::int8 \
     FROM unnest($1::uuid[], $2::text[], $3::text[], $4::text[], $5::text[], $6::text[], $7::int8[], $8::int8[], $9::int8[], \
       $10::int8[], $11::int8[], $12::int8[], $13::int8[], $14::text[], $15::bool[]) \
      AS t(id, status, participants, messages, outcome, reason, created, expires, decided, finished, version, epoch, \
       decision_index, metadata, odd) \
     ORDER BY t.id \
     ON CONFLICT (id) DO UPDATE SET status = excluded.status, participants = excluded.participants, \
      messages = excluded.messages, outcome = excluded.outcome, reason = excluded.reason, created_at = excluded.created_at, \
      expires_at = excluded.expires_at, decided_at = excluded.decided_at, finished_at = excluded.finished_at, \
      version = excluded.version, epoch = excluded.epoch, decision_index = excluded.decision_index, \
      metadata = excluded.metadata, revision = excluded.revision, generation = excluded.generation \
     WHERE (c.generation, c.revision) <= (excluded.generation, excluded.revision)";
/// Transactions that have not ended. The condition matches that of an index.
macro_rules! open {
    () => {
        "status NOT IN ('committed', 'aborted')"
    };
}
const RETAIN: &str = concat!(
    "DELETE FROM transactions WHERE ",
    open!(),
    " AND NOT id = ANY ($1::uuid[]) AND (generation, revision) <= ($3::int8, $2::int8)"
);
const PRUNE: &str = "DELETE FROM transactions t USING (SELECT o.id FROM transactions o \
      WHERE o.finished_at < hub_now() - $1 * interval '1 millisecond' ORDER BY o.finished_at LIMIT $2) old WHERE t.id = old.id";
/// The number of open transactions, whether any row is of a later state, and whether one row is as new as it
/// was written.
const INSPECT: &str = concat!(
    "SELECT count(*) AS count, coalesce(bool_or((generation, revision) > ($2::int8, $1::int8)), false) AS superseded, \
      $3::uuid IS NULL OR EXISTS (SELECT 1 FROM transactions t WHERE t.id = $3 \
       AND (t.generation, t.revision) >= ($2::int8, $4::int8)) AS has_sentinel FROM transactions WHERE ",
    open!()
);

/// How long a row is kept after its transaction has ended.
const RETENTION: Duration = Duration::from_secs(7 * 24 * 3600);
/// Maximum number of old rows deleted at a time.
const MAX_PRUNE_ROWS: i64 = 2_000;

/// Writes the projection over a connection of its own, so that a locked table delays no message.
pub struct PgTransactionProjection {
    pool: PoolHandle,
    generation: i64,
    /// A row from the last write, with its revision. Its absence shows that the database has lost rows.
    sentinel: Mutex<Option<(Uuid, i64)>>,
}

impl PgTransactionProjection {
    /// For the cluster's `generation`. Connects to nothing yet.
    ///
    /// # Errors
    /// [`SetupError::Url`].
    pub fn new(
        url: impl Into<ServerUrl>,
        generation: u64,
        clock: Arc<dyn Clock>,
    ) -> Result<Self, SetupError> {
        let pool = Pool::new(Connector::new(url)?, 1, clock);
        let pool = PoolHandle::new(&Arc::new(pool), 1).for_projection();
        Ok(Self { pool, generation: generation.cast_signed(), sentinel: Mutex::default() })
    }
}

fn participant(branch: &Branch) -> Value {
    let vote = branch.vote.as_ref().map(|vote| match vote {
        Vote::Prepared => "prepared",
        Vote::ReadOnly => "read_only",
        Vote::No { .. } => "no",
    });
    let note = match (&branch.end, &branch.vote) {
        (
            BranchEnd::Stuck { reason: note }
            | BranchEnd::Heuristic { note }
            | BranchEnd::Resolved { note, .. },
            _,
        )
        | (_, Some(Vote::No { reason: note })) => Some(text::sanitize(note)),
        _ => None,
    };
    json!({
        "id": branch.participant.id,
        "service": branch.participant.service,
        "path": branch.participant.path.as_deref().map(text::sanitize),
        "vote": vote,
        "state": branch.end.into_str(),
        "note": note,
    })
}

fn projection_error(error: impl Into<StoreError>) -> ProjectionError {
    ProjectionError::Failed(error.into().to_string())
}

/// The insert statement, without the revision and generation, which are bound last.
fn insert(transactions: &[Arc<Transaction>]) -> Query<'_, Postgres, PgArguments> {
    let texts = |of: fn(&Transaction) -> String| {
        transactions.iter().map(|record| of(record)).collect::<Vec<String>>()
    };
    let words = |of: fn(&Decision) -> &'static str| {
        transactions.iter().map(|record| record.decision().map(of)).collect::<Vec<Option<&'static str>>>()
    };
    let times = |of: fn(&Transaction) -> Option<Timestamp>| {
        transactions.iter().map(|record| of(record).map(Timestamp::as_millis)).collect::<Vec<Option<i64>>>()
    };
    let numbers = |of: fn(&Transaction) -> Option<u64>| {
        transactions.iter().map(|record| of(record).map(u64::cast_signed)).collect::<Vec<Option<i64>>>()
    };
    let metadata: Vec<&str> =
        transactions.iter().map(|record| record.metadata.as_deref().unwrap_or("{}")).collect();
    let odd: Vec<bool> = metadata.iter().map(|text| text::may_be_invalid_jsonb(text)).collect();
    sqlx::query(UPSERT)
        .bind(transactions.iter().map(|record| record.id.0).collect::<Vec<Uuid>>())
        .bind(transactions.iter().map(|record| record.status().into_str()).collect::<Vec<_>>())
        .bind(texts(|record| record.branches.iter().map(participant).collect::<Value>().to_string()))
        .bind(texts(|record| json!(record.messages).to_string()))
        .bind(words(|decision| decision.outcome.into_str()))
        .bind(words(|decision| decision.reason.into_str()))
        .bind(times(|record| Some(record.created_at)))
        .bind(times(Transaction::expires_at))
        .bind(times(|record| record.decision().map(|decision| decision.at)))
        .bind(times(Transaction::ended_at))
        .bind(numbers(|record| Some(record.version)))
        .bind(numbers(|record| Some(record.epoch)))
        .bind(numbers(|record| record.decision().map(|decision| decision.index)))
        .bind(metadata)
        .bind(odd)
}

#[async_trait]
impl Port for PgTransactionProjection {
    async fn write(
        &self,
        transactions: Vec<Arc<Transaction>>,
        revision: u64,
        deadline: Instant,
    ) -> Result<(), ProjectionError> {
        let Some(last) = transactions.last() else { return Ok(()) };
        let query = insert(&transactions).bind(revision.cast_signed()).bind(self.generation);
        self.pool.write("copying transactions", deadline, query).await.map_err(projection_error)?;
        *self.sentinel.lock() = Some((last.id.0, revision.cast_signed()));
        Ok(())
    }

    async fn finish(
        &self,
        open: Option<Vec<TransactionId>>,
        revision: u64,
        deadline: Instant,
    ) -> Result<(), ProjectionError> {
        if let Some(open) = open {
            let ids: Vec<Uuid> = open.iter().map(|id| id.0).collect();
            let query = sqlx::query(RETAIN).bind(ids).bind(revision.cast_signed()).bind(self.generation);
            self.pool
                .write("removing copies of transactions", deadline, query)
                .await
                .map_err(projection_error)?;
        }
        let query = sqlx::query(PRUNE).bind(millis(RETENTION)).bind(MAX_PRUNE_ROWS);
        self.pool
            .write("removing old copies of transactions", deadline, query)
            .await
            .map_err(projection_error)?;
        // If the query removed an earlier row, that row is not lost.
        self.sentinel.lock().take_if(|(_, written)| *written < revision.cast_signed());
        Ok(())
    }

    /// The database may have lost rows, because it was restored or failed over to a standby that was behind.
    async fn is_intact(
        &self,
        open: usize,
        revision: u64,
        deadline: Instant,
    ) -> Result<bool, ProjectionError> {
        let sentinel = *self.sentinel.lock();
        let query = || {
            sqlx::query(INSPECT)
                .bind(revision.cast_signed())
                .bind(self.generation)
                .bind(sentinel.map(|(id, _)| id))
                .bind(sentinel.map(|(_, written)| written))
        };
        let rows = self.pool.read("looking at the copies of transactions", deadline, query).await;
        let rows = rows.map_err(projection_error)?;
        let row = rows
            .first()
            .ok_or_else(|| ProjectionError::Failed("no answer to the check of copies".to_owned()))?;
        let row_count: i64 = row::get(row, "count").map_err(projection_error)?;
        let superseded: bool = row::get(row, "superseded").map_err(projection_error)?;
        let has_sentinel: bool = row::get(row, "has_sentinel").map_err(projection_error)?;
        Ok(superseded || (usize::try_from(row_count) == Ok(open) && has_sentinel))
    }
}
