//! Which messages a consumer may fetch ahead. They wait in its memory for a free handler, so its crash costs
//! them a retry although they have not run.

use crate::message::Extras;

/// The messages that a consumer asks for beyond those that it starts at once.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Ahead {
    /// Most messages.
    pub count: u32,
    /// They are added only while all messages of the take stay within this size.
    pub max_bytes: u64,
}

/// Whether a message can afford to lose a retry, if its service allows any. A message that crashes its
/// consumer so costs each of its neighbours at most one. A saga would count the lost attempt as work that may
/// have been done.
#[must_use]
pub fn may_wait(retry_count: u32, max_retries: Option<u8>, extras: Option<&Extras>) -> bool {
    let is_of_saga = extras.is_some_and(|extras| extras.saga.is_some() || extras.ended_saga.is_some());
    retry_count == 0 && max_retries != Some(0) && !is_of_saga
}

/// What is left of a take. It ends before the first message that its consumer could neither start at once nor
/// keep waiting.
#[derive(Clone, Copy, Debug)]
pub struct AheadLimit {
    /// This many more messages are taken, whatever they are.
    pub at_once: u32,
    /// At most this many more may be such as must start at once.
    pub urgent: u32,
    /// Those beyond `at_once` must fit into this size.
    pub bytes: u64,
}

impl AheadLimit {
    /// For a consumer that starts `at_once` messages at once.
    #[must_use]
    pub const fn new(at_once: u32, ahead: Ahead) -> Self {
        Self { at_once, urgent: at_once, bytes: ahead.max_bytes }
    }

    /// Counts the next message if the take may have it.
    pub fn try_add(&mut self, bytes: u64, may_wait: bool) -> bool {
        let fits = self.at_once > 0 || ((may_wait || self.urgent > 0) && bytes <= self.bytes);
        if fits {
            self.at_once = self.at_once.saturating_sub(1);
            self.urgent = self.urgent.saturating_sub(u32::from(!may_wait));
            self.bytes = self.bytes.saturating_sub(bytes);
        }
        fits
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::SagaId;

    fn taken(at_once: u32, max_bytes: u64, messages: &[(u64, bool)]) -> usize {
        let mut limit = AheadLimit::new(at_once, Ahead { count: 100, max_bytes });
        messages.iter().take_while(|(bytes, may_wait)| limit.try_add(*bytes, *may_wait)).count()
    }

    #[test]
    fn a_take_has_no_more_messages_that_must_start_than_free_handlers() {
        let messages = [(1, true), (1, true), (1, false), (1, true), (1, false), (1, true)];

        assert_eq!([0, 1, 2].map(|at_once| taken(at_once, 100, &messages)), [2, 4, 6]);
    }

    #[test]
    fn the_size_limits_only_what_is_fetched_ahead() {
        assert_eq!(taken(2, 25, &[(100, true); 5]), 2);
        assert_eq!(taken(1, 25, &[(10, true); 5]), 2);
        assert_eq!(taken(0, 25, &[(100, true); 5]), 0);
    }

    #[test]
    fn retries_last_attempts_and_messages_of_sagas_may_not_wait() {
        let of_saga = Extras { ended_saga: Some(SagaId(uuid::Uuid::nil())), ..Extras::default() };
        let of_tenant = Extras { tenant: Some("acme".into()), ..Extras::default() };

        assert!(may_wait(0, None, None) && may_wait(0, Some(1), Some(&of_tenant)));
        assert!(!may_wait(1, None, None));
        assert!(!may_wait(0, Some(0), None));
        assert!(!may_wait(0, None, Some(&of_saga)));
    }
}
