//! Runs a fair queue against a simulated store.

use std::collections::BTreeMap;
use std::time::Duration;

use uuid::Uuid;

use super::*;
use crate::id::MessageId;
use crate::message::{Extras, NewMessage, Priority, Template};
use crate::port::{Backlog, BacklogBound, BacklogLimits, BacklogSize};
use crate::time::Timestamp;

const SECOND: Duration = Duration::from_secs(1);
const LIMITS: BacklogLimits = BacklogLimits { count: 1_000, ..BacklogLimits::NONE };
const SCHEDULED_LIMIT: BacklogSize = BacklogSize { count: 10_000, bytes: u64::MAX };

struct Store {
    /// The fair queue of each node. They take the messages in turn.
    nodes: Vec<FairQueue>,
    /// By due time and arrival.
    waiting: BTreeMap<(Timestamp, u64), NewMessage>,
    accepted: u64,
    delivered: u64,
    /// That of the next messages. The queue ignores it.
    priority: Priority,
    now: Timestamp,
    limits: BacklogLimits,
    scheduled_limit: Option<BacklogSize>,
}

impl Store {
    fn new(nodes: usize) -> Self {
        let nodes = (0..nodes).map(|_| FairQueue::default()).collect();
        Self {
            nodes,
            waiting: BTreeMap::new(),
            accepted: 0,
            delivered: 0,
            priority: Priority::default(),
            now: Timestamp::from_millis(1_800_000_000_000),
            limits: BacklogLimits::NONE,
            scheduled_limit: None,
        }
    }

    fn limited() -> Self {
        Self { limits: LIMITS, scheduled_limit: Some(SCHEDULED_LIMIT), ..Self::new(1) }
    }

    /// `flow` is `sender/tenant`, and becomes the message's type.
    fn try_send(&mut self, flow: &str, delay: Duration) -> Result<(), BacklogBound> {
        let (sender, tenant) = flow.split_once('/').unwrap();
        let template = Template {
            tenant: Some(tenant.into()),
            correlation_id: Some("c".into()),
            ..Template::new(sender.parse().unwrap(), "mail".parse().unwrap(), flow, "1")
        };
        let message = NewMessage {
            created_at: self.now,
            priority: self.priority,
            deliver_at: Some(self.now.plus(delay)),
            ..template.to_message(MessageId(Uuid::nil()), "", Extras::default(), self.now, SECOND)
        };

        let node = self.accepted as usize % self.nodes.len();
        let queue = &mut self.nodes[node];
        let limits = queue.limits_for(&message, self.limits, self.scheduled_limit, self.now);
        queue.count(&message, self.now);
        limits.exceeded_bound(self.waiting.len() as u64, 0, 1, None).map_or(Ok(()), Err)?;

        let placement = delay.is_zero().then(|| queue.place(&message, self.now)).flatten();
        self.accepted += 1;
        self.waiting.insert(
            (placement.map_or_else(|| message.due_at(), |placement| placement.virtual_time), self.accepted),
            message,
        );
        Ok(())
    }

    /// All get the same time, like a batch.
    fn send(&mut self, flow: &str, count: usize) {
        (0..count).for_each(|_| self.try_send(flow, Duration::ZERO).unwrap());
    }

    /// Sends until a message is refused, and returns how many were not.
    fn fill(&mut self, flow: &str, delay: Duration) -> usize {
        (0..50_000).take_while(|_| self.try_send(flow, delay).is_ok()).count()
    }

    fn take(&mut self, count: usize) -> Vec<String> {
        self.delivered += count.min(self.waiting.len()) as u64;
        (0..count)
            .map_while(|_| self.waiting.pop_first())
            .map(|(_, message)| message.message_type.to_string())
            .collect()
    }

    fn position(&self, flow: &str) -> usize {
        self.waiting.values().position(|message| &*message.message_type == flow).unwrap()
    }

    /// Lets a second pass, and measures.
    fn tick(&mut self) {
        self.now = self.now.plus(SECOND);
        let due = Vec::from_iter(self.waiting.range(..=(self.now, u64::MAX)));
        let times: Vec<_> = DueProfile::RANKS
            .iter()
            .map_while(|rank| due.get(*rank as usize))
            .map(|((time, _), _)| *time)
            .collect();
        let measurement = Measurement {
            backlog: Backlog {
                depth: self.waiting.len() as u64,
                accepted_total: self.accepted,
                delivered_total: self.delivered,
                ..Backlog::default()
            },
            scheduled: BacklogSize { count: (self.waiting.len() - due.len()) as u64, bytes: 0 },
            profiles: (!times.is_empty())
                .then(|| (Priority::default(), DueProfile(times)))
                .into_iter()
                .collect(),
        };

        let stride = FlowSample::stride(measurement.backlog.waiting(measurement.scheduled));
        let messages = due.iter().step_by(stride as usize).map(|(_, message)| {
            SampledMessage::new(
                message.sender.clone(),
                message.extras.as_deref(),
                message.priority,
                message.due_at() > message.created_at,
            )
        });
        let sample = FlowSample {
            messages: messages.collect(),
            population: due.len() as u64,
            is_complete: stride == 1,
        };

        for queue in &mut self.nodes {
            queue.begin_measurement();
            let sample = queue.needs_sample(&measurement).then_some(&sample);
            queue.record(measurement.clone(), sample);
        }
    }
}

fn count(flows: &[String], prefix: &str) -> usize {
    flows.iter().filter(|flow| flow.starts_with(prefix)).count()
}

#[test]
fn a_small_tenant_passes_a_batch_that_has_not_been_measured_yet() {
    let mut store = Store::new(1);
    store.send("shop/flood", 1_000);
    store.now = store.now.plus(5 * SECOND);

    store.send("shop/small", 10);

    assert_eq!(store.take(10), ["shop/small"; 10]);
}

#[test]
fn a_tenant_whose_flood_was_cancelled_is_small_again() {
    let mut store = Store::new(1);
    store.send("shop/mistake", 1_000);
    store.send("shop/flood", 1_000);
    store.tick();
    store.waiting.retain(|_, message| message.tenant() != Some("mistake"));
    store.tick();

    store.send("shop/mistake", 1);

    assert_eq!(store.position("shop/mistake"), 0);
}

#[test]
fn a_flood_does_not_count_against_its_tenant_at_another_priority() {
    let mut store = Store::new(1);
    store.send("shop/flood", 1_000);
    store.priority = Priority::new(1).unwrap();
    store.send("shop/import", 1_000);
    store.priority = Priority::default();

    store.send("shop/import", 1);

    assert_eq!(store.position("shop/import"), 0);
}

#[test]
fn after_a_restart_small_flows_go_first_and_the_flood_stays_at_the_end() {
    let mut store = Store::new(1);
    store.send("shop/flood", 5_000);
    store.nodes = vec![FairQueue::default()];
    store.tick();

    store.send("shop/small", 1);
    store.send("bank/small", 1);
    store.send("shop/flood", 1);

    assert_eq!(store.take(2), ["shop/small", "bank/small"]);
    assert_eq!(store.waiting.keys().last(), Some(&(store.now, store.accepted)));
}

#[test]
fn a_small_tenant_passes_a_flood_that_was_scheduled() {
    let mut store = Store::limited();
    store.fill("shop/flood", 2 * SECOND);
    store.tick();
    store.tick();

    store.send("shop/small", 1);

    assert_eq!(store.position("shop/small"), 0);
}

#[test]
fn the_messages_of_a_small_flow_keep_their_order_while_nothing_is_delivered() {
    let mut store = Store::new(1);
    store.send("shop/flood", 1_000);

    for _ in 0..30 {
        store.tick();
        store.send("shop/small", 1);
    }

    let first: Vec<_> = store.waiting.keys().take(30).map(|(_, number)| *number).collect();
    assert_eq!(first, Vec::from_iter(1_001..=1_030));
}

#[test]
fn a_steady_small_flow_never_waits_for_a_growing_flood() {
    for nodes in [1, 3] {
        let mut store = Store::new(nodes);

        for second in 0..40 {
            store.send("shop/flood", 500);
            store.send("shop/small", 10);
            assert_eq!(count(&store.take(100), "shop/small"), 10, "{nodes} nodes, second {second}");
            store.tick();
        }
    }
}

#[test]
fn a_small_flow_that_could_use_the_whole_capacity_does_not_starve_a_flood() {
    for nodes in [1, 3] {
        let mut store = Store::new(nodes);
        for _ in 0..10 {
            store.send("shop/flood", 1_000);
            store.tick();
        }

        // It sends a new message for each that is delivered.
        let mut delivered = Vec::new();
        store.send("shop/busy", 100);
        for _ in 0..100 {
            let taken = store.take(100);
            store.tick();
            store.send("shop/busy", count(&taken, "shop/busy"));
            delivered.extend(taken);
        }

        let flood = count(&delivered, "shop/flood");
        // Once it has had its share, it waits for a whole batch, and sends nothing meanwhile. So the flood
        // can get more than half.
        assert!((3_500..8_000).contains(&flood), "{nodes} nodes: {flood} of 10,000");
    }
}

#[test]
fn more_messages_and_invented_tenants_take_nothing_from_another_sender() {
    for tenants in [1, 10, 100_000] {
        let mut store = Store::new(1);
        let mut delivered = Vec::new();

        for _ in 0..40 {
            for _ in 0..400 {
                store.send(&format!("greedy/{}", store.accepted % tenants), 1);
            }
            store.send("bank/only", 100);
            delivered.extend(store.take(100));
            store.tick();
        }

        let bank = count(&delivered, "bank");
        assert!((1_800..2_800).contains(&bank), "{tenants} tenants: {bank} of 4,000");
    }
}

#[test]
fn the_tenants_of_a_large_sender_leave_half_of_the_extra_room_to_other_senders() {
    let mut store = Store::limited();
    let flows = ["shop/flood", "shop/a", "shop/b", "shop/c", "bank/a", "post/a"];

    let accepted = flows.map(|flow| store.fill(flow, Duration::ZERO));

    assert_eq!(accepted, [1_000, 125, 125, 0, 250, 0]);
}

#[test]
fn scheduled_messages_and_the_backlog_each_have_their_whole_limit() {
    let mut store = Store::limited();
    store.send("shop/a", 400);

    assert_eq!(store.fill("shop/a", 3_600 * SECOND), 10_000);
    assert_eq!(store.fill("shop/a", Duration::ZERO), 600);

    store.tick();
    assert_eq!(store.try_send("shop/a", 3_600 * SECOND), Err(BacklogBound::Scheduled));
    assert_eq!(store.try_send("shop/a", Duration::ZERO), Err(BacklogBound::Count));
}

#[test]
fn scheduled_messages_that_become_due_keep_their_limit_and_leave_the_extra_room() {
    let mut store = Store::limited();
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
    let mut store = Store { limits: LIMITS, ..Store::new(1) };

    assert_eq!(store.fill("shop/a", SECOND), 1_000);
    assert_eq!(store.try_send("shop/a", Duration::ZERO), Err(BacklogBound::Count));
}
