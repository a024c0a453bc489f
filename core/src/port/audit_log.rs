//! The audit log: what operators did, kept alongside the messages.

use std::time::{Duration, Instant};

use async_trait::async_trait;
use uuid::Uuid;

use super::StoreError;
use crate::audit::{Filter, Page, Record};

/// Stores what operators did.
#[async_trait]
pub trait AuditLog: Send + Sync + 'static {
    /// Writes records, at most 1,000 at a time. A record whose id already exists stays as is, so any node may
    /// write the same record again.
    async fn write(&self, records: Vec<Record>, deadline: Instant) -> Result<(), StoreError>;

    /// A page, newest first, of records whose ids are smaller than `after`; may lag behind writes.
    async fn page(&self, filter: &Filter, after: Option<Uuid>, limit: u32) -> Result<Page, StoreError>;

    /// Deletes records older than `retention`, at most `limit` of them. Returns whether there may be more.
    /// Done by the node in charge, as for [`MessageStore::sweep`](super::MessageStore::sweep).
    async fn prune(&self, retention: Duration, limit: u32, deadline: Instant) -> Result<bool, StoreError>;
}
