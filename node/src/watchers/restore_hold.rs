//! Logs that a restored cluster calls no service, and when that ends.

use hub_core::control::State;
use hub_node_workers::control_port::restore_hold_detail;
use hub_node_workers::lifecycle::{OnCancel, OnError, Stage, TaskKind};
use tokio::sync::watch;
use tracing::{info, warn};

use crate::context::NodeContext;

const TASK: TaskKind = TaskKind {
    name: "standstill",
    stage: Stage::Base,
    on_error: OnError::StopNode,
    on_cancel: OnCancel::Drop,
};

pub(crate) fn watch(context: &NodeContext, mut state: watch::Receiver<State>) {
    context.tasks.spawn_once(TASK, |_| async move {
        loop {
            let Ok(found) =
                state.wait_for(|state| state.restore_hold.is_some()).await.map(|state| state.restore_hold)
            else {
                return Ok(());
            };
            if let Some(found) = found {
                warn!("{}", restore_hold_detail(found));
            }
            if state.wait_for(|state| state.restore_hold.is_none()).await.is_err() {
                return Ok(());
            }
            info!("the restored cluster was resumed: it calls its targets");
        }
    });
}
