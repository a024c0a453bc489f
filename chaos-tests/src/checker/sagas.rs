//! A saga does all its actions in order, or compensates those that may have happened, newest first.

use super::index::Index;
use crate::history::{Answer, Event, Step, Time};

pub(super) fn check(index: &Index<'_>) -> Vec<String> {
    let mut violations = Vec::new();
    for (ended_at, event) in index.events() {
        let Event::SagaEnded { key, steps, completed } = event else { continue };
        let actions: Vec<_> = steps.iter().map(|step| step.action.as_str()).collect();
        let compensations: Vec<_> =
            steps.iter().rev().filter_map(|step| step.compensation.as_deref()).collect();
        let begun: Vec<_> = compensations.into_iter().filter(|key| index.arrived(key).is_some()).collect();

        violations.extend(out_of_turn(index, &actions));
        violations.extend(out_of_turn(index, &begun));

        if *completed {
            let missing = actions.iter().filter(|action| !is_done_by(index, action, ended_at));
            violations.extend(missing.map(|action| format!("{key} completed without {action}")));
            violations
                .extend(begun.iter().map(|compensation| format!("{key} completed, but sent {compensation}")));
        } else {
            let left = steps.iter().filter(|step| is_left_in_effect(index, step, ended_at));
            violations
                .extend(left.map(|step| format!("{key} is compensated, but {} is not undone", step.action)));
        }
    }
    violations
}

/// The messages of a sequence that arrived before the previous one was done.
fn out_of_turn(index: &Index<'_>, sequence: &[&str]) -> Vec<String> {
    let pairs = sequence.iter().zip(sequence.iter().skip(1));
    pairs
        .filter(|(previous, next)| index.arrived(next).is_some_and(|at| !is_done_by(index, previous, at)))
        .map(|(previous, next)| format!("{next} arrived before {previous} was done"))
        .collect()
}

fn is_done_by(index: &Index<'_>, key: &str, time: Time) -> bool {
    index.done(key).is_some_and(|done| done < time)
}

/// An action that failed may have done its work all the same. Only a rejection rules that out.
fn is_left_in_effect(index: &Index<'_>, step: &Step, ended_at: Time) -> bool {
    let Some(action) = index.keys.get(step.action.as_str()) else { return false };
    let is_rejected = action.answers.iter().any(|(.., answer)| *answer == Answer::Rejected);
    let is_undone = step.compensation.as_ref().is_some_and(|key| is_done_by(index, key, ended_at));

    !action.arrivals.is_empty() && !is_rejected && !is_undone
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::script::Script;

    /// The last of the three steps is the pivot.
    fn ended(completed: bool) -> Event {
        let step = |action: &str| Step {
            action: action.into(),
            compensation: (action != "ship").then(|| format!("un{action}")),
        };
        Event::SagaEnded { key: "s".into(), steps: ["book", "pay", "ship"].map(step).into(), completed }
    }

    fn then_done(script: Script, keys: &[&str]) -> Script {
        keys.iter().fold(script, |script, key| script.deliver(key, Answer::Done))
    }

    fn done(keys: &[&str]) -> Script {
        then_done(Script::default(), keys)
    }

    fn refused_at_the_pivot() -> Script {
        done(&["book", "pay"]).deliver("ship", Answer::Rejected)
    }

    #[test]
    fn a_completed_saga_has_done_every_action_in_order_and_undone_none() {
        done(&["book", "pay", "ship"]).then(ended(true)).passes(check);
        done(&["book", "pay"]).then(ended(true)).fails(check, "without ship");
        done(&["pay", "book", "ship"]).then(ended(true)).fails(check, "pay arrived before book");
        done(&["book", "pay", "ship", "unpay"]).then(ended(true)).fails(check, "sent unpay");
    }

    #[test]
    fn a_compensated_saga_has_undone_everything_newest_first() {
        then_done(refused_at_the_pivot(), &["unpay"]).then(ended(false)).fails(check, "book is not undone");
        then_done(refused_at_the_pivot(), &["unbook", "unpay"])
            .then(ended(false))
            .fails(check, "before unpay");
        done(&["book", "pay", "ship", "unpay", "unbook"])
            .then(ended(false))
            .fails(check, "ship is not undone");
    }

    #[test]
    fn an_action_may_arrive_after_its_compensation_and_a_compensation_without_its_action() {
        then_done(refused_at_the_pivot(), &["unpay", "unbook", "pay"]).then(ended(false)).passes(check);
        done(&["book", "unpay", "unbook"]).then(ended(false)).passes(check);
    }
}
