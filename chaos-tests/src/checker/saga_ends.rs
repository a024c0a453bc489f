//! The sender of a saga gets one end message, which may arrive more than once, and which tells the true
//! outcome.

use std::collections::{BTreeSet, HashMap};

use super::index::Index;
use crate::history::Event;

pub(super) fn check(index: &Index<'_>) -> Vec<String> {
    let mut announced = HashMap::<_, BTreeSet<_>>::new();
    for (_, event) in index.events() {
        if let Event::SagaAnnounced { key, id, completed } = event {
            announced.entry(key).or_default().insert((id, completed));
        }
    }

    let mut violations = Vec::new();
    for (_, event) in index.events() {
        let Event::SagaEnded { key, completed, .. } = event else { continue };
        match Vec::from_iter(announced.remove(key).unwrap_or_default()).as_slice() {
            [(_, told)] if *told == completed => {}
            [(id, _)] => violations.push(format!("the end message {id} of {key} has the wrong outcome")),
            all => violations.push(format!("{key} has {} end messages", all.len())),
        }
    }
    violations
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::script::Script;

    fn announced(messages: &[(&str, bool)]) -> Script {
        let ended =
            Script::default().then(Event::SagaEnded { key: "s".into(), steps: Vec::new(), completed: true });
        messages.iter().fold(ended, |script, &(id, completed)| {
            script.then(Event::SagaAnnounced { key: "s".into(), id: id.into(), completed })
        })
    }

    #[test]
    fn an_end_message_may_be_repeated_but_not_missing_doubled_or_wrong() {
        announced(&[("1", true), ("1", true)]).passes(check);
        announced(&[]).fails(check, "0 end messages");
        announced(&[("1", true), ("2", true)]).fails(check, "2 end messages");
        announced(&[("1", false)]).fails(check, "wrong outcome");
    }
}
