//! Finds the strict messages that are snoozed beyond `max_age`. That limit ends any other message, but a
//! strict one would block its ordering key for ever, without a failure that shows it.

use std::collections::BTreeMap;

use hub_core::backlog::Backlog;
use hub_core::control::State;
use hub_core::id::ServiceName;
use hub_core::message::{Filter, ListOrder, Record, Status};
use hub_core::port::StoreError;
use hub_core::time::Timestamp;
use hub_types::overview::Finding;

use super::MAX_RETRYING_SERVICES;
use super::findings::snoozed_finding;
use crate::hub::Hub;

/// Maximum number of messages of a service that are examined in each state.
const MAX_EXAMINED: u32 = 100;

pub(super) async fn findings(
    hub: &Hub,
    state: &State,
    backlogs: &BTreeMap<ServiceName, Backlog>,
) -> Vec<Finding> {
    let now = hub.clock.now();
    let default_max_age = hub.options.get().max_age;
    let overdue: Vec<(&ServiceName, Timestamp)> = backlogs
        .iter()
        .filter_map(|(name, backlog)| {
            let cutoff = now.minus(state.max_age(name).unwrap_or(default_max_age));
            (backlog.oldest? < cutoff).then_some((name, cutoff))
        })
        .take(MAX_RETRYING_SERVICES)
        .collect();

    let mut findings = Vec::new();
    for (name, cutoff) in overdue {
        match hub.store_call(hub.deadline(), snoozed_strict_messages(hub, name, cutoff)).await {
            Ok(records) => {
                let oldest = records.iter().min_by_key(|record| record.message.created_at);
                findings.extend(oldest.map(|oldest| snoozed_finding(oldest, records.len() as u64)));
            }
            Err(error) => {
                tracing::debug!(%error, "the overview lacks snoozed messages");
                break;
            }
        }
    }
    findings
}

async fn snoozed_strict_messages(
    hub: &Hub,
    target: &ServiceName,
    created_before: Timestamp,
) -> Result<Vec<Record>, StoreError> {
    let mut records = Vec::new();
    // A message with short snoozes is being delivered for much of the time.
    for status in [Status::Retrying, Status::Delivering] {
        let filter = Filter {
            target: Some(target.clone()),
            status: Some(status),
            created_before: Some(created_before),
            order: ListOrder::OldestFirst,
            ..Filter::default()
        };
        records.extend(hub.store.list(&filter, None, MAX_EXAMINED).await?.items);
    }

    records.retain(|record| record.message.is_strict());
    hub.store.load_last_attempts(&mut records, hub.deadline()).await?;
    records.retain(Record::is_snoozed);
    Ok(records)
}
