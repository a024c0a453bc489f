//! The conformance suite of `MessageStore`, `TransactionStore`, `AuditLog`, `DeliveryQueue` and
//! `ConsumerQueue`: every store passes the same cases, alone and replicated. That of `SharedCache` is in
//! [`shared_cache`], that of `BreakerProjection` in [`projections`].
//!
//! A test builds a fresh [`Harness`] for each of [`cases`] and runs it there.

mod accept;
mod ahead;
mod archive;
mod audit;
mod backfills;
mod blocked_keys;
mod bulk;
mod dead_groups;
mod erasure;
mod every_field;
mod expedite;
mod fairness;
mod fixtures;
mod flows;
mod held;
mod leases;
mod list;
mod local;
mod operator;
mod order;
mod postgres_clock;
mod probe;
pub mod projections;
mod replicator;
mod retention;
mod schedule;
mod settle;
pub mod shared_cache;
mod snooze;
mod sweep;

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

pub use archive::ended_transaction;
pub use every_field::{check_every_field, full_message};
pub use fixtures::{ManualClock, RealClock, SequentialIds, TestSlots, plain_message};
use hub_core::backlog::{BacklogLimits, BacklogSize};
use hub_core::port::{
    AuditLog, BackfillStore, ConsumerQueue, DeliveryQueue, MessageStore, StoreError, TransactionStore,
};
use hub_core::time::Timestamp;
pub use local::store_ports;
pub use postgres_clock::{INSTALL_MANUAL_CLOCK, database_clock_hook, make_partitions};
pub use replicator::{FakeLog, FakeReplicator, Fault, LocalReplicator, MachineLog, ProposeCall, Written};

use crate::ScheduledLimit;

/// A store under test, and everything that it depends on.
pub struct Harness {
    /// The store. Its backlogs have the limits [`BACKLOG`].
    pub store: Arc<dyn MessageStore>,
    /// The part of the store that transactions use.
    pub transactions: Arc<dyn TransactionStore>,
    /// The part of the store that backfills use.
    pub backfills: Arc<dyn BackfillStore>,
    /// The part of the store that records operators' actions.
    pub audit: Arc<dyn AuditLog>,
    /// The queue of the node that delivers.
    pub queue: Arc<dyn DeliveryQueue>,
    /// The store as consumers use it.
    pub consumers: Arc<dyn ConsumerQueue>,
    /// The store's clock, which only the case moves.
    pub clock: Arc<ManualClock>,
    /// The delivery slots that the store asks for; none are free at first.
    pub slots: Arc<TestSlots>,
    /// Called and awaited after each move of the clock, so that a store with another clock, such as a
    /// server's, can move that one, too.
    pub clock_hook: Option<ClockHook>,
    /// Whether messages go through a broker, so that none is claimed when it is accepted.
    pub has_broker: bool,
}

/// Moves another clock to a time.
pub type ClockHook = Arc<dyn Fn(Timestamp) -> ClockHookFuture + Send + Sync>;
/// The pending move of a clock.
pub type ClockHookFuture = Pin<Box<dyn Future<Output = Result<(), String>> + Send>>;

/// Maximum number of open messages of a target in the store under test.
pub const MAX_BACKLOG: u64 = 40;
/// The number of scheduled messages that a store under test takes for one target.
const MAX_SCHEDULED: u64 = 300;

/// That limit, for the options of the store.
pub fn scheduled_limit() -> ScheduledLimit {
    ScheduledLimit::new(|| Some(BacklogSize { count: MAX_SCHEDULED, bytes: BACKLOG.bytes }))
}

/// The backlog limits of the store under test.
pub const BACKLOG: BacklogLimits = BacklogLimits {
    count: MAX_BACKLOG,
    bytes: 24 << 20,
    age: Some(Duration::from_secs(60 * 24 * 3600)),
    is_for_scheduled: false,
};

/// Maximum number of cases at a time, each on its own harness, if the store is a server. The cases mostly
/// wait for it.
pub const MAX_CONCURRENT_CASES: usize = 2;

/// What a store did wrong.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Failure(String);

impl From<hub_core::port::ProjectionError> for Failure {
    fn from(error: hub_core::port::ProjectionError) -> Self {
        Self(format!("copying failed: {error}"))
    }
}

impl From<StoreError> for Failure {
    fn from(error: StoreError) -> Self {
        Self(format!("store failed: {error}"))
    }
}

pub type CaseResult = Result<(), Failure>;
pub type CaseFuture<'a> = Pin<Box<dyn Future<Output = CaseResult> + Send + 'a>>;

pub struct Case {
    pub name: &'static str,
    /// Runs it on a fresh harness.
    pub run: for<'a> fn(&'a Harness) -> CaseFuture<'a>,
}

/// Fails the case unless the condition holds.
macro_rules! ensure {
    ($condition:expr, $($message:tt)+) => {
        if !$condition {
            return Err($crate::suite::Failure::new(format!($($message)+)));
        }
    };
}
/// Fails the case unless both are equal.
macro_rules! ensure_eq {
    ($left:expr, $right:expr, $what:expr) => {{
        let left = &$left;
        let right = &$right;
        if left != right {
            let what: &str = $what;
            return Err($crate::suite::Failure::new(format!("{what}: found {left:?}, expected {right:?}")));
        }
    }};
}
use {ensure, ensure_eq};

impl Failure {
    pub(crate) const fn new(message: String) -> Self {
        Self(message)
    }
}

macro_rules! list {
    ($($module:ident :: $case:ident),+ $(,)?) => {
        vec![$(Case { name: stringify!($case), run: |harness| Box::pin($module::$case(harness)) }),+]
    };
}

#[must_use]
pub fn cases() -> Vec<Case> {
    list![
        accept::keeps_what_came,
        accept::repeats_an_id,
        accept::knows_keys_for_a_day,
        accept::replays_a_repeat_beside_another_body_with_its_key,
        accept::judges_a_batch_one_by_one,
        accept::takes_an_atomic_batch_whole_or_not,
        accept::bounds_the_backlog,
        accept::bounds_the_backlog_in_bytes,
        accept::bounds_the_backlog_in_age,
        accept::hands_over_what_found_a_slot,
        every_field::is_read_and_claimed_unchanged,
        settle::claims_by_priority_then_due,
        settle::only_a_broker_waits_for_results,
        settle::lets_none_wait_for_ever,
        settle::waits_for_the_due_time,
        settle::delivers_once,
        settle::retries,
        settle::gives_back_a_claim,
        settle::lets_a_lease_run_out,
        settle::buries,
        settle::counts,
        leases::a_taken_message_is_leased_to_one_consumer_until_its_ack,
        ahead::a_take_ends_before_more_urgent_messages_than_start_at_once,
        ahead::a_size_limits_only_what_is_fetched_ahead,
        ahead::a_take_for_several_tenants_has_the_same_limits,
        leases::a_take_stops_at_its_byte_limit_but_gets_at_least_one_message,
        leases::a_claim_stops_at_the_bytes_of_each_target_and_at_their_sum,
        leases::an_expired_lease_counts_as_a_retry_and_its_ack_still_counts,
        leases::an_ack_needs_an_open_message_that_was_handed_out,
        leases::a_deferral_passes_the_claim_to_the_consumer,
        leases::an_ack_may_overtake_its_deferral,
        leases::only_messages_without_retries_are_taken_as_exhausted,
        leases::a_released_lease_uses_no_retry,
        leases::an_ack_records_that_its_reply_was_dropped,
        leases::a_nack_needs_the_current_lease,
        leases::the_listener_hears_of_due_and_ended_messages,
        accept::a_full_backlog_makes_a_dead_letter_if_asked,
        accept::a_denied_copy_is_a_dead_letter_until_its_replay,
        accept::a_full_backlog_takes_the_messages_of_sagas,
        leases::a_message_that_expires_under_a_lease_may_have_arrived,
        order::only_the_head_of_a_key_is_claimed,
        order::a_message_behind_has_no_due_time_anywhere,
        order::a_head_and_its_successor_expire_in_one_sweep,
        order::a_held_message_takes_its_place_at_its_release,
        order::the_first_place_follows_the_writes_and_outlasts_a_replay,
        order::random_operations_keep_the_order_of_a_plain_list,
        order::a_new_head_keeps_its_turn_before_later_messages,
        blocked_keys::a_strict_dead_letter_is_replayed_in_its_place_until_it_is_discarded,
        blocked_keys::an_ack_after_the_last_lease_delivers_the_dead_letter_and_frees_its_key,
        blocked_keys::no_age_or_retention_ends_a_strict_key,
        blocked_keys::a_strict_dead_letter_blocks_its_key_only_until_its_ttl,
        blocked_keys::one_correction_replaces_a_strict_dead_letter_in_a_full_backlog,
        blocked_keys::after_a_late_ack_the_key_waits_for_the_ack_of_the_holder,
        blocked_keys::retention_keeps_a_message_whose_key_waits_for_its_holder,
        blocked_keys::after_a_late_ack_the_key_waits_no_longer_than_the_lease,
        blocked_keys::blocked_keys_are_listed_with_their_causes,
        fairness::many_do_not_hold_up_few,
        fairness::small_tenants_pass_a_flood_that_has_become_due_at_once,
        fairness::scheduled_messages_have_their_own_limit_and_are_not_due,
        fairness::lists_filter_by_tenant,
        flows::the_tenant_with_the_fewest_leases_gets_the_next_message,
        flows::claims_keep_tenants_to_their_limit,
        flows::takes_keep_tenants_to_their_limit,
        flows::a_message_keeps_its_tenant_however_it_becomes_due,
        flows::a_paused_tenant_gets_only_trials,
        flows::probes_take_the_flows_in_turn,
        operator::cancels_what_waits,
        operator::cancels_untried_only_before_the_first_claim,
        operator::cancels_with_doubt,
        operator::replays_a_dead_letter,
        operator::discards_a_dead_letter,
        bulk::a_read_of_many_messages_gives_each_with_its_attempts,
        bulk::a_cancel_of_many_messages_gives_each_its_own_outcome,
        bulk::a_cancel_of_many_heads_promotes_the_next_message_of_each_key,
        bulk::a_replay_of_many_strict_dead_letters_puts_each_at_the_front_of_its_key,
        bulk::a_discard_of_many_strict_dead_letters_frees_their_keys,
        expedite::makes_planned_retries_due,
        expedite::leaves_times_that_others_have_set,
        expedite::a_starting_consumer_gets_only_nacked_messages_and_only_so_often,
        expedite::does_a_part_at_a_time,
        probe::a_probe_is_the_newest_due_message_that_has_not_failed,
        probe::a_message_that_was_a_probe_is_not_claimed_again,
        probe::a_claim_carries_the_error_of_the_previous_attempt,
        snooze::a_message_keeps_its_failures_and_only_its_last_snooze,
        snooze::a_claim_counts_the_snoozes_but_not_the_failures,
        snooze::neither_a_release_nor_a_replay_changes_the_count_of_snoozes,
        snooze::a_repeated_snooze_takes_effect_once,
        snooze::only_an_operator_ends_a_snooze_early,
        snooze::a_message_that_is_snoozed_after_its_max_age_waits_for_the_sweep,
        snooze::a_snoozed_message_expires,
        sweep::expires,
        sweep::buries_the_old,
        sweep::prunes_what_is_final,
        sweep::copies_stay_until_their_publication_has_finished,
        retention::drops_old_dead_letters,
        retention::an_old_message_that_died_lately_is_no_old_dead_letter,
        retention::lists_the_sizes_of_dead_letters_in_pages,
        schedule::counts_scheduled_messages_until_they_are_due,
        dead_groups::groups_by_cause,
        dead_groups::groups_only_the_newest,
        list::pages_newest_first,
        list::pages_oldest_first,
        list::pages_are_bounded_in_bytes,
        list::filters,
        list::shows_each_its_own,
        audit::writes_each_record_once,
        audit::pages_and_filters,
        audit::finds_a_person_by_id_by_name_and_by_the_whole_text,
        list::lists_each_sender_once,
        audit::prunes_old_records,
        held::travels_when_it_is_released,
        held::never_travels_when_it_is_dropped,
        held::nobody_else_moves_a_held_one,
        held::expires_while_it_is_held,
        held::keeps_its_priority_and_its_schedule,
        held::is_held_once_however_often_it_comes,
        held::tells_what_is_held_and_for_whom,
        held::counts_what_is_still_held_for_each_target,
        held::releases_more_than_the_backlog_may_hold,
        held::wakes_the_dispatcher_when_it_is_released,
        backfills::held_copies_pass_a_full_backlog_and_are_released_in_the_order_of_their_writes,
        backfills::a_publication_records_each_subscriber_once,
        dead_groups::groups_by_type_and_by_the_reason_in_the_last_response,
        archive::keeps_what_has_ended,
        archive::forgets_what_ended_long_ago,
        erasure::removes_content_metadata_and_responses_and_keeps_the_record,
        erasure::leaves_open_messages_and_dead_letters,
        erasure::keeps_the_record_of_a_fan_out,
        erasure::removes_the_ordering_key_only_with_the_formats_of_0_7,
        erasure::does_not_free_a_key_that_waits_for_the_holder_of_the_message,
        erasure::an_erased_saga_stays_erased_when_it_is_archived_again,
    ]
}
