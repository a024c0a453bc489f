//! Erases the content of messages and sagas. SQLite leaves the old bytes in unused space, until the file is
//! compacted.

use hub_core::message::Status;
use hub_core::port::Erasure;

use super::applier::Applier;
use crate::sqlite::error::DbError;
use crate::sqlite::table::{archive, attempts, erasures, messages, pending_compaction};

impl Applier<'_> {
    /// Returns the state of each message.
    pub(super) async fn erase(&mut self, erasure: Erasure) -> Result<Vec<Option<Status>>, DbError> {
        self.upgrade_to_v0_4().await?;
        self.flush().await?;

        let statuses: Vec<_> = erasure.messages.iter().map(|id| self.status(*id)).collect();
        let mut ended = erasure.messages;
        ended.retain(|id| self.status(*id).is_some_and(Status::is_final));
        if ended.is_empty() && erasure.saga.is_none() {
            return Ok(statuses);
        }

        let mut session = self.connection.transaction().await?;
        for id in &ended {
            messages::erase(session.sql(), *id, erasure.at, erasure.removes_ordering_keys).await?;
            self.set.mark_written(*id);
            self.entry_hash.add("erased", *id, 0);
        }
        attempts::erase(session.sql(), &ended).await?;
        erasures::insert(session.sql(), &ended, erasure.at).await?;
        if let Some(saga) = erasure.saga {
            archive::replace(session.sql(), saga.into()).await?;
        }

        let since = *self.machine.erased_since.get_or_insert(self.machine.clock);
        pending_compaction::write(session.sql(), since).await?;
        Ok(statuses)
    }
}
