//! If the hub has accepted A before B is sent with the same ordering key, a target gets B only after it has
//! finished A.

use std::collections::HashMap;

use super::index::{Index, Trace};
use crate::history::{Answer, Event, Message, Time, Work};

pub(super) fn check(index: &Index<'_>) -> Vec<String> {
    // For each target and ordering key: which of the messages accepted so far finishes last, and when.
    let mut slowest = HashMap::<(&str, &str), (Time, &str)>::new();
    let mut violations = Vec::new();

    for (_, event) in index.events() {
        let (Event::Sent(Message { key, .. }) | Event::Accepted { key, .. }) = event else { continue };
        let Some(trace @ Trace { sent: Some((_, message)), .. }) = index.keys.get(key.as_str()) else {
            continue;
        };
        let Some(ordering_key) = &message.ordering_key else { continue };

        for target in &message.targets {
            let slowest = slowest.entry((target, ordering_key)).or_default();
            if matches!(event, Event::Accepted { .. }) {
                *slowest = (*slowest).max((finished(message, trace, target), key));
                continue;
            }

            let (finished_at, earlier) = *slowest;
            if trace.arrivals.iter().any(|arrival| arrival.target == target && arrival.at < finished_at) {
                violations.push(format!("{key} arrived at {target} before {earlier} had finished"));
            }
        }
    }
    violations
}

/// The earliest time at which the key may go on past this message.
fn finished(message: &Message, trace: &Trace<'_>, target: &str) -> Time {
    let endings: &[_] = match message.work {
        Work::Strict => &[Answer::Done],
        _ => &[Answer::Done, Answer::Rejected],
    };
    trace.answered(target, endings).unwrap_or(Time::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::script::{Script, message};

    fn keyed(key: &str, work: Work) -> Message {
        Message { ordering_key: Some("account".into()), ..message(key, work) }
    }

    fn a_then_b(work: Work) -> Script {
        Script::default().accept(keyed("a", work)).accept(keyed("b", work))
    }

    #[test]
    fn a_message_must_not_pass_one_that_is_waiting_running_or_retried() {
        let sent = a_then_b(Work::Ordered);
        for unfinished in [sent.clone(), sent.clone().arrive("a"), sent.deliver("a", Answer::Failed)] {
            unfinished.arrive("b").deliver("a", Answer::Done).fails(check, "b arrived at target before a");
        }
    }

    #[test]
    fn only_a_strict_key_waits_for_a_dead_letter() {
        a_then_b(Work::Ordered).deliver("a", Answer::Rejected).arrive("b").passes(check);
        a_then_b(Work::Strict).deliver("a", Answer::Rejected).arrive("b").fails(check, "before a");
    }

    #[test]
    fn an_attempt_may_arrive_late() {
        a_then_b(Work::Ordered).deliver("a", Answer::Done).arrive("b").arrive("a").passes(check);
    }

    #[test]
    fn concurrent_sends_have_no_order() {
        Script::default()
            .then(Event::Sent(keyed("a", Work::Ordered)))
            .accept(keyed("b", Work::Ordered))
            .then(Event::Accepted { key: "a".into(), id: "a".into() })
            .deliver("b", Answer::Done)
            .deliver("a", Answer::Done)
            .passes(check);
    }
}
