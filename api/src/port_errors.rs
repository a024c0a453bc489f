//! Converts all errors from the ports to problems.

use std::time::Duration;

use hub_core::access::{Denial, Scope};
use hub_core::backlog::BacklogBound;
use hub_core::breaker::Refused;
use hub_core::control::Refusal;
use hub_core::error::{FieldError, code};
use hub_core::job::MAX_RUNNING;
use hub_core::ownership::Conflict;
use hub_core::port::{AcceptRefusal, ClusterError, ProposeError, ReadError, StoreError};
use hub_core::registry::DeliveryMode;
use hub_core::topic::MAX_SUBSCRIBERS;
use hub_core::transaction::{self, MAX_PARTICIPANT_METADATA_TOTAL};
use hub_core::{saga, schedule};

use crate::problem::Problem;

/// How long to wait before a retry, if the port does not say.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// How long to wait when something is being repaired rather than busy.
const RETRY_AFTER_SLOW: Duration = Duration::from_secs(5);

/// The problem for a failed read of the store. Its outcome is never unknown: it can simply be repeated.
pub(crate) fn read_problem(error: StoreError) -> Problem {
    match error {
        StoreError::Unknown(reason) => Problem::new(code::STORE_UNAVAILABLE, reason).retry_after(RETRY_AFTER),
        other => other.into(),
    }
}

impl From<StoreError> for Problem {
    fn from(error: StoreError) -> Self {
        match error {
            StoreError::Unavailable { reason, retryable } => {
                let problem = Self::new(code::STORE_UNAVAILABLE, format!("{reason}; nothing was changed"));
                if retryable {
                    problem.retry_after(RETRY_AFTER)
                } else {
                    problem.retry_after(RETRY_AFTER_SLOW)
                }
            }
            StoreError::DiskLow => {
                Self::new(code::DISK_LOW, "free disk space is below the limit: no new messages are accepted")
                    .retry_after(RETRY_AFTER_SLOW)
            }
            StoreError::Overloaded => Self::new(code::OVERLOADED, "too many writes are waiting on this node")
                .retry_after(RETRY_AFTER),
            StoreError::TooLarge { bytes } => Self::new(
                code::TOO_LARGE,
                format!("the write takes {bytes} bytes, more than one log entry may hold"),
            ),
            StoreError::Unknown(reason) => unknown_outcome(&reason),
            StoreError::Corrupt(reason) => {
                tracing::error!(reason, "the message store found damaged data");
                Self::new(code::INTERNAL, format!("this node's copy of the data is damaged: {reason}"))
            }
        }
    }
}

impl From<Denial> for Problem {
    fn from(denial: Denial) -> Self {
        Self::new(code::ACCESS_DENIED, denial.to_string())
    }
}

impl From<ProposeError> for Problem {
    fn from(error: ProposeError) -> Self {
        match error {
            ProposeError::NoLeader | ProposeError::LeadershipMoved => no_leader(),
            ProposeError::Overloaded => {
                Self::new(code::OVERLOADED, "too many changes are waiting on this node")
                    .retry_after(RETRY_AFTER)
            }
            ProposeError::TooLarge { bytes } => Self::new(
                code::TOO_LARGE,
                format!("the command takes {bytes} bytes, more than one log entry may hold"),
            ),
            ProposeError::Unsupported => {
                Self::new(code::NOT_BUILT, "the leader runs a version that does not support this change")
            }
            ProposeError::Stopped => stopping(),
            ProposeError::Unknown(reason) => unknown_outcome(&reason),
        }
    }
}

impl From<ReadError> for Problem {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::NoLeader => no_leader(),
            ReadError::Behind => Self::new(
                code::NODE_BEHIND,
                "this node did not catch up in time; to read its current state, use `?consistency=stale`",
            )
            .retry_after(RETRY_AFTER),
            ReadError::Stopped => stopping(),
        }
    }
}

impl From<ClusterError> for Problem {
    fn from(error: ClusterError) -> Self {
        match error {
            ClusterError::NoNode => Self::new(code::NO_NODE, "the cluster has no node with this id"),
            ClusterError::NoGroup(group) => Self::new(
                code::NO_GROUP,
                format!("there is no group {}: the messages are stored in a database", group.into_str()),
            ),
            ClusterError::Unsafe(reason) => Self::new(code::UNSAFE, reason),
            ClusterError::Unfinished(reason) => {
                let detail = format!(
                    "not finished in time: {reason}; `message-hub cluster status` shows what was done"
                );
                Self::new(code::UNKNOWN_OUTCOME, detail).outcome_unknown()
            }
            ClusterError::Propose(error) => error.into(),
        }
    }
}

impl From<Refusal> for Problem {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::NoService => Self::new(code::NO_SERVICE, "no service with this name is registered"),
            Refusal::NoInstance => Self::new(code::NO_INSTANCE, "the service has no instance with this id"),
            Refusal::Revision { current: 0 } => Self::new(code::REVISION, "the service is not registered"),
            Refusal::Revision { current } => {
                Self::new(code::REVISION, format!("the service is at revision {current}"))
            }
            Refusal::RegistryFull => Self::new(code::REGISTRY_FULL, "the registry is full"),
            Refusal::Invalid { field, problem } => {
                Self::fields(vec![FieldError::invalid(&*field, &*problem)])
            }
            Refusal::NoNode => Self::new(code::NO_NODE, "the cluster has no node with this id"),
            Refusal::RequestTableFull => {
                Self::new(code::OVERLOADED, "too many changes within a minute").retry_after(RETRY_AFTER_SLOW)
            }
            Refusal::RequestReused => Self::new(
                code::KEY_REUSED,
                "this Idempotency-Key was used for another request within the last minute",
            ),
            Refusal::Breaker(Refused::Stale { current }) => {
                Self::new(code::BREAKER_EPOCH, format!("the breaker is at epoch {current}"))
            }
            Refusal::Transaction(refused) => refused.into(),
            Refusal::Saga(refused) => refused.into(),
            Refusal::Schedule(refused) => refused.into(),
            Refusal::NoJob => Self::new(code::NO_JOB, "no job here has this number, or it is forgotten"),
            Refusal::TooManyJobs => {
                let detail = format!("{MAX_RUNNING} jobs run: wait until one ends, or stop one");
                Self::new(code::TOO_MANY_JOBS, detail).retry_after(RETRY_AFTER_SLOW)
            }
            Refusal::OperatorDecision => {
                let detail = "this would undo the decision of an operator or a manager, which the scope cluster:admin allows";
                Self::new(code::SCOPE, detail).required_scope(Scope::ClusterAdmin)
            }
            Refusal::WrongMode(DeliveryMode::Topic) => {
                Self::new(code::WRONG_MODE, "this name belongs to a topic, not to a service")
            }
            Refusal::WrongMode(mode) => Self::new(
                code::WRONG_MODE,
                format!("this name belongs to a service with the mode `{}`", mode.into_str()),
            ),
            Refusal::NoTopic => Self::new(code::NO_TOPIC, "no topic has this name"),
            Refusal::NoSubscription => {
                Self::new(code::NO_SUBSCRIPTION, "the service has no subscription to this topic")
            }
            Refusal::TooManySubscribers => Self::new(
                code::TOO_MANY_SUBSCRIBERS,
                format!("the topic has {MAX_SUBSCRIBERS} subscribers, the limit"),
            ),
            Refusal::SecretMismatch => {
                Self::new(code::SECRET_MISMATCH, "`signing_secret` is not a valid secret of this service")
            }
            Refusal::Owner(conflict) => conflict.into(),
            Refusal::IdentityTaken | Refusal::Breaker(_) => {
                tracing::error!("an API request was refused as if it came from a node");
                Self::internal()
            }
        }
    }
}

impl From<Conflict> for Problem {
    fn from(conflict: Conflict) -> Self {
        Self::new(code::OTHER_OWNER, format!("nothing was changed: {conflict}"))
    }
}

impl From<transaction::Refused> for Problem {
    fn from(refused: transaction::Refused) -> Self {
        use transaction::Refused as R;
        match refused {
            R::Missing => {
                Self::new(code::TRANSACTION_GONE, "the transaction has ended, and its record was deleted")
            }
            R::NotActive { status } => {
                let detail = format!("the transaction is {status}: nothing more can join");
                Self::new(code::TRANSACTION_NOT_ACTIVE, detail).transaction_status(status)
            }
            R::Version { current } => {
                Self::new(code::TRANSACTION_VERSION, format!("the transaction is at version {current}"))
            }
            R::BranchTaken { branch } => {
                let detail = format!("branch {branch} already exists: give each participant its own `id`");
                Self::new(code::BRANCH_TAKEN, detail)
            }
            R::NoParticipant { service } => {
                Self::new(code::UNKNOWN_PARTICIPANT, format!("no service {service} is registered"))
            }
            R::NoBranch => Self::new(code::NO_BRANCH, "the transaction has no branch with this id"),
            R::NotOpen => {
                let detail = "the branch has ended, or has not been sent a decision yet";
                Self::new(code::BRANCH_NOT_OPEN, detail)
            }
            R::TooMany { open } => {
                let detail = format!("{open} transactions are open or waiting to be archived");
                Self::new(code::TOO_MANY_TRANSACTIONS, detail).retry_after(RETRY_AFTER)
            }
            R::MetadataFull => {
                let max_mib = MAX_PARTICIPANT_METADATA_TOTAL >> 20;
                let detail = format!(
                    "open transactions hold {max_mib} MiB of metadata for single participants: the limit"
                );
                Self::new(code::TOO_MANY_TRANSACTIONS, detail).retry_after(RETRY_AFTER)
            }
            R::KeyReused => {
                Self::new(code::KEY_REUSED, "this Idempotency-Key was already used for another transaction")
            }
            R::BranchesOpen { open } => {
                let detail = format!("{open} of its branches belong to transactions that have not ended");
                Self::new(code::BRANCHES_OPEN, detail).retry_after(RETRY_AFTER_SLOW)
            }
        }
    }
}

impl From<saga::Refused> for Problem {
    fn from(refused: saga::Refused) -> Self {
        use saga::Refused as R;
        let problem = |code| Self::new(code, refused.to_string());
        match refused {
            R::Missing => problem(code::NO_SAGA),
            R::TooMany => problem(code::TOO_MANY_SAGAS).retry_after(RETRY_AFTER),
            R::KeyReused => problem(code::KEY_REUSED),
            R::PastPivot
            | R::NotStuck { .. }
            | R::OtherMove
            | R::NotPivot
            | R::NotWaiting
            | R::AbortPending => problem(code::SAGA_CONFLICT),
            R::KeyHeld { holder, status, is_rolling_back: false } => {
                problem(code::SAGA_KEY_HELD).saga(holder, status)
            }
            R::KeyHeld { holder, status, is_rolling_back: true } => {
                problem(code::SAGA_KEY_HELD).saga(holder, status).saga_compensating().retry_after(RETRY_AFTER)
            }
            R::LateSignal { .. } => problem(code::SIGNAL_LATE),
            R::OtherSignal { .. } => problem(code::SIGNAL_CONFLICT),
        }
    }
}

impl From<schedule::Refused> for Problem {
    fn from(refused: schedule::Refused) -> Self {
        use schedule::Refused as R;
        let problem = |code| Self::new(code, refused.to_string());
        match refused {
            R::Missing => problem(code::NO_SCHEDULE),
            R::Foreign => problem(code::FOREIGN_SERVICE).required_scope(Scope::MessagesAdmin),
            R::TooMany => problem(code::TOO_MANY_SCHEDULES),
            R::TooManyFirings => problem(code::OVERLOADED).retry_after(RETRY_AFTER_SLOW),
            R::DisabledByOperator => problem(code::SCOPE).required_scope(Scope::MessagesAdmin),
            R::RestoreHold => problem(code::UNSAFE),
        }
    }
}

impl From<AcceptRefusal> for Problem {
    fn from(refusal: AcceptRefusal) -> Self {
        match refusal {
            AcceptRefusal::KeyReused => {
                Self::new(code::KEY_REUSED, "this Idempotency-Key was already used for another body")
            }
            AcceptRefusal::BacklogFull { target, bound, retry_after } => {
                let (name, detail) = match bound {
                    BacklogBound::Count => ("count", format!("too many messages are waiting for {target}")),
                    BacklogBound::Bytes => {
                        ("bytes", format!("the messages waiting for {target} are too large in total"))
                    }
                    BacklogBound::Age => ("age", format!("messages have been waiting too long for {target}")),
                    BacklogBound::Scheduled => (
                        "scheduled",
                        format!(
                            "the messages scheduled for {target} have reached messages.scheduled_limit or messages.scheduled_bytes"
                        ),
                    ),
                };
                Self::new(code::BACKLOG_FULL, detail).bound(name).retry_after(retry_after)
            }
            AcceptRefusal::NotReplaceable => {
                let detail = "the message in `replaces` is no dead letter: somebody may have replayed, discarded or replaced it";
                Self::new(code::MESSAGE_CONFLICT, detail)
            }
            AcceptRefusal::Unstorable => {
                let detail = "holds a character that the message database cannot store: write it as an escape (\\u65e5)";
                Self::fields(vec![FieldError::invalid("", detail)])
            }
            AcceptRefusal::BatchRefused => {
                Self::new(code::BATCH_REFUSED, "another message of the batch was refused; nothing was stored")
            }
        }
    }
}

/// The problem when a node needs a leader to confirm its clock.
pub(crate) fn unsettled_clock() -> Problem {
    let detail = "no leader with a majority was found, and this node's clock is not confirmed yet (see /readyz); nothing was changed";
    Problem::new(code::NO_LEADER, detail).retry_after(RETRY_AFTER)
}

/// The problem when no leader was found in time, or there cannot be one.
pub(crate) fn no_leader() -> Problem {
    Problem::new(code::NO_LEADER, "no leader with a majority was found; nothing was changed")
        .retry_after(RETRY_AFTER)
}

fn stopping() -> Problem {
    Problem::new(code::DRAINING, "this node is stopping; use another one").retry_after(RETRY_AFTER)
}

fn unknown_outcome(reason: &str) -> Problem {
    Problem::new(
        code::UNKNOWN_OUTCOME,
        "the request may or may not have taken effect: repeat it with the same Idempotency-Key",
    )
    .with_cause(reason)
    .outcome_unknown()
}
