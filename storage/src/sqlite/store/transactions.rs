//! The store's interface for transactions.

use std::time::{Duration, Instant};

use async_trait::async_trait;
use futures::future::try_join_all;
use hub_core::backlog::BacklogSize;
use hub_core::control::ArchiveRow;
use hub_core::id::{MessageId, ServiceName};
use hub_core::message::Status;
use hub_core::port::{HeldMessage, HoldResolution, StoreError, TransactionStore};
use hub_core::time::Timestamp;
use hub_core::transaction::TransactionId;
use uuid::Uuid;

use super::{Store, read_error, unexpected_reply};
use crate::sqlite::command::{ArchiveEntry, Command, HoldDecision, PruneArchive, Reply};

/// Maximum size of the records in one command, in bytes.
const MAX_COMMAND_BYTES: usize = 512 << 10;

fn hold_decision((message, hold_end): (MessageId, HoldResolution)) -> HoldDecision {
    let drop_reason = match hold_end {
        HoldResolution::Release => None,
        HoldResolution::Drop { reason } => Some(reason.into()),
    };
    HoldDecision { message, drop_reason }
}

/// Splits the rows into commands. Those of one group stay together.
fn archive_commands(groups: Vec<Vec<ArchiveRow>>) -> Vec<Command> {
    let mut commands = Vec::new();
    let mut part = Vec::new();
    let mut bytes = 0;
    for rows in groups {
        let rows: Vec<ArchiveEntry> = rows.into_iter().map(ArchiveEntry::from).collect();
        let size: usize = rows.iter().map(ArchiveEntry::size).sum();
        if !part.is_empty() && bytes + size > MAX_COMMAND_BYTES {
            commands.push(Command::Archive(std::mem::take(&mut part)));
            bytes = 0;
        }
        bytes += size;
        part.extend(rows);
    }
    if !part.is_empty() {
        commands.push(Command::Archive(part));
    }
    commands
}

#[async_trait]
impl TransactionStore for Store {
    async fn end_hold(
        &self,
        messages: Vec<(MessageId, HoldResolution)>,
        deadline: Instant,
    ) -> Result<Vec<Option<Status>>, StoreError> {
        if messages.is_empty() {
            return Ok(Vec::new());
        }
        let command = Command::EndHold(messages.into_iter().map(hold_decision).collect());
        match self.inner.propose(command, deadline).await? {
            Reply::Statuses(all) => Ok(all),
            other => Err(unexpected_reply(&other)),
        }
    }

    async fn held(
        &self,
        before: Timestamp,
        after: Option<MessageId>,
        limit: u32,
    ) -> Result<Vec<HeldMessage>, StoreError> {
        Ok(self.inner.ports.reader.held(before, after, limit).await?)
    }

    async fn held_sizes(&self, deadline: Instant) -> Result<Vec<(ServiceName, BacklogSize)>, StoreError> {
        let ports = &self.inner.ports;
        ports.replicator.read_barrier(deadline).await.map_err(read_error)?;
        Ok(ports.reader.held_sizes().await?)
    }

    async fn write_archive(&self, groups: Vec<Vec<ArchiveRow>>, deadline: Instant) -> Result<(), StoreError> {
        let write = async |command| match self.inner.propose(command, deadline).await? {
            Reply::Archived => Ok(()),
            other => Err(unexpected_reply(&other)),
        };
        try_join_all(archive_commands(groups).into_iter().map(write)).await.map(drop)
    }

    async fn read_archive(&self, id: Uuid, deadline: Instant) -> Result<Option<Vec<u8>>, StoreError> {
        self.inner.ports.replicator.read_barrier(deadline).await.map_err(read_error)?;
        Ok(self.inner.ports.reader.archived(TransactionId(id)).await?)
    }

    async fn prune_archive(
        &self,
        retention: Duration,
        limit: u32,
        deadline: Instant,
    ) -> Result<bool, StoreError> {
        let Some(term) = self.inner.leader_term() else { return Ok(false) };
        let before = self.inner.ports.clock.now().minus(retention);
        let (rows, more) = self.inner.ports.reader.count_old_archived(before, limit).await?;
        let command = Command::PruneArchive(PruneArchive { before, limit: rows });
        Ok(self.inner.prune(term, command, (rows, 1), deadline).await? && more)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::suite::ended_transaction;

    #[test]
    fn a_command_holds_both_rows_of_a_transaction() {
        let all: Vec<_> =
            (1..101).map(|number| ended_transaction(number, Timestamp::EPOCH, 1_000).unwrap()).collect();
        let commands = archive_commands(all.iter().map(|one| ArchiveRow::for_transaction(one)).collect());
        assert!(commands.len() > 1);
        for command in commands {
            let Command::Archive(rows) = command else { panic!("{command:?}") };
            assert_eq!(rows.len() % 2, 0);
        }
    }
}
