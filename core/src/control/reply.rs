//! The replies of the control group.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::breaker::{Record, Refused};
use crate::id::{MessageId, NodeId};
use crate::job::Job;
use crate::ownership::Conflict;
use crate::registry::{DeliveryMode, Service};
use crate::saga::{self, Saga};
use crate::schedule::{self, Schedule};
use crate::transaction::{self, Transaction};

/// Why a command had no effect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Refusal {
    #[error("no such service")]
    NoService,
    /// The service has no such instance.
    #[error("no such instance")]
    NoInstance,
    /// The service is at another revision.
    #[error("service is at revision {current}")]
    Revision { current: u64 },
    /// The limit on services or instances is reached.
    #[error("registry is full")]
    RegistryFull,
    /// A field is out of range.
    #[error("{field} {problem}")]
    Invalid {
        /// JSON pointer of the field.
        field: Arc<str>,
        /// What is wrong with it.
        problem: Arc<str>,
    },
    /// No node has this id.
    #[error("no such node")]
    NoNode,
    /// Another process has this identity.
    #[error("identity is taken")]
    IdentityTaken,
    /// The table of request ids is full.
    #[error("too many requests within a minute")]
    RequestTableFull,
    /// The same request id came with another command.
    #[error("request id was used for another command")]
    RequestReused,
    /// The service's breaker refused it.
    #[error(transparent)]
    Breaker(Refused),
    /// The transaction refused it.
    #[error(transparent)]
    Transaction(transaction::Refused),
    /// No bulk job has this number.
    #[error("no such job")]
    NoJob,
    /// Too many bulk jobs run.
    #[error("too many jobs run")]
    TooManyJobs,
    /// A service asked to end what an operator has decided.
    #[error("an operator has decided otherwise")]
    OperatorDecision,
    /// The command does not apply to a service with this mode.
    #[error("service has the mode {}", .0.into_str())]
    WrongMode(DeliveryMode),
    #[error("no such topic")]
    NoTopic,
    /// The service has no subscription to the topic.
    #[error("no such subscription")]
    NoSubscription,
    /// The limit on the subscribers of a topic is reached.
    #[error("topic has too many subscribers")]
    TooManySubscribers,
    /// The registration has a signing secret that is not valid for the service.
    #[error("signing secret is not valid for this service")]
    SecretMismatch,
    /// The saga refused it.
    #[error(transparent)]
    Saga(#[from] saga::Refused),
    /// The schedule refused it.
    #[error(transparent)]
    Schedule(#[from] schedule::Refused),
    /// Another owner's decision does not allow it.
    #[error(transparent)]
    Owner(#[from] Conflict),
}

impl Refusal {
    /// Whether the same command may succeed a little later. Callers are told when to repeat it.
    pub(super) const fn is_temporary(&self) -> bool {
        use transaction::Refused as R;
        matches!(
            self,
            Self::TooManyJobs
                | Self::Saga(saga::Refused::TooMany)
                | Self::Schedule(schedule::Refused::TooManyFirings)
                | Self::Transaction(R::TooMany { .. } | R::MetadataFull | R::BranchesOpen { .. })
        )
    }
}

/// The answer to a [`super::Command`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    /// Done. There is no further data.
    Done,
    Cluster(u128),
    Admitted(NodeId),
    /// The service as it is after the whole entry (on a repeat: as it is now). `Refused(NoService)` if it is
    /// gone by then.
    Service {
        service: Arc<Service>,
        /// Whether the service is new.
        created: bool,
        /// The secret; no other reply may show it.
        secret: Option<Arc<str>>,
    },
    /// How many changes took effect.
    Changed(u32),
    /// The breaker as it is after the whole entry (on a repeat: as it is now).
    Breaker(Arc<Record>),
    /// The transaction as it is after the whole entry (on a repeat: as it is now). `Refused(Missing)` if it
    /// is forgotten.
    Transaction(Arc<Transaction>),
    /// The job as it is after the whole entry (on a repeat: as it is now). `Refused(NoJob)` if it is
    /// forgotten.
    Job(Arc<Job>),
    /// The saga as it is after the whole entry (on a repeat: as it is now). `Refused(Missing)` if it is
    /// forgotten.
    Saga(Arc<Saga>),
    /// The schedule as it is after the whole entry (on a repeat: as it is now). `Refused(Missing)` if it is
    /// gone by then.
    Schedule {
        schedule: Arc<Schedule>,
        created: bool,
    },
    /// The message of a schedule's run.
    Fired(MessageId),
    /// The command had no effect.
    Refused(Refusal),
    /// The command was skipped: this version does not know it.
    Skipped,
}
