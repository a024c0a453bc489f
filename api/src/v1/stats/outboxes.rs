//! Takes the reports of relays, and says what they mean for a service's outbox.

use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::body::Body;
use axum::extract::State;
use axum::http::HeaderMap;
use hub_core::access::Scope;
use hub_core::error::{FieldError, code};
use hub_core::id::ServiceName;
use hub_core::stats::{Outbox, RefusedSender};
use hub_core::time::Timestamp;
use hub_types::enums::OutboxStatus;
use hub_types::relay::{OutboxView, RelayReportInput, RelayReportView};

use crate::extract::{Caller, Params, read_priority_body};
use crate::hub::Hub;
use crate::json;
use crate::problem::Problem;

const MAX_ID_BYTES: usize = 100;

pub(in crate::v1) fn outbox_view(service: &ServiceName, outbox: &Outbox, now: Timestamp) -> OutboxView {
    let Outbox { status, relays, ref report, age, .. } = *outbox;
    let seconds_before_report = match status {
        OutboxStatus::Working | OutboxStatus::Shared => None,
        OutboxStatus::Stopped | OutboxStatus::Silent => Some(0),
        OutboxStatus::Stuck => Some(report.oldest_seconds),
        OutboxStatus::Failing => Some(report.failing_seconds),
    };

    OutboxView {
        status: status.into_str().to_owned(),
        relays,
        rows: report.rows,
        refused_rows: report.refused_rows,
        oldest_seconds: report.oldest_seconds,
        since: seconds_before_report
            .map(|seconds| now.minus(age + Duration::from_secs(seconds.into())).max(Timestamp::EPOCH)),
        explanation: if report.bridge { explain_bridge(service, status) } else { explain(service, outbox) },
        bridge: report.bridge,
    }
}

fn explain(service: &ServiceName, outbox: &Outbox) -> String {
    match outbox.status {
        OutboxStatus::Working => format!("the outbox of {service} is being relayed"),
        OutboxStatus::Stopped => {
            format!("the last relay of {service} was stopped, so new rows of its outbox wait")
        }
        OutboxStatus::Silent if outbox.relays > 0 => {
            format!("one of the outbox tables of {service} has lost its relay: start that again")
        }
        OutboxStatus::Silent => format!(
            "no relay of {service} reports any more, so its outbox is not sent: start the relay again, or see in its log whether \
             it reaches the hub with a valid token"
        ),
        OutboxStatus::Failing => {
            format!("a relay of {service} cannot send its outbox: the relay's log has the cause")
        }
        OutboxStatus::Shared => format!(
            "the relays of {service} and {} read the same table, so rows without a sender are refused: give each service a table \
             of its own",
            outbox.shared_with.as_ref().map_or("another service", ServiceName::as_str)
        ),
        OutboxStatus::Stuck if outbox.report.stopped => {
            format!("the relay of {service} was stopped while rows of its outbox were stuck: start it again")
        }
        OutboxStatus::Stuck if outbox.report.unretried_rows > 0 => format!(
            "the outbox of {service} has refused rows that get no retry, such as a late signal or an expired message: read \
             last_error in its table hub_outgoing, act on what the rows say, and then delete or correct them"
        ),
        OutboxStatus::Stuck if outbox.report.refused_rows > 0 => format!(
            "the outbox of {service} has refused rows: read last_error in its table hub_outgoing, then remove the cause, or correct \
             or delete the rows"
        ),
        OutboxStatus::Stuck => format!(
            "a row in the outbox of {service} has waited for over a minute: unless the relay is catching up, see its log and the \
             first row of hub_outgoing"
        ),
    }
}

fn explain_bridge(service: &ServiceName, status: OutboxStatus) -> String {
    let state = match status {
        OutboxStatus::Working => "is running",
        OutboxStatus::Stopped => "was stopped, so its messages wait",
        OutboxStatus::Silent => {
            "reports no more: start it again, or see in its log whether it reaches the hub with a valid token"
        }
        OutboxStatus::Failing | OutboxStatus::Stuck | OutboxStatus::Shared => {
            "has a route that fails: its log has the cause"
        }
    };
    format!("a RabbitMQ bridge of {service} {state}")
}

/// Report the state of a relay
///
/// `message-hub relay` and `bridge` call this every few seconds. The node keeps the report in memory, for the
/// overview and the statistics.
#[utoipa::path(
    post,
    path = "/api/v1/relay-reports",
    operation_id = "reportRelay",
    tag = "messages",
    request_body = RelayReportInput,
    responses((status = 200, description = "The node has the report.", body = RelayReportView)),
)]
pub(super) async fn report(
    State(hub): State<Arc<Hub>>,
    caller: Caller,
    headers: HeaderMap,
    params: Params,
    body: Body,
) -> Result<Json<RelayReportView>, Problem> {
    caller.require_any(&[Scope::MessagesSend, Scope::MessagesAdmin])?;
    params.finish()?;
    let body = read_priority_body(&hub, &headers, body).await?;
    let mut report: RelayReportInput = json::deserialize(&body.bytes)?;
    // They are counted once, and not kept with the state.
    let refusals = report.refusals.take();

    let service = check(&report, &caller).map_err(|error| Problem::fields(vec![error]))?;
    caller.require_sender(&service)?;
    hub.stats.note_relay(service.clone(), report.clone());
    if let Some(refusals) = refusals.filter(|refusals| refusals.count > 0) {
        let sender = RefusedSender::Named(service.to_string());
        hub.stats.count_refusals(sender, code::BRIDGE_REFUSED, refusals.count.into(), &refusals.reason);
    }

    let shared_with = hub.cached_stats().await.outboxes.shared_with(&service, &report).cloned();
    Ok(Json(RelayReportView { shared_with }))
}

/// Returns the service that the report is about.
fn check(report: &RelayReportInput, caller: &Caller) -> Result<ServiceName, FieldError> {
    for (pointer, id) in [
        ("/relay_id", Some(&report.relay_id)),
        ("/table_id", report.table_id.as_ref()),
        ("/server_id", report.server_id.as_ref()),
    ] {
        if id.is_some_and(|id| !(1..=MAX_ID_BYTES).contains(&id.len())) {
            return Err(FieldError::invalid(pointer, format!("must have 1 to {MAX_ID_BYTES} bytes")));
        }
    }

    let service = report.service.as_ref().or(caller.0.service.as_ref()).cloned();
    service.ok_or_else(|| {
        FieldError::invalid(
            "/service",
            "is required, because the token names no service: give the relay --sender",
        )
    })
}
