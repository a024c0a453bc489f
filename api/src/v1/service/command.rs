//! Proposes changes and removals of a registered service: with the caller's authority, at an expected revision, and with a record
//! in the audit log.
//!
//! A caller without `cluster:admin` is the service itself, or a manager who pauses or resumes it. The audit log records what a service does for itself only if that
//! concerns an operator's decision.

use std::future::Future;

use hub_core::access::Scope;
use hub_core::control::{Command, Formats, Refusal, ServiceChange, State};
use hub_core::error::code;
use hub_core::id::ServiceName;

use crate::extract::{IfMatch, service_name};
use crate::hub::Hub;
use crate::problem::Problem;
use crate::v1::control::{ChangeRequest, ChangeResult, no_service};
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
            return self.propose(action, service.to_string(), true, self.manager_command(wanted)).await;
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
            match own.as_ref().filter(|_| !self.is_operator()) {
                Some(state) if state.formats >= Formats::V0_3 => {
                    let revisions = self.revisions().map(<[u64]>::to_vec);
                    Ok(Command::OwnChange { service: service.clone(), revisions, change: wanted })
                }
                Some(state) => self.change_command(before_v0_3(state, service, wanted)?).await,
                None => self.change_command(wanted).await,
            }
        };
        self.propose(action, target, own.is_none() || concerns_decision, command).await
    }

    /// Removes the service.
    pub(super) async fn remove(&self, force: bool) -> Result<ChangeResult, Problem> {
        let service = self.service;
        let own = self.state_if_own().await?;
        let concerns_decision = own.as_ref().is_some_and(|state| state.has_operator_decision(service));
        let command = async {
            if !force {
                let state = self.hub.read_control(true, self.hub.deadline()).await?;
                name_use::check_removal(self.hub, &state, service).await?;
            }

            match own.as_ref().filter(|_| !self.is_operator()) {
                Some(state) if state.formats >= Formats::V0_3 => {
                    Ok(Command::OwnDeregister { service: service.clone(), force, revision: self.revision() })
                }
                Some(_) if concerns_decision => {
                    let detail = format!(
                        "removing {service} would end an operator's pause or breaker settings, which needs the scope \
                         cluster:admin until the upgrade is finished"
                    );
                    Err(Problem::new(code::SCOPE, detail).required_scope(Scope::ClusterAdmin))
                }
                _ => self.removal_command(force).await,
            }
        };
        self.propose("service.remove", service.to_string(), own.is_none() || concerns_decision, command).await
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
        is_audited: bool,
        command: impl Future<Output = Result<Command, Problem>>,
    ) -> Result<ChangeResult, Problem> {
        let target = self.change.set_resource(target);
        let work = async { self.change.propose(self.hub, command.await?, self.hub.deadline()).await };
        if is_audited { self.change.audited(self.hub, action, target, work).await } else { work.await }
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

    /// The command that makes the change, if the service is at an expected revision. The state machine checks that, so it makes
    /// only one of two changes for the same revision, and answers a repeat like the first request.
    async fn change_command(&self, change: ServiceChange) -> Result<Command, Problem> {
        let service = self.service.clone();
        if let Some(revisions) = self.revisions()
            && self.hub.writes_formats(Formats::V0_2, self.hub.deadline()).await?
        {
            return Ok(Command::ChangeAt { service, revisions: revisions.to_vec(), change });
        }
        self.check_revision().await?;
        Ok(change.into_command(service))
    }

    /// The command that removes the service, if it is at an expected revision.
    async fn removal_command(&self, force: bool) -> Result<Command, Problem> {
        let service = self.service.clone();
        if let Some(revision) = self.revision()
            && self.hub.writes_formats(Formats::V0_2, self.hub.deadline()).await?
        {
            return Ok(Command::DeregisterAt { service, force, revision });
        }
        self.check_revision().await?;
        Ok(Command::Deregister { service, force })
    }

    /// Checks that the service is at an expected revision. Used only until the upgrade from 0.1 is finished, because its nodes
    /// know no command that names a revision. A change at the same moment may go unnoticed, and a repeat is refused: the first
    /// request has changed the revision.
    async fn check_revision(&self) -> Result<(), Problem> {
        let Some(revisions) = self.revisions() else { return Ok(()) };
        let state = self.hub.read_control(true, self.hub.deadline()).await?;
        let current = state.services.get(self.service).ok_or_else(|| no_service(self.service))?.revision;
        if revisions.contains(&current) { Ok(()) } else { Err(Refusal::Revision { current }.into()) }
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

/// A service's own change while the state machine cannot tell it from an operator's. This node protects an operator's pause
/// instead, and may miss one that begins at the same moment.
fn before_v0_3(
    state: &State,
    service: &ServiceName,
    change: ServiceChange,
) -> Result<ServiceChange, Refusal> {
    let is_paused = state.operator_pause(service).is_some();
    match change {
        ServiceChange::SetPaused { paused: false } if is_paused => Err(Refusal::OperatorDecision),
        // This form keeps who paused it.
        ServiceChange::Pause { .. } if is_paused => Ok(ServiceChange::SetPaused { paused: true }),
        ServiceChange::Pause { comment, .. } => {
            Ok(ServiceChange::Pause { by: service.as_str().into(), comment })
        }
        other => Ok(other),
    }
}
