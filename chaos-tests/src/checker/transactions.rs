//! All participants of a transaction commit, or none does, and its client is told which. Its messages are
//! checked like any others.

use std::collections::BTreeMap;

use super::index::Index;
use crate::history::{BranchState, Event};

pub(super) fn check(index: &Index<'_>) -> Vec<String> {
    let mut branches = BTreeMap::<_, BTreeMap<_, _>>::new();
    for (_, event) in index.events() {
        if let Event::Branch { id, participant, state } = event {
            branches.entry(id).or_default().insert(participant, *state);
        }
    }

    let mut violations = Vec::new();
    for (id, states) in &branches {
        let any = |wanted| states.values().any(|state| *state == wanted);
        if any(BranchState::Prepared) {
            violations.push(format!("{id} is still in doubt: {states:?}"));
        } else if any(BranchState::Committed) && any(BranchState::Aborted) {
            violations.push(format!("{id} is split: {states:?}"));
        }
    }

    for (_, event) in index.events() {
        let Event::Decided { id, participants, committed } = event else { continue };
        for participant in participants {
            // A participant that was never asked has no state.
            let state = branches.get(id).and_then(|states| states.get(participant));
            if (state == Some(&BranchState::Committed)) != *committed {
                let told = if *committed { "committed" } else { "aborted" };
                violations.push(format!(
                    "the client was told that {id} is {told}, but {participant} has {state:?}"
                ));
            }
        }
    }
    violations
}

#[cfg(test)]
mod tests {
    use BranchState::{Aborted, Committed, Prepared};

    use super::*;
    use crate::checker::script::Script;

    const BANKS: [&str; 2] = ["one", "two"];

    fn stored(states: &[BranchState]) -> Script {
        let branch = |(state, bank): (&BranchState, &str)| Event::Branch {
            id: "t".into(),
            participant: bank.into(),
            state: *state,
        };
        states.iter().zip(BANKS).map(branch).fold(Script::default(), Script::then)
    }

    fn told(committed: bool) -> Event {
        Event::Decided { id: "t".into(), participants: BANKS.map(String::from).into(), committed }
    }

    #[test]
    fn participants_must_agree_and_must_not_stay_prepared() {
        stored(&[Committed, Aborted]).fails(check, "split");
        stored(&[Aborted, Prepared]).fails(check, "in doubt");
    }

    #[test]
    fn participants_must_do_what_the_client_was_told() {
        stored(&[Committed]).then(told(true)).fails(check, "two has None");
        stored(&[Committed, Committed]).then(told(false)).fails(check, "is aborted");
    }

    #[test]
    fn a_rollback_may_leave_no_trace_and_an_unknown_outcome_may_be_a_commit() {
        stored(&[Aborted]).then(told(false)).passes(check);
        stored(&[Committed, Committed]).passes(check);
    }
}
