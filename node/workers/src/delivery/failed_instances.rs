//! Remembers at which instances each message has failed, so that its retries try the others first.

use std::collections::HashMap;

use hub_core::id::{InstanceId, MessageId};
use parking_lot::Mutex;

/// Maximum number of messages in one generation. Messages must be forgotten at some point, because this node
/// may never make their next attempt.
const GENERATION_SIZE: usize = 5_000;

/// A full generation replaces the one before it.
#[derive(Debug, Default)]
pub(super) struct FailedInstances(Mutex<Generations>);

#[derive(Debug, Default)]
struct Generations {
    new: HashMap<MessageId, Vec<InstanceId>>,
    old: HashMap<MessageId, Vec<InstanceId>>,
}

impl FailedInstances {
    /// Remembers a failed attempt.
    pub(super) fn insert(&self, message: MessageId, instance: InstanceId) {
        let Generations { new, old } = &mut *self.0.lock();
        let mut instances = new.remove(&message).or_else(|| old.remove(&message)).unwrap_or_default();

        // All working instances have had their turn, so another round begins.
        if instances.contains(&instance) {
            instances.clear();
        }
        instances.push(instance);

        if new.len() >= GENERATION_SIZE {
            *old = std::mem::take(new);
        }
        new.insert(message, instances);
    }

    /// The instances that have failed in this round, the latest last.
    pub(super) fn get(&self, message: MessageId) -> Vec<InstanceId> {
        let Generations { new, old } = &*self.0.lock();
        new.get(&message).or_else(|| old.get(&message)).cloned().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    fn message(number: usize) -> MessageId {
        MessageId(Uuid::from_u128(number as u128))
    }

    fn instance(id: &str) -> InstanceId {
        id.parse().unwrap()
    }

    #[test]
    fn only_the_newest_two_generations_are_remembered() {
        let failures = FailedInstances::default();

        for number in 0..3 * GENERATION_SIZE {
            failures.insert(message(number), instance("a"));
        }

        assert!(failures.get(message(GENERATION_SIZE - 1)).is_empty());
        assert_eq!(failures.get(message(GENERATION_SIZE)), [instance("a")]);
    }

    #[test]
    fn a_second_failure_of_an_instance_begins_a_new_round() {
        let failures = FailedInstances::default();
        failures.insert(message(1), instance("a"));
        failures.insert(message(1), instance("b"));
        assert_eq!(failures.get(message(1)), ["a", "b"].map(instance));

        failures.insert(message(1), instance("a"));

        assert_eq!(failures.get(message(1)), [instance("a")]);
    }
}
