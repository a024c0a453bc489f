//! Nothing acknowledged is lost: each target does the work of each accepted message that was not withdrawn.

use super::index::Index;
use crate::history::Answer;

pub(super) fn check(index: &Index<'_>) -> Vec<String> {
    let mut violations = Vec::new();
    for (_, message, trace) in index.messages() {
        let Some((_, id)) = trace.accepted.first() else { continue };
        if trace.withdrawn.is_some() {
            continue;
        }

        // A rejection does not count: the dead letter must still be there to be replayed.
        let missed =
            message.targets.iter().filter(|target| trace.answered(target, &[Answer::Done]).is_none());
        violations
            .extend(missed.map(|target| format!("{} ({id}) was not delivered to {target}", message.key)));
    }
    violations
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::script::{Script, TARGET, message};
    use crate::history::{Event, Message, Withdrawal, Work};

    #[test]
    fn an_accepted_message_that_no_attempt_delivers_is_lost() {
        let accepted = Script::default().accept(message("a", Work::Plain));
        accepted.fails(check, "not delivered");
        accepted.clone().deliver("a", Answer::Failed).fails(check, "not delivered");
        accepted.deliver("a", Answer::Rejected).fails(check, "not delivered");
    }

    #[test]
    fn each_subscriber_needs_its_copy() {
        let publication =
            Message { targets: vec![TARGET.into(), "other".into()], ..message("a", Work::Publication) };
        Script::default().accept(publication).deliver("a", Answer::Done).fails(check, "to other");
    }

    #[test]
    fn a_copy_that_is_deleted_as_a_dead_letter_is_lost() {
        let dead = Script::default().accept(message("a", Work::Publication)).deliver("a", Answer::Rejected);
        let drained = Event::Drained { open: Vec::new() };

        dead.clone().then(drained.clone()).fails(check, "not delivered to target");
        dead.deliver("a", Answer::Done).then(drained).passes(check);
    }

    #[test]
    fn a_message_may_be_missing_after_an_unknown_outcome() {
        Script::default().then(Event::Sent(message("a", Work::Impatient))).passes(check);
        Script::default()
            .accept(message("a", Work::Cancelled))
            .withdraw("a", Withdrawal::Unknown)
            .passes(check);
    }
}
