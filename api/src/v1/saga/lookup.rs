//! Finds a saga, in the control state or in the archive, and waits for it.
//!
//! The control state forgets no saga before the archive has it. So the archive is read after the state that
//! lacks it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Json;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use hub_core::access::Scope;
use hub_core::control::Reply;
use hub_core::id::SagaId;
use hub_core::port::Consistency;
use hub_core::saga::{Refused, Saga, Sagas};

use super::view::SagaView;
use crate::extract::{Caller, bad_path};
use crate::hub::Hub;
use crate::long_poll::LongPoll;
use crate::port_errors::read_problem;
use crate::problem::Problem;
use crate::v1::control::{ChangeResult, set_revision_headers, unexpected_reply};
use crate::v1::target_reason::append_target_reason;

/// Only for a step that takes longer is its message read, so that a start costs no read of the store.
const DELAYED_AFTER: Duration = Duration::from_millis(500);

/// A saga, and the state that it was read from.
pub(super) struct FoundSaga {
    pub(super) saga: Arc<Saga>,
    revision: u64,
    consistency: Consistency,
}

impl FoundSaga {
    /// The saga with the id in a path. Those who may not see it learn only whether it is open.
    pub(super) async fn by_id(
        hub: &Hub,
        caller: &Caller,
        id: &str,
        consistency: Consistency,
    ) -> Result<Self, Problem> {
        let id = saga_id(id)?;
        let deadline = hub.deadline();
        let state = hub.read_control(consistency == Consistency::Linearizable, deadline).await?;
        let saga = find_saga(hub, &state.sagas, id, deadline).await?;

        let Some(saga) = saga.filter(|saga| is_visible(caller, saga)) else {
            let is_open =
                (consistency == Consistency::Linearizable).then(|| state.sagas.open().contains_key(&id));
            return Err(Problem::from(Refused::Missing).saga_open(is_open));
        };
        Ok(Self { saga, revision: state.revision, consistency })
    }

    /// The saga that `owner` started with this idempotency key, if any.
    pub(super) async fn by_key(
        hub: &Hub,
        owner: &str,
        key: &str,
        deadline: Instant,
    ) -> Result<Option<Self>, Problem> {
        let state = hub.read_control(true, deadline).await?;
        let saga = match state.sagas.get_by_key(owner, key) {
            Some(saga) => Some(Arc::clone(saga)),
            None => hub
                .store_call(deadline, hub.transactions.archived_saga_by_key(owner, key, deadline))
                .await
                .map_err(read_problem)?
                .map(Arc::new),
        };
        Ok(saga.map(|saga| Self { saga, revision: state.revision, consistency: Consistency::Linearizable }))
    }

    pub(super) fn from_change(changed: ChangeResult) -> Result<Self, Problem> {
        match changed.reply {
            Reply::Saga(saga) => {
                Ok(Self { saga, revision: changed.index, consistency: Consistency::Linearizable })
            }
            other => Err(unexpected_reply(&other, "a saga")),
        }
    }

    /// Waits until the saga has ended or is stuck, or the wait is over. Then it has the newest state that
    /// this node knows.
    pub(super) async fn wait(&mut self, hub: &Hub, long_poll: &LongPoll<'_>) {
        if !self.saga.is_active() {
            return;
        }
        tokio::select! {
            biased;
            () = long_poll.over() => {}
            () = hub.transaction_notifier.wait_for_saga(self.saga.id, self.revision) => {}
        }
        let state = hub.view.current();
        if let Some(saga) = state.sagas.get(self.saga.id).filter(|_| state.revision > self.revision) {
            (self.saga, self.revision) = (Arc::clone(saga), state.revision);
        }
    }

    pub(super) async fn respond(
        &self,
        hub: &Hub,
        caller: &Caller,
        status: StatusCode,
    ) -> Result<Response, Problem> {
        let shows_contents = owns(caller, &self.saga) || caller.0.has_scope(Scope::MessagesAdmin);
        let mut view = SagaView::new(&self.saga, shows_contents, &hub.view.current(), hub.clock.now())?;

        let is_delayed = self.saga.stuck_reason().is_some()
            || hub.clock.now().since(self.saga.updated_at) >= DELAYED_AFTER;
        if let Some(wait) = view.waiting_for.as_mut().filter(|_| is_delayed) {
            append_target_reason(hub, caller, self.saga.current.message, &mut wait.explanation).await;
        }

        let mut response = (status, Json(view)).into_response();
        set_revision_headers(hub, response.headers_mut(), self.revision, self.consistency);
        Ok(response)
    }
}

/// The saga with this id, from `table` or else from the archive.
pub(crate) async fn find_saga(
    hub: &Hub,
    table: &Sagas,
    id: SagaId,
    deadline: Instant,
) -> Result<Option<Arc<Saga>>, Problem> {
    if let Some(saga) = table.get(id) {
        return Ok(Some(Arc::clone(saga)));
    }

    let archived = hub.store_call(deadline, hub.transactions.archived_saga(id, deadline)).await;
    Ok(archived.map_err(read_problem)?.map(Arc::new))
}

pub(crate) fn saga_id(text: &str) -> Result<SagaId, Problem> {
    text.parse().map_err(|_| bad_path("a saga's id is a UUID"))
}

pub(super) fn owns(caller: &Caller, saga: &Saga) -> bool {
    *saga.definition.owner == *caller.0.subject
}

pub(crate) fn is_visible(caller: &Caller, saga: &Saga) -> bool {
    owns(caller, saga) || caller.0.has_scope(Scope::ClusterAdmin)
}
