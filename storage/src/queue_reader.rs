//! The reads of a target's queue that each store implements, and the counts that are built from them.

use hub_core::backlog::BacklogSize;
use hub_core::fairness::{FlowCounts, FlowKey, FlowSample, Head, SampledMessage};
use hub_core::id::ServiceName;
use hub_core::message::Priority;
use hub_core::port::StoreError;

/// How many rows the first attempt to count scheduled messages reads.
const FIRST_ROW_LIMIT: u32 = 256;

#[async_trait::async_trait]
pub(crate) trait QueueReader: Sync {
    /// Adds up the scheduled messages; `None` if that would read `max_rows` or more.
    async fn sum_scheduled(
        &self,
        target: &ServiceName,
        max_rows: u32,
    ) -> Result<Option<BacklogSize>, StoreError>;

    /// Gets the same result by subtracting all other open messages from the counters.
    async fn subtract_unscheduled(
        &self,
        target: &ServiceName,
        max_rows: u32,
    ) -> Result<Option<BacklogSize>, StoreError>;

    /// The first due message of each priority and flow.
    async fn list_heads(&self, target: &ServiceName) -> Result<Vec<(Priority, FlowKey, Head)>, StoreError>;

    /// Counts the `waiting` messages: those that are neither claimed nor scheduled for later.
    async fn count_flows(&self, target: &ServiceName, waiting: BacklogSize)
    -> Result<FlowCounts, StoreError>;

    /// Picks each of the `waiting` messages with the probability of [`FlowSample::stride`].
    async fn pick(
        &self,
        target: &ServiceName,
        waiting: BacklogSize,
    ) -> Result<Vec<SampledMessage>, StoreError>;

    /// Messages become due without a write, so no counter can hold this. Either way to count may have to read
    /// a million rows, but rarely both.
    async fn count_scheduled(&self, target: &ServiceName) -> Result<BacklogSize, StoreError> {
        let mut max_rows = FIRST_ROW_LIMIT;
        loop {
            if let Some(scheduled) = self.sum_scheduled(target, max_rows).await? {
                return Ok(scheduled);
            }
            if let Some(scheduled) = self.subtract_unscheduled(target, max_rows).await? {
                return Ok(scheduled);
            }
            max_rows = max_rows.saturating_mul(8);
        }
    }

    async fn sample(&self, target: &ServiceName, waiting: BacklogSize) -> Result<FlowSample, StoreError> {
        Ok(FlowSample {
            messages: self.pick(target, waiting).await?,
            population: waiting.count,
            is_complete: FlowSample::stride(waiting) == 1,
        })
    }
}
