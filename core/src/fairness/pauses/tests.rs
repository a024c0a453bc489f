//! Feeds the pauses of one target with responses, under the default settings of the breaker.

use uuid::Uuid;

use super::*;
use crate::delivery::{RetryPolicy, TransportError};

const SECOND: Duration = Duration::from_secs(1);
const LEASE: Duration = Duration::from_secs(20);
const START: Duration = Duration::from_secs(1_800_000_000);

const fn http(status: u16) -> TargetResponse {
    TargetResponse::Http { status, retry_after: None }
}

fn classify(response: &TargetResponse) -> AttemptResult {
    AttemptResult::from_response(response, &RetryPolicy::default(), 0, 12, Timestamp::EPOCH, |_| 0)
}

const fn shared(counts_for_breaker: bool, counts_for_instance: bool) -> Attribution {
    Attribution::Shared { counts_for_breaker, counts_for_instance }
}

struct Target {
    pauses: TenantPauses,
    now: Timestamp,
    /// The one that gets the next calls.
    instance: InstanceId,
    last_message: u128,
}

impl Target {
    fn new() -> Self {
        Self {
            pauses: TenantPauses::default(),
            now: Timestamp::EPOCH.plus(START),
            instance: InstanceId::from_url("http://one.example"),
            last_message: 0,
        }
    }

    fn with_paused(tenants: &[&str]) -> Self {
        let mut target = Self::new();
        tenants.iter().for_each(|tenant| target.fail(tenant, 5));
        assert_eq!(target.paused().len(), tenants.len());
        target
    }

    /// All messages were created at the start.
    fn record(
        &mut self,
        name: &str,
        message: u128,
        response: &TargetResponse,
        is_trial: bool,
    ) -> Attribution {
        let result = classify(response);
        let is_repeat = message <= self.last_message;
        self.last_message = self.last_message.max(message);

        let call = TenantCall {
            tenant: TenantKey::new(name),
            name,
            subject: CallSubject {
                id: Uuid::from_u128(message),
                created_at: Timestamp::EPOCH.plus(START),
                is_repeat,
            },
            instance: &self.instance,
            is_trial,
            outcome: TenantOutcome::new(response, &result),
        };
        self.pauses.record(Some(&call), result.evidence, &Config::default(), self.now)
    }

    /// Records the first attempt of a new message.
    fn answer(&mut self, tenant: &str, status: u16) -> Attribution {
        self.record(tenant, self.last_message + 1, &http(status), false)
    }

    fn fail(&mut self, tenant: &str, messages: u32) {
        for _ in 0..messages {
            self.answer(tenant, 500);
        }
    }

    fn end_trial(&mut self, tenant: &str, status: u16) -> Attribution {
        self.record(tenant, self.last_message + 1, &http(status), true)
    }

    fn begin_trial(&mut self, max_trials: usize) -> Option<TenantKey> {
        self.pauses.begin_trial(max_trials, LEASE, self.now)
    }

    /// Waits until a trial begins, and returns the seconds that this took.
    fn await_trial(&mut self) -> u32 {
        let has_begun = |_: &u32| {
            self.wait(1);
            self.begin_trial(1).is_some()
        };
        (1..1_000).find(has_begun).unwrap()
    }

    fn wait(&mut self, seconds: u32) {
        self.now = self.now.plus(SECOND * seconds);
        self.pauses.expire(&Config::default(), self.now);
    }

    fn paused(&self) -> Vec<String> {
        let names = Vec::from_iter(self.pauses.list().iter().map(|paused| paused.tenant.to_string()));
        assert_eq!(*self.pauses.paused(), names.iter().map(|name| TenantKey::new(name)).collect());
        names
    }
}

#[test]
fn only_what_a_tenant_can_cause_counts_as_its_failure() {
    let later = |status| TargetResponse::Http { status, retry_after: Some(SECOND) };
    let failed = TargetResponse::Failed;
    let cases = [
        (TenantOutcome::Success, vec![http(200), http(422)]),
        (
            TenantOutcome::Failure,
            vec![http(401), http(404), http(500), http(503), failed(TransportError::Timeout)],
        ),
        (TenantOutcome::GatewayFailure, vec![http(502), http(504)]),
        (TenantOutcome::Unknown, vec![http(429), later(503), later(423)]),
        (TenantOutcome::Unknown, vec![failed(TransportError::Connect), failed(TransportError::Local)]),
    ];

    for (outcome, responses) in cases {
        for response in responses {
            assert_eq!(TenantOutcome::new(&response, &classify(&response)), outcome, "{response:?}");
        }
    }
}

#[test]
fn five_different_messages_in_a_row_pause_their_tenant_whatever_the_others_get() {
    let mut target = Target::new();
    target.fail("bad", 4);
    target.answer("good", 200);
    assert!(target.paused().is_empty());

    target.fail("bad", 1);

    assert_eq!(target.pauses.list(), [PausedTenant { tenant: "bad".into(), since: target.now }]);
}

#[test]
fn the_retries_of_four_messages_pause_nobody() {
    let mut target = Target::new();

    for message in (1..=4).cycle().take(40) {
        target.record("a", message, &http(500), false);
    }

    assert!(target.paused().is_empty());
}

#[test]
fn a_success_of_the_tenant_begins_its_count_anew() {
    let mut target = Target::new();
    target.fail("a", 4);

    target.answer("a", 200);

    target.fail("a", 4);
    assert!(target.paused().is_empty());
}

#[test]
fn messages_that_keep_failing_while_others_of_their_tenant_succeed_do_not_pause_it() {
    let mut target = Target::new();
    for _ in 0..8 {
        target.wait(1);
        target.answer("a", 500);
        target.answer("a", 200);
    }

    for message in (1..16).step_by(2) {
        target.record("a", message, &http(500), false);
    }

    assert!(target.paused().is_empty());
}

#[test]
fn failed_connections_count_for_the_service_and_pause_nobody() {
    let mut target = Target::with_paused(&["bad"]);
    let refused = TargetResponse::Failed(TransportError::Connect);

    for (message, tenant) in (10..30).zip(["a", "bad"].into_iter().cycle()) {
        assert_eq!(target.record(tenant, message, &refused, false), Attribution::Service);
    }

    assert_eq!(target.paused(), ["bad"]);
}

#[test]
fn a_tenant_counts_once_among_the_failures_in_a_row_and_not_at_all_after_its_pause() {
    let mut target = Target::new();

    let attributions = [(); 6].map(|()| target.answer("bad", 503));

    assert_eq!(attributions[0], shared(true, true));
    assert_eq!(attributions[1..5], [shared(false, false); 4]);
    assert_eq!(attributions[5], Attribution::Tenant);
}

#[test]
fn a_tenant_counts_for_the_breaker_again_after_any_success_of_the_service() {
    let mut target = Target::new();
    target.answer("bad", 503);

    target.pauses.record(None, Evidence::Success, &Config::default(), target.now);

    assert_eq!(target.answer("bad", 503), shared(true, false));
}

#[test]
fn a_tenant_counts_once_for_each_instance() {
    let mut target = Target::new();
    target.answer("bad", 500);

    target.instance = InstanceId::from_url("http://two.example");

    assert_eq!([(); 2].map(|()| target.answer("bad", 500)), [shared(false, true), shared(false, false)]);
}

#[test]
fn every_gateway_failure_counts_once_two_tenants_fail_and_none_succeeds() {
    let mut target = Target::new();
    target.answer("a", 502);
    assert_eq!(target.answer("a", 502), shared(false, false));

    target.answer("b", 504);

    assert_eq!([target.answer("a", 502), target.answer("b", 504)], [shared(true, true); 2]);
    assert_eq!(target.answer("a", 500), shared(false, false));
}

#[test]
fn retries_alone_show_an_outage_behind_a_gateway() {
    let mut target = Target::new();
    target.answer("a", 502);
    target.answer("b", 502);
    target.wait(1);
    target.answer("a", 200);

    assert_eq!(target.record("b", 2, &http(502), false), shared(false, false));
    assert_eq!(target.record("a", 1, &http(502), false), shared(true, true));
}

#[test]
fn after_a_late_success_the_trials_of_a_tenant_count_once_for_the_breaker() {
    let mut target = Target::with_paused(&["a"]);
    target.wait(9);

    target.answer("good", 200);

    assert_eq!(target.answer("a", 500), Attribution::Tenant);
    assert_eq!([(); 2].map(|()| target.end_trial("a", 500)), [shared(true, false), Attribution::Tenant]);
}

#[test]
fn trials_never_count_once_the_service_has_worked_during_their_pauses() {
    let mut target = Target::with_paused(&["a", "b"]);
    target.wait(10);

    target.answer("good", 200);

    assert_eq!(["a", "b", "a"].map(|tenant| target.end_trial(tenant, 502)), [Attribution::Tenant; 3]);
}

#[test]
fn a_failure_that_does_not_count_leaves_no_evidence_against_the_service() {
    let left = |attribution: Attribution| {
        (attribution.for_breaker(Evidence::Failure), attribution.for_instance(Evidence::Failure))
    };

    assert_eq!(left(Attribution::Service), (Evidence::Failure, Evidence::Failure));
    assert_eq!(left(shared(true, false)), (Evidence::Failure, Evidence::NotCounted));
    assert_eq!(left(shared(false, true)), (Evidence::Repeated, Evidence::Failure));
    assert_eq!(left(Attribution::Tenant), (Evidence::NotCounted, Evidence::NotCounted));
}

#[test]
fn the_time_between_trials_doubles_from_a_second_up_to_the_reset_timeout() {
    let mut target = Target::with_paused(&["bad"]);

    let waits = [(); 8].map(|()| {
        let seconds = target.await_trial();
        assert_eq!(target.end_trial("bad", 500), Attribution::Tenant);
        seconds
    });

    assert_eq!(waits, [1, 2, 4, 8, 16, 32, 60, 60]);
}

#[test]
fn calls_from_before_the_pause_do_not_delay_the_trial() {
    let mut target = Target::with_paused(&["bad"]);

    target.fail("bad", 20);

    assert_eq!(target.pauses.next_trial_at(target.now), Some(target.now.plus(SECOND)));
}

#[test]
fn a_tenant_has_one_trial_at_a_time_until_that_is_lost() {
    let mut target = Target::with_paused(&["bad"]);
    target.await_trial();

    target.wait(19);
    assert_eq!(target.begin_trial(10), None);

    target.wait(1);
    assert_eq!(target.begin_trial(10), Some(TenantKey::new("bad")));
}

#[test]
fn paused_tenants_share_the_trials_in_the_order_in_which_they_became_due() {
    let mut target = Target::new();
    for tenant in ["a", "b", "c"] {
        target.fail(tenant, 5);
        target.wait(1);
    }
    let key = |tenant| Some(TenantKey::new(tenant));

    assert_eq!([(); 3].map(|()| target.begin_trial(2)), [key("a"), key("b"), None]);

    target.end_trial("a", 500);
    target.wait(5);
    assert_eq!(target.begin_trial(2), key("c"));
}

#[test]
fn a_trial_that_found_no_message_is_repeated_after_a_second() {
    let mut target = Target::with_paused(&["bad"]);
    target.await_trial();
    target.end_trial("bad", 500);
    target.await_trial();

    target.pauses.cancel_trial(TenantKey::new("bad"), target.now);

    assert_eq!(target.begin_trial(1), None);
    assert_eq!(target.await_trial(), 1);
}

#[test]
fn a_success_ends_the_pause_of_its_tenant_and_the_next_needs_five_failures_again() {
    let mut target = Target::with_paused(&["a", "b"]);

    assert_eq!(target.end_trial("a", 200), Attribution::Service);

    target.fail("a", 4);
    assert_eq!(target.paused(), ["b"]);
}

#[test]
fn a_pause_expires_after_two_reset_timeouts_without_a_failure() {
    let mut target = Target::with_paused(&["gone"]);

    target.wait(120);
    assert_eq!(target.paused(), ["gone"]);

    target.wait(1);
    target.fail("gone", 4);
    assert!(target.paused().is_empty());
}

#[test]
fn a_pause_does_not_expire_while_it_waits_for_the_trial_of_another() {
    let mut target = Target::with_paused(&["a", "b"]);
    target.wait(115);
    target.begin_trial(1).unwrap();

    target.wait(10);

    assert_eq!(target.paused(), ["a", "b"]);
}

#[test]
fn failures_are_forgotten_after_the_longest_open_time() {
    let mut target = Target::new();
    target.fail("a", 4);

    target.wait(901);

    target.fail("a", 1);
    assert!(target.paused().is_empty());
}
