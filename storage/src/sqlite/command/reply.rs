//! The replies of the `messages` group. The wire formats of version 1 are frozen.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use hub_core::backlog::BacklogBound;
use hub_core::codec::{self, CodecError, Envelope, Kind, decode_body};
use hub_core::delivery::Claim;
use hub_core::id::{MessageId, NodeId, RequestId};
use hub_core::message::Status;
use hub_core::port::{AcceptRefusal, Accepted, AckOutcome, CancelOutcome, DeadLetterOutcome, SweepReport};
use hub_core::time::Timestamp;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

const KIND_REPLY: Kind = 150;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GrantedClaim {
    pub message: MessageId,
    pub attempt: u32,
    /// End of the claim.
    pub lease_end: Timestamp,
    /// Counted retries so far.
    pub retry_count: u32,
}

impl GrantedClaim {
    /// Whether an earlier attempt has used no retry, as a snooze does not.
    pub(in crate::sqlite) const fn may_have_snoozes(&self) -> bool {
        self.attempt.saturating_sub(1) > self.retry_count
    }

    /// The full claim, requested by `owner` in `term`.
    #[must_use]
    pub const fn claim(&self, owner: NodeId, term: u64) -> Claim {
        Claim { message: self.message, owner, term, attempt: self.attempt, lease_end: self.lease_end }
    }
}

/// The reply to a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// The command was of a kind that may be skipped, and was skipped.
    Skipped,
    /// Reply to `Insert`: one result for each message, in order. The caller adds how long to wait after
    /// `BacklogFull`.
    Inserted(Vec<Result<Accepted, AcceptRefusal>>),
    /// Reply to `Cancel` and `CancelUntried`.
    Cancelled(CancelOutcome),
    /// Reply to `Replay` and `Discard`.
    DeadLetter(DeadLetterOutcome),
    /// Reply to `Claim`.
    Claimed(Vec<GrantedClaim>),
    /// Reply to `Settle`: one result for each settlement; `false` for those that came too late. Reply to
    /// `MakeDue`: one for each message; `false` for those that did not wait for a retry. Reply to
    /// `DropDeadLetters`: `false` if it was not a dead letter.
    Settled(Vec<bool>),
    /// Reply to `Sweep`.
    Swept(SweepReport),
    Audited,
    /// Reply to `EndHold` and `Erase`: the current status of each message; `None` if there is no such
    /// message.
    Statuses(Vec<Option<Status>>),
    Archived,
    /// Reply to `Ack`: one outcome for each message, in order.
    Acked(Vec<AckOutcome>),
}

#[derive(Serialize, Deserialize)]
enum ReplyV1 {
    Skipped,
    Inserted(Vec<InsertedV1>),
    Cancelled(CancelledV1),
    DeadLetter(DeadLetterV1),
    Claimed(Vec<GrantedV1>),
    Settled(Vec<bool>),
    Swept(SweptV1),
    Audited,
    HoldsEnded(Vec<Option<StatusV1>>),
    Archived,
    Acked(Vec<AckedV1>),
}

#[derive(Serialize, Deserialize)]
enum AckedV1 {
    Delivered,
    Repeated,
    Conflict(StatusV1),
    NotFound,
}

impl AckedV1 {
    fn of(outcome: AckOutcome) -> Self {
        match outcome {
            AckOutcome::Delivered => Self::Delivered,
            AckOutcome::Repeated => Self::Repeated,
            AckOutcome::Conflict(status) => Self::Conflict(StatusV1::of(status)),
            AckOutcome::NotFound => Self::NotFound,
        }
    }

    fn into_outcome(self) -> AckOutcome {
        match self {
            Self::Delivered => AckOutcome::Delivered,
            Self::Repeated => AckOutcome::Repeated,
            Self::Conflict(status) => AckOutcome::Conflict(status.into_status()),
            Self::NotFound => AckOutcome::NotFound,
        }
    }
}

#[derive(Serialize, Deserialize)]
enum InsertedV1 {
    Accepted { id: [u8; 16], created_at: i64, replayed: bool },
    KeyReused,
    BacklogFull { target: String },
    BatchRefused,
    BacklogTooLarge { target: String },
    BacklogOld { target: String },
    DeadLetter { id: [u8; 16], created_at: i64 },
    NotReplaceable,
    ScheduledFull { target: String },
}

#[derive(Serialize, Deserialize)]
enum CancelledV1 {
    Cancelled { may_have_arrived: bool },
    Conflict(StatusV1),
    NotFound,
}

#[derive(Serialize, Deserialize)]
enum DeadLetterV1 {
    Done(StatusV1),
    Conflict(StatusV1),
    Expired,
    NotFound,
}

#[derive(Serialize, Deserialize)]
struct GrantedV1 {
    message: [u8; 16],
    attempt: u32,
    lease_end: i64,
    retry_count: u32,
}

#[derive(Serialize, Deserialize)]
struct SweptV1 {
    expired: u64,
    dead_lettered: u64,
    pruned: u64,
    more: bool,
    next: Option<i64>,
}

#[derive(Serialize, Deserialize)]
enum StatusV1 {
    Held,
    Pending,
    Delivering,
    Retrying,
    Delivered,
    Cancelled,
    Expired,
    DeadLetter,
    Discarded,
}

impl StatusV1 {
    fn of(status: Status) -> Self {
        match status {
            Status::Held => Self::Held,
            Status::Pending => Self::Pending,
            Status::Delivering => Self::Delivering,
            Status::Retrying => Self::Retrying,
            Status::Delivered => Self::Delivered,
            Status::Cancelled => Self::Cancelled,
            Status::Expired => Self::Expired,
            Status::DeadLetter => Self::DeadLetter,
            Status::Discarded => Self::Discarded,
        }
    }

    fn into_status(self) -> Status {
        match self {
            Self::Held => Status::Held,
            Self::Pending => Status::Pending,
            Self::Delivering => Status::Delivering,
            Self::Retrying => Status::Retrying,
            Self::Delivered => Status::Delivered,
            Self::Cancelled => Status::Cancelled,
            Self::Expired => Status::Expired,
            Self::DeadLetter => Status::DeadLetter,
            Self::Discarded => Status::Discarded,
        }
    }
}

impl InsertedV1 {
    fn of(result: &Result<Accepted, AcceptRefusal>) -> Self {
        match result {
            Ok(accepted) if accepted.status == Status::DeadLetter => Self::DeadLetter {
                id: accepted.id.0.into_bytes(),
                created_at: accepted.created_at.as_millis(),
            },
            Ok(accepted) => Self::Accepted {
                id: accepted.id.0.into_bytes(),
                created_at: accepted.created_at.as_millis(),
                replayed: accepted.replayed,
            },
            Err(AcceptRefusal::KeyReused) => Self::KeyReused,
            Err(AcceptRefusal::BacklogFull { target, bound, .. }) => {
                let target = target.to_string();
                match bound {
                    BacklogBound::Count => Self::BacklogFull { target },
                    BacklogBound::Bytes => Self::BacklogTooLarge { target },
                    BacklogBound::Age => Self::BacklogOld { target },
                    BacklogBound::Scheduled => Self::ScheduledFull { target },
                }
            }
            Err(AcceptRefusal::NotReplaceable) => Self::NotReplaceable,
            // SQLite stores every text, so nothing is ever unfit here.
            Err(AcceptRefusal::BatchRefused | AcceptRefusal::Unstorable) => Self::BatchRefused,
        }
    }

    fn into_result(self) -> Result<Result<Accepted, AcceptRefusal>, CodecError> {
        Ok(match self {
            // Regardless of its current status: a repeat gets the same answer as the first request.
            Self::Accepted { id, created_at, replayed } => Ok(Accepted {
                id: MessageId(Uuid::from_bytes(id)),
                status: Status::Pending,
                created_at: Timestamp::from_millis(created_at),
                replayed,
            }),
            Self::DeadLetter { id, created_at } => Ok(Accepted {
                id: MessageId(Uuid::from_bytes(id)),
                status: Status::DeadLetter,
                created_at: Timestamp::from_millis(created_at),
                replayed: false,
            }),
            Self::KeyReused => Err(AcceptRefusal::KeyReused),
            Self::BacklogFull { target } => Err(backlog_full(&target, BacklogBound::Count)?),
            Self::BacklogTooLarge { target } => Err(backlog_full(&target, BacklogBound::Bytes)?),
            Self::BacklogOld { target } => Err(backlog_full(&target, BacklogBound::Age)?),
            Self::ScheduledFull { target } => Err(backlog_full(&target, BacklogBound::Scheduled)?),
            Self::NotReplaceable => Err(AcceptRefusal::NotReplaceable),
            Self::BatchRefused => Err(AcceptRefusal::BatchRefused),
        })
    }
}

fn backlog_full(target: &str, bound: BacklogBound) -> Result<AcceptRefusal, CodecError> {
    let target = target.parse().map_err(|error| CodecError::Body(format!("service name {error}")))?;
    Ok(AcceptRefusal::BacklogFull { target, bound, retry_after: Duration::ZERO })
}

impl ReplyV1 {
    fn of(reply: &Reply) -> Self {
        match reply {
            Reply::Skipped => Self::Skipped,
            Reply::Inserted(results) => Self::Inserted(results.iter().map(InsertedV1::of).collect()),
            Reply::Cancelled(outcome) => Self::Cancelled(match *outcome {
                CancelOutcome::Cancelled { may_have_arrived } => CancelledV1::Cancelled { may_have_arrived },
                CancelOutcome::Conflict(status) => CancelledV1::Conflict(StatusV1::of(status)),
                CancelOutcome::NotFound => CancelledV1::NotFound,
            }),
            Reply::DeadLetter(outcome) => Self::DeadLetter(match *outcome {
                DeadLetterOutcome::Done(status) => DeadLetterV1::Done(StatusV1::of(status)),
                DeadLetterOutcome::Conflict(status) => DeadLetterV1::Conflict(StatusV1::of(status)),
                DeadLetterOutcome::Expired => DeadLetterV1::Expired,
                DeadLetterOutcome::NotFound => DeadLetterV1::NotFound,
            }),
            Reply::Claimed(granted) => Self::Claimed(granted.iter().map(GrantedV1::of).collect()),
            Reply::Settled(results) => Self::Settled(results.clone()),
            Reply::Swept(report) => Self::Swept(SweptV1 {
                expired: report.expired,
                dead_lettered: report.dead_lettered,
                pruned: report.pruned,
                more: report.more,
                next: report.next.map(Timestamp::as_millis),
            }),
            Reply::Audited => Self::Audited,
            Reply::Statuses(all) => {
                Self::HoldsEnded(all.iter().map(|status| status.map(StatusV1::of)).collect())
            }
            Reply::Archived => Self::Archived,
            Reply::Acked(all) => Self::Acked(all.iter().copied().map(AckedV1::of).collect()),
        }
    }

    fn into_reply(self) -> Result<Reply, CodecError> {
        Ok(match self {
            Self::Skipped => Reply::Skipped,
            Self::Inserted(results) => {
                Reply::Inserted(results.into_iter().map(InsertedV1::into_result).collect::<Result<_, _>>()?)
            }
            Self::Cancelled(outcome) => Reply::Cancelled(match outcome {
                CancelledV1::Cancelled { may_have_arrived } => CancelOutcome::Cancelled { may_have_arrived },
                CancelledV1::Conflict(status) => CancelOutcome::Conflict(status.into_status()),
                CancelledV1::NotFound => CancelOutcome::NotFound,
            }),
            Self::DeadLetter(outcome) => Reply::DeadLetter(match outcome {
                DeadLetterV1::Done(status) => DeadLetterOutcome::Done(status.into_status()),
                DeadLetterV1::Conflict(status) => DeadLetterOutcome::Conflict(status.into_status()),
                DeadLetterV1::Expired => DeadLetterOutcome::Expired,
                DeadLetterV1::NotFound => DeadLetterOutcome::NotFound,
            }),
            Self::Claimed(granted) => {
                Reply::Claimed(granted.into_iter().map(GrantedV1::into_granted).collect())
            }
            Self::Settled(results) => Reply::Settled(results),
            Self::Swept(report) => Reply::Swept(SweepReport {
                expired: report.expired,
                dead_lettered: report.dead_lettered,
                dead: Vec::new(),
                pruned: report.pruned,
                more: report.more,
                next: report.next.map(Timestamp::from_millis),
            }),
            Self::Audited => Reply::Audited,
            Self::HoldsEnded(all) => {
                Reply::Statuses(all.into_iter().map(|status| status.map(StatusV1::into_status)).collect())
            }
            Self::Archived => Reply::Archived,
            Self::Acked(all) => Reply::Acked(all.into_iter().map(AckedV1::into_outcome).collect()),
        })
    }
}

impl GrantedV1 {
    fn of(granted: &GrantedClaim) -> Self {
        Self {
            message: granted.message.0.into_bytes(),
            attempt: granted.attempt,
            lease_end: granted.lease_end.as_millis(),
            retry_count: granted.retry_count,
        }
    }

    fn into_granted(self) -> GrantedClaim {
        GrantedClaim {
            message: MessageId(Uuid::from_bytes(self.message)),
            attempt: self.attempt,
            lease_end: Timestamp::from_millis(self.lease_end),
            retry_count: self.retry_count,
        }
    }
}

impl codec::Reply for Reply {
    fn encode(&self) -> Vec<u8> {
        let mut out = BytesMut::new();
        Envelope::required(KIND_REPLY, 1, &ReplyV1::of(self)).write(RequestId(Uuid::nil()), &mut out);
        out.into()
    }

    fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        let mut bytes = Bytes::copy_from_slice(bytes);
        let (_, envelope) = Envelope::read(&mut bytes)?;
        if (envelope.kind, envelope.version) != (KIND_REPLY, 1) {
            return Err(CodecError::Unknown { kind: envelope.kind, version: envelope.version });
        }
        decode_body::<ReplyV1>(&envelope.body)?.into_reply()
    }

    fn skipped() -> Self {
        Self::Skipped
    }
}
