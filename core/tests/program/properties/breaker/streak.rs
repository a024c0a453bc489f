//! One message is not the service: which failures make a node call a target unhealthy, and when it tells the
//! cluster.

use std::time::Duration;

use hub_core::breaker::{
    CallPermit, CallSample, CallSubject, Cause, Config, Context, Gate, LocalBreaker, NextReport, Phase,
    ProbeOutcome, Record, State,
};
use hub_core::delivery::{self, AttemptResult, Evidence, RetryPolicy, TargetResponse, TransportError};
use hub_core::id::{NodeId, ServiceName};
use hub_core::message::DeadReason;
use hub_core::time::Timestamp;
use proptest::prelude::*;
use uuid::Uuid;

const ME: NodeId = NodeId(1);
const TIMEOUT: TargetResponse = TargetResponse::Failed(TransportError::Timeout);
const NO_CONNECTION: TargetResponse = TargetResponse::Failed(TransportError::Connect);

const fn status(status: u16) -> TargetResponse {
    TargetResponse::Http { status, retry_after: None }
}

/// A message.
struct Message(CallSubject);

/// A node with default settings, and the record of a cluster of its own. Each call takes a millisecond.
struct Node {
    local: LocalBreaker,
    record: Record,
    now: Timestamp,
    messages: u128,
}

fn service() -> ServiceName {
    "target".parse().unwrap()
}

impl Node {
    fn new() -> Self {
        let now = Timestamp::from_millis(1_800_000_000_000);
        Self { local: LocalBreaker::default(), record: Record::default(), now, messages: 0 }
    }

    fn message(&mut self) -> Message {
        self.messages += 1;
        Message(CallSubject { id: Uuid::from_u128(self.messages), created_at: self.now, is_repeat: false })
    }

    fn gate(&self) -> Gate {
        self.local.gate(Some(&self.record), ME, true, &Config::default(), self.now)
    }

    /// Attempts a message that has no retry left, if the gate allows it.
    fn attempt(&mut self, message: &mut Message, answer: &TargetResponse) -> AttemptResult {
        let config = Config::default();
        let Gate::Allow(pass) = self.gate() else { panic!("the gate is {:?}", self.gate()) };
        let started = self.local.begin(pass, &config, self.now);
        self.advance_time(Duration::from_millis(1));
        let mut reaction =
            AttemptResult::from_response(answer, &RetryPolicy::default(), 0, 0, self.now, |_| 0);
        if reaction.evidence == Evidence::Ambiguous {
            reaction = reaction.with_recurrence(self.local.record_ambiguous(&message.0), || self.now);
        }
        message.0.is_repeat = true;
        let call = CallSample { evidence: reaction.evidence, took: Duration::ZERO, retry_after: None };
        if let Some((epoch, outcome)) = self.local.finish(started, &call, &config, self.now).probe_outcome {
            self.apply(|record, cx| record.complete_probe(cx, ME, epoch, outcome).unwrap());
        }
        reaction
    }

    fn attempt_new(&mut self, count: usize, answer: &TargetResponse) -> Vec<Message> {
        let attempt = |_| {
            let mut message = self.message();
            self.attempt(&mut message, answer);
            message
        };
        (0..count).map(attempt).collect()
    }

    fn advance_time(&mut self, time: Duration) {
        self.now = self.now.plus(time);
    }

    fn apply(&mut self, change: impl FnOnce(&mut Record, &Context<'_>)) {
        let cx = Context {
            service: &service(),
            clock: self.now,
            nodes: 1,
            delivery_timeout: Duration::from_secs(10),
            defaults: &Config::default(),
            discounts_ambiguous: true,
        };
        change(&mut self.record, &cx);
        self.local.sync(Some(&self.record), self.now);
    }

    /// Sends the report that is due, if any. Returns whether the breaker is open then.
    fn opens(&mut self) -> bool {
        let reporting = self.local.report(&service(), Some(&self.record), ME, &Config::default(), self.now);
        if let NextReport::Due(report) = reporting {
            self.apply(|record, cx| assert_eq!(record.report(cx, ME, &report), Ok(true)));
        }
        self.record.state() == State::Open
    }

    fn wait_for_probe(&mut self) {
        let Phase::Open { retry_at, .. } = self.record.phase else { panic!("it is not open") };
        self.now = retry_at;
        self.apply(|record, cx| record.request_probe(cx, ME, record.epoch).unwrap());
    }
}

#[test]
fn repeats_of_one_message_count_once() {
    for answer in [status(500), status(408), TIMEOUT, TargetResponse::Failed(TransportError::Broken)] {
        let mut node = Node::new();
        let mut bad = node.attempt_new(4, &answer);
        for _ in 0..50 {
            for message in &mut bad {
                node.attempt(message, &answer);
            }
        }
        assert!(!node.opens(), "{answer:?}");
        node.attempt_new(1, &answer);
        assert!(node.opens(), "five different messages: {answer:?}");
    }
}

#[test]
fn repeats_count_if_no_message_can_cause_the_failure() {
    for answer in [NO_CONNECTION, status(502), status(503), status(504)] {
        let mut node = Node::new();
        node.attempt_new(1, &status(200));
        let mut message = node.message();
        for _ in 0..5 {
            assert!(!node.opens(), "{answer:?}");
            node.attempt(&mut message, &answer);
        }
        assert!(node.opens(), "{answer:?}");
    }
}

#[test]
fn messages_that_failed_on_another_node_count_here_until_one_succeeds() {
    let mut node = Node::new();
    for _ in 0..5 {
        let mut message = Message(CallSubject { is_repeat: true, ..node.message().0 });
        node.attempt(&mut message, &status(500));
    }
    assert!(node.opens());
}

#[test]
fn only_failures_that_no_message_can_cause_count_towards_the_rate() {
    for (answer, opens) in [(status(502), true), (status(500), false), (TIMEOUT, false), (status(429), false)]
    {
        let mut node = Node::new();
        for _ in 0..5 {
            node.attempt_new(1, &status(200));
            node.attempt_new(3, &answer);
        }
        assert_eq!(node.local.unhealthy().map(|latch| latch.cause), opens.then_some(Cause::FailureRate));
        assert_eq!(node.opens(), opens, "{answer:?}");
    }
}

#[test]
fn a_target_that_throttles_never_opens_its_breaker_and_closes_an_open_one() {
    let busy = TargetResponse::Http { status: 429, retry_after: Some(Duration::from_secs(1)) };
    let mut node = Node::new();
    node.attempt_new(100, &busy);
    assert!(!node.opens());
    let mut node = Node::new();
    node.attempt_new(5, &NO_CONNECTION);
    assert!(node.opens());
    node.wait_for_probe();
    node.attempt_new(2, &busy);
    assert_eq!(node.record.state(), State::Closed);
}

#[test]
fn a_good_trial_keeps_the_breaker_closed_after_a_burst_of_bad_messages() {
    let mut node = Node::new();
    node.attempt_new(1, &status(200));
    node.attempt_new(5, &status(500));
    assert_eq!(node.gate(), Gate::Allow(CallPermit::Trial));
    node.attempt_new(1, &status(500));
    assert!(matches!(node.gate(), Gate::BlockedUntil(_)) && !node.opens());
    node.advance_time(Duration::from_secs(1));
    node.attempt_new(1, &status(200));
    assert_eq!(node.gate(), Gate::Allow(CallPermit::Normal));
    node.advance_time(Duration::from_secs(10));
    assert!(!node.opens());
}

#[test]
fn a_target_that_begins_to_fail_every_message_gets_three_trials_before_its_breaker_opens() {
    let mut node = Node::new();
    node.attempt_new(1, &status(200));
    node.attempt_new(5, &status(500));
    let turned_at = node.now;
    let mut trials = 0;
    while !node.opens() {
        if node.gate() == Gate::Allow(CallPermit::Trial) {
            node.attempt_new(1, &status(500));
            trials += 1;
        } else {
            node.advance_time(Duration::from_millis(1));
        }
    }
    assert_eq!((trials, node.now.since(turned_at)), (3, Duration::from_secs(3)));
}

#[test]
fn a_trial_that_hangs_does_not_keep_the_next_one_from_refuting_the_verdict() {
    let mut node = Node::new();
    node.attempt_new(1, &status(200));
    node.attempt_new(5, &TIMEOUT);
    let _hanging = node.local.begin(CallPermit::Trial, &Config::default(), node.now);
    assert!(matches!(node.gate(), Gate::BlockedUntil(_)));
    node.advance_time(Duration::from_secs(1));
    node.attempt_new(1, &status(200));
    assert_eq!(node.gate(), Gate::Allow(CallPermit::Normal));
}

#[test]
fn a_trial_that_finds_the_target_down_opens_the_breaker_at_once() {
    let mut node = Node::new();
    node.attempt_new(1, &status(200));
    node.attempt_new(5, &TIMEOUT);
    assert!(!node.opens());
    node.attempt_new(1, &NO_CONNECTION);
    assert!(node.opens());
}

#[test]
fn one_good_probe_closes_the_breaker_and_the_bad_messages_do_not_open_it_again() {
    let mut node = Node::new();
    let mut bad = node.attempt_new(5, &status(500));
    assert!(node.opens());
    node.wait_for_probe();
    node.attempt(&mut bad[0], &status(500));
    assert_eq!(node.record.state(), State::Open, "nothing has succeeded");
    node.wait_for_probe();
    node.attempt_new(1, &status(200));
    node.attempt(&mut bad[1], &status(500));
    assert_eq!(node.record.state(), State::Closed);
    for _ in 0..10 {
        node.advance_time(Duration::from_secs(60));
        for message in &mut bad {
            node.attempt(message, &status(500));
        }
        assert!(!node.opens());
    }
}

#[test]
fn a_target_that_is_down_again_fails_the_probe_after_a_good_one() {
    assert_eq!(
        ProbeOutcome::from_evidence(Evidence::Failure, true),
        Some(ProbeOutcome::Failed { retry_after_ms: None })
    );
}

#[test]
fn a_wrong_secret_opens_the_breaker_and_uses_no_retry() {
    for messages in [1, 5] {
        let mut node = Node::new();
        let mut waiting: Vec<Message> = (0..messages).map(|_| node.message()).collect();
        for attempt in 0..5 {
            let outcome = node.attempt(&mut waiting[attempt % messages], &status(401)).outcome;
            assert_eq!(outcome, delivery::Outcome::RetryAt { at: node.now, counted: false });
        }
        assert!(node.opens(), "{messages} messages");
    }
}

#[test]
fn a_401_for_one_message_among_successes_uses_its_retries_and_leaves_the_breaker_closed() {
    let mut node = Node::new();
    let mut refused = node.attempt_new(1, &status(401)).remove(0);
    node.attempt_new(1, &status(200));
    for _ in 0..20 {
        let outcome = node.attempt(&mut refused, &status(401)).outcome;
        assert_eq!(outcome, delivery::Outcome::DeadLetter(DeadReason::Exhausted));
    }
    assert!(!node.opens());
}

/// Two of three nodes get only these answers, while the third delivers. Returns the record after the count,
/// and the first node.
fn two_against_one(answer: &TargetResponse, discounts_ambiguous: bool) -> (Record, Node) {
    let mut nodes = [Node::new(), Node::new(), Node::new()];
    nodes[0].attempt_new(5, answer);
    nodes[1].attempt_new(5, answer);
    nodes[2].advance_time(Duration::from_millis(10));
    nodes[2].attempt_new(1, &status(200));
    count_votes(nodes, discounts_ambiguous)
}

fn count_votes(mut nodes: [Node; 3], discounts_ambiguous: bool) -> (Record, Node) {
    let config = Config::default();
    let mut record = Record::default();
    let service = service();
    let start = nodes[2].now;
    for step in 0..40 {
        let clock = start.plus(Duration::from_millis(10 * step));
        let delivery_timeout = Duration::from_secs(10);
        let cx = Context {
            service: &service,
            clock,
            nodes: 3,
            delivery_timeout,
            defaults: &config,
            discounts_ambiguous,
        };
        for (id, node) in (1..).map(NodeId).zip(&mut nodes) {
            node.local.sync(Some(&record), clock);
            if let NextReport::Due(report) = node.local.report(&service, Some(&record), id, &config, clock) {
                node.local.on_reported(clock);
                record.report(&cx, id, &report).unwrap();
            }
        }
        record.advance(&cx, record.epoch);
    }
    let [first, ..] = nodes;
    (record, first)
}

#[test]
fn a_success_on_one_node_outweighs_ambiguous_failures_on_all_others() {
    let (record, accuser) = two_against_one(&status(500), true);
    assert_eq!(record.state(), State::Closed);
    assert_eq!(accuser.local.unhealthy(), None, "it delivers again");
    assert_eq!(two_against_one(&status(502), true).0.state(), State::Open);
    assert_eq!(two_against_one(&status(500), false).0.state(), State::Open, "before the upgrade is finished");
}

#[test]
fn a_node_objects_with_its_success_although_more_bad_messages_have_followed() {
    let mut nodes = [Node::new(), Node::new(), Node::new()];
    nodes[0].attempt_new(5, &status(500));
    nodes[2].advance_time(Duration::from_millis(10));
    nodes[2].attempt_new(1, &status(200));
    nodes[2].attempt_new(5, &status(500));
    assert!(nodes[2].local.unhealthy().is_some());

    let (record, accuser) = count_votes(nodes, true);

    assert_eq!(record.state(), State::Closed);
    assert_eq!(accuser.local.unhealthy(), None);
}

proptest! {
    /// Any mix of good messages, bad ones and their retries, with fewer than five new bad ones in a row.
    #[test]
    fn bad_messages_among_good_ones_never_hold_back_a_delivery(
        rounds in prop::collection::vec((0_usize..5, 0_usize..40, 0_u64..100_000), 1..30),
    ) {
        let mut node = Node::new();
        let mut bad = Vec::new();
        for (new, retries, pause_ms) in rounds {
            bad.extend(node.attempt_new(new, &status(500)));
            node.advance_time(Duration::from_millis(pause_ms));
            for message in bad.iter_mut().rev().take(retries) {
                node.attempt(message, &status(500));
            }
            prop_assert_eq!(node.gate(), Gate::Allow(CallPermit::Normal));
            node.attempt_new(1, &status(200));
            prop_assert!(!node.opens());
        }
    }
}
