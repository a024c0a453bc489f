//! Ends messages that have expired or are too old, and deletes data past its retention.

use std::sync::LazyLock;

use hub_core::id::MessageId;
use hub_core::message::{DeadReason, Status, Transition};
use hub_core::port::SweepReport;
use hub_core::time::Timestamp;
use sqlx::AssertSqlSafe;
use sqlx::sqlite::SqliteRow;

use super::applier::{Applier, FinalState, decrease};
use crate::sqlite::bulk::BulkStatement;
use crate::sqlite::column::{self, blob};
use crate::sqlite::command::{PruneAudit, Sweep};
use crate::sqlite::error::DbError;
use crate::sqlite::table::messages::{PUBLICATION_IS_FINISHED, SELECT_PRUNABLE};
use crate::sqlite::table::{
    compressed_contents, deliveries, erasures, idempotency, message_flows, release_places, tombstones,
};

static SELECT_OVERDUE: LazyLock<String> = LazyLock::new(|| {
    format!(
        "SELECT {} FROM deliveries d INDEXED BY deliveries_end \
         WHERE d.owner IS NULL AND d.ends_at <= ?1 ORDER BY d.ends_at, d.id LIMIT +?2",
        deliveries::select_all()
    )
});

/// Ids begin with the time.
const PRUNE_AUDIT: &str =
    "DELETE FROM audit WHERE id IN (SELECT a.id FROM audit a WHERE a.id < ?1 ORDER BY a.id LIMIT +?2)";

const SELECT_NEXT_END: &str =
    "SELECT min(d.ends_at) FROM deliveries d INDEXED BY deliveries_end WHERE d.owner IS NULL";

static DELETE_MESSAGES: LazyLock<BulkStatement> =
    LazyLock::new(|| BulkStatement::in_list("deleting old messages", "DELETE FROM messages WHERE seq"));
static DELETE_ATTEMPTS: LazyLock<BulkStatement> =
    LazyLock::new(|| BulkStatement::in_list("deleting old attempts", "DELETE FROM attempts WHERE id"));

impl Applier<'_> {
    pub(super) async fn sweep(&mut self, sweep: Sweep) -> Result<SweepReport, DbError> {
        let clock = self.clock();
        let expired_claims = self.expire_claims(sweep.limit).await?;
        let expired_locks = self.expire_key_locks(sweep.limit);
        self.flush().await?;
        let overdue = sqlx::query(SELECT_OVERDUE.as_str()).bind(clock.as_millis()).bind(sweep.limit);
        let ended = self.load_deliveries(overdue).await?;
        let mut report = SweepReport::default();
        for id in &ended {
            self.end_overdue(*id, &sweep, &mut report);
        }
        let held = self.expire_held(&sweep).await?;
        report.expired += u64::try_from(held).unwrap_or(u64::MAX);
        self.flush().await?;
        let pruned = self.prune(clock.minus(sweep.retention), sweep.limit).await?;
        report.pruned = u64::try_from(pruned).unwrap_or(u64::MAX);
        let keys = self.prune_keys(clock.minus(self.retention().keys), sweep.limit).await?;
        if self.is_v0_4() {
            tombstones::prune(
                self.connection.transaction().await?.sql(),
                clock.minus(sweep.retention),
                sweep.limit,
            )
            .await?;
        }

        let full = |count: usize| u32::try_from(count).unwrap_or(u32::MAX) >= sweep.limit;
        let counts = [expired_claims, expired_locks, ended.len(), held, pruned, keys];
        report.more = sweep.limit > 0 && counts.into_iter().any(full);
        let next: Option<i64> = sqlx::query_scalar(SELECT_NEXT_END)
            .fetch_one(self.connection.lock().await?.sql())
            .await
            .map_err(DbError::sql("looking for the next expiry"))?;
        let ends = [next.map(Timestamp::from_millis), self.next_held_expiry().await?];
        report.next = ends.into_iter().flatten().min();
        Ok(report)
    }

    fn end_overdue(&mut self, id: MessageId, sweep: &Sweep, report: &mut SweepReport) {
        let clock = self.clock();
        let Some(delivery) = self.set.delivery(id) else {
            return;
        };
        if delivery.expires_at.is_some_and(|expires| expires <= clock) {
            if let Some(status) = delivery.status.after(Transition::Expire, false) {
                report.expired += u64::from(self.end(id, FinalState::new(status)));
            }
            return;
        }
        let unregistered = sweep.unregistered.contains(&delivery.target);
        let reason = if unregistered { DeadReason::NoTarget } else { DeadReason::TooOld };
        if let Some(status) = delivery.status.after(Transition::DeadLetter, false) {
            let final_state = FinalState { reason: Some(reason.into_str()), ..FinalState::new(status) };
            report.dead_lettered += u64::from(status == Status::DeadLetter && self.end(id, final_state));
        }
    }

    async fn prune(&mut self, before: Timestamp, limit: u32) -> Result<usize, DbError> {
        // This entry may have changed the locks that the query reads.
        self.write_key_locks().await?;

        // Nodes of version 0.3 apply the same entry, and spare no copy.
        let condition = if self.is_v0_4() { PUBLICATION_IS_FINISHED } else { "true" };
        let select = format!("{SELECT_PRUNABLE} AND {condition} ORDER BY m.processed_at, m.seq LIMIT +?2");
        let rows = sqlx::query(AssertSqlSafe(select))
            .bind(before.as_millis())
            .bind(limit)
            .fetch_all(self.connection.lock().await?.sql())
            .await
            .map_err(DbError::sql("looking for old messages"))?;
        self.delete_rows(&rows).await
    }

    /// Deletes the messages whose `seq` and `id` a query has selected, and returns their number.
    pub(super) async fn delete_rows(&mut self, rows: &[SqliteRow]) -> Result<usize, DbError> {
        let mut old = Vec::with_capacity(rows.len());
        for row in rows {
            let seq: i64 = column::get(row, "seq")?;
            old.push((seq, column::message_id(row, "id")?));
        }
        self.delete(&old).await?;
        Ok(old.len())
    }

    /// Deletes messages that have ended, with their attempts.
    async fn delete(&mut self, old: &[(i64, MessageId)]) -> Result<(), DbError> {
        let mut session = self.connection.transaction().await?;
        DELETE_ATTEMPTS.execute(session.sql(), old, |query, (_, id)| query.bind(blob(*id))).await?;
        let seqs: Vec<_> = old.iter().map(|(seq, _)| *seq).collect();
        DELETE_MESSAGES.execute(session.sql(), &seqs, |query, seq| query.bind(*seq)).await?;
        compressed_contents::delete(session.sql(), &seqs).await?;
        message_flows::delete(session.sql(), &seqs).await?;
        if self.is_v0_4() {
            let ids: Vec<_> = old.iter().map(|(_, id)| *id).collect();
            release_places::delete(session.sql(), &ids).await?;
            erasures::delete(session.sql(), &ids).await?;
        }

        for (_, id) in old {
            self.set.remove(*id);
            self.entry_hash.add("deleted", *id, 0);
        }
        Ok(())
    }

    /// Returns `true` for each message that was a dead letter and is now deleted.
    pub(super) async fn drop_dead_letters(&mut self, ids: Vec<MessageId>) -> Result<Vec<bool>, DbError> {
        self.flush().await?;
        let mut dropped = Vec::with_capacity(ids.len());
        let mut old = Vec::new();
        for id in ids {
            let dead = self.set.get(id).filter(|cached| cached.delivery().is_none()).and_then(|cached| {
                let state = cached.state.as_ref().filter(|state| state.status == Status::DeadLetter)?;
                Some((cached.seq, state.target.clone()))
            });
            dropped.push(dead.is_some());
            let Some((seq, target)) = dead else { continue };
            self.update_counters(&target, |counters| decrease(&mut counters.dead_letters, 1));
            self.set.remove(id);
            old.push((seq, id));
        }
        self.delete(&old).await?;
        Ok(dropped)
    }

    pub(super) async fn prune_audit(&mut self, old: PruneAudit) -> Result<(), DbError> {
        self.flush().await?;
        let done = sqlx::query(PRUNE_AUDIT)
            .bind(column::first_id_at(old.before))
            .bind(old.limit)
            .execute(self.connection.transaction().await?.sql())
            .await;
        done.map(drop).map_err(DbError::sql("deleting old audit records"))
    }

    async fn prune_keys(&mut self, before: Timestamp, limit: u32) -> Result<usize, DbError> {
        let mut session = self.connection.transaction().await?;
        let mut count = idempotency::prune(session.sql(), before, limit).await?;
        if self.is_v0_4() {
            let rest = limit - u32::try_from(count).unwrap_or(limit);
            count += self.idempotency.prune(session.sql(), before, rest).await?;
            self.idempotency.check_old_table(session.sql()).await?;
        }

        self.entry_hash.add_count("deleted keys", count);
        Ok(usize::try_from(count).unwrap_or(usize::MAX))
    }
}
