//! Sends rows until the hub has accepted or refused each, and keeps the journal ahead of the requests.

use std::collections::HashSet;
use std::time::Duration;

use hub_storage::postgres::LegacyMessage;
use hub_types::message::{AcceptedView, BatchItem};
use message_hub_client::batch::{
    DEFAULT_BACKOFF, STALL_TIMEOUT, backoff_for, is_key_reused, is_transient, may_accept_smaller,
};
use message_hub_client::{Client, Error, Problem, source};
use uuid::Uuid;

use super::batch;
use super::journal::{Journal, JournalEntry, RowState, SendAttempt};
use super::report::Report;
use crate::Failure;
use crate::commands::store::progress::Progress;

pub(super) struct Importer {
    pub(super) client: Client,
    /// The subject of the token.
    pub(super) caller: Option<String>,
    /// How long the hub remembers an idempotency key.
    pub(super) key_retention: Duration,
    pub(super) allow_unregistered: bool,
    pub(super) resend_unknown: bool,
    pub(super) journal: Journal,
    pub(super) report: Report,
    pub(super) progress: Progress,
}

impl Importer {
    /// Fails if the hub takes none of the rows for [`STALL_TIMEOUT`].
    pub(super) async fn import(&mut self, mut rows: Vec<LegacyMessage>) -> Result<(), Failure> {
        let mut batch_size = rows.len();
        let mut last_progress = source::instant();
        let mut has_warned = false;
        loop {
            let attempt = SendAttempt { unix_seconds: source::unix_seconds(), caller: self.caller.clone() };
            rows.retain(|row| self.needs_sending(row.id, &attempt));
            self.progress.update(self.report.done(), self.report.selected);
            if rows.is_empty() {
                return Ok(());
            }
            let count = batch::count_fitting(&rows).min(batch_size);
            let mut batch: Vec<_> = rows.drain(..count).collect();
            let error = self.send(&mut batch, attempt).await?;
            if batch.len() < count {
                last_progress = source::instant();
            }
            let is_refused_whole = batch.len() == count;
            rows.splice(..0, batch);

            let Some(error) = error else { continue };
            let can_split = is_refused_whole && count > 1 && error.problem().is_some_and(may_accept_smaller);
            if can_split {
                batch_size = count / 2;
            }
            let backoff = match &error {
                Error::Refused(problem) if is_retryable(problem) => backoff_for(problem),
                Error::Refused(_) if can_split => continue,
                Error::Unreachable { .. } | Error::Unknown { .. } => DEFAULT_BACKOFF,
                _ => return Err(error.into()),
            };
            if last_progress.elapsed() > STALL_TIMEOUT {
                return Err(error.into());
            }
            if is_refused_whole && !std::mem::replace(&mut has_warned, true) {
                self.progress
                    .note(&format!("waiting: {}", error.to_string().lines().next().unwrap_or_default()));
            }
            tokio::time::sleep(backoff).await;
        }
    }

    /// Reports the row if it is not to be sent.
    fn needs_sending(&mut self, row: Uuid, attempt: &SendAttempt) -> bool {
        match self.journal.state(row, attempt, self.key_retention) {
            RowState::Accepted => self.report.imported_before += 1,
            RowState::Unknown if !self.resend_unknown => self.report.unknown.push(row),
            RowState::Unsent | RowState::InDoubt | RowState::Unknown => return true,
        }
        false
    }

    /// Sends one request. Leaves the rows without a final result in `rows`, and returns why they have none.
    async fn send(
        &mut self,
        rows: &mut Vec<LegacyMessage>,
        attempt: SendAttempt,
    ) -> Result<Option<Error>, Failure> {
        // A row that is in doubt keeps the time of its first request, and a refusal of this one does not end
        // the doubt.
        let ids = rows.iter().map(|row| row.id);
        let fresh: HashSet<Uuid> = ids
            .filter(|row| self.journal.state(*row, &attempt, self.key_retention) != RowState::InDoubt)
            .collect();
        self.record(vec![JournalEntry::Sending { attempt, rows: fresh.iter().copied().collect() }])?;

        let results = match batch::send(&self.client, rows, self.allow_unregistered).await {
            Ok(results) => results,
            Err(Error::Refused(problem)) if rows.len() == 1 && may_accept_smaller(&problem) => {
                vec![BatchItem::Refused(problem)]
            }
            Err(error) => {
                if matches!(error, Error::Unreachable { .. }) || error.problem().is_some_and(had_no_effect) {
                    self.record(fresh.into_iter().map(|row| JournalEntry::Refused { row }).collect())?;
                }
                return Ok(Some(error));
            }
        };
        let mut entries = Vec::new();
        let mut error = None;
        for (row, result) in std::mem::take(rows).into_iter().zip(results) {
            match result {
                BatchItem::Accepted(AcceptedView { id, replayed, .. }) => {
                    entries.push(JournalEntry::Accepted { row: row.id, message: Some(id.0) });
                    self.report.imported += u64::from(!replayed);
                    self.report.imported_before += u64::from(replayed);
                }
                BatchItem::Refused(problem) if is_key_reused(&problem) => {
                    entries.push(JournalEntry::Accepted { row: row.id, message: None });
                    self.report.imported_before += 1;
                }
                BatchItem::Refused(problem) => {
                    if fresh.contains(&row.id) && had_no_effect(&problem) {
                        entries.push(JournalEntry::Refused { row: row.id });
                    }
                    if is_retryable(&problem) {
                        rows.push(row);
                        error = Some(Error::Refused(problem));
                    } else {
                        self.report.add_refusal(row.id, &problem);
                    }
                }
            }
        }
        self.record(entries)?;
        Ok(error)
    }

    fn record(&mut self, entries: Vec<JournalEntry>) -> Result<(), Failure> {
        self.journal.append(entries).map_err(Failure::failed)
    }
}

fn had_no_effect(problem: &Problem) -> bool {
    !problem.is_unknown()
}

fn is_retryable(problem: &Problem) -> bool {
    is_transient(problem) || problem.is_unknown()
}
