//! Makes retries due before their time.

use std::time::Instant;

use hub_core::id::ServiceName;
use hub_core::message::Attempt;
use hub_core::port::{RetryScope, StoreError};

use super::inner::Inner;
use super::settle::execute_with_retry;

pub(super) const EXPEDITE: &str = include_str!("sql/expedite.sql");

/// Makes retries due; see the port.
pub(super) async fn expedite_retries(
    inner: &Inner,
    target: &ServiceName,
    retries: RetryScope,
    limit: u32,
    deadline: Instant,
) -> Result<u32, StoreError> {
    let query = |_, _| {
        sqlx::query(EXPEDITE)
            .bind(target.as_str())
            .bind(retries == RetryScope::All)
            .bind(Attempt::RETRY_AFTER)
            .bind(i64::from(limit))
            .bind(retries.max_free_attempts())
            .bind(Attempt::SNOOZED)
    };
    let rows = execute_with_retry(inner, "making retries due", deadline, &mut false, query).await?;
    if !rows.is_empty() {
        // They are due immediately, so signal nodes that have a free slot.
        inner.signals.notify_due([], Some(inner.ports.clock.now()));
    }
    Ok(u32::try_from(rows.len()).unwrap_or(u32::MAX))
}
