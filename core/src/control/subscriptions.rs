//! One owner's change of a subscription, and what the owners have set while its service is not registered.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::requests::CachedReply;
use super::services::{check_formats, invalid};
use super::{Command, Refusal, State, TopicCommand, backfills, topics};
use crate::backfill::BackfillRequest;
use crate::error::FieldError;
use crate::formats::Formats;
use crate::id::ServiceName;
use crate::ownership::{Change, Conflict, Labelled, Owner, Update, check_label};
use crate::topic::{Subscription, SubscriptionField, SubscriptionValues, check_subscription};

/// Creates, changes or ends a subscription. Needs [`Formats::V0_7`]. Replies as `Subscribe` or `Unsubscribe`
/// do.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SubscriptionUpdate {
    pub topic: ServiceName,
    /// The subscriber.
    pub service: ServiceName,
    pub update: Update<SubscriptionValues, SubscriptionField>,
    /// Starts a backfill with the filters that apply afterwards, unless it is a repeat.
    pub backfill: Option<BackfillRequest>,
}

impl SubscriptionUpdate {
    /// The command that makes it in a cluster with this state.
    ///
    /// # Errors
    /// The cluster records no owners of subscriptions yet, and the update is refused.
    pub fn into_command(self, state: &State) -> Result<Command, Refusal> {
        if state.owns_all_values() {
            return Ok(Command::UpdateSubscription(Box::new(self)));
        }

        let (topic, service) = (self.topic.clone(), self.service.clone());
        if self.update.change == Change::Remove {
            return Ok(Command::Topic(TopicCommand::Unsubscribe { topic, service }));
        }
        let subscription = state.resolve_subscription(&self)?.0;
        Ok(Command::Topic(match self.backfill.map(Box::new) {
            Some(request) => TopicCommand::SubscribeSince { topic, service, subscription, request },
            None => TopicCommand::Subscribe { topic, service, subscription },
        }))
    }
}

impl State {
    /// What the owners have set of a subscription.
    #[must_use]
    pub fn subscription_values(
        &self,
        topic: &ServiceName,
        service: &ServiceName,
    ) -> Labelled<SubscriptionValues> {
        match self.subscription_owners.get(service).and_then(|topics| topics.get(topic)) {
            Some(owned) => Labelled::clone(owned),
            None => self.subscription(topic, service).map(|old| old.unowned()).unwrap_or_default(),
        }
    }

    /// The subscription after an update that does not end it, and who has set what.
    ///
    /// # Errors
    /// The update is refused.
    pub fn resolve_subscription(
        &self,
        SubscriptionUpdate { topic, service, update, .. }: &SubscriptionUpdate,
    ) -> Result<(Arc<Subscription>, Labelled<SubscriptionValues>), Refusal> {
        topics::require_topic_and_service(self, topic, service)?;
        let mut owned = update.apply_to(&self.subscription_values(topic, service))?;

        if !owned.values.applied().subscribed {
            match &update.change {
                Change::Patch { unset, .. } if unset.is_empty() => {
                    let subscribed = SubscriptionValues { subscribed: true, ..SubscriptionValues::default() };
                    owned.values.patch(update.owner, &subscribed, []);
                }
                _ if self.subscription(topic, service).is_none() => return Err(Refusal::NoSubscription),
                _ => {
                    let detail =
                        "cannot be given back, because no other owner has subscribed: unsubscribe instead";
                    return Err(invalid(FieldError::invalid("/subscribed", detail)));
                }
            }
        }

        let subscription = applied(&owned);
        match check_subscription(&subscription).into_iter().next() {
            Some(error) => Err(invalid(error)),
            None => Ok((subscription, owned)),
        }
    }
}

fn applied(owned: &Labelled<SubscriptionValues>) -> Arc<Subscription> {
    Arc::new(Subscription::new(owned.values.applied(), owned.label.clone()))
}

/// `UpdateSubscription`.
pub(super) fn apply(state: &mut State, command: &SubscriptionUpdate) -> Result<CachedReply, Refusal> {
    check_formats(state, Formats::V0_7)?;
    let SubscriptionUpdate { topic, service, update, backfill } = command;

    if update.change == Change::Remove {
        state.topic(topic).ok_or(Refusal::NoTopic)?;
        let old = state.subscription_values(topic, service);
        let rest = update.apply_to(&old)?;
        if rest == old {
            return Err(Refusal::NoSubscription);
        }
        if rest.values.applied().subscribed && state.subscription(topic, service).is_some() {
            topics::store(state, topic, service, applied(&rest));
        } else {
            topics::unsubscribe(state, topic, service);
        }
        store(state, topic, service, rest);
        return Ok(CachedReply::Done);
    }

    let (subscription, owned) = state.resolve_subscription(command)?;
    let reply = match backfill {
        Some(request) => backfills::begin(state, topic, service, &subscription, request)?,
        None => CachedReply::Changed(topics::subscribe(state, topic, service, &subscription)?.into()),
    };
    store(state, topic, service, owned);
    Ok(reply)
}

/// The table holds no empty entry.
pub(super) fn store(
    state: &mut State,
    topic: &ServiceName,
    service: &ServiceName,
    owned: Labelled<SubscriptionValues>,
) {
    let mut topics = state.subscription_owners.remove(service).unwrap_or_default();
    if owned.values.is_empty() {
        topics.remove(topic);
    } else {
        topics.insert(topic.clone(), Arc::new(owned));
    }

    if !topics.is_empty() {
        state.subscription_owners.insert(service.clone(), topics);
    }
}

/// A manifest cannot remove a service that another manifest has subscribed.
pub(super) fn check_prune(
    state: &State,
    service: &ServiceName,
    label: Option<&Arc<str>>,
) -> Result<(), Conflict> {
    let mut subscriptions = state.subscriptions.values().filter_map(|subscribers| subscribers.get(service));
    subscriptions
        .try_for_each(|subscription| check_label(Owner::Manifest, label, subscription.label.as_ref()))
}

/// Keeps what the owners above `owner` have set of the subscriptions of a service that it has removed.
pub(super) fn keep_above(state: &mut State, service: &ServiceName, owner: Owner) {
    for (topic, owned) in state.subscription_owners.get(service).cloned().unwrap_or_default() {
        store(state, &topic, service, owned.above(owner));
    }
}

/// Subscribes a service that has registered anew, where a manifest or an operator had subscribed it.
pub(super) fn resume(state: &mut State, service: &ServiceName) {
    for (topic, owned) in state.subscription_owners.get(service).cloned().unwrap_or_default() {
        if owned.values.applied().subscribed {
            // A topic that has got too many subscribers meanwhile must not keep the service from registering.
            // The values stay, and apply when it subscribes.
            let _refused = topics::subscribe(state, &topic, service, &applied(&owned));
        }
    }
}

/// Forgets the owners of all subscriptions of a service or a topic.
pub(super) fn forget(state: &mut State, name: &ServiceName) {
    state.subscription_owners.remove(name);
    for (service, topics) in state.subscription_owners.clone() {
        if topics.contains_key(name) {
            store(state, name, &service, Labelled::default());
        }
    }
}
