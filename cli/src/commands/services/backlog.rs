//! `services backlog`, `flows` and `blocked-keys`: which messages wait for a service, and why.

use bytes::Bytes;
use hub_core::id::ServiceName;
use hub_core::message::BlockCause;
use hub_types::service::{BacklogView, BlockedKeyList, BlockedKeyView, WaitingFlow, WaitingFlowList};
use hub_types::stats::StatsView;
use message_hub_client::{Client, segment};
use serde_json::json;

use super::fetch_optional;
use crate::output::{self, Column, joined, optional};
use crate::{Failure, Output};

const BACKLOG: &[Column<BacklogView>] = &[
    ("service", |backlog| backlog.service.clone()),
    ("open", |backlog| backlog.depth.to_string()),
    ("bytes", |backlog| backlog.bytes.to_string()),
    ("in flight", |backlog| backlog.in_flight.to_string()),
    ("due or in flight", |backlog| backlog.due.to_string()),
    ("scheduled", |backlog| backlog.scheduled.to_string()),
    ("oldest", |backlog| optional(backlog.oldest)),
    ("oldest age (s)", |backlog| json!(backlog.oldest_age_s).to_string()),
    ("accepted", |backlog| backlog.accepted_total.to_string()),
    ("delivered", |backlog| backlog.delivered_total.to_string()),
    ("dead letters", |backlog| backlog.dead_letters.to_string()),
    ("open sagas", |backlog| backlog.open_sagas.to_string()),
    ("schedules", |backlog| joined(&backlog.schedules)),
];

const FLOWS: &[Column<WaitingFlow>] = &[
    ("SENDER", |flow| flow.sender_service.clone()),
    ("TENANT", |flow| optional(flow.tenant.as_ref())),
    ("WAITING", |flow| flow.waiting.to_string()),
    ("HELD BACK BY", |flow| optional(flow.waiting_for.as_ref().map(|wait| &wait.reason))),
];

const BLOCKED_KEYS: &[Column<BlockedKeyView>] = &[
    ("KEY", |key| key.ordering_key.clone()),
    ("CAUSE", |key| key.cause.clone()),
    ("SINCE", |key| key.since.to_string()),
    ("WAITING", |key| key.waiting.to_string()),
    ("ACTION", |key| key.action.clone()),
];

pub(super) async fn show(
    client: &Client,
    output: Output,
    name: &ServiceName,
    body: &Bytes,
) -> Result<(), Failure> {
    if !output.is_table() {
        return output.raw(body);
    }

    let backlog: BacklogView = output::deserialize(body)?;
    output::print_item(&backlog, BACKLOG)?;
    if backlog.depth > 0 {
        note_why_waiting(client, name).await;
    }
    Ok(())
}

/// Says so if the messages of a service wait for a limit, or because nobody polls for them.
pub(super) async fn note_why_waiting(client: &Client, name: &ServiceName) {
    let path = format!("/api/v1/stats?service={}", segment(name.as_str()));
    let Some(stats) = fetch_optional::<StatsView>(client, path).await else { return };
    let Some(own) = stats.services.iter().find(|one| one.name.as_str() == name.as_str()) else { return };

    if let Some(limit) = &own.limited_by {
        output::note(&format!("{}\nnext: {}", limit.explanation, limit.action));
    }
    if let Some(since) = own.unpolled_since {
        output::note(&format!(
            "nobody has polled for the messages of {name} since {since}: start its consumer"
        ));
    }
}

pub(super) fn show_flows(output: Output, body: &Bytes) -> Result<(), Failure> {
    output.page(body, FLOWS)?;

    if output::deserialize::<WaitingFlowList>(body)?.estimated {
        output::note("these are estimates from a sample, which misses small flows");
    }
    Ok(())
}

pub(super) fn show_blocked_keys(output: Output, name: &ServiceName, body: &Bytes) -> Result<(), Failure> {
    output.page(body, BLOCKED_KEYS)?;

    let list: BlockedKeyList = output::deserialize(body)?;
    if list.more {
        output::note("more keys are blocked; these have been blocked the longest");
    }
    if list.items.iter().any(|key| key.cause == BlockCause::DeadLetter.into_str()) {
        output::note(&format!(
            "once the cause is fixed, replay all in order: message-hub dead-letters replay --service {name}"
        ));
    }
    Ok(())
}
