//! The messages whose results the store has lately rejected, and the check that names them.

use std::collections::BTreeMap;
use std::time::Duration;

use hub_core::delivery::Claim;
use hub_core::id::MessageId;
use hub_core::port::{Check, CheckStatus};
use hub_core::time::Timestamp;

/// If the store rejects the results of more messages than this, the cause is not in single messages.
const MAX_MESSAGES: usize = 100;
/// How long a rejection is shown after its claim has expired. By then, the next attempt has repeated it, or
/// the cause is gone.
const RETENTION: Duration = Duration::from_secs(120);

#[derive(Debug)]
struct Rejection {
    reason: String,
    until: Timestamp,
}

/// The latest rejection of each message.
#[derive(Debug, Default)]
pub(super) struct Rejections(BTreeMap<MessageId, Rejection>);

impl Rejections {
    /// Records a rejection. Returns `false`, and records nothing, if too many other messages have one.
    pub(super) fn record(&mut self, claim: &Claim, reason: String, now: Timestamp) -> bool {
        self.expire(now);
        if self.0.len() >= MAX_MESSAGES && !self.0.contains_key(&claim.message) {
            return false;
        }
        let until = claim.lease_end.max(now).plus(RETENTION);
        self.0.insert(claim.message, Rejection { reason, until });
        true
    }

    /// Forgets the rejection of a message whose result the store has taken.
    pub(super) fn clear(&mut self, message: MessageId) {
        self.0.remove(&message);
    }

    /// The check that names the oldest message; `None` if there is no rejection.
    pub(super) fn check(&mut self, now: Timestamp) -> Option<Check> {
        self.expire(now);
        let (id, Rejection { reason, .. }) = self.0.first_key_value()?;
        let which = match self.0.len() {
            1 => format!("message {id}, so it"),
            count => format!("at least {count} messages, such as {id}, so they"),
        };
        let detail =
            format!("the store does not take the delivery result of {which} may arrive again: {reason}");
        Some(Check { name: "results", status: CheckStatus::Degraded, detail })
    }

    fn expire(&mut self, now: Timestamp) {
        self.0.retain(|_, rejection| rejection.until > now);
    }
}

#[cfg(test)]
mod tests {
    use hub_core::id::NodeId;
    use uuid::Uuid;

    use super::*;

    const NOW: Timestamp = Timestamp::EPOCH;

    fn claim(number: usize) -> Claim {
        let message = MessageId(Uuid::from_u128(number as u128));
        Claim { message, owner: NodeId(1), term: 0, attempt: 1, lease_end: NOW.plus(Duration::from_secs(20)) }
    }

    #[test]
    fn a_rejection_is_shown_until_the_next_attempt_could_have_repeated_it() {
        let mut rejections = Rejections::default();
        rejections.record(&claim(1), "a constraint".to_owned(), NOW);
        let lease_end = claim(1).lease_end;
        assert!(rejections.check(lease_end).is_some_and(|check| check.detail.ends_with("a constraint")));
        assert_eq!(rejections.check(lease_end.plus(RETENTION)), None);
    }

    #[test]
    fn only_a_limited_number_of_messages_counts_as_single_ones() {
        let mut rejections = Rejections::default();
        assert!((0..MAX_MESSAGES).all(|number| rejections.record(&claim(number), String::new(), NOW)));
        assert!(!rejections.record(&claim(MAX_MESSAGES), String::new(), NOW));
        assert!(rejections.record(&claim(0), String::new(), NOW), "it is known");
    }
}
