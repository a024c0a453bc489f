//! Finds the sagas of a correlation id.

use std::collections::BTreeSet;
use std::sync::Arc;

use hub_core::id::SagaId;
use hub_core::message::Record;
use hub_core::saga::{Saga, Sagas};

use crate::extract::Caller;
use crate::hub::Hub;
use crate::problem::Problem;
use crate::v1::saga::{find_saga, is_visible};

/// The sagas that have sent one of `records`, or will send a message with this id.
pub(super) async fn find(
    hub: &Hub,
    caller: &Caller,
    table: &Sagas,
    correlation_id: &str,
    records: &[Record],
) -> Result<Vec<Arc<Saga>>, Problem> {
    let mut ids: BTreeSet<SagaId> = records.iter().filter_map(|record| record.message.saga_id()).collect();
    ids.extend(table.open().values().filter(|saga| has_step_with(saga, correlation_id)).map(|saga| saga.id));

    // A saga can outlive its messages.
    ids.extend(correlation_id.strip_prefix("saga:").and_then(|id| id.parse::<SagaId>().ok()));

    let mut sagas = Vec::new();
    for id in ids {
        let saga = find_saga(hub, table, id, hub.deadline()).await?;
        sagas.extend(saga.filter(|saga| is_visible(caller, saga) && saga.erased_at.is_none()));
    }
    Ok(sagas)
}

fn has_step_with(saga: &Saga, correlation_id: &str) -> bool {
    let steps = saga.definition.steps.iter();
    let mut templates = steps.flat_map(|step| step.compensation.iter().chain(&step.action));
    templates.any(|template| template.correlation_id.as_deref() == Some(correlation_id))
}
