//! Held messages, and the archive of transactions.

use std::sync::Arc;

use hub_core::hold::NEVER_RELEASED;
use hub_core::id::MessageId;
use hub_core::message::{Status, Transition};
use hub_core::time::Timestamp;

use super::applier::Applier;
use crate::sqlite::column;
use crate::sqlite::command::{HoldDecision, PruneArchive, Sweep};
use crate::sqlite::error::DbError;
use crate::sqlite::table::deliveries::{DeliveryRow, renewed_too_old_at};
use crate::sqlite::table::messages::RowUpdate;
use crate::sqlite::table::release_places;

/// Held messages that have expired.
const SELECT_EXPIRED: &str = "SELECT h.id AS id FROM held h INDEXED BY held_end \
     WHERE h.expires_at IS NOT NULL AND h.expires_at <= ?1 ORDER BY h.expires_at, h.id LIMIT +?2";

const SELECT_NEXT_EXPIRY: &str =
    "SELECT min(h.expires_at) FROM held h INDEXED BY held_end WHERE h.expires_at IS NOT NULL";

const PRUNE_ARCHIVE: &str = "DELETE FROM archive WHERE id IN (SELECT a.id FROM archive a INDEXED BY archive_age \
     WHERE a.ended_at < ?1 ORDER BY a.ended_at, a.id LIMIT +?2)";

impl Applier<'_> {
    /// Releases or drops held messages. Returns the status of each afterwards; `None` if there is no such
    /// message.
    pub(super) async fn end_holds(
        &mut self,
        decisions: Vec<HoldDecision>,
    ) -> Result<Vec<Option<Status>>, DbError> {
        let mut statuses = Vec::with_capacity(decisions.len());
        let mut places = Vec::new();
        for decision in decisions {
            let id = decision.message;
            let was_held = self.status(id) == Some(Status::Held);
            statuses.push(self.end_hold(decision));

            if was_held
                && let Some(position) = self.set.delivery(id).and_then(|delivery| delivery.position.as_ref())
            {
                places.push((id, position.place));
            }
        }

        if self.is_v0_4() && !places.is_empty() {
            release_places::insert(self.connection.transaction().await?.sql(), &places).await?;
        }
        Ok(statuses)
    }

    fn end_hold(&mut self, decision: HoldDecision) -> Option<Status> {
        let status = self.status(decision.message)?;
        match decision.drop_reason {
            _ if status != Status::Held => Some(status),
            None => self.release(decision.message),
            Some(reason) => self.end_held(decision.message, Transition::Cancel, Some(reason)),
        }
    }

    /// Releases a message for delivery. The time it was held does not count towards its age or its waiting
    /// time.
    fn release(&mut self, id: MessageId) -> Option<Status> {
        let clock = self.clock();
        let cached = self.set.get_mut(id)?;
        let state = cached.state.as_mut()?;
        let status = state.status.after(Transition::Unhold, false)?;
        state.status = status;
        cached.has_hold_ended = true;
        let key = state.ordering_key.clone();
        let mut delivery = DeliveryRow {
            id,
            seq: cached.seq,
            target: state.target.clone(),
            priority: state.priority,
            status,
            created_at: state.created_at,
            due: state.deliver_at.map_or(clock, |at| at.max(clock)),
            expires_at: state.expires_at,
            too_old_at: renewed_too_old_at(state.created_at, state.too_old_at, clock),
            attempt: 0,
            retry_count: 0,
            may_have_arrived: false,
            holder: None,
            error: None,
            bytes: state.bytes,
            position: None,
            flow: state.flow,
        };
        self.enqueue(&mut delivery, key);
        self.reopen(delivery);
        Some(status)
    }

    /// Ends a held message without delivery.
    fn end_held(&mut self, id: MessageId, transition: Transition, error: Option<Arc<str>>) -> Option<Status> {
        let clock = self.clock();
        let cached = self.set.get_mut(id)?;
        let state = cached.state.as_mut()?;
        let status = state.status.after(transition, false)?;
        state.status = status;
        cached.has_hold_ended = true;
        state.error.clone_from(&error);
        cached.update = Some(RowUpdate {
            seq: cached.seq,
            status,
            processed_at: Some(clock),
            retry_count: 0,
            attempt: 0,
            may_have_arrived: false,
            dead_reason: None,
            error,
            last_request: None,
        });
        self.effects.ended.push(id);
        self.mark_dirty(id);
        Some(status)
    }

    /// Ends held messages that have expired; returns how many.
    pub(super) async fn expire_held(&mut self, sweep: &Sweep) -> Result<usize, DbError> {
        let ended = sqlx::query(SELECT_EXPIRED).bind(self.clock().as_millis()).bind(sweep.limit);
        let rows = ended.fetch_all(self.connection.lock().await?.sql()).await;
        let rows = rows.map_err(DbError::sql("looking for held messages that have expired"))?;
        let ids = rows.iter().map(|row| column::message_id(row, "id"));
        let ids = ids.collect::<Result<Vec<_>, _>>()?;
        let unknown: Vec<_> = ids.iter().copied().filter(|id| self.set.get(*id).is_none()).collect();
        self.load_messages(&unknown).await?;
        for id in &ids {
            self.end_held(*id, Transition::Expire, sweep.marks_unreleased.then(|| NEVER_RELEASED.into()));
        }
        Ok(ids.len())
    }

    /// When the next held message expires.
    pub(super) async fn next_held_expiry(&mut self) -> Result<Option<Timestamp>, DbError> {
        let next: Option<i64> = sqlx::query_scalar(SELECT_NEXT_EXPIRY)
            .fetch_one(self.connection.lock().await?.sql())
            .await
            .map_err(DbError::sql("looking for the next expiry of a held message"))?;
        Ok(next.map(Timestamp::from_millis))
    }

    pub(super) async fn prune_archive(&mut self, old: PruneArchive) -> Result<(), DbError> {
        self.flush().await?;
        let gone = sqlx::query(PRUNE_ARCHIVE).bind(old.before.as_millis()).bind(old.limit);
        let gone = gone.execute(self.connection.transaction().await?.sql()).await;
        gone.map(drop).map_err(DbError::sql("deleting old transactions"))
    }
}
