//! Writes the histories of the checker's own tests.

use super::Check;
use super::index::Index;
use crate::history::{
    Answer, Attempt, Event, Message, Record, SECOND, Time, WaitingSaga, WaitingStep, Withdrawal, Work,
};

/// The target of a message, unless a test names others.
pub(super) const TARGET: &str = "target";

#[derive(Clone, Default)]
pub(super) struct Script {
    records: Vec<Record>,
    pub(super) now: Time,
}

pub(super) fn message(key: &str, work: Work) -> Message {
    Message { key: key.into(), work, targets: vec![TARGET.into()], ..Message::default() }
}

pub(super) fn attempt(key: &str, number: u32) -> Attempt {
    Attempt { key: key.into(), target: TARGET.into(), number }
}

/// A saga that sends `KEY.pay`, waits, and sends its pivot `KEY.ship`. It compensates with `KEY.refund`.
pub(super) fn checkout(key: &str, saga_key: &str) -> WaitingSaga {
    let message = |name: &str| Some(format!("{key}.{name}"));
    let steps = vec![
        WaitingStep {
            name: "pay".into(),
            action: message("pay"),
            compensation: message("refund"),
            waits: true,
        },
        WaitingStep { name: "ship".into(), action: message("ship"), compensation: None, waits: false },
    ];
    WaitingSaga { key: key.into(), saga_key: saga_key.into(), steps }
}

impl Script {
    pub(super) fn then(mut self, event: Event) -> Self {
        self.now += 1;
        self.records.push(Record { at: self.now, event });
        self
    }

    pub(super) fn wait(self, seconds: u64) -> Self {
        Self { now: self.now + seconds * SECOND, ..self }
    }

    /// The hub accepts this message. Its id is its key.
    pub(super) fn accept(self, message: Message) -> Self {
        let accepted = Event::Accepted { key: message.key.clone(), id: message.key.clone() };
        self.then(Event::Sent(message)).then(accepted)
    }

    pub(super) fn withdraw(self, key: &str, outcome: Withdrawal) -> Self {
        self.then(Event::Withdrawn { key: key.into(), outcome })
    }

    pub(super) fn arrive(self, key: &str) -> Self {
        self.then(Event::Arrived { attempt: attempt(key, 1), id: key.into(), publication: None })
    }

    /// A message arrives, and gets this answer.
    pub(super) fn deliver(self, key: &str, answer: Answer) -> Self {
        self.arrive(key).then(Event::Answered { attempt: attempt(key, 1), answer })
    }

    /// The hub accepts a [`checkout`]. Its id is its key.
    pub(super) fn start_checkout(self, key: &str, saga_key: &str) -> Self {
        let accepted = Event::Accepted { key: key.into(), id: key.into() };
        self.then(Event::SagaSent(checkout(key, saga_key))).then(accepted)
    }

    pub(super) fn end_saga(self, key: &str, completed: bool) -> Self {
        self.then(Event::SagaEnded { key: key.into(), steps: Vec::new(), completed })
    }

    #[track_caller]
    pub(super) fn passes(&self, check: Check) {
        assert_eq!(check(&Index::new(&self.records)), [""; 0]);
    }

    /// Asserts that there is a violation with these words.
    #[track_caller]
    pub(super) fn fails(&self, check: Check, words: &str) {
        let violations = check(&Index::new(&self.records));
        assert!(violations.iter().any(|violation| violation.contains(words)), "{violations:?}");
    }
}
