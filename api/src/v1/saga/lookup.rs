//! Finds a saga, in the control state or in the archive, and waits for it.
//!
//! The control state forgets no saga before the archive has it. So the archive is read after the state that
//! lacks it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Json;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use hub_core::control::{Reply, SagaArchive, State};
use hub_core::error::code;
use hub_core::id::{SagaId, ServiceName, StepName};
use hub_core::port::Consistency;
use hub_core::saga::{Refused, Saga, Sagas, Step, StuckReason};
use hub_types::command;
use hub_types::message::WaitingFor;
use hub_types::saga::SagaKeyInput;

use super::key::no_sender;
use super::rights::{is_visible, sees_contents};
use super::view::saga_view;
use crate::extract::{Caller, bad_field, bad_path, idempotency_key};
use crate::hub::Hub;
use crate::long_poll::LongPoll;
use crate::port_errors::read_problem;
use crate::problem::Problem;
use crate::v1::control::{ChangeRequest, ChangeResult, set_revision_headers, unexpected_reply};
use crate::v1::target_reason::append_target_reason;

/// Only for a step that takes longer is its message read, so that a start costs no read of the store.
const DELAYED_AFTER: Duration = Duration::from_millis(500);
const LATE_SIGNALS_TIMEOUT: Duration = Duration::from_secs(2);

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
        Self::by_id_if(hub, saga_id(id)?, consistency, |saga| is_visible(caller, saga)).await
    }

    /// The same for a caller whose right to see it `is_shown` decides.
    pub(super) async fn by_id_if(
        hub: &Hub,
        id: SagaId,
        consistency: Consistency,
        is_shown: impl Fn(&Saga) -> bool,
    ) -> Result<Self, Problem> {
        let deadline = hub.deadline();
        let state = hub.read_control(consistency == Consistency::Linearizable, deadline).await?;
        let saga = find_saga(hub, &state.sagas, id, deadline).await?;

        let Some(saga) = saga.filter(|saga| is_shown(saga)) else {
            let is_open =
                (consistency == Consistency::Linearizable).then(|| state.sagas.open().contains_key(&id));
            return Err(Problem::from(Refused::Missing).saga_open(is_open));
        };
        Ok(Self { saga, revision: state.revision, consistency })
    }

    /// The saga that `owner` started with this idempotency key, if any.
    pub(super) async fn by_idempotency_key(
        hub: &Hub,
        owner: &str,
        key: &str,
        deadline: Instant,
    ) -> Result<Option<Self>, Problem> {
        let state = hub.read_control(true, deadline).await?;
        let saga = match state.sagas.get_by_idempotency_key(owner, key) {
            Some(saga) => Some(Arc::clone(saga)),
            None => hub
                .store_call(deadline, hub.transactions.archived_saga_by_key(owner, key, deadline))
                .await
                .map_err(read_problem)?
                .map(Arc::new),
        };
        Ok(saga.map(|saga| Self { saga, revision: state.revision, consistency: Consistency::Linearizable }))
    }

    /// The newest saga of this sender with this key, if any.
    pub(super) async fn newest_with_key(
        hub: &Hub,
        sender: &ServiceName,
        key: &str,
        deadline: Instant,
    ) -> Result<Option<Self>, Problem> {
        let state = hub.read_control(true, deadline).await?;
        let mut newest = state.sagas.newest_with_key(sender, key).cloned();

        if newest.as_ref().is_none_or(|saga| saga.ended_at().is_some()) {
            let archived =
                hub.store_call(deadline, archive(hub, deadline).newest_with_key(sender, key)).await;
            let archived = archived.map_err(read_problem)?.map(Arc::new);
            newest = archived.into_iter().chain(newest).max_by_key(|saga| saga.created_at);
        }
        Ok(newest.map(|saga| Self { saga, revision: state.revision, consistency: Consistency::Linearizable }))
    }

    /// The saga that a signal or an abort by key is for: the key's newest, or the one that a request with the
    /// same idempotency key has met. `purpose` tells apart the requests that share an idempotency key.
    pub(super) async fn by_key(
        hub: &Hub,
        change: &ChangeRequest,
        key: &SagaKeyInput,
        purpose: &str,
        is_shown: impl Fn(&Saga) -> bool,
    ) -> Result<Self, Problem> {
        let request_key = idempotency_key(&change.headers)?;
        let sender =
            key.sender_service.as_ref().or(change.caller.0.service.as_ref()).ok_or_else(no_sender)?;
        let deadline = hub.deadline();

        let newest = Self::newest_with_key(hub, sender, &key.key, deadline).await?;
        let newest = newest.filter(|found| is_shown(&found.saga)).ok_or_else(|| {
            Problem::new(
                code::NO_SAGA,
                format!("{sender} has no saga with this key, or it is not yours to see"),
            )
        })?;
        let Some(request_key) = request_key else { return Ok(newest) };

        // The binding is durable before the request takes effect, so no repeat can find it missing.
        let request = [sender.as_str(), &key.key, purpose, &request_key];
        let bound = hub
            .store_call(deadline, archive(hub, deadline).bind(&request, newest.saga.id, hub.clock.now()))
            .await?;
        if bound == newest.saga.id {
            return Ok(newest);
        }
        Self::by_id_if(hub, bound, Consistency::Linearizable, is_shown).await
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
        self.refresh(hub);
    }

    /// Waits until the leader has decided about an abort at the pivot, or the time is over.
    pub(super) async fn wait_for_abort(&mut self, hub: &Hub, limit: Duration) {
        if !self.saga.is_abort_pending || !self.saga.is_active() {
            return;
        }
        let is_decided = |state: &State| {
            state.revision >= self.revision
                && state.sagas.get(self.saga.id).is_none_or(|saga| !saga.is_abort_pending)
        };

        // Either way, the saga then shows how far it has got.
        let mut states = hub.view.subscribe();
        tokio::select! {
            _ = states.wait_for(is_decided) => {}
            () = tokio::time::sleep(limit) => {}
        }
        self.refresh(hub);
    }

    /// Comes before a signal or an abort is acknowledged.
    pub(super) async fn await_copy(&self, hub: &Hub) -> Result<(), Problem> {
        hub.await_copy(self.revision).await
    }

    fn refresh(&mut self, hub: &Hub) {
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
        // The saga may have just been changed, so its response must not fail with the store.
        let deadline = hub.clock.instant() + LATE_SIGNALS_TIMEOUT;
        let late_signals = hub.store_call(deadline, archive(hub, deadline).late_signals(&self.saga)).await;
        let late_signals = late_signals
            .inspect_err(|error| tracing::warn!(saga = %self.saga.id, %error, "a saga is shown without its late signals"))
            .unwrap_or_default();

        let shows_contents = sees_contents(caller, &self.saga);
        let mut view =
            saga_view(&self.saga, &late_signals, shows_contents, &hub.view.current(), hub.clock.now())?;

        let is_delayed = self.saga.stuck_reason().is_some()
            || hub.clock.now().since(self.saga.updated_at) >= DELAYED_AFTER;
        if let Some(wait) =
            view.waiting_for.as_mut().filter(|_| is_delayed && self.saga.current.wait.is_none())
        {
            append_target_reason(hub, caller, self.saga.current.message, &mut wait.explanation).await;
        }

        if let Some(wait) = view.waiting_for.as_mut().filter(|_| caller.is_manager_only()) {
            wait.action = manager_action(caller, &self.saga, wait);
        }

        let mut response = (status, Json(view)).into_response();
        set_revision_headers(hub, response.headers_mut(), self.revision, self.consistency);
        Ok(response)
    }
}

/// The next step for a manager, who can neither retry a saga nor repair another team's service.
fn manager_action(caller: &Caller, saga: &Saga, wait: &WaitingFor) -> Option<String> {
    let is_foreign = caller.depends_on_other_team(&saga.step()?.target);
    match saga.stuck_reason() {
        Some(reason) if is_foreign || reason == StuckReason::Restored => None,
        Some(_) => Some(command::dead_letters_replay(saga.current.message)),
        None if is_foreign && !saga.is_waiting() => Some(command::messages_get(saga.current.message)),
        None => wait.action.clone(),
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

/// The step that a request names in `step`, with its index. It must be one that waits.
pub(super) fn waiting_step<'a>(saga: &'a Saga, name: &StepName) -> Result<(usize, &'a Step), Problem> {
    saga.definition.waiting_step(name).ok_or_else(|| {
        let waiting = saga.definition.steps.iter().filter(|step| step.wait_s.is_some());
        let names: Vec<&str> = waiting.map(|step| step.name.as_str()).collect();
        let choice = if names.is_empty() { "it has none".to_owned() } else { names.join(", ") };
        bad_field("/step", format!("must be a step of the saga that waits for a signal: {choice}"))
    })
}

pub(crate) fn saga_id(text: &str) -> Result<SagaId, Problem> {
    text.parse().map_err(|_| bad_path("a saga's id is a UUID"))
}

pub(super) fn archive(hub: &Hub, deadline: Instant) -> SagaArchive<'_> {
    SagaArchive { store: &*hub.store, archive: &*hub.transactions, deadline }
}
