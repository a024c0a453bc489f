//! Finds the sagas that are stuck, and those that an attempt keeps from compensating. One that waits for a
//! signal is no problem.

use std::time::Duration;

use hub_core::control::State;
use hub_core::id::MessageId;
use hub_core::message::Status;
use hub_core::port::Consistency;
use hub_core::saga::Saga;
use hub_types::command;
use hub_types::overview::{Finding, Severity};

use crate::extract::Caller;
use crate::hub::Hub;
use crate::v1::ownership::Reach;
use crate::v1::saga::{explain_interruption, explain_stuck, is_visible};
use crate::v1::target_reason::append_target_reason;

/// An ordinary attempt that an abort has met is over by then.
const HELD_UP_AFTER: Duration = Duration::from_secs(5);
/// Most messages whose state is read.
const MAX_CANDIDATES: usize = 1_000;

/// A manager gets those about the sagas that it may read. `has_store` says whether the store responds.
pub(super) async fn findings(
    hub: &Hub,
    caller: &Caller,
    reach: Reach<'_>,
    state: &State,
    has_store: bool,
) -> Vec<Finding> {
    let is_shown = |saga: &&Saga| reach.is_all() || is_visible(caller, saga);
    let mut findings = Vec::new();

    let open = state.sagas.open().values().map(AsRef::as_ref);
    let stuck: Vec<&Saga> = open.filter(|saga| saga.stuck_reason().is_some()).filter(is_shown).collect();
    if let Some((oldest, mut finding)) = stuck.first().zip(stuck_finding(&stuck)) {
        if has_store {
            append_target_reason(hub, caller, oldest.current.message, &mut finding.explanation).await;
        }
        findings.push(finding);
    }

    if has_store {
        let with_message = state.sagas.by_message().values().map(AsRef::as_ref);
        findings.extend(held_up_finding(hub, with_message.filter(is_shown).collect()).await);
    }
    findings
}

fn stuck_finding(stuck: &[&Saga]) -> Option<Finding> {
    let oldest = stuck.first()?;
    let why = explain_stuck(oldest)?;

    let (explanation, command) = match stuck.len() {
        1 => (format!("a saga is stuck: {why}"), command::sagas_get(oldest.id)),
        count => (format!("{count} sagas are stuck; in the oldest, {why}"), command::sagas_list("stuck")),
    };
    Some(Finding {
        since: Some(oldest.updated_at),
        ..Finding::new("sagas_stuck", Severity::Critical, explanation, &command)
    })
}

async fn held_up_finding(hub: &Hub, mut sagas: Vec<&Saga>) -> Option<Finding> {
    let now = hub.clock.now();
    sagas.retain(|saga| {
        saga.is_active()
            && saga.interruption(now).is_some()
            && now.since(saga.current.message.time()) >= HELD_UP_AFTER
    });
    sagas.truncate(MAX_CANDIDATES);
    if sagas.is_empty() {
        return None;
    }

    let deadline = hub.deadline();
    let messages: Vec<MessageId> = sagas.iter().map(|saga| saga.current.message).collect();
    let summaries =
        hub.store_call(deadline, hub.consumer_queue.statuses(&messages, Consistency::Stale, deadline)).await;
    let summaries = summaries
        .inspect_err(|error| tracing::warn!(%error, "the overview lacks the sagas that are held up"))
        .ok()?;

    let mut held_up = sagas
        .into_iter()
        .zip(summaries)
        .filter_map(|(saga, summary)| (summary?.status == Status::Delivering).then_some(saga));
    let oldest = held_up.next()?;
    let others = held_up.count();

    let service = &oldest.step()?.target;
    let more = if others == 0 { String::new() } else { format!("; {others} more are held up") };
    let explanation = format!(
        "a handler of {service} still runs, and holds up saga {}: {}{more}",
        oldest.id,
        explain_interruption(oldest, now)?
    );
    Some(Finding {
        service: Some(service.clone()),
        messages: others as u64 + 1,
        since: Some(oldest.current.message.time()),
        ..Finding::new("sagas_held_up", Severity::Warning, explanation, &command::sagas_get(oldest.id))
    })
}
