//! Says why deliveries fail, from the newest message that has failed.

use std::collections::{BTreeMap, BTreeSet};

use hub_core::backlog::Backlog;
use hub_core::id::ServiceName;
use hub_core::message::{Filter, Record, Status};
use hub_core::port::StoreError;
use hub_types::overview::{Finding, Severity};

use super::MAX_RETRYING_SERVICES;
use super::findings::{blocks_delivery, retries_finding};
use crate::extract::Caller;
use crate::hub::Hub;
use crate::v1::target_reason::append_target_reason;

/// How many of a service's newest retries are searched for one that is not a snooze.
const MAX_EXAMINED_RETRIES: u32 = 100;

/// Messages that failed and wait for another attempt, where nothing else was found to hold them up.
pub(super) async fn retry_findings(
    hub: &Hub,
    caller: &Caller,
    backlogs: &BTreeMap<ServiceName, Backlog>,
    found: &[Finding],
) -> Vec<Finding> {
    let explained: BTreeSet<_> =
        found.iter().filter(|finding| blocks_delivery(finding)).map(|finding| &finding.service).collect();
    let waiting = backlogs.iter().filter(|(name, backlog)| {
        backlog.depth > backlog.in_flight && !explained.contains(&Some((*name).clone()))
    });

    let mut retries = Vec::new();
    for (name, backlog) in waiting.take(MAX_RETRYING_SERVICES) {
        match hub.store_call(hub.deadline(), newest_retry(hub, name, backlog)).await {
            Ok(Some(last)) => {
                let mut finding = retries_finding(backlog, &last, &hub.view.current());
                append_target_reason(hub, caller, last.message.id, &mut finding.explanation).await;
                retries.push(finding);
            }
            Ok(None) => {}
            Err(error) => {
                tracing::debug!(%error, "the overview lacks messages that are tried again");
                break;
            }
        }
    }
    retries
}

/// Adds the last error to the first findings about dead letters and open breakers.
pub(super) async fn add_causes(
    hub: &Hub,
    caller: &Caller,
    findings: &mut [Finding],
) -> Result<(), StoreError> {
    let failing =
        findings.iter_mut().filter_map(|finding| match (&*finding.kind, finding.known_severity()) {
            ("dead_letters", _) => Some((finding, Status::DeadLetter)),
            ("circuit_breaker", Some(Severity::Critical)) => Some((finding, Status::Retrying)),
            _ => None,
        });

    for (finding, status) in failing.take(MAX_RETRYING_SERVICES) {
        if let Some(name) = &finding.service
            && let Some(last) = hub.store_call(hub.deadline(), newest(hub, name, status)).await?
            && let Some(error) = &last.error_message
        {
            finding.explanation.push_str(&format!("; last error: {error}"));
            append_target_reason(hub, caller, last.message.id, &mut finding.explanation).await;
        }
    }
    Ok(())
}

async fn newest_retry(
    hub: &Hub,
    name: &ServiceName,
    backlog: &Backlog,
) -> Result<Option<Record>, StoreError> {
    // The list would read thousands of scheduled messages, and find nothing.
    if backlog.waiting(hub.store.scheduled(name).await?).count == 0 {
        return Ok(None);
    }
    newest(hub, name, Status::Retrying).await
}

/// The newest message in this state that is not snoozed.
async fn newest(hub: &Hub, target: &ServiceName, status: Status) -> Result<Option<Record>, StoreError> {
    let filter = Filter { target: Some(target.clone()), status: Some(status), ..Filter::default() };

    // A page carries the contents of its messages, and the first one is usually enough.
    for limit in [1, MAX_EXAMINED_RETRIES] {
        let mut records = hub.store.list(&filter, None, limit).await?.items;
        if records.is_empty() || status != Status::Retrying {
            return Ok(records.pop());
        }

        hub.store.load_last_attempts(&mut records, hub.deadline()).await?;
        if let Some(failed) = records.into_iter().find(|record| !record.is_snoozed()) {
            return Ok(Some(failed));
        }
    }
    Ok(None)
}
