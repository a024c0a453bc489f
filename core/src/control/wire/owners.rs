//! Frozen shapes of what owners have set of subscriptions, schedules and access rules, and of their changes.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::KIND_SNAPSHOT_OWNERS;
use super::access::{AccessModeV1, AllowedSenderV1};
use super::frozen::{List, Optional, convert_all, frozen};
use super::schedule::{CatchUpV1, OverlapV1, TimingV1};
use super::template::TemplateV1;
use super::topic::BackfillRequestV1;
use crate::access::{RuleField, RuleValues};
use crate::codec::{CodecError, Envelope, decode_body};
use crate::control::{RuleUpdate, ScheduleUpdate, State, SubscriptionUpdate};
use crate::id::{ScheduleName, ServiceName};
use crate::ownership::{Change, Conflict, Labelled, Owned, Owner, Update};
use crate::schedule::{ScheduleField, ScheduleValues, ScheduledMessage};
use crate::time::Timestamp;
use crate::topic::{SubscriptionField, SubscriptionValues};

frozen!(enum OwnerV1 of Owner { Registration {}, Manifest {}, Operator {} });
frozen!(enum ConflictV1 of Conflict { HigherOwner { owner: OwnerV1 }, OtherManifest { label: Arc<str> } });

frozen!(enum SubscriptionFieldV1 of SubscriptionField { Subscribed {}, MessageTypes {}, Metadata { name: String } });
frozen!(struct SubscriptionValuesV1 of SubscriptionValues {
    subscribed: bool,
    message_types: Option<Vec<String>>,
    metadata: BTreeMap<String, Vec<String>>,
});
frozen!(struct SubscriptionUpdateV1 of SubscriptionUpdate {
    topic: ServiceName,
    service: ServiceName,
    update: UpdateV1<SubscriptionValuesV1, SubscriptionFieldV1>,
    backfill: Optional<BackfillRequestV1>,
});

frozen!(enum ScheduleFieldV1 of ScheduleField { Timing {}, Message {}, Overlap {}, CatchUp {}, Enabled {} });
frozen!(struct ScheduledMessageV1 of ScheduledMessage { template: TemplateV1, is_publication: bool });
frozen!(struct ScheduleValuesV1 of ScheduleValues {
    timing: Optional<TimingV1>,
    message: Optional<ScheduledMessageV1>,
    overlap: Optional<OverlapV1>,
    catch_up: Optional<CatchUpV1>,
    enabled: Option<bool>,
});
frozen!(struct ScheduleUpdateV1 of ScheduleUpdate {
    name: ScheduleName,
    only_sender: Option<ServiceName>,
    date: Timestamp,
    update: UpdateV1<ScheduleValuesV1, ScheduleFieldV1>,
});

frozen!(enum RuleFieldV1 of RuleField { Senders {}, Subscribers {}, Mode {} });
frozen!(struct RuleValuesV1 of RuleValues {
    senders: Optional<List<AllowedSenderV1>>,
    subscribers: Option<Vec<String>>,
    mode: Optional<AccessModeV1>,
});
frozen!(struct RuleUpdateV1 of RuleUpdate { name: ServiceName, update: UpdateV1<RuleValuesV1, RuleFieldV1> });

#[derive(Serialize, Deserialize)]
struct UpdateV1<V, N> {
    owner: OwnerV1,
    change: ChangeV1<V, N>,
    label: Option<Arc<str>>,
    take_over: bool,
}

#[derive(Serialize, Deserialize)]
enum ChangeV1<V, N> {
    Replace(V),
    Patch { set: V, unset: Vec<N> },
    Remove,
}

impl<T, F, V: From<T>, N: From<F>> From<Update<T, F>> for UpdateV1<V, N> {
    fn from(Update { owner, change, label, take_over }: Update<T, F>) -> Self {
        let change = match change {
            Change::Replace(values) => ChangeV1::Replace(values.into()),
            Change::Patch { set, unset } => ChangeV1::Patch { set: set.into(), unset: convert_all(unset) },
            Change::Remove => ChangeV1::Remove,
        };
        Self { owner: owner.into(), change, label, take_over }
    }
}

impl<T: From<V>, F: From<N>, V, N> From<UpdateV1<V, N>> for Update<T, F> {
    fn from(UpdateV1 { owner, change, label, take_over }: UpdateV1<V, N>) -> Self {
        let change = match change {
            ChangeV1::Replace(values) => Change::Replace(values.into()),
            ChangeV1::Patch { set, unset } => Change::Patch { set: set.into(), unset: convert_all(unset) },
            ChangeV1::Remove => Change::Remove,
        };
        Self { owner: owner.into(), change, label, take_over }
    }
}

#[derive(Serialize, Deserialize)]
struct LabelledV1<V> {
    by_owner: Vec<(OwnerV1, V)>,
    unowned: V,
    label: Option<Arc<str>>,
}

impl<V> LabelledV1<V> {
    fn new<T: Clone + Into<V>>(labelled: &Labelled<T>) -> Self {
        let Labelled { values: Owned { by_owner, unowned }, label } = labelled.clone();
        let by_owner = by_owner.into_iter().map(|(owner, values)| (owner.into(), (*values).into()));
        Self { by_owner: by_owner.collect(), unowned: unowned.into(), label }
    }

    fn into_own<T: From<V>>(self) -> Arc<Labelled<T>> {
        let by_owner =
            self.by_owner.into_iter().map(|(owner, values)| (owner.into(), Box::new(values.into())));
        let values = Owned { by_owner: by_owner.collect(), unowned: self.unowned.into() };
        Arc::new(Labelled { values, label: self.label })
    }
}

#[derive(Serialize, Deserialize)]
enum OwnersV1 {
    Subscription { service: ServiceName, topic: ServiceName, owned: LabelledV1<SubscriptionValuesV1> },
    Schedule { name: ScheduleName, owned: LabelledV1<ScheduleValuesV1> },
    Rule { name: ServiceName, owned: LabelledV1<RuleValuesV1> },
}

/// One part for each subscription, schedule and rule that has owners.
pub(super) fn snapshot_parts(state: &State) -> impl Iterator<Item = Envelope> {
    let subscriptions = state.subscription_owners.iter().flat_map(|(service, topics)| {
        topics.iter().map(|(topic, owned)| OwnersV1::Subscription {
            service: service.clone(),
            topic: topic.clone(),
            owned: LabelledV1::new(owned),
        })
    });
    let schedules = state
        .schedule_owners
        .iter()
        .map(|(name, owned)| OwnersV1::Schedule { name: name.clone(), owned: LabelledV1::new(owned) });
    let rules = state
        .rule_owners
        .iter()
        .map(|(name, owned)| OwnersV1::Rule { name: name.clone(), owned: LabelledV1::new(owned) });

    subscriptions.chain(schedules).chain(rules).map(|body| Envelope::required(KIND_SNAPSHOT_OWNERS, 1, &body))
}

pub(super) fn decode_part(state: &mut State, body: &[u8]) -> Result<(), CodecError> {
    match decode_body(body)? {
        OwnersV1::Subscription { service, topic, owned } => {
            state.subscription_owners.entry(service).or_default().insert(topic, owned.into_own());
        }
        OwnersV1::Schedule { name, owned } => _ = state.schedule_owners.insert(name, owned.into_own()),
        OwnersV1::Rule { name, owned } => _ = state.rule_owners.insert(name, owned.into_own()),
    }
    Ok(())
}
