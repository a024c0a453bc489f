//! The fields and parameters that have a fixed set of values. Each set is a schema of the OpenAPI document,
//! which a field names in `value_type`. The sets of shared bodies are in `hub_types`.

use hub_core::{job, outlier, port, saga, schedule, transaction};
pub use hub_types::enums::*;
use utoipa::openapi::{ObjectBuilder, RefOr, Schema, Type};
use utoipa::{PartialSchema, ToSchema};

/// The names of all variants of a type. It does not compile if one is left out.
macro_rules! all {
    ($type:ty: $($variant:ident),+) => {{
        const fn complete(value: $type) {
            match value { $(<$type>::$variant => {})+ }
        }
        const _: fn($type) = complete;
        const VALUES: &[&str] = &[$(<$type>::$variant.as_str()),+];
        VALUES
    }};
}

/// Declares a schema for each set of words. `hub_core` knows nothing of the document, so its enums cannot
/// derive one.
macro_rules! schemas {
    ($(#[doc = $doc:tt] $name:ident = $words:expr;)+) => {$(
        #[doc = $doc]
        pub struct $name;

        impl PartialSchema for $name {
            fn schema() -> RefOr<Schema> {
                string_enum($doc, $words)
            }
        }

        impl ToSchema for $name {}
    )+};
}

fn string_enum(doc: &str, words: &[&str]) -> RefOr<Schema> {
    let text = ObjectBuilder::new().schema_type(Type::String).description(Some(doc.trim()));
    text.enum_values(Some(words.iter().copied())).into()
}

schemas! {
    /// The state of a job.
    JobStatus = all!(job::Status: Running, Waiting, Stopping, Stopped, Finished);

    /// The limit of a backlog.
    BacklogBound = &["count", "bytes", "age", "scheduled"];

    /// The state of a transaction.
    TransactionStatus =
        all!(transaction::Status: Active, Preparing, Prepared, Committing, Committed, Aborting, Aborted);

    /// The decision on a transaction.
    TransactionOutcome = all!(transaction::Outcome: Committed, Aborted);

    /// What is known about the outcome of a request that failed.
    RequestOutcome = &["unknown", "committed", "aborted"];

    /// The state of a transaction, or `pending` for every state before its end.
    TransactionStatusFilter =
        &["active", "preparing", "prepared", "committing", "committed", "aborting", "aborted", "pending"];

    /// How a transaction begins.
    TransactionMode = &["one_shot"];

    /// A participant's vote.
    Vote = &["prepared", "read_only", "no"];

    /// Whether a participant has followed the decision.
    BranchState = &["open", "done", "stuck", "heuristic", "resolved"];

    /// What a participant is asked to do.
    ParticipantPhase = all!(transaction::Call: Prepare, Commit, Abort);

    /// What a participant has done.
    ParticipantState = all!(transaction::BranchState: Working, Prepared, ReadOnly, Committed, Aborted);

    /// The state of a saga.
    SagaStatus = all!(saga::Status: Running, Compensating, Stuck, Completed, Compensated);

    /// The state of a saga that has not ended.
    OpenSagaStatus = &["running", "compensating", "stuck"];

    /// The state of a saga, or `ended` for both final states.
    SagaStatusFilter = &["running", "compensating", "stuck", "completed", "compensated", "ended"];

    /// Why a saga compensates.
    SagaCause = all!(saga::Cause: Rejected, Failed, Timeout, Aborted);

    /// Why a saga needs an operator.
    SagaStuckReason = all!(saga::StuckReason: PivotUnknown, ActionFailed, CompensationFailed, Restored);

    /// The state of a saga's step.
    SagaStepStatus =
        &["pending", "running", "waiting", "done", "rejected", "failed", "compensating", "compensated", "stuck", "skipped"];

    /// How a saga's message has ended. `not_sent`: it never arrived. `failed`: it may have.
    SagaMessageOutcome = all!(saga::Outcome: Delivered, Rejected, NotSent, Failed);

    /// What happens if a run is due while the last message is open.
    OverlapPolicy = all!(schedule::Overlap: Allow, Skip);

    /// Which of the missed runs is sent.
    CatchUpPolicy = all!(schedule::CatchUp: Last, None);

    /// Why a run was left out.
    SkipReason = all!(schedule::SkipReason: Overlap, Missed, Denied);

    /// The result of a check.
    CheckStatus = all!(port::CheckStatus: Ok, Degraded, Failing);

    /// Why an instance gets no calls for a while.
    RestReason = all!(outlier::CooldownCause: Throttled, HubFault);

    /// The role of a node.
    NodeRole = all!(port::Role: Voter, Learner);

    /// How a node treats encryption between nodes.
    Encryption = &["off", "allow", "require"];

    /// Whether an answer may lag.
    Consistency = &["linearizable", "stale"];
}

#[cfg(test)]
mod tests {
    use hub_core::{delivery, message, registry};

    use super::*;

    #[test]
    fn the_shared_enums_have_the_words_of_the_core() {
        assert_eq!(MessageStatus::WORDS, message::Status::ALL.map(message::Status::as_str));
        assert_eq!(DeadReason::WORDS, delivery::DeadReason::ALL.map(delivery::DeadReason::as_str));
        assert_eq!(Group::WORDS, port::Group::ALL.map(port::Group::as_str));
        assert_eq!(KeyOrdering::WORDS, all!(registry::KeyOrdering: SkipDeadLetters, Strict));
        assert_eq!(BodyFormat::WORDS, all!(registry::BodyFormat: Envelope, Content));
        assert_eq!(KeyForm::WORDS, all!(registry::KeyFormat: Bare, Quoted));
        assert_eq!(ServiceMode::WORDS, all!(registry::DeliveryMode: Push, Pull, Topic));
        assert_eq!(PauseReason::WORDS, all!(registry::PauseCause: Asked, Gone));
        assert_eq!(JobAction::WORDS, all!(job::Action: Replay, Discard, Cancel, Resend, Erase, Backfill));
        assert_eq!(
            AttemptOutcome::WORDS,
            all!(delivery::AttemptOutcome: Delivered, Failed, Rejected, NotSent, NoAnswer, HubFault)
        );
    }
}
