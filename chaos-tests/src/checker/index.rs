//! A history, arranged by key. It draws no conclusions.

use std::collections::BTreeMap;

use crate::history::{
    AbortOutcome, Answer, Attempt, Event, Message, Record, Signal, SignalOutcome, Time, WaitState,
    WaitingSaga, Withdrawal,
};

pub(super) struct Index<'a> {
    records: &'a [Record],
    pub(super) keys: BTreeMap<&'a str, Trace<'a>>,
    sagas: BTreeMap<&'a str, SagaTrace<'a>>,
}

/// What has happened under one key. Each list is in the order of the history.
#[derive(Default)]
pub(super) struct Trace<'a> {
    pub(super) sent: Option<(Time, &'a Message)>,
    /// With the id in each acknowledgement.
    pub(super) accepted: Vec<(Time, &'a str)>,
    pub(super) released: Option<Time>,
    pub(super) withdrawn: Option<Withdrawal>,
    pub(super) arrivals: Vec<Arrival<'a>>,
    pub(super) answers: Vec<(Time, &'a Attempt, Answer)>,
    /// The values of signals that each arrival has brought.
    pub(super) carried: Vec<&'a BTreeMap<String, String>>,
}

/// What has happened to one saga.
#[derive(Default)]
pub(super) struct SagaTrace<'a> {
    sent: Option<&'a WaitingSaga>,
    pub(super) signals: Vec<(Time, &'a Signal)>,
    pub(super) answers: Vec<(&'a Signal, SignalOutcome)>,
    pub(super) aborts: Vec<AbortOutcome>,
    pub(super) shown: &'a [WaitState],
    /// When its client learned of its end, and whether it has completed.
    pub(super) ended: Option<(Time, bool)>,
}

pub(super) struct Arrival<'a> {
    pub(super) at: Time,
    pub(super) target: &'a str,
    pub(super) id: &'a str,
    pub(super) publication: Option<&'a str>,
}

impl<'a> Index<'a> {
    pub(super) fn new(records: &'a [Record]) -> Self {
        let mut index = Self { records, keys: BTreeMap::new(), sagas: BTreeMap::new() };
        for &Record { at, ref event } in records {
            match event {
                Event::Sent(message) => index.entry(&message.key).sent = Some((at, message)),
                Event::Accepted { key, id } => index.entry(key).accepted.push((at, id)),
                Event::Released { key } => _ = index.entry(key).released.get_or_insert(at),
                Event::Withdrawn { key, outcome } => index.entry(key).withdrawn = Some(*outcome),
                Event::Arrived { attempt: Attempt { key, target, .. }, id, publication } => {
                    let publication = publication.as_deref();
                    index.entry(key).arrivals.push(Arrival { at, target, id, publication });
                }
                Event::Answered { attempt, answer } => {
                    index.entry(&attempt.key).answers.push((at, attempt, *answer));
                }
                Event::Carried { key, signals } => index.entry(key).carried.push(signals),
                Event::SagaSent(saga) => index.saga(&saga.key).sent = Some(saga),
                Event::SignalSent(signal) => index.saga(&signal.saga).signals.push((at, signal)),
                Event::SignalAnswered { signal, outcome } => {
                    index.saga(&signal.saga).answers.push((signal, *outcome));
                }
                Event::AbortAnswered { saga, outcome } => index.saga(saga).aborts.push(*outcome),
                Event::WaitsShown { saga, waits } => index.saga(saga).shown = waits,
                Event::SagaEnded { key, completed, .. } => index.saga(key).ended = Some((at, *completed)),
                _ => {}
            }
        }
        index
    }

    fn entry(&mut self, key: &'a str) -> &mut Trace<'a> {
        self.keys.entry(key).or_default()
    }

    fn saga(&mut self, key: &'a str) -> &mut SagaTrace<'a> {
        self.sagas.entry(key).or_default()
    }

    pub(super) fn events(&self) -> impl Iterator<Item = (Time, &'a Event)> {
        self.records.iter().map(|record| (record.at, &record.event))
    }

    /// Every message that was sent, with the time of that.
    pub(super) fn messages(&self) -> impl Iterator<Item = (Time, &'a Message, &Trace<'a>)> {
        self.keys.values().filter_map(|trace| trace.sent.map(|(at, message)| (at, message, trace)))
    }

    /// Every saga with waits that a client has tried to start.
    pub(super) fn waiting_sagas(&self) -> impl Iterator<Item = (&'a WaitingSaga, &SagaTrace<'a>)> {
        self.sagas.values().filter_map(|trace| Some((trace.sent?, trace)))
    }

    /// When the last fault ended.
    pub(super) fn healed(&self) -> Option<Time> {
        self.events().find_map(|(at, event)| matches!(event, Event::Healed).then_some(at))
    }

    /// When a message first reached any target.
    pub(super) fn arrived(&self, key: &str) -> Option<Time> {
        Some(self.keys.get(key)?.arrivals.first()?.at)
    }

    /// When any target first did the work of a message.
    pub(super) fn done(&self, key: &str) -> Option<Time> {
        let mut answers = self.keys.get(key)?.answers.iter();
        answers.find_map(|(at, _, answer)| (*answer == Answer::Done).then_some(*at))
    }
}

impl Trace<'_> {
    /// When this target first gave one of these answers.
    pub(super) fn answered(&self, target: &str, wanted: &[Answer]) -> Option<Time> {
        let mut answers = self.answers.iter();
        answers
            .find(|(_, attempt, answer)| attempt.target == target && wanted.contains(answer))
            .map(|found| found.0)
    }
}
