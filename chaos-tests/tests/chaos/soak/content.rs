//! What a message says, and how a target treats it. The content decides that, so targets need no state.

use std::collections::BTreeMap;

use hub_chaos_tests::history::{Answer, Attempt, Event};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Deserialize, Serialize)]
pub(super) struct Content {
    key: String,
    trouble: Option<Trouble>,
    /// The tenant that the message must arrive with.
    tenant: Option<String>,
    /// The key, again and again.
    filler: String,
}

#[derive(Clone, Copy, Debug, Deserialize, Serialize, PartialEq, Eq)]
pub(super) enum Trouble {
    /// The first attempt fails.
    FailsOnce,
    /// The first attempt fails. If it is pushed, the target says that it has no handler for the type.
    NoHandler,
    /// The first attempt makes a dead letter.
    RejectedOnce,
    /// Every attempt is rejected.
    Rejected,
    /// The first attempt is snoozed.
    Snoozed,
    /// The first consumer dies with the lease.
    Abandoned,
    /// Each consumer extends the lease, and works past its first end.
    Slow,
}

impl Trouble {
    /// Spreads the troubles from which a message recovers over the messages, by their numbers.
    pub(super) fn of(number: usize) -> Option<Self> {
        match number % 31 {
            1 | 17 => Some(Self::FailsOnce),
            5 | 18 => Some(Self::NoHandler),
            6 | 19 => Some(Self::Snoozed),
            2 => Some(Self::Abandoned),
            3 => Some(Self::RejectedOnce),
            4 => Some(Self::Slow),
            _ => None,
        }
    }
}

impl Content {
    pub(super) fn new(key: &str, trouble: Option<Trouble>, tenant: Option<String>, bytes: usize) -> Self {
        Self { key: key.to_owned(), trouble, tenant, filler: key.repeat(bytes / key.len()) }
    }
}

/// The body of a push, or a message from `receive`.
#[derive(Clone, Debug, Deserialize)]
pub(super) struct Delivery {
    pub(super) id: String,
    pub(super) target_service: String,
    attempt: u32,
    publication_id: Option<String>,
    pub(super) tenant: Option<String>,
    content: Content,
    saga: Option<SagaFields>,
}

#[derive(Clone, Debug, Deserialize)]
struct SagaFields {
    /// Absent unless a step of the saga waits.
    signals: Option<BTreeMap<String, String>>,
}

impl Delivery {
    pub(super) fn attempt(&self) -> Attempt {
        Attempt { key: self.content.key.clone(), target: self.target_service.clone(), number: self.attempt }
    }

    pub(super) fn arrival(&self) -> Event {
        let Content { key, filler, .. } = &self.content;
        if filler.is_empty() || !filler.as_bytes().chunks(key.len()).all(|chunk| chunk == key.as_bytes()) {
            return Event::Unexpected(format!("the content has changed: {self:?}"));
        }
        if self.tenant != self.content.tenant {
            return Event::Unexpected(format!("{key} has arrived with the tenant {:?}", self.tenant));
        }
        Event::Arrived {
            attempt: self.attempt(),
            id: self.id.clone(),
            publication: self.publication_id.clone(),
        }
    }

    /// The values of signals that it brings, if its saga has waits.
    pub(super) fn carried(&self) -> Option<Event> {
        let signals = self.saga.as_ref()?.signals.clone()?;
        Some(Event::Carried { key: self.content.key.clone(), signals })
    }

    /// The trouble of this attempt.
    pub(super) fn trouble(&self) -> Option<Trouble> {
        let lasts = |trouble: Trouble| matches!(trouble, Trouble::Rejected | Trouble::Slow);
        self.content.trouble.filter(|trouble| self.attempt == 1 || lasts(*trouble))
    }

    pub(super) fn answer(&self) -> Answer {
        match self.trouble() {
            Some(Trouble::FailsOnce | Trouble::NoHandler) => Answer::Failed,
            Some(Trouble::RejectedOnce | Trouble::Rejected) => Answer::Rejected,
            Some(Trouble::Snoozed) => Answer::Snoozed,
            Some(Trouble::Abandoned | Trouble::Slow) | None => Answer::Done,
        }
    }
}
