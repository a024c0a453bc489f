//! A saga whose abort has succeeded compensates, and no saga that compensates has sent its pivot. The targets
//! of waiting sagas reject no pivot, so one that has arrived may be done.

use super::index::Index;
use crate::history::AbortOutcome;

pub(super) fn check(index: &Index<'_>) -> Vec<String> {
    let mut violations = Vec::new();
    for (saga, trace) in index.waiting_sagas() {
        let pivot = saga.steps.last().and_then(|step| step.action.as_deref());
        let has_pivot_arrived = pivot.is_some_and(|key| index.arrived(key).is_some());
        let is_aborted = trace.aborts.contains(&AbortOutcome::Aborted);

        let offence = match trace.ended {
            Some((_, true)) if is_aborted => "was aborted, but has completed",
            _ if is_aborted && has_pivot_arrived => "was aborted, but its pivot has arrived",
            Some((_, false)) if has_pivot_arrived => "is compensated, but its pivot has arrived",
            _ => continue,
        };
        violations.push(format!("{} {offence}", saga.key));
    }
    violations
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::script::Script;
    use crate::history::Event;

    fn started() -> Script {
        Script::default().start_checkout("s", "order")
    }

    fn aborted(outcome: AbortOutcome) -> Script {
        started().then(Event::AbortAnswered { saga: "s".into(), outcome })
    }

    #[test]
    fn an_aborted_saga_neither_sends_its_pivot_nor_completes() {
        aborted(AbortOutcome::Aborted).end_saga("s", false).passes(check);
        aborted(AbortOutcome::Aborted).arrive("s.ship").fails(check, "aborted, but its pivot");
        aborted(AbortOutcome::Aborted).end_saga("s", true).fails(check, "has completed");
    }

    #[test]
    fn the_pivot_of_a_compensated_saga_arrives_neither_before_nor_after_its_end() {
        started().arrive("s.ship").end_saga("s", false).fails(check, "compensated, but its pivot");
        started().end_saga("s", false).arrive("s.ship").fails(check, "compensated, but its pivot");
    }

    #[test]
    fn a_saga_may_complete_after_an_abort_that_was_undecided_or_too_late() {
        for outcome in [AbortOutcome::Undecided, AbortOutcome::TooLate] {
            aborted(outcome).arrive("s.ship").end_saga("s", true).passes(check);
        }
    }
}
