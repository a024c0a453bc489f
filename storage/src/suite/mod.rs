//! The conformance suite of `MessageStore`, `TransactionStore`, `AuditLog` and `DeliveryQueue`: every store passes the same
//! cases, alone and replicated. That of `SharedCache` is in [`sharing`], that of `BreakerCopies` in [`copying`].
//!
//! A test builds a fresh [`Stage`] for each of [`cases`] and runs it there.

mod accepting;
mod archiving;
mod auditing;
pub mod copying;
mod dropping;
mod ending;
mod fairness;
mod grouping;
mod hands;
mod hastening;
mod holding;
mod kit;
mod listing;
mod local;
mod operating;
mod probing;
mod scheduling;
mod settling;
pub mod sharing;

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use hub_core::port::{AuditLog, BacklogLimits, DeliveryQueue, MessageStore, StoreError, TransactionStore};
use hub_core::time::Timestamp;

pub use archiving::ended;
pub use hands::{HANDS, make_partitions, turn_hands};
pub use kit::{Ids, ManualClock, RealClock, TestSlots, plain_message};
pub use local::{LocalReplicator, store_ports};

/// A store under test, and everything that it depends on.
pub struct Stage {
    /// The store. Its backlogs have the limits [`BACKLOG`].
    pub store: Arc<dyn MessageStore>,
    /// The part of the store that transactions use.
    pub transactions: Arc<dyn TransactionStore>,
    /// The part of the store that records operators' actions.
    pub audit: Arc<dyn AuditLog>,
    /// The queue of the node that delivers.
    pub queue: Arc<dyn DeliveryQueue>,
    /// The store's clock, which only the case moves.
    pub clock: Arc<ManualClock>,
    /// The delivery slots that the store asks for; none are free at first.
    pub slots: Arc<TestSlots>,
    /// Called and awaited after each move of the clock, so that a store with another clock, such as a server's, can move that
    /// one, too.
    pub moved: Option<Moved>,
    /// Whether messages go through a broker, so that none is claimed when it is accepted.
    pub has_broker: bool,
}

/// Moves another clock to a time.
pub type Moved = Arc<dyn Fn(Timestamp) -> Moving + Send + Sync>;
/// The pending move of a clock.
pub type Moving = Pin<Box<dyn Future<Output = Result<(), String>> + Send>>;

/// Maximum number of open messages of a target in the store under test.
pub const BACKLOG_BOUND: u64 = 40;

/// The backlog limits of the store under test.
pub const BACKLOG: BacklogLimits =
    BacklogLimits { count: BACKLOG_BOUND, bytes: 24 << 20, age: Some(Duration::from_secs(60 * 24 * 3600)) };

/// Maximum number of cases at a time, each on its own stage, if the store is a server. The cases mostly wait for it.
pub const AT_A_TIME: usize = 2;

/// What a store did wrong.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Failure(String);

impl From<hub_core::port::CopyError> for Failure {
    fn from(error: hub_core::port::CopyError) -> Self {
        Self(format!("copying failed: {error}"))
    }
}

impl From<StoreError> for Failure {
    fn from(error: StoreError) -> Self {
        Self(format!("store failed: {error}"))
    }
}

/// The result of a case.
pub type Verdict = Result<(), Failure>;
/// A running case.
pub type Running<'a> = Pin<Box<dyn Future<Output = Verdict> + Send + 'a>>;

/// One case.
pub struct Case {
    /// Its name.
    pub name: &'static str,
    /// Runs it on a fresh stage.
    pub run: for<'a> fn(&'a Stage) -> Running<'a>,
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
        vec![$(Case { name: stringify!($case), run: |stage| Box::pin($module::$case(stage)) }),+]
    };
}

/// All cases.
#[must_use]
pub fn cases() -> Vec<Case> {
    list![
        accepting::keeps_what_came,
        accepting::repeats_an_id,
        accepting::knows_keys_for_a_day,
        accepting::judges_a_batch_one_by_one,
        accepting::takes_an_atomic_batch_whole_or_not,
        accepting::bounds_the_backlog,
        accepting::bounds_the_backlog_in_bytes,
        accepting::bounds_the_backlog_in_age,
        accepting::hands_over_what_found_a_slot,
        settling::claims_by_priority_then_due,
        settling::only_a_broker_waits_for_results,
        settling::lets_none_wait_for_ever,
        settling::waits_for_the_due_time,
        settling::delivers_once,
        settling::retries,
        settling::gives_back_a_claim,
        settling::lets_a_lease_run_out,
        settling::buries,
        settling::counts,
        fairness::many_do_not_hold_up_few,
        operating::cancels_what_waits,
        operating::cancels_with_doubt,
        operating::replays_a_dead_letter,
        operating::discards_a_dead_letter,
        hastening::makes_planned_retries_due,
        hastening::leaves_times_that_others_have_set,
        hastening::does_a_part_at_a_time,
        probing::a_probe_is_the_newest_due_message_that_has_not_failed,
        probing::a_message_that_was_a_probe_is_not_claimed_again,
        probing::a_claim_carries_the_error_of_the_previous_attempt,
        ending::expires,
        ending::buries_the_old,
        ending::prunes_what_is_final,
        dropping::drops_old_dead_letters,
        dropping::an_old_message_that_died_lately_is_no_old_dead_letter,
        dropping::drops_the_first_dead_letters_up_to_one,
        dropping::the_target_with_the_most_bytes_loses_its_dead_letters_first,
        scheduling::counts_scheduled_messages_until_they_are_due,
        grouping::groups_by_cause,
        grouping::groups_only_the_newest,
        listing::pages_newest_first,
        listing::pages_are_bounded_in_bytes,
        listing::filters,
        listing::shows_each_its_own,
        auditing::writes_each_record_once,
        auditing::pages_and_filters,
        auditing::forgets_what_is_old,
        holding::travels_when_it_is_released,
        holding::never_travels_when_it_is_dropped,
        holding::nobody_else_moves_a_held_one,
        holding::expires_while_it_is_held,
        holding::keeps_its_priority_and_its_schedule,
        holding::is_held_once_however_often_it_comes,
        holding::tells_what_is_held_and_for_whom,
        holding::releases_more_than_the_backlog_may_hold,
        holding::wakes_the_dispatcher_when_it_is_released,
        archiving::keeps_what_has_ended,
        archiving::forgets_what_ended_long_ago,
    ]
}
