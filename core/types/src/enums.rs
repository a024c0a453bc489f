//! The fields of the shared bodies that have a fixed set of values. Each set is a schema of the OpenAPI
//! document.
//!
//! Requests hold these types. Responses hold text and name the type in `value_type`, because a newer node may
//! add a value.

#![expect(missing_docs, reason = "the comment of an enum explains its words, where OpenAPI shows it")]

use serde::{Deserialize, Serialize};
use strum::{EnumString, IntoStaticStr, VariantNames};

/// A text is none of the words of an enum.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("must be {}", alternatives(.0))]
pub struct UnknownWord(&'static [&'static str]);

impl UnknownWord {
    /// The error for a text that is no word of `T`, in the form that strum's `parse_err_fn` takes.
    #[must_use]
    pub const fn of<T: VariantNames>(_text: &str) -> Self {
        Self(T::VARIANTS)
    }
}

/// For example `"a", "b" or "c"`.
fn alternatives(words: &[&str]) -> String {
    let mut quoted: Vec<_> = words.iter().map(|word| format!("\"{word}\"")).collect();
    let last = quoted.pop().unwrap_or_default();

    if quoted.is_empty() { last } else { format!("{} or {last}", quoted.join(", ")) }
}

/// Declares enums that all have the same derives, which would take more lines than their variants. The word
/// of a variant is its name in snake case.
macro_rules! enums {
    ($($(#[$($attribute:tt)+])+ $name:ident { $($(#[$default:ident])? $variant:ident),+ $(,)? })+) => {$(
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[derive(EnumString, IntoStaticStr, VariantNames)]
        #[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
        #[serde(rename_all = "snake_case")]
        #[strum(serialize_all = "snake_case", const_into_str)]
        #[strum(parse_err_ty = UnknownWord, parse_err_fn = UnknownWord::of::<Self>)]
        $(#[$($attribute)+])+
        pub enum $name {
            $($(#[$default])? $variant,)+
        }

        impl $name {
            /// The words of all variants.
            pub const WORDS: &[&str] = Self::VARIANTS;
        }
    )+};
}

enums! {
    /// The state of a message.
    MessageStatus {
        Held, Pending, Delivering, Retrying, Delivered, Cancelled, Expired, DeadLetter, Discarded,
    }

    /// How an attempt to deliver ended.
    AttemptOutcome { Delivered, Failed, Rejected, NotSent, NoAnswer, HubFault }

    /// Why a target gave no answer. `retry_after`: it asked for a pause. `reply_cut`: its reply was not kept.
    /// `damaged`: the node's copy of the message is damaged. `snoozed`: it asked for a delay that uses no
    /// retry.
    ErrorClass {
        NameNotFound, Connect, ConnectTimeout, Tls, Broken, Timeout, Guarded, Proxy, Local, LeaseExpired,
        RetryAfter, ReplyCut, Damaged, Snoozed,
    }

    /// What a consumer does with a message. `release`: it has not begun the work.
    ResultAction { Ack, Nack, Release }

    /// What a consumer cannot read. `type`: it has no handler. `content`: that does not fit the handler.
    UnreadablePart { Type, Content }

    /// Why the hub gave up on a message.
    DeadReason { Gone, Rejected, Exhausted, TooOld, NoTarget, BacklogFull, AccessDenied }

    /// What a message or a saga waits for.
    WaitReason {
        Answer, Transaction, Sender, ClusterResume, TransactionsResume, Registration, ServiceResume, Instance,
        CircuitBreaker, RetryAfter, HubFault, Schedule, Retry, Turn, Replay, Ack, Consumer, OrderingKey,
        FanOut, Backfill, Operator, Signal, TenantPaused, TenantLimit, Snooze,
    }

    /// The limit that keeps due messages of a service waiting.
    DeliveryLimit {
        SlowStart, Capacity, MaxConcurrency, Rate, Slots, Bytes, Instances, Rejections, Errors, Timeouts,
        RetryAfter, Breaker,
    }

    /// What the relays of a service report about its outbox table.
    OutboxStatus { Working, Stopped, Stuck, Failing, Shared, Silent }

    /// What delays a message beyond its own schedule.
    HeldBackBy { Pause, CircuitBreaker, RetryAfter, HubFault }

    /// What a job does with each message.
    JobAction { Replay, Discard, Cancel, Resend, Erase, Backfill }

    /// The state of a job.
    JobStatus { Running, Waiting, Stopping, Stopped, Finished }

    /// What a replay does with a dead letter that would arrive after newer messages of its ordering key.
    OutOfOrder { Send, Skip }

    /// Why a saga compensates.
    SagaCause { Rejected, Failed, Timeout, Aborted }

    /// An operator's word on a stuck step.
    SagaResolution { Done, Failed }

    /// How a service gets its messages.
    DeliveryMode { Push, Pull }

    /// What a dead letter does to its ordering key.
    KeyOrdering { SkipDeadLetters, Strict }

    /// What the body of a pushed message holds.
    BodyFormat { Envelope, Content }

    /// How the `Idempotency-Key` header is written.
    KeyForm { Bare, Quoted }

    /// How instances are checked.
    HealthCheckKind { Http, Tcp, Ttl, None }

    /// How a service gets its messages, or that it is a topic.
    ServiceMode { Push, Pull, Topic }

    /// Health of a service.
    ServiceStatus { Passing, Warning, Critical, Maintenance }

    /// Health of an instance.
    HealthView { Passing, Warning, Critical }

    /// Why an instance gets no calls for a while.
    RestReason { RetryAfter, HubFault }

    /// Why deliveries to a service are paused.
    PauseReason { Asked, Gone }

    /// Who has set a setting, a weight, or a field of a subscription, a schedule or an access rule. The value
    /// of a later one in this list overrides that of an earlier.
    SettingOwner { Registration, Manifest, Operator }

    /// What a rule does with a call that it does not allow: `enforce` refuses it, and `report` only counts
    /// it.
    #[derive(Default)]
    AccessMode { #[default] Enforce, Report }

    /// Whether a message does a step of a saga, or undoes it.
    SagaPhase { Action, Compensation }

    /// The state of a transaction.
    TransactionStatus { Active, Preparing, Prepared, Committing, Committed, Aborting, Aborted }

    /// The decision on a transaction.
    TransactionOutcome { Committed, Aborted }

    /// A participant's vote.
    Vote { Prepared, ReadOnly, No }

    /// Whether a participant has followed the decision.
    BranchState { Open, Done, Stuck, Heuristic, Resolved }

    /// The state of a saga.
    SagaStatus { Running, Compensating, Stuck, Completed, Compensated }

    /// Why a saga needs an operator.
    SagaStuckReason { PivotUnknown, ActionFailed, CompensationFailed, Restored }

    /// The state of a saga's step.
    SagaStepStatus {
        Pending, Running, Waiting, Done, Rejected, Failed, Compensating, Compensated, Stuck, Skipped,
    }

    /// How a saga's message has ended. `not_sent`: it never arrived. `failed`: it may have.
    SagaMessageOutcome { Delivered, Rejected, NotSent, Failed }

    /// What happens if a run is due while the last message is open.
    OverlapPolicy { Allow, Skip }

    /// Which of the missed runs is sent.
    CatchUpPolicy { Last, None }

    /// Why a run was left out.
    SkipReason { Overlap, Missed, Denied }

    /// Whether participants and messages have followed a decision.
    Phase2 { Done, Pending, Split }

    /// What an entry of a timeline is. `copy`: a subscriber's copy of a publication.
    TimelineKind { Transaction, Saga, Message, Copy }

    /// What a participant is asked to do.
    ParticipantPhase { Prepare, Commit, Abort }

    /// What a participant has done.
    ParticipantState { Working, Prepared, ReadOnly, Committed, Aborted }

    /// The limit of a backlog.
    BacklogBound { Count, Bytes, Age, Scheduled }

    /// What is known about the outcome of a request that failed.
    RequestOutcome { Unknown, Committed, Aborted }

    /// A group of nodes that replicate the same data.
    #[derive(strum::Display)]
    Group { Control, Messages }
}

impl AccessMode {
    /// All modes.
    pub const ALL: [Self; 2] = [Self::Enforce, Self::Report];
}

impl SettingOwner {
    /// As a sentence names it.
    #[must_use]
    pub const fn with_article(self) -> &'static str {
        match self {
            Self::Registration => "a registration",
            Self::Manifest => "a manifest",
            Self::Operator => "an operator",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_word_is_answered_with_those_that_are_valid() {
        assert_eq!("pull".parse(), Ok(DeliveryMode::Pull));

        let two = "Pull".parse::<DeliveryMode>().unwrap_err();
        assert_eq!(two.to_string(), r#"must be "push" or "pull""#);

        let four = "".parse::<HealthCheckKind>().unwrap_err();
        assert_eq!(four.to_string(), r#"must be "http", "tcp", "ttl" or "none""#);
    }
}
