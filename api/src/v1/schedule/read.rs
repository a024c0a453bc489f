//! Reading schedules.

use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, State};
use axum::response::Response;
use hub_core::access::Scope;
use hub_core::id::ScheduleName;
use hub_core::schedule::Refused;
use hub_types::schedule::{SchedulePage, ScheduleView};

use super::schedule_name;
use super::view::views;
use crate::extract::{Caller, Params};
use crate::hub::Hub;
use crate::parameters::ConsistencyParam;
use crate::problem::Problem;
use crate::v1::control::read;
use crate::v1::page::Pager;

const READERS: [Scope; 5] = [
    Scope::MessagesRead,
    Scope::MessagesSend,
    Scope::MessagesTrack,
    Scope::MessagesAdmin,
    Scope::ClusterAdmin,
];

/// List schedules
///
/// Those whose sender the caller is or manages; all with `messages:track`, `messages:admin` or
/// `cluster:admin`.
#[utoipa::path(
    get,
    path = "/api/v1/schedules",
    operation_id = "listSchedules",
    tag = "schedules",
    params(
        ("limit" = Option<u32>, Query, description = "1 to 1,000; default 100.", minimum = 1, maximum = 1000),
        ("cursor" = Option<String>, Query, description = "The `next_cursor` of the previous page."),
        ConsistencyParam,
    ),
    responses((status = 200, description = "A page, sorted by name.", body = SchedulePage)),
)]
pub(super) async fn list(
    State(hub): State<Arc<Hub>>,
    caller: Caller,
    mut params: Params,
) -> Result<Response, Problem> {
    caller.reach(&READERS)?;
    let consistency = params.consistency();
    let pager = Pager::<ScheduleName>::from_params(&mut params);
    params.finish()?;
    let control_read = read(&hub, consistency).await?;
    let all = control_read.state.schedules.range(pager.range());
    let (schedules, next_cursor) = pager.take(
        all.filter_map(|(name, schedule)| caller.can_see_schedule(schedule).then_some((name, &**schedule))),
    );
    let state = &control_read.state;
    let owned: Vec<_> =
        schedules.into_iter().map(|one| (one, state.schedule_values(&one.name).values)).collect();
    let items = views(&hub, &caller, state, &owned).await?;
    Ok(control_read.respond(&hub, Json(SchedulePage { items, next_cursor })))
}

/// Show a schedule
#[utoipa::path(
    get,
    path = "/api/v1/schedules/{name}",
    operation_id = "getSchedule",
    tag = "schedules",
    params(("name" = String, Path, description = "The schedule's name."), ConsistencyParam),
    responses((status = 200, description = "The schedule, with its next runs and its last one.", body = ScheduleView)),
)]
pub(super) async fn get(
    State(hub): State<Arc<Hub>>,
    caller: Caller,
    Path(name): Path<String>,
    mut params: Params,
) -> Result<Response, Problem> {
    caller.reach(&READERS)?;
    let name = schedule_name(&name)?;
    let consistency = params.consistency();
    params.finish()?;
    let control_read = read(&hub, consistency).await?;
    let schedule = control_read
        .state
        .schedules
        .get(&name)
        .filter(|schedule| caller.can_see_schedule(schedule))
        .ok_or(Refused::Missing)?;
    let owned = [(&**schedule, control_read.state.schedule_values(&name).values)];
    let view = views(&hub, &caller, &control_read.state, &owned).await?.pop();
    Ok(control_read.respond(&hub, Json(view)))
}
