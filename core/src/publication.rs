//! The fan-out of a publication to a [topic](crate::topic): who gets a copy, and what it holds.

use std::time::Duration;

use crate::access::Denial;
use crate::control::State;
use crate::delivery::{Claim, SettleOutcome, Settlement};
use crate::id::{NodeId, ServiceName};
use crate::message::{Attempt, AttemptOutcome, Derivation, HoldKind, Message, MetadataValues, NewMessage};
use crate::registry::Service;
use crate::saga::TARGET_IS_TOPIC_ERROR;
use crate::time::Timestamp;
use crate::topic::{copy_id, fan_out_response};

/// A publication with the subscribers that get it.
#[derive(Debug)]
pub struct Publication<'a> {
    message: &'a Message,
    state: &'a State,
    subscribers: Vec<&'a Service>,
    denials: Vec<Denial>,
}

impl<'a> Publication<'a> {
    /// Finds the subscribers whose subscriptions select it, and that the topic's rule does not refuse.
    #[must_use]
    pub fn new(message: &'a Message, state: &'a State) -> Self {
        let metadata = MetadataValues::parse(message.metadata.as_deref());
        let subscriptions = state.subscriptions.get(&message.target).into_iter().flatten();
        let mut subscribers: Vec<_> = subscriptions
            .filter_map(|(name, subscription)| {
                let service: &Service = state.services.get(name)?;
                subscription.selects(service, &message.message_type, &metadata).then_some(service)
            })
            .collect();

        let mut denials: Vec<_> = subscribers
            .iter()
            .filter_map(|service| state.access.subscriber_denial(&service.name, &message.target))
            .collect();
        subscribers.retain(|service| !state.access.withholds_copies(&service.name, &message.target));
        denials.extend(subscribers.iter().filter_map(|service| {
            state.copy_denial(&message.sender, &message.target, &service.name, &message.message_type)
        }));

        Self { message, state, subscribers, denials }
    }

    /// The subscribers that want it, but that the topic's rule does not allow, or whose own rule does not
    /// allow its publisher.
    #[must_use]
    pub fn denials(&self) -> &[Denial] {
        &self.denials
    }

    /// How many copies it has.
    #[must_use]
    pub const fn subscriber_count(&self) -> usize {
        self.subscribers.len()
    }

    /// The copies. Their ids are the same whenever they are made, and their age counts from `now`. `max_age`
    /// is that of the hub.
    pub fn copies(&self, now: Timestamp, max_age: Duration) -> impl Iterator<Item = NewMessage> {
        let template = NewMessage::derive(self.message, Derivation::Copy, now, max_age);

        self.subscribers.iter().map(move |subscriber| {
            let copy = self.address(template.clone(), subscriber, now);
            let is_held = copy.ordering_key.is_some()
                && !copy.is_denied()
                && self.state.holds_copies(&self.message.target, &subscriber.name);
            NewMessage { hold: is_held.then_some(HoldKind::Backfill), ..copy }
        })
    }

    /// Whether this service gets a copy.
    #[must_use]
    pub fn is_for(&self, subscriber: &ServiceName) -> bool {
        self.subscribers.iter().any(|service| service.name == *subscriber)
    }

    /// The copy that a backfill makes; `None` if the service gets none.
    #[must_use]
    pub fn backfill_copy(
        &self,
        subscriber: &ServiceName,
        now: Timestamp,
        max_age: Duration,
    ) -> Option<NewMessage> {
        let subscriber = self.subscribers.iter().find(|service| service.name == *subscriber)?;

        Some(self.address(
            NewMessage::derive(self.message, Derivation::Backfill, now, max_age),
            subscriber,
            now,
        ))
    }

    /// `None` if the subscriber's own rule allows its copy, or has no say.
    #[must_use]
    pub fn copy_denial(&self, subscriber: &ServiceName) -> Option<Denial> {
        let Message { sender, target, message_type, .. } = self.message;
        self.state.copy_denial(sender, target, subscriber, message_type)
    }

    /// Gives a copy what depends on its subscriber.
    fn address(&self, mut copy: NewMessage, subscriber: &Service, now: Timestamp) -> NewMessage {
        copy.id = copy_id(self.message.id, self.message.created_at, subscriber.name.as_str());
        copy.target = subscriber.name.clone();

        if let Some(max_age) = subscriber.max_age() {
            copy.too_old_at = now.plus(max_age);
        }
        // A denied copy is never strict: its publisher could block the subscriber's ordering keys.
        if self.copy_denial(&subscriber.name).is_some_and(|denial| denial.is_enforced()) {
            copy.extras_mut().denied = true;
        } else if subscriber.is_strict() {
            copy.make_strict();
        }
        copy
    }

    /// The settlement that ends the publication, once `node` has stored all copies.
    #[must_use]
    pub fn settlement(
        &self,
        claim: Claim,
        node: NodeId,
        started_at: Timestamp,
        now: Timestamp,
    ) -> Settlement {
        let subscribers = self.subscribers.iter().map(|service| service.name.clone()).collect();
        let attempt = Attempt {
            number: claim.attempt,
            node,
            instance: None,
            started_at,
            duration_ms: u32::try_from(now.since(started_at).as_millis()).unwrap_or(u32::MAX),
            outcome: AttemptOutcome::Delivered,
            http_status: None,
            error_class: None,
            response: fan_out_response(subscribers),
        };
        Settlement {
            claim,
            outcome: SettleOutcome::Delivered,
            attempt: Some(attempt),
            error: None,
            urgent: true,
        }
    }
}

/// Why a message that was sent to an earlier owner of its topic's name becomes a dead letter; `None` if it is
/// fanned out.
#[must_use]
pub fn misdirection(message: &Message, state: &State) -> Option<&'static str> {
    if message.saga_id().is_some() {
        return Some(TARGET_IS_TOPIC_ERROR);
    }
    if let Some(mismatch) = state.kind_mismatch(&message.target, message.topic_as_of().is_some()) {
        return Some(mismatch.as_str());
    }

    let is_inherited = message.created_at < state.topic(&message.target)?.created_at;
    (is_inherited && Publication::new(message, state).subscribers.is_empty())
        .then_some("it is older than its topic, and none of the new subscribers takes it")
}
