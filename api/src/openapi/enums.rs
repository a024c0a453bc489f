//! The texts that have a fixed set of values, with those values as the program writes them.

use hub_core::delivery::{AttemptOutcome, DeadReason};
use hub_core::outlier::CooldownCause;
use hub_core::port::{CheckStatus, Group, Role};
use hub_core::registry::{BodyFormat, DeliveryMode, KeyFormat, KeyOrdering, PauseCause};
use hub_core::transaction::{self, BranchState, Call};
use hub_core::{job, message, saga, schedule};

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

/// A fixed set of values, which is a schema of its own.
pub(super) struct StringEnum {
    /// The schema's name.
    pub(super) name: &'static str,
    /// What the values are about.
    pub(super) description: &'static str,
    /// The values.
    pub(super) values: &'static [&'static str],
    /// Where they are used: a property, and the schemas that have it.
    used_by: &'static [(&'static str, &'static [&'static str])],
}

impl StringEnum {
    /// Whether a property of a schema holds one of the values.
    pub(super) fn is_used(&self, schema: &str, property: &str) -> bool {
        self.used_by.iter().any(|(name, schemas)| *name == property && schemas.contains(&schema))
    }
}

const fn string_enum(
    name: &'static str,
    description: &'static str,
    values: &'static [&'static str],
    used_by: &'static [(&'static str, &'static [&'static str])],
) -> StringEnum {
    StringEnum { name, description, values, used_by }
}

/// All sets, apart from those that are types of the interface.
pub(super) const ALL: &[StringEnum] = &[
    string_enum(
        "MessageStatus",
        "The state of a message.",
        all!(message::Status: Held, Pending, Delivering, Retrying, Delivered, Cancelled, Expired, DeadLetter, Discarded),
        &[
            (
                "status",
                &[
                    "AcceptedView",
                    "CancelledView",
                    "DeadLetterView",
                    "HeldView",
                    "JobFilter",
                    "LeaseView",
                    "MessageOutcomeView",
                    "MessageView",
                    "SkippedMessageView",
                    "ScheduleRunView",
                    "TestView",
                ],
            ),
            ("message_status", &["Problem"]),
        ],
    ),
    string_enum(
        "AttemptOutcome",
        "How an attempt to deliver ended.",
        all!(AttemptOutcome: Delivered, Failed, Rejected, NotSent, NoAnswer, HubFault),
        &[("outcome", &["AttemptView"])],
    ),
    string_enum(
        "ErrorClass",
        "Why a target gave no answer. `retry_after`: it asked for a pause. `reply_cut`: its reply was not kept.",
        &[
            "name_not_found",
            "connect",
            "connect_timeout",
            "tls",
            "broken",
            "timeout",
            "guarded",
            "proxy",
            "local",
            "lease_expired",
            "retry_after",
            "reply_cut",
        ],
        &[("error_class", &["AttemptView"])],
    ),
    string_enum(
        "DeadReason",
        "Why the hub gave up on a message.",
        all!(DeadReason: Gone, Rejected, Exhausted, TooOld, NoTarget, BacklogFull),
        &[("reason", &["DeadLetterFilter", "DeadLetterGroup", "JobFilter", "MessageView"])],
    ),
    string_enum(
        "JobAction",
        "What a job does with each message.",
        all!(job::Action: Replay, Discard, Cancel, Resend, Erase, Backfill),
        &[("action", &["JobInput", "JobView"])],
    ),
    string_enum(
        "JobStatus",
        "The state of a job.",
        all!(job::Status: Running, Waiting, Stopping, Stopped, Finished),
        &[("status", &["JobView"])],
    ),
    string_enum(
        "WaitReason",
        "What a message or a saga waits for.",
        &[
            "answer",
            "transaction",
            "sender",
            "cluster_resume",
            "transactions_resume",
            "registration",
            "service_resume",
            "instance",
            "circuit_breaker",
            "retry_after",
            "hub_fault",
            "schedule",
            "retry",
            "turn",
            "replay",
            "ack",
            "consumer",
            "ordering_key",
            "fan_out",
            "backfill",
            "operator",
        ],
        &[("reason", &["WaitingFor"])],
    ),
    string_enum(
        "HeldBackBy",
        "What delays a message beyond its own schedule.",
        &["pause", "circuit_breaker", "retry_after", "hub_fault"],
        &[("held_back_by", &["MessageView"])],
    ),
    string_enum(
        "BacklogBound",
        "The limit of a backlog.",
        &["count", "bytes", "age"],
        &[("bound", &["Problem"])],
    ),
    string_enum(
        "TransactionStatus",
        "The state of a transaction.",
        all!(transaction::Status: Active, Preparing, Prepared, Committing, Committed, Aborting, Aborted),
        &[
            (
                "status",
                &[
                    "BegunView",
                    "DecidedView",
                    "OutcomeView",
                    "PreparedView",
                    "StepView",
                    "TransactionItem",
                    "TransactionView",
                ],
            ),
            ("transaction_status", &["Problem"]),
        ],
    ),
    string_enum(
        "TransactionOutcome",
        "The decision on a transaction.",
        all!(transaction::Outcome: Committed, Aborted),
        &[("outcome", &["DecidedView", "OutcomeView", "TransactionItem", "TransactionView"])],
    ),
    string_enum(
        "RequestOutcome",
        "What is known about the outcome of a request that failed.",
        &["unknown", "committed", "aborted"],
        &[("outcome", &["Problem"])],
    ),
    string_enum(
        "TransactionStatusFilter",
        "The state of a transaction, or `pending` for every state before its end.",
        &["active", "preparing", "prepared", "committing", "committed", "aborting", "aborted", "pending"],
        &[],
    ),
    string_enum("TransactionMode", "How a transaction begins.", &["one_shot"], &[]),
    string_enum(
        "Vote",
        "A participant's vote.",
        &["prepared", "read_only", "no"],
        &[("vote", &["BranchView", "BranchVote"])],
    ),
    string_enum(
        "BranchState",
        "Whether a participant has followed the decision.",
        &["open", "done", "stuck", "heuristic", "resolved"],
        &[("state", &["BranchView", "SplitView"])],
    ),
    string_enum(
        "ParticipantPhase",
        "What a participant is asked to do.",
        all!(Call: Prepare, Commit, Abort),
        &[("phase", &["ParticipantCall"])],
    ),
    string_enum(
        "ParticipantState",
        "What a participant has done.",
        all!(BranchState: Working, Prepared, ReadOnly, Committed, Aborted),
        &[("state", &["ParticipantAnswer"])],
    ),
    string_enum(
        "SagaStatus",
        "The state of a saga.",
        all!(saga::Status: Running, Compensating, Stuck, Completed, Compensated),
        &[("status", &["SagaItem", "SagaView"])],
    ),
    string_enum(
        "OpenSagaStatus",
        "The state of a saga that has not ended.",
        &["running", "compensating", "stuck"],
        &[],
    ),
    string_enum(
        "SagaStatusFilter",
        "The state of a saga, or `ended` for both final states.",
        &["running", "compensating", "stuck", "completed", "compensated", "ended"],
        &[],
    ),
    string_enum(
        "SagaCause",
        "Why a saga compensates.",
        all!(saga::Cause: Rejected, Failed, Timeout, Aborted),
        &[("cause", &["SagaItem", "SagaView"])],
    ),
    string_enum(
        "SagaStuckReason",
        "Why a saga needs an operator.",
        all!(saga::StuckReason: PivotUnknown, ActionFailed, CompensationFailed, Restored),
        &[("stuck_reason", &["SagaItem", "SagaView"])],
    ),
    string_enum(
        "SagaStepStatus",
        "The state of a saga's step.",
        &[
            "pending",
            "running",
            "done",
            "rejected",
            "failed",
            "compensating",
            "compensated",
            "stuck",
            "skipped",
        ],
        &[("status", &["SagaStepView"])],
    ),
    string_enum(
        "SagaMessageOutcome",
        "How a saga's message has ended. `not_sent`: it never arrived. `failed`: it may have.",
        all!(saga::Outcome: Delivered, Rejected, NotSent, Failed),
        &[("outcome", &["SagaMessageView"])],
    ),
    string_enum(
        "SagaResolution",
        "An operator's word on a stuck step.",
        &["done", "failed"],
        &[("outcome", &["SagaResolutionView", "SagaResolveInput"])],
    ),
    string_enum(
        "OverlapPolicy",
        "What happens if a run is due while the last message is open.",
        all!(schedule::Overlap: Allow, Skip),
        &[("overlap", &["ScheduleInput", "ScheduleView"])],
    ),
    string_enum(
        "CatchUpPolicy",
        "Which of the missed runs is sent.",
        all!(schedule::CatchUp: Last, None),
        &[("catch_up", &["ScheduleInput", "ScheduleView"])],
    ),
    string_enum(
        "SkipReason",
        "Why a run was left out.",
        all!(schedule::SkipReason: Overlap, Missed, Denied),
        &[("reason", &["ScheduleSkipView"])],
    ),
    string_enum(
        "CheckStatus",
        "The result of a check.",
        all!(CheckStatus: Ok, Degraded, Failing),
        &[("status", &["Check", "Health"])],
    ),
    string_enum(
        "DeliveryMode",
        "How a service gets its messages.",
        &[DeliveryMode::Push.as_str(), DeliveryMode::Pull.as_str()],
        &[("mode", &["DeliveryInput"])],
    ),
    string_enum(
        "ServiceMode",
        "How a service gets its messages, or that it is a topic.",
        all!(DeliveryMode: Push, Pull, Topic),
        &[("mode", &["DeliveryView", "HealthSummary"])],
    ),
    string_enum(
        "KeyOrdering",
        "What a dead letter does to its ordering key.",
        all!(KeyOrdering: SkipDeadLetters, Strict),
        &[("ordering", &["DeliveryInput", "DeliveryView"])],
    ),
    string_enum(
        "BodyFormat",
        "What the body of a pushed message holds.",
        all!(BodyFormat: Envelope, Content),
        &[("body", &["DeliveryInput", "DeliveryView"])],
    ),
    string_enum(
        "KeyForm",
        "How the `Idempotency-Key` header is written.",
        all!(KeyFormat: Bare, Quoted),
        &[("idempotency_key", &["DeliveryInput", "DeliveryView"])],
    ),
    string_enum(
        "HealthCheckKind",
        "How instances are checked.",
        &["http", "tcp", "ttl", "none"],
        &[("kind", &["HealthCheckInput", "HealthCheckView"])],
    ),
    string_enum(
        "PauseReason",
        "Why deliveries to a service are paused.",
        all!(PauseCause: Asked, Gone),
        &[("reason", &["ServicePause"])],
    ),
    string_enum(
        "RestReason",
        "Why an instance gets no calls for a while.",
        all!(CooldownCause: Throttled, HubFault),
        &[("reason", &["InstanceRest", "RestView"])],
    ),
    string_enum("NodeRole", "The role of a node.", all!(Role: Voter, Learner), &[("role", &["NodeView"])]),
    string_enum(
        "Encryption",
        "How a node treats encryption between nodes.",
        &["off", "allow", "require"],
        &[("tls", &["NodeView"])],
    ),
    string_enum(
        "Group",
        "A group of nodes that replicate the same data.",
        all!(Group: Control, Messages),
        &[("group", &["TransferInput", "TransferView"])],
    ),
    string_enum("Consistency", "Whether an answer may lag.", &["linearizable", "stale"], &[]),
];

/// The schema of a query parameter with a fixed set of values.
pub(super) fn of_parameter(operation: &str, name: &str) -> Option<&'static str> {
    Some(match (operation, name) {
        (_, "consistency") => "Consistency",
        ("listDeadLetters", "reason") => "DeadReason",
        ("listMessages", "status") => "MessageStatus",
        ("listTransactions", "status") => "TransactionStatusFilter",
        ("listSagas", "status") => "SagaStatusFilter",
        ("beginTransaction", "mode") => "TransactionMode",
        ("listServices" | "listServiceHealth" | "watchServices", "status") => "ServiceStatus",
        ("listBreakers" | "watchBreakers", "state") => "StateView",
        _ => return None,
    })
}
