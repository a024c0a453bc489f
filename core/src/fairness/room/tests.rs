//! Runs the limits of a backlog against a simulated store that delivers nothing.

use std::time::Duration;

use uuid::Uuid;

use super::*;
use crate::backlog::BacklogBound;
use crate::fairness::SampledMessage;
use crate::id::MessageId;
use crate::message::{Extras, Template};

const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_secs(3_600);
const LIMITS: BacklogLimits = BacklogLimits { count: 1_000, ..BacklogLimits::NONE };
const SCHEDULED_LIMIT: BacklogSize = BacklogSize { count: 10_000, bytes: u64::MAX };

struct Store {
    room: BacklogRoom,
    messages: Vec<(FlowKey, NewMessage)>,
    now: Timestamp,
    scheduled_limit: Option<BacklogSize>,
}

impl Store {
    fn new() -> Self {
        Self {
            room: BacklogRoom::default(),
            messages: Vec::new(),
            now: Timestamp::from_millis(1_800_000_000_000),
            scheduled_limit: Some(SCHEDULED_LIMIT),
        }
    }

    /// `flow` is `sender/tenant`.
    fn try_send(&mut self, flow: &str, delay: Duration) -> Result<(), BacklogBound> {
        let (sender, tenant) = flow.split_once('/').unwrap();
        let template = Template {
            tenant: Some(tenant.into()),
            correlation_id: Some("c".into()),
            ..Template::new(sender.parse().unwrap(), "mail".parse().unwrap(), "mail.send", "1")
        };
        let message = NewMessage {
            created_at: self.now,
            deliver_at: Some(self.now.plus(delay)),
            ..template.to_message(MessageId(Uuid::nil()), "", Extras::default(), self.now, SECOND)
        };

        let flow = FlowKey::from(&message);
        let limits = self.room.limits_for(&message, flow, LIMITS, self.scheduled_limit, self.now);
        self.room.count(&message, flow, self.now);
        limits.exceeded_bound(self.messages.len() as u64, 0, 1, None).map_or(Ok(()), Err)?;

        self.messages.push((flow, message));
        Ok(())
    }

    /// Sends until a message is refused, and returns how many were not.
    fn fill(&mut self, flow: &str, delay: Duration) -> usize {
        (0..50_000).take_while(|_| self.try_send(flow, delay).is_ok()).count()
    }

    /// Lets a second pass, and measures.
    fn tick(&mut self) {
        self.now = self.now.plus(SECOND);
        let due = Vec::from_iter(self.messages.iter().filter(|(_, message)| message.due_at() <= self.now));
        let measurement = Measurement {
            backlog: Backlog { depth: self.messages.len() as u64, ..Backlog::default() },
            scheduled: BacklogSize { count: (self.messages.len() - due.len()) as u64, bytes: 0 },
            flows: Some(due.iter().map(|(flow, _)| (*flow, 1)).collect()),
        };

        let stride = FlowSample::stride(measurement.backlog.waiting(measurement.scheduled));
        let messages = due.iter().step_by(stride as usize).map(|(_, message)| {
            let is_delayed = message.due_at() > message.created_at;
            SampledMessage::new(message.sender.clone(), message.extras.as_deref(), is_delayed)
        });
        let sample = FlowSample {
            messages: messages.collect(),
            population: due.len() as u64,
            is_complete: stride == 1,
        };

        self.room.begin_measurement();
        let sample = self.room.needs_sample(&measurement).then_some(&sample);
        self.room.record(measurement, sample);
    }
}

#[test]
fn the_tenants_of_a_large_sender_leave_half_of_the_extra_room_to_other_senders() {
    let mut store = Store::new();
    let flows = ["shop/flood", "shop/a", "shop/b", "shop/c", "bank/a", "post/a"];

    let accepted = flows.map(|flow| store.fill(flow, Duration::ZERO));

    assert_eq!(accepted, [1_000, 125, 125, 0, 250, 0]);
}

#[test]
fn after_a_restart_a_measurement_tells_the_flood_from_the_small_flows() {
    let mut store = Store::new();
    store.fill("shop/flood", Duration::ZERO);
    store.room = BacklogRoom::default();

    store.tick();

    assert_eq!(["shop/flood", "shop/small"].map(|flow| store.fill(flow, Duration::ZERO)), [0, 125]);
}

#[test]
fn a_tenant_whose_flood_was_cancelled_is_small_again() {
    let mut store = Store::new();
    store.fill("shop/mistake", Duration::ZERO);
    store.messages.clear();
    store.tick();

    assert_eq!(["shop/flood", "shop/mistake"].map(|flow| store.fill(flow, Duration::ZERO)), [1_000, 125]);
}

#[test]
fn scheduled_messages_and_the_backlog_each_have_their_whole_limit() {
    let mut store = Store::new();
    (0..400).for_each(|_| store.try_send("shop/a", Duration::ZERO).unwrap());

    assert_eq!(store.fill("shop/a", HOUR), 10_000);
    assert_eq!(store.fill("shop/a", Duration::ZERO), 600);

    store.tick();
    assert_eq!(store.try_send("shop/a", HOUR), Err(BacklogBound::Scheduled));
    assert_eq!(store.try_send("shop/a", Duration::ZERO), Err(BacklogBound::Count));
}

#[test]
fn scheduled_messages_that_become_due_keep_their_limit_and_leave_the_extra_room() {
    let mut store = Store::new();
    store.fill("shop/flood", 2 * SECOND);

    store.tick();
    store.tick();

    assert_eq!(store.try_send("shop/flood", SECOND), Err(BacklogBound::Scheduled));
    assert_eq!(store.try_send("shop/flood", Duration::ZERO), Err(BacklogBound::Count));
    assert_eq!(store.fill("shop/small", Duration::ZERO), 125);
    assert_eq!(store.fill("bank/small", Duration::ZERO), 250);
}

#[test]
fn without_their_own_limit_scheduled_messages_fill_the_backlog() {
    let mut store = Store { scheduled_limit: None, ..Store::new() };

    assert_eq!(store.fill("shop/a", SECOND), 1_000);
    assert_eq!(store.try_send("shop/a", Duration::ZERO), Err(BacklogBound::Count));
}
