//! Reads the copies that wait for a backfill.

use hub_core::port::HeldCopy;
use hub_core::topic::SubscriptionId;
use sqlx::sqlite::SqliteRow;

use super::Reader;
use crate::sqlite::bulk::Query;
use crate::sqlite::error::DbError;
use crate::sqlite::{column, migrations};

const SELECT_COPIES: &str = "SELECT h.id AS id, h.bytes AS bytes FROM held h INDEXED BY held_copies \
     WHERE h.topic = ?1 AND h.subscriber = ?2 ORDER BY h.place LIMIT +?3";

const SELECT_SUBSCRIPTIONS: &str = "SELECT DISTINCT h.topic AS topic, h.subscriber AS subscriber \
     FROM held h INDEXED BY held_copies WHERE h.topic IS NOT NULL";

impl Reader {
    pub(in crate::sqlite) async fn held_copies(
        &self,
        subscription: &SubscriptionId,
        limit: u32,
    ) -> Result<Vec<HeldCopy>, DbError> {
        let SubscriptionId { topic, subscriber } = subscription;
        let query =
            sqlx::query(SELECT_COPIES).bind(topic.to_string()).bind(subscriber.to_string()).bind(limit);

        let read =
            |row| Ok(HeldCopy { id: column::message_id(row, "id")?, bytes: column::unsigned(row, "bytes")? });
        self.fetch_held_copies(query).await?.iter().map(read).collect()
    }

    pub(in crate::sqlite) async fn holding_subscriptions(&self) -> Result<Vec<SubscriptionId>, DbError> {
        let read = |row| {
            Ok(SubscriptionId {
                topic: column::parse(row, "topic")?,
                subscriber: column::parse(row, "subscriber")?,
            })
        };
        self.fetch_held_copies(sqlx::query(SELECT_SUBSCRIPTIONS)).await?.iter().map(read).collect()
    }

    /// A database without the columns has no such copy.
    async fn fetch_held_copies(&self, query: Query) -> Result<Vec<SqliteRow>, DbError> {
        let during = "reading held copies";
        let mut connection = self.up_to_date_pool().await?.acquire().await.map_err(DbError::sql(during))?;
        if !migrations::has_v0_4_schema(&mut connection).await? {
            return Ok(Vec::new());
        }

        query.fetch_all(&mut *connection).await.map_err(DbError::sql(during))
    }
}
