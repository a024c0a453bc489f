//! One round: lock, read, send, and write the results. A row is deleted only after the hub has accepted it or found it expired,
//! so a crash at any point repeats rows with their idempotency keys, and loses none.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::join_all;
use hub_core::id::ServiceName;
use hub_storage::outgoing::{self, BlockedRow, Database, ReadLimit, Row, RowChanges, Table};
use message_hub_client::{Call, Client, Error, Problem, source};
use serde_json::{Value, json};
use tokio::time::error::Elapsed;
use tokio::time::timeout;

use super::batch::Batch;
use super::entry::{MAX_ROW_BYTES, ParsedRow};
use super::monitor::Monitor;
use crate::batch_policy::{
    BatchResponse, MAX_BATCH_BYTES, MAX_BATCH_SIZE, atomic_results, may_accept_smaller,
};

const BATCH_PATH: &str = "/api/v1/messages/batch";
const READ_LIMIT: ReadLimit =
    ReadLimit { rows: MAX_BATCH_SIZE, bytes: MAX_BATCH_BYTES / 2, message_bytes: MAX_ROW_BYTES };

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// After a failover, the old server may never respond.
const DATABASE_TIMEOUT: Duration = Duration::from_secs(40);
/// A batch that has made progress ends after this time, so that its results are written before the lock expires.
const BATCH_TIMEOUT: Duration = Duration::from_secs(10);

/// How many sagas are started at a time.
const SAGA_CONCURRENCY: usize = 32;

#[derive(Debug, thiserror::Error)]
pub(super) enum RoundError {
    #[error(transparent)]
    Database(#[from] outgoing::Error),
    #[error("the database does not respond")]
    DatabaseTimeout(#[from] Elapsed),
    #[error(transparent)]
    Token(Error),
    #[error("the relay needs a hub of version 0.4 or later")]
    OldHub,
    #[error("the hub's response does not match the request")]
    Mismatch,
    #[error(transparent)]
    Hub(Error),
}

impl From<Error> for RoundError {
    fn from(error: Error) -> Self {
        match error.problem() {
            // A proxy's response has no code.
            Some(problem) if matches!(problem.status, 401 | 403) && !problem.code.is_empty() => {
                Self::Token(error)
            }
            Some(problem) if problem.errors.iter().any(|field| field.pointer == "/contexts") => Self::OldHub,
            _ => Self::Hub(error),
        }
    }
}

pub(super) struct Relay {
    database: Database,
    /// `None` after an error: to close the connection releases the lock.
    table: Option<Table>,
    client: Client,
    has_reached_hub: bool,
    sender: Option<ServiceName>,
    monitor: Arc<Monitor>,
}

impl Relay {
    pub(super) const fn new(
        database: Database,
        client: Client,
        sender: Option<ServiceName>,
        monitor: Arc<Monitor>,
    ) -> Self {
        Self { database, table: None, client, has_reached_hub: false, sender, monitor }
    }

    /// Returns how many rows have changed.
    pub(super) async fn round(&mut self) -> Result<usize, RoundError> {
        let mut table = match self.table.take() {
            Some(table) => table,
            None => self.database.connect(source::instant() + CONNECT_TIMEOUT).await?,
        };
        let mut changes = RowChanges::default();
        let mut batches = timeout(DATABASE_TIMEOUT, self.read(&mut table, &mut changes)).await??;

        // What the hub has responded counts even if a later request fails.
        let sent = self.send_all(&mut batches).await;
        for batch in batches {
            batch.finish(&mut changes);
        }

        timeout(DATABASE_TIMEOUT, table.end_round(&changes)).await??;
        self.table = Some(table);
        self.monitor.record_changes(&changes);

        sent.map(|()| {
            changes.accepted.len() + changes.expired.len() + changes.refused.len() + changes.blocked.len()
        })
    }

    /// Returns no batch if another relay has the lock. No key is in two batches.
    async fn read(&self, table: &mut Table, changes: &mut RowChanges) -> Result<Vec<Batch>, outgoing::Error> {
        let has_lock = table.begin_round().await?;
        self.monitor.record_oldest(table.oldest_seconds().await?);

        let mut batches = Vec::new();
        if has_lock {
            let due = self.entries(table.due(READ_LIMIT).await?);
            let unblocked = self.entries(table.unblocked(READ_LIMIT).await?);
            let pending = self.read_pending(table, changes).await?;
            batches.extend([due, unblocked, pending].map(Batch::new));
        }

        table.end_reads().await?;
        Ok(batches)
    }

    /// Blocks the new rows whose key has rows that wait, and returns the others.
    async fn read_pending(
        &self,
        table: &mut Table,
        changes: &mut RowChanges,
    ) -> Result<Vec<ParsedRow>, outgoing::Error> {
        let entries = self.entries(table.pending(READ_LIMIT).await?);
        let blocked_keys =
            table.blocked_keys(entries.iter().filter_map(|entry| entry.key.as_deref()).collect()).await?;

        let mut free = Vec::new();
        for entry in entries {
            match entry.key {
                Some(key) if blocked_keys.contains(&key) => {
                    changes.blocked.push(BlockedRow { row: entry.id, blocked_key: key })
                }
                _ => free.push(entry),
            }
        }
        Ok(free)
    }

    fn entries(&self, rows: Vec<Row>) -> Vec<ParsedRow> {
        rows.into_iter().map(|row| ParsedRow::new(row, self.sender.as_ref())).collect()
    }

    async fn send_all(&mut self, batches: &mut [Batch]) -> Result<(), RoundError> {
        // A wrong address or token shows at the start, and not only with the first row.
        if !self.has_reached_hub {
            self.client.send(Call::post(BATCH_PATH).json(r#"{"messages":[],"contexts":[]}"#)).await?;
            self.has_reached_hub = true;
        }

        for batch in &mut *batches {
            self.send(batch).await?;
        }

        // Sagas come last: they need the control group, and messages may pass without it.
        let deadline = source::instant() + BATCH_TIMEOUT;
        for batch in batches {
            self.start_sagas(batch, deadline).await?;
        }
        Ok(())
    }

    async fn start_sagas(&self, batch: &mut Batch, deadline: Instant) -> Result<(), RoundError> {
        for rows in batch.sagas().chunks(SAGA_CONCURRENCY) {
            let results = join_all(rows.iter().map(|(_, start)| start.send(&self.client))).await;

            let mut failure = None;
            for ((index, _), result) in rows.iter().zip(results) {
                match result {
                    Ok(()) => batch.record(&[*index], vec![None]),
                    // This includes a 403: a token without the scope for sagas still sends messages. A 5xx is not the row's fault.
                    Err(Error::Refused(problem)) if problem.status != 401 && problem.status < 500 => {
                        batch.record(&[*index], vec![Some(*problem)])
                    }
                    Err(error) => failure = Some(error),
                }
            }

            if let Some(error) = failure {
                return Err(error.into());
            }
            if source::instant() > deadline {
                break;
            }
        }
        Ok(())
    }

    async fn send(&self, batch: &mut Batch) -> Result<(), RoundError> {
        let deadline = source::instant() + BATCH_TIMEOUT;

        while let Some(part) = batch.next_part() {
            match self.client.send(Call::post(BATCH_PATH).json(batch.body(&part))).await {
                Ok(response) => {
                    batch.record(&part, parse_results(response.json::<BatchResponse>()?.results, part.len())?)
                }
                Err(Error::Refused(problem)) if let Some(results) = atomic_results(&problem, part.len()) => {
                    batch.record(&part, parse_results(results, part.len())?);
                }
                Err(Error::Refused(problem)) if part.len() > 1 && may_accept_smaller(&problem) => {
                    batch.split(part)
                }
                Err(Error::Refused(problem)) if concerns_row(&problem) => {
                    batch.record(&part, vec![Some(*problem)])
                }
                Err(error) => return Err(error.into()),
            }

            if source::instant() > deadline && batch.has_accepted() {
                break;
            }
        }
        Ok(())
    }
}

/// Whether a request with one row was refused for that row or its target, so that other rows may pass.
fn concerns_row(problem: &Problem) -> bool {
    let policies = problem.raw.as_ref().map(|body| &body["violated-policies"]);
    problem.status == 413 || policies == Some(&json!(["target"]))
}

fn parse_results(results: Vec<Value>, count: usize) -> Result<Vec<Option<Problem>>, RoundError> {
    if results.len() != count {
        return Err(RoundError::Mismatch);
    }

    let parse = |result: Value| match result.get("id") {
        Some(_) => Ok(None),
        None => serde_json::from_value(result).map(Some).map_err(|_| RoundError::Mismatch),
    };
    results.into_iter().map(parse).collect()
}
