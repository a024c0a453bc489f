//! Erases a message with its copies, or a saga with its messages: in the store, in the control state and in
//! the shared cache.
//!
//! No step depends on what an earlier call has left, so a repeat completes an erasure that was cut off.

use std::time::{Duration, Instant};

use uuid::Uuid;

use super::resends::find_resends;
use crate::control::{ArchiveRow, Command, Reply, SagaCommand};
use crate::formats::Formats;
use crate::id::{MessageId, RequestId, SagaId};
use crate::message::{Filter, Record, Status};
use crate::port::{Consistency, Erasure, MessageStore, Replicator, SharedCache, StoreError, Submitted};
use crate::saga::{Saga, Sagas};
use crate::time::Timestamp;
use crate::topic::copies_of;

/// How many messages are read at a time in a search for copies.
const SEARCH_PAGE_SIZE: u32 = 500;

/// What an erasure has done.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ErasureReport {
    /// The messages whose content is gone, since now or earlier.
    pub messages: Vec<MessageId>,
    /// The same for a saga.
    pub saga: Option<SagaId>,
    /// The messages that keep their content, because they or their resends have not ended.
    pub skipped: Vec<(MessageId, Status)>,
    /// Set if resends from after this time may keep their content.
    pub resends_searched_to: Option<Timestamp>,
}

/// Carries out erasures.
pub struct Eraser<'a> {
    /// The messages and the archive.
    pub store: &'a dyn MessageStore,
    pub control: &'a dyn Replicator<Command, Reply>,
    /// The sagas in the control state, which must be newer than the messages to erase.
    pub sagas: &'a Sagas,
    /// The formats that the cluster writes.
    pub formats: Formats,
    pub cache: &'a dyn SharedCache,
    /// The time that the records show.
    pub now: Timestamp,
    /// The deadline of all calls.
    pub deadline: Instant,
}

impl Eraser<'_> {
    /// Erases a message that has ended, with its copies and resends, or with all of its saga. The saga must
    /// have ended, too.
    ///
    /// # Errors
    /// The store or the control group has failed. A part may be erased.
    pub async fn erase_with_related(&self, record: &Record) -> Result<ErasureReport, StoreError> {
        if let Some(saga) = record.message.saga_id()
            && let Some(report) = self.erase_saga(saga).await?
        {
            return Ok(report);
        }

        let mut messages = vec![record.message.id];
        messages.extend(self.copies(record).await?);
        let resends = find_resends(self.store, &record.message, &messages).await?;
        messages.extend(resends.to_erase);

        let mut report = self.erase_messages(messages).await?;
        report.skipped.extend(resends.to_keep);
        Ok(ErasureReport { resends_searched_to: resends.searched_to, ..report })
    }

    /// Erases only these messages.
    ///
    /// # Errors
    /// The store has failed.
    pub async fn erase_messages(&self, messages: Vec<MessageId>) -> Result<ErasureReport, StoreError> {
        self.write(messages, None).await
    }

    /// Erases a saga and its messages. `None` if no such saga has ended.
    ///
    /// # Errors
    /// The store or the control group has failed. A part may be erased.
    pub async fn erase_saga(&self, id: SagaId) -> Result<Option<ErasureReport>, StoreError> {
        let Some(mut saga) = self.ended_saga(id).await? else { return Ok(None) };
        if let Some(message) = self.unstored_end_message(&saga).await? {
            return Ok(Some(ErasureReport {
                skipped: vec![(message, Status::Pending)],
                ..ErasureReport::default()
            }));
        }
        saga.erase(self.now);

        // The archive comes first. It keeps this row when the leader archives the saga as the control state
        // has it.
        let messages = saga.moves().map(|one| one.message).chain(saga.end_message_id()).collect();
        let row = ArchiveRow::for_saga(&saga).into_iter().next();
        let report = self.write(messages, row).await?;

        if self.sagas.get(id).is_some() {
            let command = Command::Saga(SagaCommand::Erase { id, at: self.now });
            let proposal = Submitted { request: RequestId(Uuid::nil()), command };
            let proposed = self.control.propose(proposal, self.deadline).await;
            proposed.map_err(|error| StoreError::Unknown(format!("the saga is erased in part: {error}")))?;
        }
        Ok(Some(ErasureReport { saga: Some(id), ..report }))
    }

    /// The end message, if the leader may still have to make it from the replies. A saga is forgotten only
    /// after that.
    async fn unstored_end_message(&self, saga: &Saga) -> Result<Option<MessageId>, StoreError> {
        let may_be_unstored = saga.erased_at.is_none() && self.sagas.get(saga.id).is_some();
        let Some(id) = saga.end_message_id().filter(|_| may_be_unstored) else { return Ok(None) };

        let stored = self.store.get(id, Consistency::Linearizable, self.deadline).await?;
        Ok(stored.is_none().then_some(id))
    }

    async fn ended_saga(&self, id: SagaId) -> Result<Option<Saga>, StoreError> {
        if let Some(saga) = self.sagas.get(id) {
            return Ok(saga.ended_at().map(|_| Saga::clone(saga)));
        }

        let row = self.store.list_archive(id.0, 1, self.deadline).await?.pop();
        row.filter(|row| row.id == id.0).map_or(Ok(None), ArchiveRow::into_saga)
    }

    /// The copies of a message that may be a publication.
    async fn copies(&self, record: &Record) -> Result<Vec<MessageId>, StoreError> {
        let recorded = copies_of(record);
        let was_delivered_directly = record.status == Status::Delivered && recorded.is_none();
        if was_delivered_directly || record.message.publication().is_some() {
            return Ok(Vec::new());
        }

        let is_first_attempt = record.attempts.last().is_some_and(|attempt| attempt.number == 1);
        match recorded.filter(|_| is_first_attempt) {
            Some(copies) => Ok(copies.into_iter().map(|(_, id)| id).collect()),
            // A fan-out that was cut off has recorded none of its copies.
            None => self.search_copies(record).await,
        }
    }

    async fn search_copies(&self, record: &Record) -> Result<Vec<MessageId>, StoreError> {
        let message = &record.message;
        let filter = Filter {
            sender: Some(message.sender.clone()),
            created_after: Some(message.created_at),
            created_before: Some(message.created_at.plus(Duration::from_millis(1))),
            ..Filter::default()
        };
        let is_copy = |other: &&Record| other.message.publication().is_some_and(|(_, id)| id == message.id);

        let mut copies = Vec::new();
        let mut after = None;
        loop {
            let page = self.store.list(&filter, after, SEARCH_PAGE_SIZE).await?;
            if let Some(id) = page.damaged.first() {
                return Err(StoreError::Corrupt(format!("message {id} may be a copy, and cannot be read")));
            }

            copies.extend(page.items.iter().filter(is_copy).map(|copy| copy.message.id));
            after = page.next;
            if after.is_none() {
                return Ok(copies);
            }
        }
    }

    async fn write(
        &self,
        ids: Vec<MessageId>,
        saga: Option<ArchiveRow>,
    ) -> Result<ErasureReport, StoreError> {
        let removes_ordering_keys = self.formats >= Formats::V0_7;
        let erasure = Erasure { messages: ids.clone(), saga, at: self.now, removes_ordering_keys };
        let statuses = self.store.erase(erasure, self.deadline).await?;

        let mut report = ErasureReport::default();
        for (id, status) in ids.into_iter().zip(statuses) {
            match status {
                Some(status) if status.is_final() => report.messages.push(id),
                Some(status) => report.skipped.push((id, status)),
                None => {}
            }
        }

        self.cache.forget_finished(&report.messages).await;
        Ok(report)
    }
}
