//! What a caller may see and do without a scope for all services: as a party to a message, or as a manager.
//! Every route that allows this asks here. Any other route needs its scope.

use std::collections::BTreeSet;
use std::sync::Arc;

use hub_core::access::{Actor, Scope};
use hub_core::breaker::{self, Initiator, Mode, TransitionReason};
use hub_core::control::{BreakerChange, State};
use hub_core::error::code;
use hub_core::id::ServiceName;
use hub_core::job::{Action, Job, JobSpec};
use hub_core::message::{Message, Record, Status};
use hub_core::port::StoreError;
use hub_core::schedule::Schedule;
use hub_types::access::MANAGER_PREFIX;

use super::control::{ChangeRequest, audit_text};
use crate::extract::Caller;
use crate::hub::Hub;
use crate::problem::Problem;

/// The scopes of a service that gets messages, as opposed to a token that only reads or sends.
const TARGET_SCOPES: [Scope; 2] = [Scope::MessagesReceive, Scope::ServicesRegister];
/// The cluster runs few jobs at a time, and a slow one can run for days.
const MAX_JOBS_PER_MANAGER: usize = 5;

/// The services and topics that a caller may use a route for.
#[derive(Clone, Copy)]
pub(super) enum Reach<'a> {
    All,
    ManagedBy(&'a Caller),
}

impl Reach<'_> {
    pub(super) const fn is_all(self) -> bool {
        matches!(self, Self::All)
    }

    pub(super) fn includes(self, name: &ServiceName) -> bool {
        match self {
            Self::All => true,
            Self::ManagedBy(caller) => caller.0.manages(name),
        }
    }

    pub(super) fn require(self, name: &ServiceName) -> Result<(), Problem> {
        if self.includes(name) { Ok(()) } else { Err(not_managed(name)) }
    }
}

impl Caller {
    pub(super) fn is_manager(&self) -> bool {
        !self.0.manages.is_empty()
    }

    /// All names with one of the `scopes`, and otherwise those that the caller manages.
    pub(super) fn reach(&self, scopes: &[Scope]) -> Result<Reach<'_>, Problem> {
        match self.require_any(scopes) {
            Ok(()) => Ok(Reach::All),
            Err(_) if self.is_manager() => Ok(Reach::ManagedBy(self)),
            Err(problem) => Err(problem),
        }
    }

    /// The managed names that can have messages. A pattern with `*` stands for the names that the registry
    /// or the store knows.
    pub(super) async fn managed_services(&self, hub: &Hub) -> Result<Vec<ServiceName>, StoreError> {
        let mut names: BTreeSet<ServiceName> =
            self.0.manages.iter().filter_map(|pattern| pattern.parse().ok()).collect();

        if self.0.manages.iter().any(|pattern| pattern.contains('*')) {
            let stored = async { tokio::try_join!(hub.store.backlogs(), hub.store.senders()) };
            let (backlogs, senders) = hub.store_call(hub.deadline(), stored).await?;
            let state = hub.view.current();
            let known = state.services.keys().chain(backlogs.iter().map(|(name, _)| name)).chain(&senders);
            names.extend(known.filter(|name| self.0.manages(name)).cloned());
        }
        Ok(names.into_iter().collect())
    }

    /// Whether the caller may see the state of every message.
    pub(super) fn can_see_all(&self) -> bool {
        self.0.has_scope(Scope::MessagesAdmin) || self.0.has_scope(Scope::MessagesTrack)
    }

    /// Whether the message exists for the caller: it sees all, or is or manages its sender or its target.
    pub(super) fn can_see(&self, message: &Message) -> bool {
        self.can_see_all()
            || self.0.is_service(&message.sender)
            || self.is_target_of(message)
            || self.0.manages(&message.sender)
            || self.0.manages(&message.target)
    }

    /// A publication is for no service, even if it was accepted after its topic was deleted.
    pub(super) fn is_target_of(&self, message: &Message) -> bool {
        self.0.is_target(&message.target, message.created_at) && message.topic_as_of().is_none()
    }

    /// Whether the caller may see what the message says, too. Its target and the target's manager may only
    /// once it is released, and the sender's manager never.
    pub(super) fn can_read_content(&self, record: &Record) -> bool {
        let message = &record.message;
        let is_party =
            self.0.is_service(&message.sender) || (self.is_target_of(message) && !record.may_be_unreleased());
        self.0.has_scope(Scope::MessagesAdmin)
            || (self.0.has_scope(Scope::MessagesRead) && is_party)
            || (self.0.manages(&message.target) && !record.may_be_unreleased())
    }

    /// Whether the caller may see a schedule. Only its sender sees its content.
    pub(super) fn can_see_schedule(&self, schedule: &Schedule) -> bool {
        let sender = &schedule.definition.message.sender;
        self.can_see_all()
            || self.0.has_scope(Scope::ClusterAdmin)
            || self.0.is_service(sender)
            || self.0.manages(sender)
    }

    /// Whether the caller may do this to the messages for some target, without being their sender.
    pub(super) fn repairs_any(&self, action: Action) -> bool {
        self.is_manager() || (action.is_for_dead_letters() && self.acts_as_target())
    }

    /// Whether the caller may do this to a message, without being its sender.
    pub(super) fn may_repair(&self, action: Action, record: &Record) -> bool {
        let message = &record.message;
        let manages = self.0.manages(&message.target);

        match action {
            Action::Replay | Action::Discard => {
                manages || (self.acts_as_target() && self.is_target_of(message))
            }
            // A saga, a transaction or a sender decides about these.
            Action::Cancel => manages && message.saga().is_none() && record.status != Status::Held,
            Action::Resend | Action::Erase | Action::Backfill => false,
        }
    }

    /// Whether the job names a target for all of whose messages the caller may do that. It leaves the steps
    /// of sagas alone, unless it names their ids.
    pub(super) fn may_run(&self, spec: &JobSpec) -> bool {
        let Some(target) = &spec.selector.target else { return false };
        let is_target =
            self.acts_as_target() && self.0.is_service(target) && self.0.publications_until.is_none();

        match spec.action {
            Action::Replay | Action::Discard => self.0.manages(target) || is_target,
            Action::Cancel => self.0.manages(target),
            Action::Resend | Action::Erase | Action::Backfill => false,
        }
    }

    /// Whether it is a manager who must leave the repair of this service to another team.
    pub(super) fn depends_on_other_team(&self, service: &ServiceName) -> bool {
        self.is_manager_only() && !self.0.manages(service)
    }

    /// Whether it is a manager, and no operator.
    pub(super) fn is_manager_only(&self) -> bool {
        self.is_manager() && !self.0.has_scope(Scope::MessagesAdmin) && !self.0.has_scope(Scope::ClusterAdmin)
    }

    pub(super) fn can_see_job(&self, job: &Job) -> bool {
        self.0.has_scope(Scope::MessagesAdmin) || self.may_run(&job.spec) || self.has_started(job)
    }

    /// Of the jobs that it sees, a service stops its own, and a manager also those of the service and of
    /// other managers.
    pub(super) fn require_job_stop(&self, job: &Job) -> Result<(), Problem> {
        let JobSpec { by, selector, .. } = &job.spec;
        let managed = selector.target.as_ref().filter(|target| self.0.manages(target));
        let is_of_team =
            managed.is_some_and(|target| by.starts_with(MANAGER_PREFIX) || **by == *target.as_str());
        if self.0.has_scope(Scope::MessagesAdmin) || self.has_started(job) || is_of_team {
            return Ok(());
        }

        let detail = format!("{by} has started this job: stopping it needs the scope messages:admin");
        Err(Problem::new(code::SCOPE, detail).required_scope(Scope::MessagesAdmin))
    }

    pub(super) fn require_room_for_job(&self, state: &State) -> Result<(), Problem> {
        if state.jobs.running().filter(|job| self.has_started(job)).count() < MAX_JOBS_PER_MANAGER {
            return Ok(());
        }
        Err(Problem::new(
            code::TOO_MANY_JOBS,
            format!("you have {MAX_JOBS_PER_MANAGER} running jobs: wait for one, or stop it"),
        ))
    }

    /// Every service that creates a topic has `topics:manage`, so that scope does not say whose a topic is.
    /// `action` completes "to …".
    pub(super) fn require_topic_owner(&self, topic: &ServiceName, action: &str) -> Result<(), Problem> {
        if self.0.has_scope(Scope::ClusterAdmin) || self.0.manages(topic) {
            return Ok(());
        }
        let detail = format!(
            "{topic} may be another team's: to {action}, the token must also manage it, or have the scope \
             cluster:admin"
        );
        Err(Problem::new(code::SCOPE, detail).required_scope(Scope::ClusterAdmin))
    }

    /// The tokens of one person do not all have the same name.
    fn has_started(&self, job: &Job) -> bool {
        Actor::parse(&job.spec.by).id == Actor::parse(&self.author_name()).id
    }

    fn acts_as_target(&self) -> bool {
        self.0.service.is_some() && TARGET_SCOPES.iter().any(|scope| self.0.has_scope(*scope))
    }

    /// What a service decides for itself has its own name, as its pause does.
    fn author_name(&self) -> Arc<str> {
        if let Some(service) = self.0.service.as_ref().filter(|_| !self.is_manager()) {
            return service.as_str().into();
        }
        audit_text(&format!("{MANAGER_PREFIX}{}", self.0.actor())).unwrap_or_default()
    }
}

impl ChangeRequest {
    /// The name that a decision is stored with. It shows whether the caller had the `operator` scope.
    pub(super) fn decided_by(&self, operator: Scope) -> Arc<str> {
        if self.caller.0.has_scope(operator) { self.actor() } else { self.caller.author_name() }
    }
}

/// Refuses to undo what `by` has decided, unless that was a manager, too. An unknown author counts as an
/// operator.
pub(super) fn require_manager_decision(by: Option<&str>, what: &str, operator: Scope) -> Result<(), Problem> {
    if by.is_some_and(|by| by.starts_with(MANAGER_PREFIX)) {
        return Ok(());
    }
    let detail =
        format!("{what} is an operator's decision: changing it needs the scope {}", operator.into_str());
    Err(Problem::new(code::SCOPE, detail).required_scope(operator))
}

/// Refuses a manager's change of a breaker that would end an operator's mode or settings.
pub(super) fn require_breaker_change(
    record: &breaker::Record,
    change: &BreakerChange,
) -> Result<(), Problem> {
    let last_actor = |is_wanted: fn(&TransitionReason) -> bool| match &record
        .transitions
        .iter()
        .rev()
        .find(|transition| is_wanted(&transition.reason))?
        .initiator
    {
        Initiator::Operator { actor, .. } => Some(&**actor),
        _ => None,
    };

    let (by, what) = match change {
        BreakerChange::Configure(_) if record.config.is_some() => {
            (last_actor(|reason| *reason == TransitionReason::Configured), "the breaker's configuration")
        }
        BreakerChange::Mode { .. } | BreakerChange::Reset if record.mode != Mode::Auto => {
            (last_actor(|reason| matches!(reason, TransitionReason::ModeSet { .. })), "the breaker's mode")
        }
        _ => return Ok(()),
    };
    require_manager_decision(by, what, Scope::BreakersAdmin)
}

fn not_managed(name: &ServiceName) -> Problem {
    Problem::new(
        code::FOREIGN_SERVICE,
        format!("the token does not manage {name}, and has no scope that allows this for all services"),
    )
}
