//! The messages, waits and signals of all steps of a saga, in order.

use askama::Template;
use askama::filters::HtmlSafe;
use hub_types::saga::{SagaMessageView, SagaSignalView, SagaStepView, SagaView, SagaWaitView};
use hub_types::time::Timestamp;

use crate::viewer::Viewer;
use crate::{link, text, time};

#[derive(Template)]
#[template(path = "saga_history.html")]
pub(super) struct History<'a> {
    pub(super) me: &'a Viewer,
    pub(super) saga: &'a SagaView,
}

impl HtmlSafe for History<'_> {}

enum Event<'a> {
    Message(&'a SagaStepView, &'a SagaMessageView),
    Wait(&'a SagaStepView, &'a SagaWaitView),
    Signal(&'a SagaStepView, &'a SagaSignalView),
    End,
    LateSignal(&'a SagaStepView, &'a SagaSignalView),
    Erasure,
}

impl Event<'_> {
    /// The order within one millisecond, which a signal and what it causes often share. The saga then went
    /// through its steps first, and compensated or ended afterwards. `step` is the index of the event's step.
    fn rank(&self, step: usize) -> (usize, u8, usize) {
        match self {
            Self::Message(_, message) if message.phase == "compensation" => (AFTER_STEPS, 0, message.number),
            Self::Message(_, message) => (step, 0, message.number),
            Self::Wait(..) => (step, 1, 0),
            Self::Signal(..) => (step, 2, 0),
            Self::End => (AFTER_STEPS, 1, 0),
            Self::LateSignal(..) => (AFTER_STEPS, 2, 0),
            Self::Erasure => (AFTER_STEPS, 3, 0),
        }
    }
}

const AFTER_STEPS: usize = usize::MAX;

impl History<'_> {
    fn events(&self) -> impl Iterator<Item = (Timestamp, Event<'_>)> {
        let saga = self.saga;
        let mut events = Vec::new();
        events.extend(saga.ended_at.map(|at| (at, AFTER_STEPS, Event::End)));
        events.extend(saga.erased_at.map(|at| (at, AFTER_STEPS, Event::Erasure)));

        for (index, step) in saga.steps.iter().enumerate() {
            let messages =
                step.messages.iter().map(|message| (message.created_at, Event::Message(step, message)));
            let wait = step.wait.as_ref().and_then(|wait| Some((wait.began_at?, Event::Wait(step, wait))));
            let signal = step.signal.as_ref().map(|signal| (signal.received_at, Event::Signal(step, signal)));
            let late =
                step.late_signal.as_ref().map(|late| (late.received_at, Event::LateSignal(step, late)));
            events
                .extend(messages.chain(wait).chain(signal).chain(late).map(|(at, event)| (at, index, event)));
        }

        events.sort_by_key(|(at, step, event)| (*at, event.rank(*step)));
        events.into_iter().map(|(at, _, event)| (at, event))
    }
}

fn tone(message: &SagaMessageView) -> &'static str {
    match message.outcome.as_deref() {
        Some("delivered") => "good",
        Some(_) => "bad",
        None => "next",
    }
}
