//! Spans for a trace collector, if one is configured.

use std::sync::Arc;

use hub_core::error::code;
use hub_core::id::NodeId;
use hub_core::port::Tracer;
use hub_node_workers::lifecycle::{OnCancel, OnError, Stage, TaskKind};
use tokio::sync::Mutex;

use super::base::Base;
use crate::authorities::authorities;
use crate::coded::CodedError;

/// A failure of tracing must not stop the node.
const KIND: TaskKind =
    TaskKind { name: "spans", stage: Stage::Base, on_error: OnError::Restart, on_cancel: OnCancel::Finish };

/// Starts sending spans. Returns the tracer that records them.
///
/// # Errors
/// The settings cannot be used.
pub(super) fn start(base: &Base, node: NodeId) -> Result<Option<Arc<dyn Tracer>>, CodedError> {
    let unfit = |detail: String| CodedError::new(code::CONFIG, format!("tracing: {detail}"));
    let settings = &base.config.tracing;
    let read = settings.settings().read();
    let read =
        read.map_err(|wrong| unfit(wrong.into_iter().map(|one| one.detail).collect::<Vec<_>>().join("; ")))?;
    let Some(options) = read else { return Ok(None) };
    let authorities = authorities("tracing.ca_file", settings.ca_file.as_deref())?;
    let built =
        options.build(authorities.as_deref().map(str::as_bytes), Arc::clone(&base.ids), &base.registry);
    let (recorder, courier) =
        built.map_err(|error| unfit("it cannot be set up".to_owned()).because(error))?;
    let courier = Arc::new(Mutex::new(courier));
    base.tasks.restarting(KIND, move |tokens| {
        let courier = Arc::clone(&courier);
        async move {
            courier.lock().await.run(node.to_string(), tokens.soft).await;
            Ok(())
        }
    });
    Ok(Some(Arc::new(recorder)))
}
