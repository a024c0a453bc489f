//! The leases in a restored or recovered store. It may have lost their acks, which never come again.

use std::time::Instant;

use hub_core::delivery::{Ack, ConsumerLease, LEASE_GRACE_PERIOD};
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
        let settlements: Vec<_> = settlements.collect();
        if !settlements.is_empty() {
            hub.store_call(deadline, hub.consumer_queue.settle_leases(settlements, deadline)).await?;
        }

        cursor = page.next;
        if cursor.is_none() {
            return unlock_late_acks(hub, deadline).await;
        }
    }
}

/// Lets the ordering keys go on that wait for the holder of a delivered message.
async fn unlock_late_acks(hub: &Hub, deadline: Instant) -> Result<(), Problem> {
    let ids = hub.store_call(deadline, hub.consumer_queue.late_acked()).await.map_err(read_problem)?;

    for page in ids.chunks(PAGE_SIZE as usize) {
        let acks = page.iter().copied().map(Ack::new).collect();
        hub.store_call(deadline, hub.consumer_queue.ack(acks, deadline)).await?;
    }
    Ok(())
}
