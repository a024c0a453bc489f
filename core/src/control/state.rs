//! The state of the control group. Readers hold a clone: the maps are persistent, so a clone is cheap and
//! consistent.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;
use std::time::Duration;

use imbl::ordmap::DiffItem;
use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use super::{DatabaseState, Member, RestoreHold, ServiceRecoveries};
use crate::access::{AccessRules, Revocations, RuleValues};
use crate::backfill::Backfill;
use crate::breaker::{Config, Record};
use crate::formats::Formats;
use crate::id::{InstanceId, MessageId, NodeId, SagaId, ScheduleName, ServiceName};
use crate::job::Jobs;
use crate::ownership::Labelled;
use crate::registry::{OwnedSettings, Pause, Service};
use crate::saga::Sagas;
use crate::schedule::{Firing, Schedule, ScheduleValues};
use crate::time::Timestamp;
use crate::topic::{Subscription, SubscriptionValues};
use crate::transaction::{TransactionId, Transactions};

/// Members, services, breakers, transactions, sagas, schedules and jobs at one log index.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct State {
    /// The cluster's id; `None` before it is founded.
    pub cluster: Option<u128>,
    /// The newest time of any entry: it never goes back.
    pub clock: Timestamp,
    /// Log index of the last applied entry: the revision of reads.
    pub revision: u64,
    /// The highest node id ever assigned: the id of a removed node is not reused.
    pub last_node: NodeId,
    pub members: OrdMap<NodeId, Member>,
    pub services: OrdMap<ServiceName, Arc<Service>>,
    /// The subscriptions of each topic that has any, by subscriber.
    #[serde(default)]
    pub subscriptions: OrdMap<ServiceName, OrdMap<ServiceName, Arc<Subscription>>>,
    /// Who has set what of the subscriptions of each service, registered or not, by topic. Recorded from
    /// [`Formats::V0_7`] on, as are the owners of rules and schedules.
    #[serde(default)]
    pub subscription_owners: OrdMap<ServiceName, OrdMap<ServiceName, Arc<Labelled<SubscriptionValues>>>>,
    /// The backfills of each topic that has any, by subscriber.
    #[serde(default)]
    pub backfills: OrdMap<ServiceName, OrdMap<ServiceName, Backfill>>,
    /// The unused names that were last those of topics, with the time of the deletion. What waits under them
    /// is publications. Recorded from [`Formats::V0_4`] on.
    #[serde(default)]
    pub deleted_topics: OrdMap<ServiceName, Timestamp>,
    /// The same for the names that a service has taken since.
    #[serde(default)]
    pub replaced_topics: OrdMap<ServiceName, Timestamp>,
    /// The topics and deleted topics that take only [marked](Self::mark_publication) messages. The others
    /// take any: they are older than [`Formats::V0_4`], or were created by force.
    #[serde(default)]
    pub publications_only: OrdSet<ServiceName>,
    /// Who may send to whom, and who may subscribe.
    #[serde(default)]
    pub access: AccessRules,
    /// Who has set what of these rules.
    #[serde(default)]
    pub rule_owners: OrdMap<ServiceName, Arc<Labelled<RuleValues>>>,
    /// The tokens that are no longer accepted.
    #[serde(default)]
    pub revocations: Revocations,
    /// Breakers that have ever changed; the others are closed.
    pub breakers: OrdMap<ServiceName, Arc<Record>>,
    /// The settings of breakers without their own.
    pub breaker_defaults: Config,
    /// Operators' decisions that services cannot undo.
    #[serde(default)]
    pub decisions: OrdMap<ServiceName, OperatorDecisions>,
    /// The transactions that are open, and those that ended recently.
    pub transactions: Transactions,
    /// The sagas that are open, and those that ended recently.
    #[serde(default)]
    pub sagas: Sagas,
    /// The sagas that the last restore or recovery has stopped, each with the time at which deliveries began
    /// again. Recorded from [`Formats::V0_4`] on.
    #[serde(default)]
    pub restored_sagas: OrdMap<SagaId, Timestamp>,
    /// When deliveries began again after the last restore or recovery. Recorded from [`Formats::V0_4`] on.
    #[serde(default)]
    pub restored_at: Option<Timestamp>,
    #[serde(default)]
    pub schedules: OrdMap<ScheduleName, Arc<Schedule>>,
    /// Who has set what of the schedules, also of those that a lower owner has deleted.
    #[serde(default)]
    pub schedule_owners: OrdMap<ScheduleName, Arc<Labelled<ScheduleValues>>>,
    /// The schedules that an operator or a manifest has disabled, with their senders, also if those have
    /// deleted them since. Recorded from [`Formats::V0_4`] on.
    #[serde(default)]
    pub disabled_schedules: OrdMap<ScheduleName, ServiceName>,
    /// The runs of schedules that are not sent yet, by the ids of their messages.
    #[serde(default)]
    pub firings: OrdMap<MessageId, Arc<Firing>>,
    /// The bulk jobs that run, and the last ones that ended.
    #[serde(default)]
    pub jobs: Jobs,
    /// The formats that are written: every node has to be able to read them.
    pub formats: Formats,
    /// When an operator finished the upgrade from 0.1, if the cluster began with that version.
    #[serde(default)]
    pub upgraded_at: Option<Timestamp>,
    /// Whether all dead letters are kept, as version 0.1 did: the cluster has raised that version's formats
    /// by itself, and no operator has finished an upgrade since.
    #[serde(default)]
    pub keeps_dead_letters: bool,
    /// Whether history has a byte limit although no operator has set one. That is so only in a cluster that
    /// was founded with [`Formats::V0_4`] or newer, or restored. A restore before version 0.7 unset it.
    #[serde(default)]
    pub limits_history_by_default: bool,
    /// The formats with which the cluster was founded, for defaults that an upgrade must not change. Recorded
    /// from [`Formats::V0_5`] on.
    #[serde(default)]
    pub founded_with: Option<Formats>,
    /// The clusters whose state this one was restored from, the oldest first: it answers for their
    /// transactions.
    pub origins: Arc<[u128]>,
    /// Set when a cluster is restored; an operator ends it.
    pub restore_hold: Option<RestoreHold>,
    /// The marker of an external database, and what that has lost.
    #[serde(default)]
    pub database: DatabaseState,
    /// Services that came back after an outage.
    #[serde(skip)]
    pub recoveries: ServiceRecoveries,
}

/// The decisions about one service that its registration does not show. Recorded from [`Formats::V0_3`] on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OperatorDecisions {
    /// The instances that an operator put into maintenance, registered or not.
    pub maintenance: BTreeSet<InstanceId>,
    /// An operator's pause, while the service is not registered.
    pub pause: Option<Pause>,
    /// The breaker with an operator's mode or settings, while the service is not registered.
    pub breaker: Option<Arc<Record>>,
    /// What an operator and a manifest have set, while the service is not registered. Recorded from
    /// [`Formats::V0_6`] on.
    #[serde(default)]
    pub settings: Option<Arc<OwnedSettings>>,
    /// The service's label, kept with those settings, so that their manifest can still prune it.
    #[serde(default)]
    pub label: Option<Arc<str>>,
}

impl State {
    /// Whether transactions are paused: an operator paused them, or the whole cluster is under a restore
    /// hold.
    #[must_use]
    pub const fn transactions_paused(&self) -> bool {
        self.transactions.pause.is_some() || self.restore_hold.is_some()
    }

    /// Whether the store may lack writes about this message, because it was accepted before a restore, a
    /// recovery or a failover that lost data. Its record then does not prove that it was never released or
    /// delivered.
    #[must_use]
    pub fn may_have_lost_writes(&self, message: MessageId) -> bool {
        let last_loss = self.restored_at.max(self.database.rewound_at);
        self.restore_hold.is_some() || last_loss.is_some_and(|at| message.time() <= at)
    }

    /// The owner for [`OwnerUsage::has_room`](crate::limit::OwnerUsage::has_room). Earlier versions know no
    /// light users.
    pub(super) fn limit_owner<'a>(&self, owner: &'a str) -> Option<&'a str> {
        (self.formats >= Formats::V0_4).then_some(owner)
    }

    /// See [`Service::max_age`].
    #[must_use]
    pub fn max_age(&self, target: &ServiceName) -> Option<Duration> {
        self.services.get(target)?.max_age()
    }

    /// The messages whose records sagas, schedules and transactions may still ask for.
    #[must_use]
    pub fn referenced_messages(&self) -> HashSet<MessageId> {
        let moves = self.sagas.by_message().keys().copied();
        let held =
            self.transactions.all().values().flat_map(|transaction| transaction.messages.iter().copied());
        moves.chain(self.firings.keys().copied()).chain(held).collect()
    }

    /// Whether the id was issued by this cluster, or by one whose state it was restored from.
    #[must_use]
    pub fn has_issued(&self, id: TransactionId) -> bool {
        self.cluster.iter().chain(self.origins.iter()).any(|cluster| id.was_issued_by(*cluster))
    }

    /// The services that differ from those of an earlier state, sorted by name: each as it was, and as it is
    /// now.
    pub fn changed_services<'a>(
        &'a self,
        old: &'a Self,
    ) -> impl Iterator<Item = (Option<&'a Arc<Service>>, Option<&'a Arc<Service>>)> {
        old.services.diff(&self.services).map(|difference| match difference {
            DiffItem::Add(_, after) => (None, Some(after)),
            DiffItem::Update { old: (_, before), new: (_, after) } => (Some(before), Some(after)),
            DiffItem::Remove(_, before) => (Some(before), None),
        })
    }

    /// The services whose breaker has [tripped](Record::is_tripped) since an earlier state, or recovered.
    pub fn tripped_since<'a>(&'a self, old: &'a Self) -> impl Iterator<Item = &'a ServiceName> {
        old.breakers.diff(&self.breakers).filter_map(|difference| {
            let (name, before, after) = match difference {
                DiffItem::Add(name, after) => (name, false, after.is_tripped()),
                DiffItem::Update { old: (name, before), new: (_, after) } => {
                    (name, before.is_tripped(), after.is_tripped())
                }
                DiffItem::Remove(name, before) => (name, before.is_tripped(), false),
            };
            (before != after).then_some(name)
        })
    }

    /// The settings of a service's breaker unless an operator has set others: those it registered with, or
    /// the defaults.
    #[must_use]
    pub fn base_breaker_config(&self, service: &ServiceName) -> &Config {
        let registered = self.services.get(service).and_then(|service| service.breaker.as_ref());
        registered.unwrap_or(&self.breaker_defaults)
    }
}
