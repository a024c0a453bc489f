//! Finds the messages that the server cannot store, so that it can store the others. A database that is not in UTF8, for example,
//! lacks characters.

use std::collections::HashSet;
use std::time::Instant;

use sqlx::PgConnection;
use uuid::Uuid;

use super::batch::{Batch, Row, Verdict};
use super::statement;
use crate::postgres::Ports;
use crate::postgres::fault::{Fault, command};
use crate::postgres::inner::Inner;

/// Refuses the messages that made the server fail with `fault`; returns whether there are any.
pub(super) async fn refuse(
    inner: &Inner,
    batch: &mut Batch,
    fault: &Fault,
    deadline: Instant,
) -> Result<bool, Fault> {
    let open: Vec<&Row> = batch.open().collect();
    let unfit = if let [only] = *open {
        HashSet::from([only.message.id.0])
    } else {
        let part = inner.parts.take();
        let mut lease = inner.work.acquire_to_accept(deadline).await?;
        let found = find(lease.connection(), &open, &inner.ports, part.number, deadline).await;
        let found = lease.close_transaction(found)?;
        inner.parts.put(part);
        found
    };
    if !unfit.is_empty() {
        tracing::info!(count = unfit.len(), %fault, "messages are refused because the database cannot store them");
    }
    for row in batch.rows.iter_mut().filter(|row| unfit.contains(&row.message.id.0)) {
        row.verdict = Some(Verdict::Unfit);
    }
    Ok(!unfit.is_empty())
}

/// Writes ever smaller parts of the rows, which cannot be written together, and undoes that each time. Returns the ids of those
/// that cannot be written alone either.
async fn find(
    connection: &mut PgConnection,
    rows: &[&Row],
    ports: &Ports,
    part: i64,
    deadline: Instant,
) -> Result<HashSet<Uuid>, Fault> {
    let during = "trying to write messages";
    let mut unfit = HashSet::new();
    let mut failed = vec![rows];
    while let Some(rows) = failed.pop() {
        if let [] | [_] = rows {
            unfit.extend(rows.iter().map(|row| row.message.id.0));
            continue;
        }
        let (first, second) = rows.split_at(rows.len() / 2);
        for half in [first, second] {
            command(connection, during, deadline, "BEGIN").await?;
            let tried = statement::insert(connection, half.iter().copied(), ports, part, deadline).await;
            command(connection, during, deadline, "ROLLBACK").await?;
            match tried {
                Err(fault) if fault.is_of_the_data() => failed.push(half),
                tried => drop(tried?),
            }
        }
    }
    Ok(unfit)
}
