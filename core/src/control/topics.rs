//! Commands about topics and their subscriptions. Subscriptions have a table of their own, because a
//! registration replaces all settings of its service.

use std::sync::Arc;

use imbl::OrdMap;

use super::requests::CachedReply;
use super::{Refusal, State, TopicCommand, backfills, decisions, services, subscriptions};
use crate::formats::Formats;
use crate::id::ServiceName;
use crate::ownership::Labelled;
use crate::registry::{Registration, Service};
use crate::time::Timestamp;
use crate::topic::{MAX_SUBSCRIBERS, Subscription, check_subscription};

/// Most deleted topics that are remembered. The oldest goes first.
const MAX_DELETED_TOPICS: usize = 10_000;

impl State {
    #[must_use]
    pub fn topic(&self, name: &ServiceName) -> Option<&Arc<Service>> {
        self.services.get(name).filter(|service| service.is_topic())
    }

    #[must_use]
    pub fn subscription(&self, topic: &ServiceName, service: &ServiceName) -> Option<&Arc<Subscription>> {
        self.subscriptions.get(topic)?.get(service)
    }

    /// The messages to this name up to that time are publications; `None` if it never was a topic's.
    #[must_use]
    pub fn publications_until(&self, name: &ServiceName) -> Option<Timestamp> {
        if self.topic(name).is_some() {
            return Some(Timestamp::MAX);
        }
        self.deleted_topics.get(name).or_else(|| self.replaced_topics.get(name)).copied()
    }
}

pub(super) fn apply(state: &mut State, command: &TopicCommand) -> Result<CachedReply, Refusal> {
    services::check_formats(state, Formats::V0_3)?;

    match command {
        TopicCommand::Delete { topic } => {
            state.topic(topic).ok_or(Refusal::NoTopic)?;
            decisions::deregister(state, topic, true)
        }
        TopicCommand::Subscribe { topic, service, subscription } => {
            let is_new = subscribe(state, topic, service, subscription)?;
            subscriptions::store(state, topic, service, Labelled::default());
            Ok(CachedReply::Changed(is_new.into()))
        }
        TopicCommand::SubscribeSince { topic, service, subscription, request } => {
            let reply = backfills::begin(state, topic, service, subscription, request)?;
            subscriptions::store(state, topic, service, Labelled::default());
            Ok(reply)
        }
        TopicCommand::EndBackfillPhase { topic, service, job, phase } => {
            backfills::end_phase(state, topic, service, *job, *phase);
            Ok(CachedReply::Done)
        }
        TopicCommand::Unsubscribe { topic, service } => {
            state.topic(topic).ok_or(Refusal::NoTopic)?;
            subscriptions::store(state, topic, service, Labelled::default());
            unsubscribe(state, topic, service).then_some(CachedReply::Done).ok_or(Refusal::NoSubscription)
        }
    }
}

/// Returns whether the subscription is new.
pub(super) fn subscribe(
    state: &mut State,
    topic: &ServiceName,
    service: &ServiceName,
    subscription: &Arc<Subscription>,
) -> Result<bool, Refusal> {
    state.topic(topic).ok_or(Refusal::NoTopic)?;
    if let Some(error) = check_subscription(subscription).into_iter().next() {
        return Err(services::invalid(error));
    }
    services::find(state, service)?;
    require_no_topic(state, service)?;
    let subscribers = state.subscriptions.entry(topic.clone()).or_default();
    let is_new = !subscribers.contains_key(service);
    if is_new && subscribers.len() >= MAX_SUBSCRIBERS {
        return Err(Refusal::TooManySubscribers);
    }
    let label = subscription.label.clone().or_else(|| subscribers.get(service)?.label.clone());
    store(state, topic, service, Arc::new(Subscription { label, ..(**subscription).clone() }));
    Ok(is_new)
}

/// Stores a subscription as it is.
pub(super) fn store(state: &mut State, topic: &ServiceName, service: &ServiceName, new: Arc<Subscription>) {
    let old = state.subscriptions.entry(topic.clone()).or_default().insert(service.clone(), Arc::clone(&new));
    if old.is_some_and(|old| !old.has_same_filters(&new)) {
        backfills::forget_reach(state, topic, service);
    }
}

/// Returns whether the subscription existed. The table holds no empty entry.
pub(super) fn unsubscribe(state: &mut State, topic: &ServiceName, service: &ServiceName) -> bool {
    let Some(subscribers) = state.subscriptions.get_mut(topic) else { return false };
    let existed = subscribers.remove(service).is_some();
    if subscribers.is_empty() {
        state.subscriptions.remove(topic);
    }

    backfills::abandon(state, topic, service);
    existed
}

/// Removes the subscriptions of a topic or a service that is deregistered.
pub(super) fn remove_subscriptions(state: &mut State, name: &ServiceName) {
    for subscriber in state.subscriptions.remove(name).unwrap_or_default().keys() {
        backfills::abandon(state, name, subscriber);
    }
    for (topic, subscribers) in &state.subscriptions.clone() {
        if subscribers.contains_key(name) {
            unsubscribe(state, topic, name);
        }
    }
}

/// Remembers that the name was a topic's.
pub(super) fn record_deleted(state: &mut State, topic: &ServiceName) {
    if state.formats >= Formats::V0_4
        && let Some(forgotten) = remember(&mut state.deleted_topics, topic, state.clock)
    {
        state.publications_only.remove(&forgotten);
    }
}

/// Notes that a new service or topic has the name.
pub(super) fn record_name_taken(state: &mut State, registration: &Registration) {
    let name = &registration.name;
    let is_topic = state.topic(name).is_some();
    let deleted_at = state.deleted_topics.remove(name);
    if let Some(deleted_at) = deleted_at.filter(|_| !is_topic) {
        remember(&mut state.replaced_topics, name, deleted_at);
    }

    // A topic that returns takes what its predecessor took, whose publications may have no mark.
    if !(is_topic && registration.publications_only) {
        state.publications_only.remove(name);
    } else if deleted_at.is_none() {
        state.publications_only.insert(name.clone());
    }
}

/// Returns the topic that had to make room.
fn remember(
    topics: &mut OrdMap<ServiceName, Timestamp>,
    topic: &ServiceName,
    deleted_at: Timestamp,
) -> Option<ServiceName> {
    let mut oldest = None;
    if topics.len() >= MAX_DELETED_TOPICS {
        oldest = topics.iter().min_by_key(|(_, at)| **at).map(|(name, _)| name.clone());
    }
    if let Some(oldest) = &oldest {
        topics.remove(oldest);
    }

    topics.insert(topic.clone(), deleted_at);
    oldest
}

/// Checks the two names of a subscription.
pub(super) fn require_topic_and_service(
    state: &State,
    topic: &ServiceName,
    service: &ServiceName,
) -> Result<(), Refusal> {
    state.topic(topic).ok_or(Refusal::NoTopic)?;
    services::find(state, service)?;
    require_no_topic(state, service)
}

/// Refuses a topic where only a service will do.
pub(super) fn require_no_topic(state: &State, name: &ServiceName) -> Result<(), Refusal> {
    state.topic(name).map_or(Ok(()), |topic| Err(Refusal::WrongMode(topic.delivery.mode)))
}

#[cfg(test)]
mod tests;
