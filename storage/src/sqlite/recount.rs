//! Compares the counters with the rows that they count, each time a database is opened.
//!
//! Each node judges new messages by its own counters. With a wrong one, it would refuse or accept messages
//! that the other nodes do not. Every entry changes the rows and their counters together, so a counter that
//! differs from its rows was damaged on this node's disk, and the rows tell what the other nodes have. It is
//! corrected before any entry is applied: an entry that was judged by a wrong counter has already made this
//! node differ from the others.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use hub_core::id::ServiceName;
use sqlx::SqliteConnection;

use super::apply::MachineState;
use super::column;
use super::error::DbError;
use super::repair::check_deliveries;
use super::table::backlog::{self, Counters};
use super::table::messages;

/// The columns are those of [`backlog::read`]. The totals cannot be counted.
const COUNT_ROWS: &str = "SELECT c.target AS target, sum(c.depth) AS depth, sum(c.bytes) AS bytes, \
     sum(c.in_flight) AS in_flight, 0 AS accepted_total, 0 AS delivered_total, sum(c.dead) AS dead_letters FROM \
     (SELECT d.target, count(*) AS depth, count(d.owner) AS in_flight, 0 AS dead, sum(d.bytes) AS bytes FROM deliveries d \
      GROUP BY d.target \
      UNION ALL SELECT m.target_service, 0, 0, count(*), 0 FROM messages m INDEXED BY messages_dead \
      WHERE m.status = 'dead_letter' GROUP BY m.target_service) c GROUP BY c.target";

/// Dead letters by target, from the other index that leads to them. Statuses are literals, or SQLite would
/// not use the index.
const COUNT_DEAD_LETTERS: &str = "SELECT m.target_service AS target_service, count(*) AS count \
     FROM messages m INDEXED BY messages_rare \
     WHERE m.status IN ('dead_letter', 'cancelled', 'expired', 'discarded') AND m.status = 'dead_letter' \
     GROUP BY m.target_service";

/// Corrects the sizes in the delivery rows of a target. Their checksums do not cover them.
static CORRECT_SIZES: LazyLock<String> = LazyLock::new(|| {
    format!(
        "UPDATE deliveries SET bytes = s.bytes FROM \
         (SELECT d.id, {size} AS bytes FROM deliveries d JOIN messages m ON m.seq = d.seq WHERE d.target = ?1) s \
         WHERE deliveries.id = s.id AND deliveries.bytes <> s.bytes",
        size = messages::size()
    )
});

type Counts = BTreeMap<ServiceName, Counters>;

/// Corrects wrong counters, in memory and in the database.
pub(super) async fn recount(
    connection: &mut SqliteConnection,
    machine: &mut MachineState,
) -> Result<(), DbError> {
    let wrong = compare(connection, machine).await?;
    if wrong.is_empty() {
        return Ok(());
    }
    for (target, _) in &wrong {
        let corrected =
            sqlx::query(CORRECT_SIZES.as_str()).bind(target.as_str()).execute(&mut *connection).await;
        corrected.map_err(DbError::sql("correcting the sizes of messages"))?;
    }
    let mut changed = Counts::new();
    for (target, right) in corrections(connection, machine).await? {
        tracing::error!(%target, ?right, "the counters of a service were damaged, and have been corrected");
        machine.backlog.insert(target.clone(), right);
        changed.insert(target, right);
    }
    backlog::upsert(connection, &changed).await
}

/// The right counters of each target whose counters are wrong. Fails if the rows are damaged: the counts
/// would be wrong then, and not the counters.
pub(super) async fn compare(
    connection: &mut SqliteConnection,
    machine: &MachineState,
) -> Result<Vec<(ServiceName, Counters)>, DbError> {
    let wrong = corrections(connection, machine).await?;
    if !wrong.is_empty() {
        check_deliveries(connection).await?;
    }
    Ok(wrong)
}

/// The right counters of each target whose counters differ from its rows.
async fn corrections(
    connection: &mut SqliteConnection,
    machine: &MachineState,
) -> Result<Vec<(ServiceName, Counters)>, DbError> {
    let counted = count(connection).await?;
    let wrong = differences(machine, &counted);
    let stored = |target: &ServiceName| machine.backlog.get(target).copied().unwrap_or_default();
    if wrong.iter().all(|(target, right)| right.dead_letters == stored(target).dead_letters) {
        return Ok(wrong);
    }
    // In a large file, an index may have lost entries. If the two indexes differ, the counter stays.
    let dead = dead_letters(connection).await?;
    let confirmed = |(target, mut right): (ServiceName, Counters)| {
        let stored = stored(&target);
        if dead.get(&target).copied().unwrap_or(0) != right.dead_letters {
            right.dead_letters = stored.dead_letters;
        }
        (right != stored).then_some((target, right))
    };
    Ok(wrong.into_iter().filter_map(confirmed).collect())
}

fn differences(machine: &MachineState, counted: &Counts) -> Vec<(ServiceName, Counters)> {
    let targets: BTreeSet<&ServiceName> = machine.backlog.keys().chain(counted.keys()).collect();
    let correction = |target: &ServiceName| {
        let stored = machine.backlog.get(target).copied().unwrap_or_default();
        let rows = counted.get(target).copied().unwrap_or_default();
        let least = rows.depth.saturating_add(stored.delivered_total);
        let right = Counters {
            accepted_total: stored.accepted_total.max(least),
            delivered_total: stored.delivered_total,
            ..rows
        };
        (right != stored).then(|| (target.clone(), right))
    };
    targets.into_iter().filter_map(correction).collect()
}

/// Dead letters by target. Those whose target is damaged are left out.
async fn dead_letters(connection: &mut SqliteConnection) -> Result<BTreeMap<ServiceName, u64>, DbError> {
    let rows = sqlx::query(COUNT_DEAD_LETTERS)
        .fetch_all(connection)
        .await
        .map_err(DbError::sql("counting dead letters"))?;
    let read = |row| Some((column::parse(row, "target_service").ok()?, column::unsigned(row, "count").ok()?));
    Ok(rows.iter().filter_map(read).collect())
}

async fn count(connection: &mut SqliteConnection) -> Result<Counts, DbError> {
    let rows =
        sqlx::query(COUNT_ROWS).fetch_all(connection).await.map_err(DbError::sql("counting messages"))?;
    rows.iter().map(backlog::read).collect()
}
