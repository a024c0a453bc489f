//! The leases in a restored store. Their acks may have been given after the backup, and then never come again.

use hub_core::delivery::{ConsumerLease, LEASE_GRACE_PERIOD};
use hub_core::id::MessageId;
use hub_core::message::{Filter, Status};
use hub_core::port::Consistency;

use super::read_summaries;
use crate::hub::Hub;
use crate::port_errors::read_problem;
use crate::problem::Problem;

const PAGE_SIZE: u32 = 500;

/// Lets all leases end after the grace period, in which a holder that is still at work can extend its own.
pub(crate) async fn shorten_leases(hub: &Hub) -> Result<(), Problem> {
    let filter = Filter { status: Some(Status::Delivering), ..Filter::default() };
    let deadline = hub.long_deadline();
    let mut cursor = None;

    loop {
        let page = hub
            .store_call(deadline, hub.store.list(&filter, cursor, PAGE_SIZE))
            .await
            .map_err(read_problem)?;
        let ids: Vec<MessageId> = page.items.iter().map(|record| record.message.id).collect();
        let summaries = read_summaries(hub, &ids, Consistency::Stale, deadline).await?;

        let until = hub.clock.now().plus(LEASE_GRACE_PERIOD);
        let settlements = ids.into_iter().zip(summaries).filter_map(|(id, summary)| {
            let summary = summary?;
            Some(ConsumerLease::find(id, &summary, summary.attempt).ok()?.extend(until))
        });
        hub.store_call(deadline, hub.consumer_queue.settle_leases(settlements.collect(), deadline)).await?;

        cursor = page.next;
        if cursor.is_none() {
            return Ok(());
        }
    }
}
