//! Finds the messages that a consumer must not fetch ahead.

use std::collections::HashSet;
use std::sync::LazyLock;

use hub_core::delivery::may_wait;
use hub_core::fairness::Head;
use hub_core::id::MessageId;

use super::applier::Applier;
use crate::sqlite::bulk::BulkStatement;
use crate::sqlite::column;
use crate::sqlite::error::DbError;

/// Leaves out most messages that may wait, so it usually returns no row.
static SELECT_CANDIDATES: LazyLock<BulkStatement> = LazyLock::new(|| {
    let head = "SELECT m.id AS id, m.max_retries AS max_retries, m.extras AS extras FROM messages m \
                WHERE (m.max_retries = 0 OR instr(m.extras, 'saga')) AND m.seq";
    BulkStatement::in_list("looking for messages that may not wait in a consumer", head)
});

impl Applier<'_> {
    /// Those of these open messages that may not wait in a consumer.
    pub(super) async fn urgent_messages(&mut self, heads: &[Head]) -> Result<HashSet<MessageId>, DbError> {
        let mut urgent = HashSet::new();
        let mut stored = Vec::new();
        for (id, cached) in heads.iter().filter_map(|head| Some((head.id, self.set.get(head.id)?))) {
            let retry_count = cached.delivery().map_or(0, |delivery| delivery.retry_count);
            let message = cached.accepted.as_deref();
            let (max_retries, extras) =
                message.map_or((None, None), |message| (message.max_retries, message.extras.as_deref()));

            if !may_wait(retry_count, max_retries, extras) {
                urgent.insert(id);
            } else if message.is_none() {
                stored.push(cached.seq);
            }
        }
        if stored.is_empty() {
            return Ok(urgent);
        }

        let mut session = self.connection.lock().await?;
        for row in &SELECT_CANDIDATES.fetch(session.sql(), &stored, |query, seq| query.bind(*seq)).await? {
            let max_retries = column::get(row, "max_retries")?;
            // Damaged extras must not stop this node, and these have named a saga.
            if !column::extras(row, "extras").is_ok_and(|extras| may_wait(0, max_retries, extras.as_deref()))
            {
                urgent.insert(column::message_id(row, "id")?);
            }
        }
        Ok(urgent)
    }
}
