//! The audit log of operators' actions: written through the group, read from this node.

use std::time::{Duration, Instant};

use async_trait::async_trait;
use hub_core::audit::{Filter, Page, Record};
use hub_core::port::{AuditLog, StoreError};
use uuid::Uuid;

use super::{Store, unexpected_reply};
use crate::sqlite::command::{Command, PruneAudit, Reply};

#[async_trait]
impl AuditLog for Store {
    async fn write(&self, records: Vec<Record>, deadline: Instant) -> Result<(), StoreError> {
        if records.is_empty() {
            return Ok(());
        }
        match self.inner.propose(Command::Audit(records), deadline).await? {
            Reply::Audited => Ok(()),
            other => Err(unexpected_reply(&other)),
        }
    }

    async fn page(&self, filter: &Filter, after: Option<Uuid>, limit: u32) -> Result<Page, StoreError> {
        Ok(self.inner.ports.reader.audits(filter, after, limit).await?)
    }

    async fn prune(&self, retention: Duration, limit: u32, deadline: Instant) -> Result<bool, StoreError> {
        let Some(term) = self.inner.leader_term() else { return Ok(false) };
        let before = self.inner.ports.clock.now().minus(retention);
        let old = self.inner.ports.reader.count_old_audits(before, limit).await?;
        let command = Command::PruneAudit(PruneAudit { before, limit });
        self.inner.prune(term, command, (old, limit), deadline).await
    }
}
