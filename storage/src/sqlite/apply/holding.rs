//! Held messages, and the archive of transactions.

use std::sync::Arc;

use hub_core::id::MessageId;
use hub_core::message::{Status, Transition};
use hub_core::time::Timestamp;

use super::work::{Fate, Work};
use crate::sqlite::command::{ForgetArchived, Given};
use crate::sqlite::fault::Fault;
use crate::sqlite::row::{self, Open};

/// Held messages that have expired.
const ENDED: &str = "SELECT h.id FROM held h INDEXED BY held_end \
     WHERE h.expires_at IS NOT NULL AND h.expires_at <= ?1 ORDER BY h.expires_at, h.id LIMIT ?2";

const NEXT: &str = "SELECT min(h.expires_at) FROM held h INDEXED BY held_end WHERE h.expires_at IS NOT NULL";

const OLD: &str = "DELETE FROM archive WHERE id IN (SELECT a.id FROM archive a INDEXED BY archive_age \
     WHERE a.ended_at < ?1 ORDER BY a.ended_at, a.id LIMIT ?2)";

impl Work<'_> {
    /// Releases or drops a held message. Returns its status afterwards; `None` if there is no such message.
    pub(super) fn end_hold(&mut self, given: Given) -> Option<Status> {
        let status = self.status(given.message)?;
        match given.dropped {
            _ if status != Status::Held => Some(status),
            None => self.release(given.message),
            Some(reason) => self.end_held(given.message, Transition::Cancel, Some(reason)),
        }
    }

    /// Releases a message for delivery. The time it was held does not count towards its age or its waiting time.
    fn release(&mut self, id: MessageId) -> Option<Status> {
        let clock = self.clock();
        let slot = self.set.slots.get_mut(&id)?;
        let known = slot.known.as_mut()?;
        let status = known.status.after(Transition::Unhold, false)?;
        known.status = status;
        let open = Open {
            id,
            seq: slot.seq,
            target: known.target.clone(),
            priority: known.priority,
            status,
            created_at: known.created_at,
            due: known.deliver_at.map_or(clock, |at| at.max(clock)),
            expires_at: known.expires_at,
            too_old_at: clock.plus(known.too_old_at.since(known.created_at)),
            attempt: 0,
            retry_count: 0,
            may_have_arrived: false,
            hold: None,
            error: None,
            bytes: known.bytes,
        };
        let target = open.target.clone();
        let due = open.due;
        let bytes = open.bytes;
        slot.open = Some(open);
        self.set.unheld.push(id);
        self.touch(id);
        self.count(&target, |counters| {
            counters.depth += 1;
            counters.bytes += bytes;
        });
        self.waits(&target, due, clock);
        Some(status)
    }

    /// Ends a held message without delivery.
    fn end_held(&mut self, id: MessageId, how: Transition, error: Option<Arc<str>>) -> Option<Status> {
        let clock = self.clock();
        let slot = self.set.slots.get_mut(&id)?;
        let known = slot.known.as_mut()?;
        let status = known.status.after(how, false)?;
        known.status = status;
        known.error.clone_from(&error);
        slot.fate = Some(Fate {
            seq: slot.seq,
            status,
            processed_at: Some(clock),
            retry_count: 0,
            attempt: 0,
            may_have_arrived: false,
            dead_reason: None,
            error,
            last_request: None,
        });
        self.set.unheld.push(id);
        self.touch(id);
        Some(status)
    }

    /// Ends held messages that have expired; returns how many.
    pub(super) async fn expire_held(&mut self, limit: u32) -> Result<usize, Fault> {
        let ended = sqlx::query(ENDED).bind(self.clock().as_millis()).bind(limit);
        let rows = ended.fetch_all(&mut *self.connection).await;
        let rows = rows.map_err(Fault::sql("looking for held messages that have expired"))?;
        let ids = rows.iter().map(|found| row::message_id(row::get(found, 0, "id")?));
        let ids = ids.collect::<Result<Vec<_>, _>>()?;
        let unknown: Vec<_> = ids.iter().copied().filter(|id| !self.set.slots.contains_key(id)).collect();
        self.load_whole(&unknown).await?;
        for id in &ids {
            self.end_held(*id, Transition::Expire, None);
        }
        Ok(ids.len())
    }

    /// When the next held message expires.
    pub(super) async fn next_held_end(&mut self) -> Result<Option<Timestamp>, Fault> {
        let next: Option<i64> = sqlx::query_scalar(NEXT)
            .fetch_one(&mut *self.connection)
            .await
            .map_err(Fault::sql("looking for the next expiry of a held message"))?;
        Ok(next.map(Timestamp::from_millis))
    }

    pub(super) async fn forget_archived(&mut self, old: ForgetArchived) -> Result<(), Fault> {
        self.flush().await?;
        let gone = sqlx::query(OLD).bind(old.before.as_millis()).bind(old.limit);
        let gone = gone.execute(&mut *self.connection).await;
        gone.map(drop).map_err(Fault::sql("deleting old transactions"))
    }
}
