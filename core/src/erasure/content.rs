//! What an erasure removes from a message and from a saga. Erasing again changes nothing.

use std::sync::Arc;

use crate::message::{Extras, Message, Record, Template};
use crate::saga::{Saga, SignalContent};
use crate::time::Timestamp;

/// The JSON text that takes the place of a content.
pub const ERASED_CONTENT: &str = "null";

impl Extras {
    /// The extras of a message that had `extras` before its erasure.
    #[must_use]
    pub fn erased(extras: Option<&Self>, at: Timestamp) -> Self {
        let mut extras = extras.cloned().unwrap_or_default();
        extras.erased_at.get_or_insert(at);
        extras.tenant = None;

        if let Some(saga) = &mut extras.saga {
            saga.replies = "{}".to_owned();
            saga.signals = None;
        }
        extras
    }
}

impl Message {
    /// When its content was erased.
    #[must_use]
    pub fn erased_at(&self) -> Option<Timestamp> {
        self.extras.as_ref()?.erased_at
    }

    /// Removes its content, its metadata, and the replies and signals that its saga has passed on.
    pub fn erase(&mut self, at: Timestamp, removes_ordering_key: bool) {
        self.content = ERASED_CONTENT.into();
        self.metadata = None;
        self.ordering_key.take_if(|_| removes_ordering_key);
        self.extras = Some(Arc::new(Extras::erased(self.extras.as_deref(), at)));
    }
}

impl Record {
    /// Erases the message and the target's responses. The record of a fan-out stays, because it leads to the
    /// copies.
    pub fn erase(&mut self, at: Timestamp, removes_ordering_key: bool) {
        self.message.erase(at, removes_ordering_key);

        for attempt in self.attempts.iter_mut().filter(|attempt| !attempt.is_fan_out()) {
            attempt.response = None;
        }
    }
}

impl Template {
    fn erase(&mut self) {
        self.content = ERASED_CONTENT.into();
        self.metadata = None;
        self.correlation_id = None;
        self.tenant = None;
    }
}

impl Saga {
    /// Removes the contents and metadata of all steps, their replies and signals, and its key. It must have
    /// ended.
    pub fn erase(&mut self, at: Timestamp) {
        self.erased_at.get_or_insert(at);

        let definition = Arc::make_mut(&mut self.definition);
        definition.templates_mut().for_each(Template::erase);
        definition.key = None;

        for signal in &mut self.signals {
            match &mut signal.content {
                SignalContent::Value(value) => *value = ERASED_CONTENT.into(),
                SignalContent::Rejection(reason) => *reason = "".into(),
            }
        }

        let moves = self.history.iter_mut().chain([&mut self.current]);
        for report in moves.filter_map(|one| one.report.as_mut()) {
            report.reply = None;
        }
    }
}
