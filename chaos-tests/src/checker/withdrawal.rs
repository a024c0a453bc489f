//! Nothing arrives that was refused, cancelled, discarded or rolled back, and nothing arrives before its
//! release or its time.

use super::CLOCK_TOLERANCE;
use super::index::Index;
use crate::history::{SECOND, Withdrawal, Work};

pub(super) fn check(index: &Index<'_>) -> Vec<String> {
    let mut violations = Vec::new();
    for (sent_at, message, trace) in index.messages() {
        let Some(first) = trace.arrivals.first() else { continue };
        let is_held = matches!(message.work, Work::Held | Work::Transaction);

        let offence = if trace.withdrawn == Some(Withdrawal::Certain) {
            "although it was withdrawn"
        } else if is_held && trace.released.is_none_or(|released| first.at < released) {
            "while it was held"
        } else if first.at + CLOCK_TOLERANCE < sent_at + message.delay * SECOND {
            "before its delay was over"
        } else {
            continue;
        };
        violations.push(format!("{} ({}) arrived {offence}", message.key, first.id));
    }
    violations
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::script::{Script, message};
    use crate::history::{Event, Message};

    #[test]
    fn a_withdrawn_message_must_not_arrive_before_or_after() {
        let accepted = Script::default().accept(message("a", Work::Cancelled));
        accepted.clone().withdraw("a", Withdrawal::Certain).arrive("a").fails(check, "withdrawn");
        accepted.arrive("a").withdraw("a", Withdrawal::Certain).fails(check, "withdrawn");
    }

    #[test]
    fn it_may_arrive_if_the_hub_said_so_or_said_nothing() {
        for outcome in [Withdrawal::MayHaveArrived, Withdrawal::Unknown] {
            Script::default()
                .accept(message("a", Work::Cancelled))
                .withdraw("a", outcome)
                .arrive("a")
                .passes(check);
        }
    }

    #[test]
    fn a_held_message_arrives_only_after_its_release() {
        let held = Script::default().accept(message("a", Work::Held));
        let release = Event::Released { key: "a".into() };
        held.clone().arrive("a").then(release.clone()).fails(check, "held");
        held.then(release).arrive("a").passes(check);
    }

    #[test]
    fn a_delayed_message_arrives_only_after_its_delay() {
        let delayed = Script::default().accept(Message { delay: 3, ..message("a", Work::Cancelled) });
        delayed.clone().wait(2).arrive("a").fails(check, "delay");
        delayed.wait(3).arrive("a").passes(check);
    }
}
