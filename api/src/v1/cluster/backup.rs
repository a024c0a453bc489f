//! Downloading a backup.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::State;
use axum::http::HeaderValue;
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE};
use axum::response::{IntoResponse, Response};
use futures::stream;
use hub_core::access::Scope;
use hub_core::error::code;
use hub_core::port::{BackupError, BackupScope};

use crate::extract::Params;
use crate::hub::Hub;
use crate::parameters::ReasonHeader;
use crate::problem::Problem;
use crate::v1::control::ChangeRequest;

/// How long to wait before a retry: backups take their time, and so does freeing space for one.
const RETRY_AFTER: Duration = Duration::from_secs(30);

impl From<BackupError> for Problem {
    fn from(error: BackupError) -> Self {
        let detail = error.to_string();
        match error {
            BackupError::Busy => Self::new(code::OVERLOADED, detail).retry_after(RETRY_AFTER),
            BackupError::NoSpace { .. } => Self::new(code::DISK_LOW, detail).retry_after(RETRY_AFTER),
            BackupError::Behind(error) => error.into(),
            BackupError::Store(_) => Self::new(code::STORE_UNAVAILABLE, detail).retry_after(RETRY_AFTER),
            BackupError::Failed(_) => {
                tracing::error!(%detail, "no backup could be taken");
                Self::internal()
            }
        }
    }
}

/// Take a backup
///
/// One file with everything that was acknowledged before the call, for `message-hub backup verify` and
/// `restore`. It holds the signing secrets of all services: protect it like a password. The hub sends the
/// file while creating it, at a limited rate; verify it after the download.
#[utoipa::path(
    get,
    path = "/api/v1/cluster/backup",
    operation_id = "backUpCluster",
    tag = "cluster",
    params(
        ("without_history" = Option<bool>, Query, description = "Leaves out the finished messages that nothing needs. Open messages, dead letters and idempotency keys stay."),
        ReasonHeader,
    ),
    responses((status = 200, description = "The backup.", body = Vec<u8>, content_type = "application/octet-stream")),
)]
pub(super) async fn save(
    State(hub): State<Arc<Hub>>,
    change: ChangeRequest,
    mut params: Params,
) -> Result<Response, Problem> {
    change.caller.require(Scope::ClusterAdmin)?;
    let scope = if params.flag("without_history") { BackupScope::WithoutHistory } else { BackupScope::Full };
    params.finish()?;
    let work = async { Ok(hub.backups.begin(scope, hub.long_deadline()).await?) };
    let backup = change.audited(&hub, "cluster.backup", hub.cluster.node_id(), work).await?;
    change.log_change();
    let pieces = stream::unfold(backup, |mut backup| async move {
        backup.next().await.map(|piece| (Ok::<_, !>(piece), backup))
    });
    let headers = [
        (CONTENT_TYPE, HeaderValue::from_static("application/octet-stream")),
        (CACHE_CONTROL, HeaderValue::from_static("no-store")),
    ];
    Ok((headers, Body::from_stream(pieces)).into_response())
}
