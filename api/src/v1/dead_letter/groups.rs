//! Groups dead letters by target and cause, to show what went wrong without going through thousands of them.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use hub_core::delivery::DeadReason;
use hub_core::id::MessageId;
use hub_core::message::DeadGroup;
use hub_core::time::Timestamp;
use serde::Serialize;
use utoipa::ToSchema;

use crate::extract::{Caller, Params, one_of};
use crate::hub::Hub;
use crate::port_errors::read_problem;
use crate::problem::Problem;
use crate::v1::message::{NAME, visible_to};

/// Limit on the dead letters counted, which bounds the time a response takes.
const MAX_COUNTED: u32 = 10_000;
/// The value of `error` for dead letters without an error message.
const NO_ERROR: &str = "none";

/// Dead letters, grouped.
#[derive(Debug, Serialize, ToSchema)]
pub struct DeadLetterGroups {
    /// The groups, largest first.
    pub items: Vec<DeadLetterGroup>,
    /// False if there are more than 10,000 dead letters: then only the newest 10,000 are counted.
    pub complete: bool,
}

/// Dead letters for one service that have the same cause.
#[derive(Debug, Serialize, ToSchema)]
pub struct DeadLetterGroup {
    /// The service that they were for.
    #[schema(value_type = String)]
    pub service: Arc<str>,
    /// Why the hub gave up.
    #[schema(value_type = String, example = "exhausted")]
    pub reason: Arc<str>,
    /// The last error; null if no attempt was made.
    #[schema(value_type = Option<String>, required = true, example = "could not connect to the target")]
    pub error_message: Option<Arc<str>>,
    /// How many there are.
    pub count: u64,
    /// When the first of them became a dead letter.
    #[schema(value_type = String, format = DateTime)]
    pub oldest: Timestamp,
    /// When the last of them did.
    #[schema(value_type = String, format = DateTime)]
    pub newest: Timestamp,
    /// One of them, as an example: the message that was accepted last.
    #[schema(value_type = String, format = "uuid")]
    pub example: MessageId,
    /// The parameters with which `GET /dead-letters` lists exactly this group.
    pub filter: DeadLetterFilter,
}

/// Parameters of `GET /dead-letters`.
#[derive(Debug, Serialize, ToSchema)]
pub struct DeadLetterFilter {
    /// `service`.
    #[schema(value_type = String)]
    pub service: Arc<str>,
    /// `reason`.
    #[schema(value_type = String, example = "exhausted")]
    pub reason: Arc<str>,
    /// `error`.
    #[schema(value_type = String, example = "could not connect to the target")]
    pub error: Arc<str>,
}

impl From<DeadGroup> for DeadLetterGroup {
    fn from(group: DeadGroup) -> Self {
        let DeadGroup { target, reason, error, count, oldest, newest, example } = group;
        let service: Arc<str> = target.as_str().into();
        let filter = DeadLetterFilter {
            service: Arc::clone(&service),
            reason: Arc::clone(&reason),
            error: error.clone().unwrap_or_else(|| NO_ERROR.into()),
        };
        Self { service, reason, error_message: error, count, oldest, newest, example, filter }
    }
}

/// The parameters for a cause, in the form of a [`Filter`](hub_core::message::Filter).
pub(super) fn cause_filter(params: &mut Params) -> (Option<DeadReason>, Option<Arc<str>>) {
    let reason = params.parsed("reason", &one_of(DeadReason::ALL.map(DeadReason::as_str)));
    let error = params.text("error").map(|error| if error == NO_ERROR { "".into() } else { error.into() });
    (reason, error)
}

/// Group dead letters
///
/// By service, reason and error, so that you see what went wrong before you look at single messages. Counts the newest 10,000
/// dead letters; may lag slightly behind writes.
#[utoipa::path(
    get,
    path = "/api/v1/dead-letters/groups",
    operation_id = "groupDeadLetters",
    tag = "dead letters",
    params(("service" = Option<String>, Query, description = "For this target.")),
    responses((status = 200, description = "The groups.", body = DeadLetterGroups)),
)]
pub(super) async fn groups(
    State(hub): State<Arc<Hub>>,
    caller: Caller,
    mut params: Params,
) -> Result<Json<DeadLetterGroups>, Problem> {
    let visible_to = visible_to(&caller)?;
    let service = params.parsed("service", NAME);
    params.finish()?;
    let groups = hub.store.dead_groups(service.as_ref(), visible_to.as_ref(), MAX_COUNTED);
    let found = hub.store_call(hub.deadline(), groups).await.map_err(read_problem)?;

    // The store cannot tell the caller's service from a topic of that name.
    let is_visible = |group: &DeadGroup| {
        visible_to.as_ref() != Some(&group.target) || caller.0.is_target(&group.target, group.example.time())
    };
    let items = found.groups.into_iter().filter(is_visible).map(DeadLetterGroup::from).collect();
    Ok(Json(DeadLetterGroups { items, complete: found.complete }))
}
