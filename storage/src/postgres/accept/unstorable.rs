//! Finds the messages that the server cannot store, so that it can store the others. A database that is not
//! in UTF8, for example, lacks characters.

use std::collections::HashSet;
use std::time::Instant;

use sqlx::PgConnection;
use uuid::Uuid;

use super::batch::{Batch, PendingRow, RowOutcome};
use super::statement;
use crate::postgres::Ports;
use crate::postgres::error::{PgError, execute_command};
use crate::postgres::inner::Inner;
use crate::postgres::session::{Isolation, Purpose};

/// Refuses the messages that made the server fail with `fault`; returns whether there are any.
pub(super) async fn reject_unstorable(
    inner: &Inner,
    batch: &mut Batch,
    fault: &PgError,
    deadline: Instant,
) -> Result<bool, PgError> {
    let open: Vec<&PendingRow> = batch.open().collect();
    let unstorable = if let [only] = *open {
        HashSet::from([only.message.id.0])
    } else {
        let shard = inner.shards.acquire();
        let mut guard =
            inner.work.acquire_as(Purpose::Accept, Some(Isolation::ReadCommitted), deadline).await?;
        let found = bisect(guard.connection(), &open, &inner.ports, shard.number, deadline).await;
        let found = guard.finish(found).await?;
        inner.shards.release(shard);
        found
    };
    if !unstorable.is_empty() {
        tracing::info!(count = unstorable.len(), %fault, "messages are refused because the database cannot store them");
    }
    for row in batch.rows.iter_mut().filter(|row| unstorable.contains(&row.message.id.0)) {
        row.outcome = Some(RowOutcome::Unstorable);
    }
    Ok(!unstorable.is_empty())
}

/// Writes ever smaller parts of the rows, which cannot be written together, and undoes that each time.
/// Returns the ids of those that cannot be written alone either.
async fn bisect(
    connection: &mut PgConnection,
    rows: &[&PendingRow],
    ports: &Ports,
    shard: i64,
    deadline: Instant,
) -> Result<HashSet<Uuid>, PgError> {
    let during = "trying to write messages";
    execute_command(connection, during, deadline, "SAVEPOINT trial").await?;

    let mut unstorable = HashSet::new();
    let mut failed = vec![rows];
    while let Some(rows) = failed.pop() {
        if let [] | [_] = rows {
            unstorable.extend(rows.iter().map(|row| row.message.id.0));
            continue;
        }
        let (first, second) = rows.split_at(rows.len() / 2);
        for half in [first, second] {
            let tried = statement::insert(connection, half.iter().copied(), ports, shard, deadline).await;
            execute_command(connection, during, deadline, "ROLLBACK TO SAVEPOINT trial").await?;
            match tried {
                Err(error) if error.is_data_exception() => failed.push(half),
                tried => drop(tried?),
            }
        }
    }
    Ok(unstorable)
}
