//! No consumer gets a message while another holds its lease, during a snooze, or after an ack.
//!
//! A lease begins between a consumer's request and the response. So it lasts at least from the response until
//! its length after the request, whatever was slow in between.

use std::collections::BTreeMap;

use super::CLOCK_TOLERANCE;
use super::index::Index;
use crate::history::{Attempt, Event, SECOND, Time};

pub(super) struct Lease<'a> {
    pub(super) attempt: &'a Attempt,
    asked_at: Time,
    pub(super) received_at: Time,
    expires_at: Time,
    /// When its consumer was about to ack or nack it.
    answered_at: Option<Time>,
    snoozed_until: Time,
}

impl Lease<'_> {
    /// Whether it has certainly not ended by this time.
    pub(super) fn is_held_at(&self, at: Time) -> bool {
        at + CLOCK_TOLERANCE < self.expires_at && self.answered_at.is_none_or(|answered_at| at < answered_at)
    }
}

/// The leases of one message at one target.
#[derive(Default)]
pub(super) struct Leases<'a> {
    /// By attempt. Responses can overtake each other, but attempts are numbered in the order in which they
    /// were granted.
    pub(super) granted: Vec<Lease<'a>>,
    acked_at: Option<Time>,
}

pub(super) fn check(index: &Index<'_>) -> Vec<String> {
    let mut violations = Vec::new();
    for Leases { granted, acked_at } in collect(index) {
        let late = granted.iter().filter(|lease| acked_at.is_some_and(|acked_at| acked_at < lease.asked_at));
        violations.extend(late.map(|lease| format!("{:?} was handed out after an ack", lease.attempt)));

        for (earlier, later) in granted.iter().zip(granted.iter().skip(1)) {
            let offence = if earlier.attempt == later.attempt {
                "twice"
            } else if earlier.is_held_at(later.received_at) {
                "during the lease before it"
            } else if later.received_at + CLOCK_TOLERANCE < earlier.snoozed_until {
                "during a snooze"
            } else {
                continue;
            };
            violations.push(format!("{:?} was handed out {offence}", later.attempt));
        }
    }
    violations
}

/// The leases of every message that a consumer has got.
pub(super) fn collect<'a>(index: &Index<'a>) -> Vec<Leases<'a>> {
    let mut messages = BTreeMap::<_, Leases<'_>>::new();
    for (at, event) in index.events() {
        let (Event::Leased { attempt, .. }
        | Event::Answered { attempt, .. }
        | Event::Snoozed { attempt, .. }
        | Event::Acked { attempt }) = event
        else {
            continue;
        };
        let leases = messages.entry((&attempt.key, &attempt.target)).or_default();
        let held = leases.granted.iter_mut().find(|lease| lease.attempt == attempt);

        match (event, held) {
            (&Event::Leased { asked_at, seconds, extended: false, .. }, _) => {
                leases.granted.push(Lease {
                    attempt,
                    asked_at,
                    received_at: at,
                    expires_at: asked_at + seconds * SECOND,
                    answered_at: None,
                    snoozed_until: 0,
                });
            }
            (Event::Leased { asked_at, seconds, .. }, Some(lease)) => {
                lease.expires_at = asked_at + seconds * SECOND;
            }
            (Event::Answered { .. }, Some(lease)) => lease.answered_at = lease.answered_at.or(Some(at)),
            (Event::Snoozed { asked_at, seconds, .. }, Some(lease)) => {
                lease.snoozed_until = asked_at + seconds * SECOND;
            }
            (Event::Acked { .. }, _) => leases.acked_at = leases.acked_at.or(Some(at)),
            _ => {}
        }
    }

    for leases in messages.values_mut() {
        leases.granted.sort_by_key(|lease| lease.attempt.number);
    }
    messages.into_values().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::script::{Script, attempt};
    use crate::history::Answer;

    fn lease(script: Script, number: u32) -> Script {
        let asked_at = script.now + 1;
        script.then(Event::Leased { attempt: attempt("a", number), asked_at, seconds: 5, extended: false })
    }

    fn leased() -> Script {
        lease(Script::default(), 1)
    }

    #[test]
    fn a_message_must_not_be_handed_out_during_a_lease() {
        lease(leased().wait(4), 2).fails(check, "during the lease");
        lease(leased().wait(6), 1).fails(check, "twice");

        let extension = Event::Leased { attempt: attempt("a", 1), asked_at: 0, seconds: 9, extended: true };
        lease(leased().then(extension).wait(6), 2).fails(check, "during the lease");
    }

    #[test]
    fn a_snoozed_message_returns_only_after_its_snooze() {
        let snoozed = leased()
            .then(Event::Answered { attempt: attempt("a", 1), answer: Answer::Snoozed })
            .then(Event::Snoozed { attempt: attempt("a", 1), asked_at: 0, seconds: 3 });

        lease(snoozed.clone().wait(2), 2).fails(check, "during a snooze");
        lease(snoozed.wait(3), 2).passes(check);
    }

    #[test]
    fn an_acked_message_must_not_return() {
        lease(leased().then(Event::Acked { attempt: attempt("a", 1) }).wait(6), 2)
            .fails(check, "after an ack");
    }

    #[test]
    fn a_message_may_return_after_an_expiry_or_a_nack() {
        lease(leased().wait(5), 2).passes(check);
        lease(leased().then(Event::Answered { attempt: attempt("a", 1), answer: Answer::Failed }), 2)
            .passes(check);
    }

    #[test]
    fn a_response_may_arrive_after_its_lease_has_passed_on() {
        let late = Event::Leased { attempt: attempt("a", 1), asked_at: 0, seconds: 5, extended: false };
        lease(Script::default().wait(6), 2).then(late).passes(check);
    }
}
