//! A history, arranged by key. It draws no conclusions.

use std::collections::BTreeMap;

use crate::history::{Answer, Attempt, Event, Message, Record, Time, Withdrawal};

pub(super) struct Index<'a> {
    records: &'a [Record],
    pub(super) keys: BTreeMap<&'a str, Trace<'a>>,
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
}

pub(super) struct Arrival<'a> {
    pub(super) at: Time,
    pub(super) target: &'a str,
    pub(super) id: &'a str,
    pub(super) publication: Option<&'a str>,
}

impl<'a> Index<'a> {
    pub(super) fn new(records: &'a [Record]) -> Self {
        let mut index = Self { records, keys: BTreeMap::new() };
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
                _ => {}
            }
        }
        index
    }

    fn entry(&mut self, key: &'a str) -> &mut Trace<'a> {
        self.keys.entry(key).or_default()
    }

    pub(super) fn events(&self) -> impl Iterator<Item = (Time, &'a Event)> {
        self.records.iter().map(|record| (record.at, &record.event))
    }

    /// Every message that was sent, with the time of that.
    pub(super) fn messages(&self) -> impl Iterator<Item = (Time, &'a Message, &Trace<'a>)> {
        self.keys.values().filter_map(|trace| trace.sent.map(|(at, message)| (at, message, trace)))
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
