//! No consumer gets a message while another holds its lease, or after an ack.
//!
//! A lease begins between a consumer's request and the response. So it lasts at least from the response until
//! its length after the request, whatever was slow in between.

use std::collections::BTreeMap;

use super::CLOCK_TOLERANCE;
use super::index::Index;
use crate::history::{Attempt, Event, SECOND, Time};

struct Lease<'a> {
    attempt: &'a Attempt,
    received_at: Time,
    until: Time,
}

#[derive(Default)]
struct Leases<'a> {
    granted: Vec<Lease<'a>>,
    acked_at: Option<Time>,
}

pub(super) fn check(index: &Index<'_>) -> Vec<String> {
    let mut messages = BTreeMap::<_, Leases<'_>>::new();
    let mut violations = Vec::new();

    for (at, event) in index.events() {
        let (Event::Leased { attempt, .. } | Event::Answered { attempt, .. } | Event::Acked { attempt }) =
            event
        else {
            continue;
        };
        let leases = messages.entry((&attempt.key, &attempt.target)).or_default();
        let held = leases.granted.iter_mut().find(|lease| lease.attempt == attempt);

        match (event, held) {
            (&Event::Leased { asked_at, seconds, extended: false, .. }, _) => {
                if leases.acked_at.is_some_and(|acked_at| acked_at < asked_at) {
                    violations.push(format!("{attempt:?} was handed out after an ack"));
                }
                leases.granted.push(Lease { attempt, received_at: at, until: asked_at + seconds * SECOND });
            }
            (Event::Leased { asked_at, seconds, .. }, Some(lease)) => {
                lease.until = asked_at + seconds * SECOND;
            }
            (Event::Answered { .. }, Some(lease)) => lease.until = lease.until.min(at),
            (Event::Acked { .. }, _) => leases.acked_at = leases.acked_at.or(Some(at)),
            _ => {}
        }
    }

    for Leases { granted, .. } in messages.values_mut() {
        // Responses can overtake each other, but attempts are numbered in the order in which they were
        // granted.
        granted.sort_by_key(|lease| lease.attempt.number);
        for (earlier, later) in granted.iter().zip(granted.iter().skip(1)) {
            if earlier.attempt == later.attempt {
                violations.push(format!("{:?} was handed out twice", later.attempt));
            } else if later.received_at + CLOCK_TOLERANCE < earlier.until {
                violations.push(format!("{:?} was handed out during the lease before it", later.attempt));
            }
        }
    }
    violations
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
