//! Reads the backlogs of all services, for the overview and the statistics.

use std::collections::BTreeMap;
use std::time::Duration;

use hub_core::backlog::Backlog;
use hub_core::id::ServiceName;
use hub_core::port::StoreError;

use crate::hub::Hub;

/// The backlog of each service, and how long its first deliverable message has been waiting.
pub(super) type BacklogsAndWaits = (BTreeMap<ServiceName, Backlog>, BTreeMap<ServiceName, Duration>);

pub(super) async fn read_backlogs(hub: &Hub) -> Result<BacklogsAndWaits, StoreError> {
    let deadline = hub.deadline();
    let backlogs = hub.store_call(deadline, hub.store.backlogs()).await?;
    let waits = hub.store_call(deadline, hub.store.head_wait_times()).await?;
    Ok((backlogs.into_iter().collect(), waits.into_iter().collect()))
}
