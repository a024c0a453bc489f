//! Which messages are strict. The stores know no registrations, so a message gets its mode when it is
//! accepted, and keeps it.

use super::State;
use crate::id::ServiceName;
use crate::message::{MetadataValues, NewMessage};
use crate::registry::Service;

impl State {
    /// Makes a message with an ordering key strict if its target is, or a subscriber that would get it.
    pub fn apply_ordering(&self, message: &mut NewMessage) {
        if message.ordering_key.is_none() {
            return;
        }

        let has_strict_target = self.services.get(&message.target).is_some_and(|target| target.is_strict());
        if has_strict_target || !self.strict_subscribers(message).is_empty() {
            message.make_strict();
        }
    }

    /// The subscribers that would get a strict copy of this message.
    #[must_use]
    pub fn strict_subscribers(&self, message: &NewMessage) -> Vec<&ServiceName> {
        if message.ordering_key.is_none() {
            return Vec::new();
        }
        self.subscribers_where(message, |service| {
            service.is_strict() && !self.denies_copy(message, &service.name)
        })
    }

    /// Those of the subscribers that would get a copy of this message for which `is_wanted` holds.
    #[must_use]
    pub fn subscribers_where(
        &self,
        message: &NewMessage,
        is_wanted: impl Fn(&Service) -> bool,
    ) -> Vec<&ServiceName> {
        let subscriptions = self.subscriptions.get(&message.target).into_iter().flatten();
        subscriptions
            .filter(|(name, subscription)| {
                self.services.get(*name).filter(|service| is_wanted(service)).is_some_and(|service| {
                    let metadata = MetadataValues::parse(message.metadata.as_deref());
                    subscription.selects(service, &message.message_type, &metadata)
                        && !self.access.withholds_copies(name, &message.target)
                })
            })
            .map(|(name, _)| name)
            .collect()
    }
}
