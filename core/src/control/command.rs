//! What can be proposed to the control group. Encoded shapes are frozen once released.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{
    AccessCommand, BreakerCommand, DatabaseCommand, JobCommand, RuleUpdate, SagaCommand, ScheduleCommand,
    ScheduleUpdate, ServiceUpdate, SubscriptionUpdate, TopicCommand, TransactionCommand,
};
use crate::formats::Formats;
use crate::id::{InstanceId, MessageId, NodeId, ServiceName};
use crate::port::RetryScope;
use crate::registry::{Health, Registration};
use crate::time::Timestamp;

/// A change of an instance's health.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealthChange {
    pub service: ServiceName,
    pub instance: InstanceId,
    /// The URL that was checked. No effect if the instance has moved since.
    pub url: Arc<str>,
    pub health: Health,
}

/// An instance that has been critical for too long.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExpiredInstance {
    pub service: ServiceName,
    pub instance: InstanceId,
    /// When it became critical. No effect if it has registered again or recovered since.
    pub since: Timestamp,
}

/// An instance answered a delivery with 410.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Gone {
    pub service: ServiceName,
    pub instance: InstanceId,
    /// The URL that was called. No effect if the instance has moved since.
    pub url: Arc<str>,
    /// When the service had last changed, as the caller knew it. No effect if it has changed or was resumed
    /// since.
    pub as_of: Timestamp,
}

/// A change of a service that a command can tie to the service's revision.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ServiceChange {
    /// As [`Command::SetPaused`].
    SetPaused {
        /// Whether it is paused from now on.
        paused: bool,
    },
    /// As [`Command::Pause`].
    Pause {
        /// Who asks.
        by: Arc<str>,
        comment: Option<Arc<str>>,
    },
    /// As [`Command::SetMaintenance`].
    SetMaintenance {
        instance: InstanceId,
        /// Whether it is under maintenance from now on.
        maintenance: bool,
    },
    /// As [`Command::DeregisterInstance`].
    DeregisterInstance { instance: InstanceId },
    /// As [`Command::RotateSecret`].
    RotateSecret { secret: Arc<str> },
}

impl ServiceChange {
    /// The command that makes this change whatever the service's revision is.
    #[must_use]
    pub fn into_command(self, service: ServiceName) -> Command {
        match self {
            Self::SetPaused { paused } => Command::SetPaused { service, paused },
            Self::Pause { by, comment } => Command::Pause { service, by, comment },
            Self::SetMaintenance { instance, maintenance } => {
                Command::SetMaintenance { service, instance, maintenance }
            }
            Self::DeregisterInstance { instance } => Command::DeregisterInstance { service, instance },
            Self::RotateSecret { secret } => Command::RotateSecret { service, secret },
        }
    }
}

/// A command of the control group. `apply` checks every field again, and replies to a bad command with
/// [`super::Reply::Refused`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Initialises the cluster: its first entry, which gives it an id. Has no effect if it has one. Replies
    /// with `Cluster` and the id that the cluster then has.
    InitCluster {
        /// A random id.
        cluster: u128,
    },
    /// Admits a node, or updates its addresses and version. Replies with `Admitted`. A node that sends no id
    /// gets the one that it has under this incarnation, or a new one. An id that it sends must be that of a
    /// member (`NoNode`) with the same incarnation (`IdentityTaken`); only the very first node of a cluster
    /// brings its own.
    Admit {
        /// Its id, if it knows one.
        node: Option<NodeId>,
        /// See [`super::Member`].
        incarnation: u128,
        /// See [`super::Member`].
        raft_addr: Arc<str>,
        /// See [`super::Member`].
        rest_url: Arc<str>,
        /// See [`super::Member`].
        version: Arc<str>,
    },
    /// Removes a node for good: its id is never used again. Replies with `Done`.
    Remove { node: NodeId },
    /// Starts or ends the draining of a node. Replies with `Done`.
    SetDraining {
        node: NodeId,
        /// Whether it drains from now on.
        draining: bool,
    },
    /// Registers or updates a service. Replies with `Service`. Replaces everything except the instances: it
    /// adds or updates those that are named, and they keep their health unless their URL changes. A new or
    /// moved instance starts as passing, and so does one that sends heartbeats. If the service has its
    /// critical instances removed after a while, registering again restarts that time. If nothing has
    /// changed, the revision stays the same. A service that changes to the mode `pull` loses its instances
    /// and its breaker. A mode never changes from or to `topic`.
    Register(Box<Registration>),
    /// Like `Register`, but changes only the settings of one owner. Needs [`Formats::V0_6`].
    UpdateService(Box<ServiceUpdate>),
    /// Removes a service. Its messages wait, as for any service that is not registered. Replies with `Done`.
    /// Refused while the service takes part in transactions that have not ended, unless forced: its branches
    /// are then stuck until it is back or an operator resolves them.
    Deregister {
        service: ServiceName,
        /// Remove it even if it takes part in open transactions.
        force: bool,
    },
    /// Like `Deregister`, but only if the service is at this revision.
    DeregisterAt {
        service: ServiceName,
        /// Remove it even if it takes part in open transactions.
        force: bool,
        revision: u64,
    },
    /// Removes one instance. Replies with `Done`.
    DeregisterInstance { service: ServiceName, instance: InstanceId },
    /// Pauses or resumes deliveries, without saying who asked. Replies with `Service`.
    SetPaused {
        service: ServiceName,
        /// Whether it is paused from now on.
        paused: bool,
    },
    /// Pauses deliveries at the request of a person or program. Replies with `Service`.
    Pause {
        service: ServiceName,
        /// Who asks: 1 to 200 bytes, no control characters.
        by: Arc<str>,
        /// Why, in the same form as `by`.
        comment: Option<Arc<str>>,
    },
    /// Pauses deliveries to a service that accepts no more, until it registers again. Replies with `Changed`.
    Gone(Gone),
    /// Like `Gone`, and the pause names the message that got the answer. Needs [`Formats::V0_3`].
    GoneForMessage(Gone, MessageId),
    /// Puts an instance into maintenance, or takes it out. Replies with `Service`.
    SetMaintenance {
        service: ServiceName,
        instance: InstanceId,
        /// Whether it is under maintenance from now on.
        maintenance: bool,
    },
    /// Changes the health of instances that have reached a threshold; at most 10,000 at once. Replies with
    /// `Changed`.
    SetHealth(Vec<HealthChange>),
    /// Removes instances that have been critical for longer than `deregister_after_s`; at most 10,000 at
    /// once. Replies with `Changed`. An instance stays if its health has changed since, or if it is under
    /// maintenance. All stay while the service is protected.
    RemoveExpired(Vec<ExpiredInstance>),
    /// Adds a new signing secret. The old ones go on signing for 24 hours. Replies with `Service` and the
    /// secret.
    RotateSecret { service: ServiceName, secret: Arc<str> },
    /// Changes a service, but only if it is at one of these revisions. Replies as the change does.
    ChangeAt { service: ServiceName, revisions: Vec<u64>, change: ServiceChange },
    /// A change that a service asks for itself. Replies as the change does, or with
    /// `Refused(OperatorDecision)` if it would end an operator's pause or maintenance. Needs
    /// [`Formats::V0_3`].
    OwnChange {
        service: ServiceName,
        /// If set, it must be at one of these revisions.
        revisions: Option<Vec<u64>>,
        /// The change. A pause bears the service's name, whoever it names.
        change: ServiceChange,
    },
    /// Like `Deregister`, for a service that removes itself: operators' decisions apply again when it
    /// registers. Needs [`Formats::V0_3`].
    OwnDeregister {
        service: ServiceName,
        /// Remove it even if it takes part in open transactions.
        force: bool,
        /// If set, it must be at this revision.
        revision: Option<u64>,
    },
    /// Like `OwnDeregister`, for the manifest that owns the service. Needs [`Formats::V0_7`].
    Prune {
        service: ServiceName,
        /// The label of the manifest.
        label: Option<Arc<str>>,
        /// Remove it even if it takes part in open transactions.
        force: bool,
        /// If set, it must be at this revision.
        revision: Option<u64>,
    },
    /// One owner's change of a subscription.
    UpdateSubscription(Box<SubscriptionUpdate>),
    /// One owner's change of a schedule.
    UpdateSchedule(Box<ScheduleUpdate>),
    /// One owner's change of an access rule.
    UpdateRule(Box<RuleUpdate>),
    /// A command about circuit breakers.
    Breaker(BreakerCommand),
    /// A command about transactions.
    Transaction(TransactionCommand),
    /// A command about bulk jobs.
    Job(JobCommand),
    /// A command about a topic.
    Topic(TopicCommand),
    /// A command about sagas.
    Saga(SagaCommand),
    /// A command about a schedule.
    Schedule(ScheduleCommand),
    /// Ends the restore hold of a restored cluster, which then calls targets, instances and participants.
    /// Replies with `Done`. Without a hold, it acknowledges a data loss. Only a cluster with one of the two
    /// gets this command, and every version that can be part of one can read it.
    Resume,
    /// Makes the cluster write these formats from now on. Replies with `Done`, or with `Refused(Invalid)`
    /// while a node runs a version that cannot read them. Such a version could not read this command either.
    FinishUpgrade(Formats),
    /// A command about an external database.
    Database(DatabaseCommand),
    /// A command about access rules or revocations.
    Access(AccessCommand),
    /// Has the leader make retries of a service due. Needs [`Formats::V0_5`]. Replies with `Done`.
    ExpediteRetries {
        service: ServiceName,
        /// Which of its retries.
        retries: RetryScope,
    },
    /// Like `FinishUpgrade` with [`Formats::V0_6`], but the cluster keeps all dead letters until a
    /// `FinishUpgrade` follows. Has no effect unless the cluster writes [`Formats::V0_1`].
    RaiseFromV0_1,
}
