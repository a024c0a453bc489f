//! Proposes changes and removals of a registered service: with the caller's authority, at an expected
//! revision, and with a record in the audit log.
//!
//! A caller without `cluster:admin` is the service itself, or a manager who pauses or resumes it. The audit
//! log records what a service does for itself only if that concerns an operator's decision.

use std::future::Future;
use std::sync::Arc;

use axum::Json;
use axum::body::Body;
use axum::response::Response;
use hub_core::access::Scope;
use hub_core::control::{Command, Refusal, ServiceChange, State};
use hub_core::error::code;
use hub_core::id::{InstanceId, ServiceName};
use serde::Serialize;

use crate::extract::{IfMatch, Params, if_match, reject_body, service_name};
use crate::hub::Hub;
use crate::problem::Problem;
use crate::v1::control::{ChangeRequest, ChangeResult, change_response, no_service, set_etag};
use crate::v1::name_use;
use crate::v1::ownership::require_manager_decision;

/// The service of a path, if the caller may change it.
pub(super) fn authorized_service(change: &ChangeRequest, name: &str) -> Result<ServiceName, Problem> {
    change.caller.require_any(&[Scope::ServicesRegister, Scope::ClusterAdmin])?;
    let service = service_name(name)?;
    change.caller.require_owner(&service)?;
    Ok(service)
}

/// A request about one service, from a caller that may change it.
pub(super) struct ServiceRequest<'a> {
    pub(super) hub: &'a Hub,
    pub(super) change: &'a ChangeRequest,
    pub(super) service: &'a ServiceName,
    /// The revisions that `If-Match` names.
    pub(super) expected: Option<IfMatch>,
}

impl ServiceRequest<'_> {
    /// Changes the service or one of its instances. `action` names the change in the audit log.
    pub(super) async fn apply(
        &self,
        action: &'static str,
        wanted: ServiceChange,
    ) -> Result<ChangeResult, Problem> {
        let service = self.service;
        let is_pause = matches!(wanted, ServiceChange::Pause { .. } | ServiceChange::SetPaused { .. });
        if is_pause && !self.is_operator() && self.change.caller.0.manages(service) {
            return self.propose(action, service.to_string(), false, self.manager_command(wanted)).await;
        }

        let own = self.state_if_own().await?;
        let concerns_decision =
            own.as_ref().is_some_and(|state| affects_operator_decision(state, service, &wanted));
        let target = match &wanted {
            ServiceChange::SetMaintenance { instance, .. }
            | ServiceChange::DeregisterInstance { instance } => {
                format!("{service}/{instance}")
            }
            _ => service.to_string(),
        };
        let command = async {
            let service = service.clone();
            // The state machine checks the revision. So it makes only one of two changes for the same
            // revision, and answers a repeat like the first request.
            let revisions = self.revisions().map(<[u64]>::to_vec);
            Ok(match revisions {
                _ if own.is_some() && !self.is_operator() => {
                    Command::OwnChange { service, revisions, change: wanted }
                }
                Some(revisions) => Command::ChangeAt { service, revisions, change: wanted },
                None => wanted.into_command(service),
            })
        };
        self.propose(action, target, own.is_some() && !concerns_decision, command).await
    }

    /// Removes the service; with a `label`, as its manifest.
    pub(super) async fn remove(&self, force: bool, label: Option<Arc<str>>) -> Result<ChangeResult, Problem> {
        let service = self.service;
        let own = self.state_if_own().await?;
        let concerns_decision = own.as_ref().is_some_and(|state| state.has_operator_decision(service));
        let command = async {
            let state = self.hub.read_control(true, self.hub.deadline()).await?;
            if !force {
                name_use::check_removal(self.hub, &state, service).await?;
            }

            let service = service.clone();
            Ok(match self.revision() {
                revision if label.is_some() && state.owns_all_values() => {
                    Command::Prune { service, label, force, revision }
                }
                revision if own.is_some() && !self.is_operator() => {
                    Command::OwnDeregister { service, force, revision }
                }
                Some(revision) => Command::DeregisterAt { service, force, revision },
                None => Command::Deregister { service, force },
            })
        };
        self.propose("service.remove", service.to_string(), own.is_some() && !concerns_decision, command)
            .await
    }

    /// The command has an operator's authority, so it applies only at the revision that was checked here.
    async fn manager_command(&self, change: ServiceChange) -> Result<Command, Problem> {
        let state = self.hub.read_control(true, self.hub.deadline()).await?;
        let current = state.services.get(self.service).ok_or_else(|| no_service(self.service))?.revision;
        if let Some(pause) = state.operator_pause(self.service) {
            require_manager_decision(Some(&pause.by), "the pause", Scope::ClusterAdmin)?;
        }

        if self.revisions().is_some_and(|expected| !expected.contains(&current)) {
            return Err(Refusal::Revision { current }.into());
        }
        Ok(Command::ChangeAt { service: self.service.clone(), revisions: vec![current], change })
    }

    fn is_operator(&self) -> bool {
        self.change.caller.0.has_scope(Scope::ClusterAdmin)
    }

    /// The current control state, if the caller is the service itself, or a manager who pauses or resumes it.
    async fn state_if_own(&self) -> Result<Option<State>, Problem> {
        if !self.change.caller.0.is_service(self.service) {
            return Ok(None);
        }
        Ok(Some(self.hub.read_control(true, self.hub.deadline()).await?))
    }

    async fn propose(
        &self,
        action: &'static str,
        target: String,
        is_own: bool,
        command: impl Future<Output = Result<Command, Problem>>,
    ) -> Result<ChangeResult, Problem> {
        let target = self.change.set_resource(target);
        let work = async { self.change.propose(self.hub, command.await?, self.hub.deadline()).await };
        if self.change.is_routine(is_own) {
            work.await
        } else {
            self.change.audited(self.hub, action, target, work).await
        }
    }

    fn revisions(&self) -> Option<&[u64]> {
        match &self.expected {
            Some(IfMatch::OneOf(revisions)) => Some(revisions),
            Some(IfMatch::Any) | None => None,
        }
    }

    /// The expected revision, for a command that takes only one.
    fn revision(&self) -> Option<u64> {
        let current = self.hub.view.current().services.get(self.service).map(|service| service.revision);
        self.expected.as_ref()?.pick(current)
    }
}

/// Whether an operator has decided about what the change concerns.
fn affects_operator_decision(state: &State, service: &ServiceName, change: &ServiceChange) -> bool {
    match change {
        ServiceChange::SetPaused { .. } | ServiceChange::Pause { .. } => {
            state.operator_pause(service).is_some()
        }
        ServiceChange::SetMaintenance { instance, .. } | ServiceChange::DeregisterInstance { instance } => {
            state.has_operator_maintenance(service, instance)
        }
        ServiceChange::RotateSecret { .. } => false,
    }
}

/// Reads `If-Match`, and refuses a query and a body, for changes of a service that need only a path.
pub(super) async fn if_match_only(
    hub: &Hub,
    change: &ChangeRequest,
    params: Params,
    body: Body,
) -> Result<Option<IfMatch>, Problem> {
    params.finish()?;
    let expected = if_match(&change.headers)?;
    reject_body(hub, body).await?;
    Ok(expected)
}

/// The id of an instance in a path. No instance has an invalid id.
pub(super) fn instance_id(text: &str) -> Result<InstanceId, Problem> {
    text.parse().map_err(|_| Problem::new(code::NO_INSTANCE, "no instance can have this id"))
}

/// The response to the change with this log index, after which the service is at `revision`.
pub(super) fn service_change_response(
    hub: &Hub,
    index: u64,
    revision: u64,
    body: impl Serialize,
) -> Response {
    let mut response = change_response(hub, index, Json(body));
    set_etag(response.headers_mut(), revision);
    response
}
