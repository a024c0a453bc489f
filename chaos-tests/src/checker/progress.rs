//! Once the faults are over, every kind of work succeeds again, and nothing stays open. No answer is outside
//! the manual.

use super::index::Index;
use crate::history::{Event, Work};

pub(super) fn check(index: &Index<'_>) -> Vec<String> {
    let mut violations = Vec::new();
    let mut is_drained = false;
    for (_, event) in index.events() {
        match event {
            Event::Unexpected(what) => violations.push(what.clone()),
            Event::Drained { open } => {
                is_drained = true;
                violations.extend(open.iter().map(|what| format!("still open: {what}")));
            }
            _ => {}
        }
    }

    let Some(healed) = index.healed().filter(|_| is_drained) else {
        violations.push("the run did not reach its end".to_owned());
        return violations;
    };

    // A sender that tries only once is promised nothing.
    for work in Work::ONGOING.into_iter().filter(|work| *work != Work::Impatient) {
        let mut later =
            index.messages().filter(|(sent_at, message, _)| *sent_at > healed && message.work == work);
        if !later.any(|(.., trace)| !trace.arrivals.is_empty() || trace.withdrawn.is_some()) {
            violations.push(format!("no {work:?} work succeeded after the last fault"));
        }
    }
    violations
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::script::{Script, message};

    fn all_work(script: Script) -> Script {
        Work::ONGOING.into_iter().fold(script, |script, work| {
            let key = format!("{work:?}");
            script.accept(message(&key, work)).arrive(&key)
        })
    }

    fn recovered() -> Script {
        all_work(Script::default().then(Event::Healed))
    }

    fn drained() -> Event {
        Event::Drained { open: Vec::new() }
    }

    #[test]
    fn work_must_resume_and_end() {
        all_work(Script::default()).then(Event::Healed).then(drained()).fails(check, "no Saga work");
        recovered().then(Event::Drained { open: vec!["a saga".into()] }).fails(check, "still open: a saga");
        recovered().fails(check, "did not reach its end");
    }

    #[test]
    fn an_answer_outside_the_manual_is_a_violation() {
        recovered().then(Event::Unexpected("500".into())).then(drained()).fails(check, "500");
    }

    #[test]
    fn work_that_resumes_after_a_long_outage_passes() {
        let stalled = Script::default().then(Event::Sent(message("a", Work::Plain))).wait(600);
        all_work(stalled.then(Event::Healed)).then(drained()).passes(check);
    }
}
