//! Erasing the content of one message or saga. `job` erases many.

use std::sync::Arc;

use axum::Json;
use axum::body::Body;
use axum::extract::{Path, State};
use hub_core::access::Scope;
use hub_core::control;
use hub_core::erasure::{Eraser, ErasureReport};
use hub_core::error::code;
use hub_core::job::Exclusion;
use hub_core::port::{Consistency, StoreError};
use hub_core::saga::Refused;
use hub_types::erasure::{ErasureView, SkippedMessageView};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::control::ChangeRequest;
use super::message::require_visible;
use super::saga::saga_id;
use crate::extract::{Params, message_id};
use crate::hub::Hub;
use crate::parameters::ReasonHeader;
use crate::port_errors::read_problem;
use crate::problem::Problem;

pub(crate) fn routes() -> OpenApiRouter<Arc<Hub>> {
    OpenApiRouter::new().routes(routes!(erase_message)).routes(routes!(erase_saga))
}

fn erasure_view(report: ErasureReport) -> ErasureView {
    let skipped =
        report.skipped.into_iter().map(|(id, status)| SkippedMessageView { id, status: status.into() });
    ErasureView {
        erased: report.messages,
        saga_id: report.saga,
        skipped: skipped.collect(),
        resends_searched_to: report.resends_searched_to,
    }
}

/// Erase the content of a message
///
/// Removes the content, the metadata and the target's responses of a message that has ended. The record
/// stays, and cannot be sent again. It is erased with its resends, a publication with its copies, and the
/// message of a saga with that whole saga. A repeat is safe.
#[utoipa::path(
    delete,
    path = "/api/v1/messages/{id}/content",
    operation_id = "eraseMessage",
    tag = "messages",
    params(("id" = String, Path, description = "The message's id.", format = "uuid"), ReasonHeader),
    responses((status = 200, description = "What is erased, and what is not.", body = ErasureView)),
)]
async fn erase_message(
    State(hub): State<Arc<Hub>>,
    change: ChangeRequest,
    Path(id): Path<String>,
    params: Params,
    body: Body,
) -> Result<Json<ErasureView>, Problem> {
    authorize(&hub, &change, params, body).await?;
    let id = message_id(&id)?;

    let work = async {
        let refuse = |exclusion: Exclusion| {
            let detail = format!("the message cannot be erased yet, because it is {}", exclusion.describe());
            Problem::new(code::MESSAGE_CONFLICT, detail).message_id(id)
        };

        let read = hub.store.get(id, Consistency::Linearizable, hub.deadline());
        let record = match hub.store_call(hub.deadline(), read).await {
            // Only the message itself says which saga, copies and resends must go with it.
            Err(StoreError::Corrupt(_)) => return Err(refuse(Exclusion::Damaged)),
            found => require_visible(&change.caller, found.map_err(read_problem)?)?,
        };
        let state = hub.read_control(true, hub.deadline()).await?;
        if let Some(exclusion) = Exclusion::from_erasure(&record, &state.sagas) {
            return Err(refuse(exclusion).message_status(record.status.into_str()));
        }

        let eraser = eraser(&hub, &state);
        Ok(hub.store_call(eraser.deadline, eraser.erase_with_related(&record)).await?)
    };
    let report = change.audited(&hub, "message.erase", id, work).await?;

    Ok(conclude(&hub, &change, id.to_string(), report).await)
}

/// Erase the content of a saga
///
/// Removes the contents, the metadata and the replies of a saga that has ended, and erases its messages. A
/// repeat is safe.
#[utoipa::path(
    delete,
    path = "/api/v1/sagas/{id}/content",
    operation_id = "eraseSaga",
    tag = "sagas",
    params(("id" = String, Path, description = "The saga's id.", format = "uuid"), ReasonHeader),
    responses((status = 200, description = "What is erased, and what is not.", body = ErasureView)),
)]
async fn erase_saga(
    State(hub): State<Arc<Hub>>,
    change: ChangeRequest,
    Path(id): Path<String>,
    params: Params,
    body: Body,
) -> Result<Json<ErasureView>, Problem> {
    authorize(&hub, &change, params, body).await?;
    let id = saga_id(&id)?;

    let work = async {
        let state = hub.read_control(true, hub.deadline()).await?;
        if let Some(saga) = state.sagas.open().get(&id) {
            let detail =
                format!("the saga is {}, and can be erased once it has ended", saga.status().into_str());
            return Err(Problem::new(code::SAGA_CONFLICT, detail));
        }

        let eraser = eraser(&hub, &state);
        let report = hub.store_call(eraser.deadline, eraser.erase_saga(id)).await?;
        Ok(report.ok_or(Refused::Missing)?)
    };
    let report = change.audited(&hub, "saga.erase", id, work).await?;

    Ok(conclude(&hub, &change, id.to_string(), report).await)
}

async fn conclude(
    hub: &Hub,
    change: &ChangeRequest,
    target: String,
    report: ErasureReport,
) -> Json<ErasureView> {
    let counts = format!("{} erased, {} skipped", report.messages.len(), report.skipped.len());
    change.audit_details(hub, "erasure.end", target, counts).await;
    change.log_change();
    Json(erasure_view(report))
}

async fn authorize(hub: &Hub, change: &ChangeRequest, params: Params, body: Body) -> Result<(), Problem> {
    change.caller.require(Scope::MessagesAdmin)?;
    change.require_path_only(hub, params, body).await
}

fn eraser<'a>(hub: &'a Hub, state: &'a control::State) -> Eraser<'a> {
    Eraser {
        store: &*hub.store,
        control: &*hub.control,
        sagas: &state.sagas,
        formats: state.formats,
        cache: &*hub.cache,
        now: hub.clock.now(),
        deadline: hub.deadline(),
    }
}
