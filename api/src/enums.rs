//! The fields and parameters that have a fixed set of values. Each set is a schema of the OpenAPI document,
//! which a field names in `value_type`. The sets of shared bodies are in `hub_types`.

pub use hub_types::enums::*;
use utoipa::openapi::{ObjectBuilder, RefOr, Schema, Type};
use utoipa::{PartialSchema, ToSchema};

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
    /// The state of a transaction, or `pending` for every state before its end.
    TransactionStatusFilter =
        &["active", "preparing", "prepared", "committing", "committed", "aborting", "aborted", "pending"];

    /// How a transaction begins.
    TransactionMode = &["one_shot"];

    /// The state of a saga that has not ended.
    OpenSagaStatus = &["running", "compensating", "stuck"];

    /// The state of a saga, or `ended` for both final states.
    SagaStatusFilter = &["running", "compensating", "stuck", "completed", "compensated", "ended"];

    /// Whether an answer may lag.
    Consistency = &["linearizable", "stale"];
}

#[cfg(test)]
mod tests {
    use hub_core::{job, message, port, registry, saga, schedule, transaction};
    use strum::VariantNames;

    use super::*;

    #[test]
    fn the_shared_enums_have_the_words_of_the_core() {
        assert_eq!(MessageStatus::WORDS, message::Status::VARIANTS);
        assert_eq!(DeadReason::WORDS, message::DeadReason::VARIANTS);
        assert_eq!(Group::WORDS, port::Group::VARIANTS);
        assert_eq!(KeyOrdering::WORDS, registry::KeyOrdering::VARIANTS);
        assert_eq!(BodyFormat::WORDS, registry::BodyFormat::VARIANTS);
        assert_eq!(KeyForm::WORDS, registry::KeyFormat::VARIANTS);
        assert_eq!(ServiceMode::WORDS, registry::DeliveryMode::VARIANTS);
        assert_eq!(PauseReason::WORDS, registry::PauseCause::VARIANTS);
        assert_eq!(RestReason::WORDS, hub_core::outlier::CooldownCause::VARIANTS);
        assert_eq!(JobAction::WORDS, job::Action::VARIANTS);
        assert_eq!(JobStatus::WORDS, job::Status::VARIANTS);
        assert_eq!(SagaCause::WORDS, hub_core::saga::Cause::VARIANTS);
        assert_eq!(TransactionStatus::WORDS, transaction::Status::VARIANTS);
        assert_eq!(TransactionOutcome::WORDS, transaction::Outcome::VARIANTS);
        assert_eq!(ParticipantPhase::WORDS, transaction::Call::VARIANTS);
        assert_eq!(ParticipantState::WORDS, transaction::BranchState::VARIANTS);
        assert_eq!(SagaStatus::WORDS, saga::Status::VARIANTS);
        assert_eq!(SagaStuckReason::WORDS, saga::StuckReason::VARIANTS);
        assert_eq!(SagaMessageOutcome::WORDS, saga::Outcome::VARIANTS);
        assert_eq!(OverlapPolicy::WORDS, schedule::Overlap::VARIANTS);
        assert_eq!(CatchUpPolicy::WORDS, schedule::CatchUp::VARIANTS);
        assert_eq!(SkipReason::WORDS, schedule::SkipReason::VARIANTS);
        assert_eq!(AttemptOutcome::WORDS, message::AttemptOutcome::VARIANTS);
    }
}
