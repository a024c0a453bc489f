//! The settings of one service's breaker.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Path, State};
use axum::response::Response;
use hub_core::breaker::Config;
use hub_core::control::BreakerChange;
use hub_core::error::{FieldError, code};
use hub_types::breaker::{BreakerConfigInput, BreakerDetail, BreakerInput};

use super::operate::{authorized_service, breaker_override, check_reason, propose};
use crate::extract::{Params, read_priority_body};
use crate::hub::Hub;
use crate::json::{self, Reader};
use crate::parameters::IdempotencyKeyHeader;
use crate::problem::Problem;
use crate::v1::control::{ChangeRequest, read};

/// Set when a circuit breaker opens, and for how long
///
/// Replaces all its settings, including those from the service's registration. Nodes keep the calls they have
/// counted, and judge them by the new settings. To guard against concurrent changes, send the epoch in
/// `If-Match`.
#[utoipa::path(
    put,
    path = "/api/v1/circuit-breakers/{service}/config",
    operation_id = "configureBreaker",
    tag = "circuit breakers",
    params(
        ("service" = String, Path, description = "The service's name."),
        ("If-Match" = Option<String>, Header, description = "Only if the breaker is at this epoch."),
        IdempotencyKeyHeader,
    ),
    request_body = BreakerConfigInput,
    responses((status = 200, description = "The breaker as it is now.", body = BreakerDetail, headers(
        ("ETag" = String, description = "Its epoch."),
    ))),
)]
pub(super) async fn configure(
    State(hub): State<Arc<Hub>>,
    change: ChangeRequest,
    Path(service): Path<String>,
    params: Params,
    body: Body,
) -> Result<Response, Problem> {
    let service = authorized_service(&change, &service)?;
    params.finish()?;
    let body = read_priority_body(&hub, &change.headers, body).await?;
    // Settings left out get their defaults from the newest state, so that every node gives the same result.
    let state = read(&hub, hub_core::port::Consistency::Linearizable).await?.state;
    let base = *state.base_breaker_config(&service);
    let (BreakerConfigInput { reason, settings }, mut errors) = json::read_fields(&body.bytes, |reader| {
        BreakerConfigInput { reason: reader.string("reason"), settings: read_settings(reader) }
    })?;
    errors.extend(check_reason(reason.as_deref()));
    let config = (settings != BreakerInput::default()).then(|| base.with(&settings));
    errors.extend(config.iter().flat_map(Config::check).map(with_api_field_name));
    if !errors.is_empty() {
        return Err(Problem::fields(errors));
    }
    let request = breaker_override(&hub, &change, &service, reason)?;
    propose(&hub, &change, service, request, BreakerChange::Configure(config)).await
}

/// Reads the settings. [`Config::check`] checks their ranges.
pub(in crate::v1) fn read_settings(reader: &mut Reader<'_, '_, '_>) -> BreakerInput {
    let mut whole = |name: &str| {
        let number = reader.typed::<i64>(name, "a whole number")?;
        // A value that does not fit the type is out of every range too, and reported as such.
        Some(u32::try_from(number.max(0)).unwrap_or(u32::MAX))
    };

    BreakerInput {
        reset_timeout_s: whole("reset_timeout_s"),
        failure_threshold: whole("failure_threshold"),
        window_s: whole("window_s"),
        min_calls: whole("min_calls"),
        success_threshold: whole("success_threshold"),
        max_open_s: whole("max_open_s"),
        slow_ms: whole("slow_ms"),
        failure_rate: reader.typed("failure_rate", "a number"),
        slow_rate: reader.typed("slow_rate", "a number"),
    }
}

/// An error for a setting out of range, under its name in the API.
pub(in crate::v1) fn with_api_field_name(error: FieldError) -> FieldError {
    let rate = error.pointer.strip_suffix("_permille").map(|name| format!("{name}_rate"));
    let detail = if rate.is_some() { "must be 0.001 to 1".to_owned() } else { error.detail };
    FieldError { pointer: rate.unwrap_or(error.pointer), code: code::BREAKER_CONFIG, detail }
}
