//! The table `machine`: one row that says how far the log was applied.

use std::sync::LazyLock;

use bytes::Bytes;
use hub_core::port::AppliedMark;
use sqlx::SqliteConnection;

use super::{assignments, backlog, key_locks, pending_compaction, replica_hash, retention, select_list};
use crate::sqlite::apply::MachineState;
use crate::sqlite::checksum::Checksum;
use crate::sqlite::column;
use crate::sqlite::error::DbError;

/// In the order of [`write_mark`].
pub(super) const COLUMNS: &[&str] = &["applied", "opaque", "clock", "next_seq", "late_settles", "checksum"];

fn checksum(mark: &AppliedMark, machine: &MachineState) -> i64 {
    let mut sum = Checksum::new();
    sum.int(mark.index.cast_signed()).bytes(&mark.opaque).int(machine.clock.as_millis());
    sum.int(machine.next_seq).int(machine.late_settles.cast_signed());
    sum.0.into()
}

/// Reads the applied mark and the part of the state that stays in memory.
pub(in crate::sqlite) async fn read_state(
    connection: &mut SqliteConnection,
) -> Result<(AppliedMark, MachineState), DbError> {
    let (mark, machine) = read_mark(connection).await?;
    let retention = retention::read(connection).await?;
    // A file of an earlier version lacks the table until a writer has opened it.
    let key_locks = if retention.is_some() { key_locks::load(connection).await? } else { Vec::new() }.into();
    let erased_since = if retention.is_some() { pending_compaction::read(connection).await? } else { None };
    let replica_hash = if retention.is_some() { replica_hash::read(connection).await? } else { None };

    let backlog = backlog::load(connection).await?;
    Ok((mark, MachineState { backlog, retention, key_locks, erased_since, replica_hash, ..machine }))
}

/// Reads the applied mark, and the state without counters.
pub(in crate::sqlite) async fn read_mark(
    connection: &mut SqliteConnection,
) -> Result<(AppliedMark, MachineState), DbError> {
    static SELECT: LazyLock<String> =
        LazyLock::new(|| format!("SELECT {} FROM machine", select_list("machine", COLUMNS)));
    let row = sqlx::query(SELECT.as_str())
        .fetch_optional(connection)
        .await
        .map_err(DbError::sql("reading the applied mark"))?
        .ok_or_else(|| DbError::Corrupt("the applied mark is missing".to_owned()))?;
    let mark = AppliedMark {
        index: column::unsigned(&row, "applied")?,
        opaque: Bytes::from(column::get::<Vec<u8>>(&row, "opaque")?),
    };
    let machine = MachineState {
        clock: column::time(&row, "clock")?,
        next_seq: column::get(&row, "next_seq")?,
        late_settles: column::unsigned(&row, "late_settles")?,
        ..MachineState::default()
    };
    let stored: i64 = column::get(&row, "checksum")?;
    let fresh = mark == AppliedMark::default() && machine.next_seq == 1;
    if stored != checksum(&mark, &machine) && !(fresh && stored == 0) {
        return Err(DbError::Corrupt("the applied mark does not match its checksum".to_owned()));
    }
    Ok((mark, machine))
}

/// Stores the applied mark, and the state without counters, in the caller's transaction.
pub(in crate::sqlite) async fn write_mark(
    connection: &mut SqliteConnection,
    mark: &AppliedMark,
    machine: &MachineState,
) -> Result<(), DbError> {
    static UPDATE: LazyLock<String> =
        LazyLock::new(|| format!("UPDATE machine SET {}", assignments(COLUMNS)));
    let AppliedMark { index, opaque } = mark;
    let MachineState {
        clock,
        next_seq,
        late_settles,
        backlog: _,
        claim_counts: _,
        tags: _,
        first_due_bounds: _,
        ensured_migrations: _,
        retention: _,
        key_locks: _,
        erased_since: _,
        replica_hash: hash,
    } = machine;

    if let Some(hash) = hash {
        replica_hash::write(connection, *hash).await?;
    }
    sqlx::query(UPDATE.as_str())
        .bind(index.cast_signed())
        .bind(opaque.to_vec())
        .bind(clock.as_millis())
        .bind(*next_seq)
        .bind(late_settles.cast_signed())
        .bind(checksum(mark, machine))
        .execute(connection)
        .await
        .map_err(DbError::sql("writing the applied mark"))?;
    Ok(())
}
