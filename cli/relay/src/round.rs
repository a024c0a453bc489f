//! One round: lock, read, send, and write the results. A row is deleted only after the hub has accepted it,
//! or has shown that it is not needed. So a crash at any point repeats rows with their idempotency keys, and
//! loses none.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hub_core::id::ServiceName;
use hub_daemon::Reporter;
use hub_storage::outgoing::{
    self, BlockedRow, Candidates, Database, ReadLimit, ReadPhase, Row, RowChanges, RowId, Summary, Table,
    WritePhase,
};
use message_hub_client::batch::{MAX_BATCH_BYTES, MAX_BATCH_SIZE};
use message_hub_client::{Client, source};
use tokio::time::timeout;

use crate::batch::Batch;
use crate::entry::{DefaultSender, MAX_ROW_BYTES, ParsedRow, RowSource};
use crate::error::RoundError;
use crate::monitor::Monitor;
use crate::sender::Sender;

const READ_LIMIT: ReadLimit =
    ReadLimit { rows: MAX_BATCH_SIZE, bytes: MAX_BATCH_BYTES / 2, message_bytes: MAX_ROW_BYTES };

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// After a failover, the old server may never respond.
const DATABASE_TIMEOUT: Duration = Duration::from_secs(40);
const SUMMARY_INTERVAL: Duration = Duration::from_secs(1);
/// The same for an empty table in a file that shows no change.
const IDLE_SUMMARY_INTERVAL: Duration = Duration::from_secs(10);

/// A round that has reached its end.
#[derive(Default)]
pub(crate) struct RoundOutcome {
    /// Whether any row has changed.
    pub(crate) has_progress: bool,
    /// What needs an operator, although rows pass.
    pub(crate) fault: Option<RoundError>,
}

/// A table with its last summary.
struct OpenTable {
    table: Table,
    summary: Summary,
    summarized_at: Option<Instant>,
}

pub(crate) struct Relay {
    database: Database,
    /// `None` after an error of the database: to close the connection releases the lock.
    table: Option<OpenTable>,
    client: Client,
    /// `None` until the hub has responded, and after each failure.
    sender: Option<Sender>,
    default_sender: Option<ServiceName>,
    /// Rows that the hub has, and that may still be in the table. They are not sent again: the hub forgets
    /// their keys.
    undeleted: HashSet<RowId>,
    monitor: Arc<Monitor>,
    reporter: Arc<Reporter>,
}

impl Relay {
    pub(crate) fn new(
        database: Database,
        client: Client,
        default_sender: Option<ServiceName>,
        monitor: Arc<Monitor>,
        reporter: Arc<Reporter>,
    ) -> Self {
        Self {
            database,
            table: None,
            client,
            sender: None,
            default_sender,
            undeleted: HashSet::new(),
            monitor,
            reporter,
        }
    }

    pub(crate) async fn round(&mut self) -> Result<RoundOutcome, RoundError> {
        let mut open = match self.table.take() {
            Some(open) => open,
            None => {
                let table = self.database.connect(source::instant() + CONNECT_TIMEOUT).await?;
                OpenTable { table, summary: Summary::default(), summarized_at: None }
            }
        };

        let result = self.round_on(&mut open).await;
        if !matches!(result, Err(RoundError::Database(_) | RoundError::DatabaseTimeout(_))) {
            self.table = Some(open);
        }
        result
    }

    async fn round_on(&mut self, open: &mut OpenTable) -> Result<RoundOutcome, RoundError> {
        let now = source::instant();
        let is_idle = open.table.is_unchanged(now)? && open.summary.rows == 0;
        let interval = if is_idle { IDLE_SUMMARY_INTERVAL } else { SUMMARY_INTERVAL };
        if open.summarized_at.is_none_or(|at| now >= at + interval) {
            open.summary = timeout(DATABASE_TIMEOUT, open.table.summarize()).await??;
            if open.summarized_at.is_none() && open.summary.refused_rows > 0 {
                timeout(DATABASE_TIMEOUT, open.table.requeue_unordered_saga_rows()).await??;
            }
            open.summarized_at = Some(now);
            self.monitor.record_summary(open.summary.clone());
        }

        // This comes before the lock, so that a relay without a hub does not hold up one that has it.
        let is_token_refused = self.reporter.take_token_refusal();
        let sender = match self.sender.take() {
            Some(sender) if !is_token_refused => sender,
            _ => Sender::connect(&self.client).await?,
        };

        // Otherwise, a relay that starts on another service's table would send the rows there as its own.
        self.reporter.wait_for_first_report().await;
        let mut outcome =
            if is_idle { RoundOutcome::default() } else { self.relay_rows(open, &sender).await? };
        self.sender = Some(sender);

        if open.summary.may_hide_rows {
            outcome.fault = Some(outgoing::Error::RowSecurity.into());
        }
        Ok(outcome)
    }

    async fn relay_rows(
        &mut self,
        open: &mut OpenTable,
        sender: &Sender,
    ) -> Result<RoundOutcome, RoundError> {
        let mut changes = RowChanges::default();
        let charset = open.table.charset();
        let Some((writes, mut batches)) = timeout(DATABASE_TIMEOUT, self.read(open, &mut changes)).await??
        else {
            return Ok(RoundOutcome::default());
        };
        let sent_earlier = changes.accepted.len();

        // What the hub has responded counts even if a later request fails.
        let sent = sender.send_all(&mut batches).await;
        let mut ignored = 0;
        for batch in batches {
            for (row, why) in batch.ignored() {
                self.monitor.record_ignored(row, why);
                ignored += 1;
            }
            self.monitor.record_expired(batch.expired_rows());
            batch.finish(charset, &mut changes);
        }
        self.monitor.record_sent(changes.accepted.len() - sent_earlier - ignored);
        // Undeleted rows come first in the table, so they are among the accepted ones again unless they are
        // gone.
        if !changes.accepted.is_empty() {
            self.undeleted = changes.accepted.iter().cloned().collect();
        }

        let deleted = timeout(DATABASE_TIMEOUT, writes.commit(&mut changes)).await??;
        self.undeleted.retain(|row| !deleted.contains(&row.id));
        self.monitor.record_changes(&changes);
        sent?;

        // A row that is missed once may just have been deleted by somebody else.
        let undeletable = changes.accepted.iter().take(sent_earlier).find(|row| !deleted.contains(&row.id));
        Ok(RoundOutcome {
            has_progress: deleted.len() + changes.refused.len() + changes.blocked.len() > 0,
            fault: undeletable.map(|row| RoundError::Undeletable(row.id)),
        })
    }

    /// Returns `None` if another relay has the lock. No key is in two batches.
    async fn read<'a>(
        &self,
        open: &'a mut OpenTable,
        changes: &mut RowChanges,
    ) -> Result<Option<(WritePhase<'a>, [Batch; 3])>, outgoing::Error> {
        let OpenTable { table, summary, .. } = open;
        let charset = table.charset();
        let Some((mut reads, candidates)) = ReadPhase::begin(table, READ_LIMIT).await? else {
            return Ok(None);
        };

        let Candidates { due, unblocked, pending } = candidates;
        let source =
            RowSource { sender: self.default_sender(), charset, has_step_records: summary.has_step_records };
        let [due, unblocked, pending] =
            [due, unblocked, pending].map(|rows| self.parse_unsent(rows, source, changes));
        let pending = block_behind_waiting_rows(pending, &mut reads, changes).await?;
        let batches = [due, unblocked, pending].map(Batch::new);

        Ok(Some((reads.finish().await?, batches)))
    }

    /// Parses the rows, except those that only have to be deleted.
    fn parse_unsent(
        &self,
        rows: Vec<Row>,
        source: RowSource<'_>,
        changes: &mut RowChanges,
    ) -> Vec<ParsedRow> {
        let (sent, unsent): (Vec<_>, Vec<_>) =
            rows.into_iter().partition(|row| self.undeleted.contains(&row.id));
        changes.accepted.extend(sent.into_iter().map(|row| row.id));
        unsent.into_iter().map(|row| ParsedRow::new(row, source)).collect()
    }

    fn default_sender(&self) -> DefaultSender<'_> {
        match (self.reporter.shared_with(), &self.default_sender) {
            (Some(other), _) => DefaultSender::SharedWith(other),
            (None, Some(own)) => DefaultSender::Named(own),
            (None, None) => DefaultSender::Token,
        }
    }
}

/// Blocks the new rows whose key has rows that wait, and returns the others.
async fn block_behind_waiting_rows(
    entries: Vec<ParsedRow>,
    reads: &mut ReadPhase<'_>,
    changes: &mut RowChanges,
) -> Result<Vec<ParsedRow>, outgoing::Error> {
    let blocked_keys =
        reads.blocked_keys(entries.iter().filter_map(|entry| entry.key.as_deref()).collect()).await?;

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
