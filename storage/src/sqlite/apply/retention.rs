//! Deletes history for the byte limit, keeps the deleted messages from being stored again, and sets the
//! retention of keys.

use std::collections::HashSet;
use std::sync::LazyLock;
use std::time::Duration;

use hub_core::id::MessageId;
use hub_core::port::SweepReport;

use super::applier::Applier;
use crate::sqlite::bulk::{BulkStatement, bind_id};
use crate::sqlite::command::{Insert, Item, TrimHistory};
use crate::sqlite::error::DbError;
use crate::sqlite::migrations;
use crate::sqlite::table::retention::{self, Retention};
use crate::sqlite::table::{messages, tombstones};

static SELECT_FINISHED: LazyLock<BulkStatement> = LazyLock::new(|| {
    let head = "SELECT m.seq AS seq, m.id AS id FROM messages m INDEXED BY messages_id \
         WHERE m.status IN ('delivered', 'cancelled', 'expired', 'discarded') AND m.id";
    BulkStatement::in_list("looking for finished messages", head)
});

impl Applier<'_> {
    pub(super) fn retention(&self) -> Retention {
        self.machine.retention.unwrap_or_default()
    }

    /// Whether the log has had an entry that only version 0.4 can apply.
    pub(super) const fn is_v0_4(&self) -> bool {
        self.machine.retention.is_some()
    }

    pub(super) async fn upgrade_to_v0_4(&mut self) -> Result<(), DbError> {
        if self.is_v0_4() { Ok(()) } else { self.store_retention(Retention::default()).await }
    }

    pub(super) async fn trim_history(&mut self, trim: TrimHistory) -> Result<SweepReport, DbError> {
        self.flush().await?;
        let before = self.retention();
        self.store_retention(Retention { trimmed_until: before.trimmed_until.max(trim.until), ..before })
            .await?;

        // While the limit is at work, no message may get old enough for a sweep. So old tombstones go here,
        // faster than new ones come.
        let mut session = self.connection.transaction().await?;
        let limit = u32::try_from(2 * trim.messages.len()).unwrap_or(u32::MAX);
        tombstones::prune(session.sql(), self.clock().minus(trim.retention), limit).await?;
        tombstones::insert(session.sql(), &trim.tombstones, trim.until).await?;
        let rows = SELECT_FINISHED.fetch(session.sql(), &trim.messages, bind_id).await?;
        drop(session);

        Ok(SweepReport { pruned: self.delete_rows(&rows).await? as u64, ..SweepReport::default() })
    }

    pub(super) async fn set_key_retention(&mut self, keys: Duration) -> Result<(), DbError> {
        self.flush().await?;
        self.store_retention(Retention { keys, ..self.retention() }).await?;

        // The set may hold keys that a sweep has deleted. A longer retention would revive them, but only on
        // this node.
        let cached: Vec<_> = self.set.keys.keys().cloned().collect();
        self.set.keys = self.idempotency.find(self.connection.lock().await?.sql(), &cached).await?;
        Ok(())
    }

    /// The messages with derived ids that must not be stored, because the byte limit may have taken an
    /// earlier copy. Only a leader that was frozen or cut off sends those: a message with a tombstone, or the
    /// fan-out's copy of a finished publication.
    pub(super) async fn find_trimmed(&mut self, insert: &Insert) -> Result<HashSet<MessageId>, DbError> {
        let Some(Retention { trimmed_until, .. }) = self.machine.retention else { return Ok(HashSet::new()) };

        let (mut copies, mut others) = (Vec::new(), Vec::new());
        for Item { message, .. } in
            insert.items.iter().filter(|item| item.message.created_at <= trimmed_until)
        {
            let Some(extras) = message.extras.as_ref().filter(|extras| !extras.backfill) else { continue };
            copies.extend(extras.publication_id.map(|publication| (message.id, publication)));
            others.extend(extras.is_from_saga_or_schedule().then_some(message.id));
        }
        if copies.is_empty() && others.is_empty() {
            return Ok(HashSet::new());
        }

        self.flush().await?;
        let mut session = self.connection.lock().await?;
        let publications: Vec<_> = copies.iter().map(|(_, publication)| *publication).collect();
        let unfinished = messages::unfinished(session.sql(), &publications).await?;

        let mut trimmed = tombstones::find(session.sql(), &others).await?;
        trimmed.extend(
            copies.iter().filter(|(_, publication)| !unfinished.contains(publication)).map(|(copy, _)| *copy),
        );
        Ok(trimmed)
    }

    async fn store_retention(&mut self, value: Retention) -> Result<(), DbError> {
        let is_upgrade = self.machine.retention.replace(value).is_none();
        if is_upgrade {
            // These are the last keys that go into the old table.
            self.flush().await?;
            self.migrate(&migrations::ORDERING_MARK).await?;
            self.migrate(&migrations::RETENTION).await?;
        }

        let mut session = self.connection.transaction().await?;
        if is_upgrade {
            self.idempotency.check_old_table(session.sql()).await?;
        }
        retention::write(session.sql(), value).await
    }
}
