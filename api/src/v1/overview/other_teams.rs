//! Finds the services of other teams that hold up what a manager's services have sent. Each finding says only
//! what the manager can read on the page of one of its own messages.

use std::collections::BTreeMap;
use std::time::Duration;

use hub_core::backlog::Backlog;
use hub_core::control::State;
use hub_core::id::ServiceName;
use hub_core::message::{Filter, ListOrder, Record, Status};
use hub_types::command;
use hub_types::overview::{Finding, Severity};

use super::findings::SLOW_THRESHOLD;
use crate::extract::Caller;
use crate::hub::Hub;
use crate::port_errors::read_problem;
use crate::problem::Problem;
use crate::v1::message::explain_wait;
use crate::v1::search::search_deadline;

/// How many of the team's oldest messages in one state are examined at each service.
const MAX_EXAMINED: u32 = 10;

/// `backlogs` are those of the services that the caller does not manage.
pub(super) async fn findings(
    hub: &Hub,
    caller: &Caller,
    state: &State,
    backlogs: &BTreeMap<ServiceName, Backlog>,
    waits: &BTreeMap<ServiceName, Duration>,
) -> Vec<Finding> {
    // What waits comes first, because the time may not suffice for all services.
    let mut candidates = Vec::new();
    for (name, _) in backlogs.iter().filter(|(_, backlog)| backlog.depth > backlog.in_flight) {
        let is_stopped = state.services.get(name).is_none_or(|service| service.paused)
            || state.breakers.get(name).is_some_and(|breaker| breaker.retry_at().is_some());
        let is_slow = waits.get(name).is_some_and(|wait| *wait >= SLOW_THRESHOLD);
        let statuses = if is_stopped || is_slow {
            &[Status::Retrying, Status::Pending][..]
        } else {
            &[Status::Retrying]
        };
        candidates.push((name, statuses));
    }
    let with_dead_letters = backlogs.iter().filter(|(_, backlog)| backlog.dead_letters > 0);
    candidates.extend(with_dead_letters.map(|(name, _)| (name, &[Status::DeadLetter][..])));

    let mut findings = Vec::new();
    if let Err(problem) = examine(hub, caller, &candidates, &mut findings).await {
        tracing::warn!(error = problem.reason(), "the overview lacks the messages for other teams");
    }
    findings
}

/// Adds at most one finding for each candidate, which is a service with the states to look for.
async fn examine(
    hub: &Hub,
    caller: &Caller,
    candidates: &[(&ServiceName, &[Status])],
    findings: &mut Vec<Finding>,
) -> Result<(), Problem> {
    if candidates.is_empty() {
        return Ok(());
    }
    let until = search_deadline(hub);
    let managed = Some(caller.managed_services(hub).await.map_err(read_problem)?);
    let sent = Filter { managed, order: ListOrder::OldestFirst, ..Filter::default() };

    for (target, statuses) in candidates.iter().take_while(|_| hub.clock.instant() < until) {
        for status in *statuses {
            let filter = Filter { target: Some((*target).clone()), status: Some(*status), ..sent.clone() };
            if let Some(record) = oldest_held_up(hub, &filter).await? {
                findings.push(finding(hub, record).await?);
                break;
            }
        }
    }
    Ok(())
}

async fn oldest_held_up(hub: &Hub, filter: &Filter) -> Result<Option<Record>, Problem> {
    let deadline = hub.deadline();
    let read = async {
        let mut records = hub.store.list(filter, None, MAX_EXAMINED).await?.items;
        hub.store.load_last_attempts(&mut records, deadline).await?;
        Ok(records)
    };
    let records = hub.store_call(deadline, read).await.map_err(read_problem)?;

    let now = hub.clock.now();
    Ok(records.into_iter().find(|record| match record.status {
        // Its saga has compensated, or is a finding of its own.
        Status::DeadLetter => record.message.saga().is_none(),
        _ => !record.is_snoozed() && record.deliver_at.is_none_or(|at| at <= now),
    }))
}

async fn finding(hub: &Hub, mut record: Record) -> Result<Finding, Problem> {
    let (_, wait) = explain_wait(hub, &mut record).await?;
    let message = &record.message;
    let (sender, target) = (&message.sender, &message.target);

    let (what, why) = match (record.status, message.saga()) {
        (Status::DeadLetter, _) => {
            (format!("has dead letters from {sender}, which only its manager can replay"), None)
        }
        (_, Some(saga)) => {
            (format!("holds up a saga of {sender} at the step \"{}\"", saga.origin.step), wait)
        }
        (_, None) => (format!("holds up messages from {sender}"), wait),
    };
    let why = why.map(|wait| wait.explanation).or_else(|| record.error_message.as_deref().map(str::to_owned));
    let explanation = format!("{target} {what}{}", why.map(|why| format!(": {why}")).unwrap_or_default());

    let command = message.saga_id().map_or_else(|| command::messages_get(message.id), command::sagas_get);
    Ok(Finding {
        service: Some(target.clone()),
        since: Some(record.processed_at.unwrap_or(message.created_at)),
        ..Finding::new("other_team", Severity::Warning, explanation, &command)
    })
}
