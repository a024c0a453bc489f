//! Spans for a trace collector, if one is configured.

use std::sync::Arc;

use hub_core::error::code;
use hub_core::id::NodeId;
use hub_core::port::Tracer;
use hub_node_workers::lifecycle::{OnCancel, OnError, Stage, TaskKind};
use tokio::sync::Mutex;

use crate::ca_certs::read_ca_file;
use crate::context::NodeContext;
use crate::error::CodedError;

/// A failure of tracing must not stop the node.
const TASK: TaskKind =
    TaskKind { name: "spans", stage: Stage::Base, on_error: OnError::Restart, on_cancel: OnCancel::Finish };

/// Starts sending spans. Returns the tracer that records them.
///
/// # Errors
/// The settings cannot be used.
pub(super) fn start(context: &NodeContext, node: NodeId) -> Result<Option<Arc<dyn Tracer>>, CodedError> {
    let config_error = |detail: String| CodedError::new(code::CONFIG, format!("tracing: {detail}"));
    let settings = &context.config.tracing;
    let read = settings.settings().validate();
    let read = read.map_err(|wrong| {
        config_error(wrong.into_iter().map(|one| one.detail).collect::<Vec<_>>().join("; "))
    })?;
    let Some(options) = read else { return Ok(None) };
    let authorities = read_ca_file("tracing.ca_file", settings.ca_file.as_deref())?;
    let built =
        options.build(authorities.as_deref().map(str::as_bytes), Arc::clone(&context.ids), &context.registry);
    let (recorder, exporter) =
        built.map_err(|error| config_error("it cannot be set up".to_owned()).with_source(error))?;
    let exporter = Arc::new(Mutex::new(exporter));
    context.tasks.spawn_restarting(TASK, move |tokens| {
        let exporter = Arc::clone(&exporter);
        async move {
            exporter.lock().await.run(node.to_string(), tokens.soft).await;
            Ok(())
        }
    });
    Ok(Some(Arc::new(recorder)))
}
