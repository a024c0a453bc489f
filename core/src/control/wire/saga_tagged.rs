//! The last version of a saga, of its start and of its signals, with [tagged fields](super::tagged).
//!
//! Times are milliseconds since 1970, and ids are their 16 bytes.

use std::sync::Arc;
use std::time::Duration;

use prost::{Enumeration, Message};
use uuid::Uuid;

use super::tagged::{self, malformed, narrow, parse};
use super::template::TemplateV2;
use crate::codec::CodecError;
use crate::control::SagaCommand;
use crate::id::{MessageId, SagaId};
use crate::message::{Fingerprint, Template};
use crate::origin::SagaPhase;
use crate::saga::{
    Cause, Definition, LateSignal, Limits, Move, Outcome, Progress, Report, Resolution, Saga, Signal,
    SignalContent, Step, StuckReason, Wait,
};
use crate::time::Timestamp;

#[derive(Clone, PartialEq, Message)]
pub(super) struct SagaV4 {
    #[prost(bytes = "vec", tag = "1")]
    id: Vec<u8>,
    #[prost(message, required, tag = "2")]
    definition: DefinitionV2,
    #[prost(enumeration = "ProgressV2", tag = "3")]
    progress: i32,
    #[prost(enumeration = "CauseV2", optional, tag = "4")]
    cause: Option<i32>,
    #[prost(bool, tag = "5")]
    was_restored: bool,
    #[prost(message, repeated, tag = "6")]
    history: Vec<MoveV2>,
    #[prost(message, required, tag = "7")]
    current: MoveV2,
    #[prost(int64, tag = "8")]
    created_at: i64,
    #[prost(int64, tag = "9")]
    updated_at: i64,
    #[prost(int64, optional, tag = "10")]
    erased_at: Option<i64>,
    #[prost(bool, tag = "11")]
    is_abort_pending: bool,
    #[prost(message, repeated, tag = "12")]
    signals: Vec<SignalV1>,
    #[prost(uint64, tag = "13")]
    waited_ms: u64,
}

impl From<&Saga> for SagaV4 {
    fn from(saga: &Saga) -> Self {
        Self {
            id: saga.id.0.into(),
            definition: (&*saga.definition).into(),
            progress: ProgressV2::from(saga.progress).into(),
            cause: saga.cause.map(|cause| CauseV2::from(cause).into()),
            was_restored: saga.was_restored,
            history: saga.history.iter().map(Into::into).collect(),
            current: (&saga.current).into(),
            created_at: saga.created_at.as_millis(),
            updated_at: saga.updated_at.as_millis(),
            erased_at: saga.erased_at.map(Timestamp::as_millis),
            is_abort_pending: saga.is_abort_pending,
            signals: saga.signals.iter().map(Into::into).collect(),
            waited_ms: saga.waited.as_millis() as u64,
        }
    }
}

impl TryFrom<SagaV4> for Saga {
    type Error = CodecError;

    fn try_from(stored: SagaV4) -> Result<Self, CodecError> {
        let cause = stored.cause.map(CauseV2::try_from).transpose().map_err(malformed)?;

        Ok(Self {
            id: SagaId(uuid(&stored.id)?),
            definition: Arc::new(stored.definition.try_into()?),
            progress: ProgressV2::try_from(stored.progress).map_err(malformed)?.into(),
            cause: cause.map(Into::into),
            was_restored: stored.was_restored,
            history: try_convert_all(stored.history)?,
            current: stored.current.try_into()?,
            created_at: Timestamp::from_millis(stored.created_at),
            updated_at: Timestamp::from_millis(stored.updated_at),
            erased_at: stored.erased_at.map(Timestamp::from_millis),
            is_abort_pending: stored.is_abort_pending,
            signals: try_convert_all(stored.signals)?,
            waited: Duration::from_millis(stored.waited_ms),
        })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Enumeration)]
enum ProgressV2 {
    Active = 0,
    Completed = 1,
    Compensated = 2,
    PivotUnknown = 3,
    ActionFailed = 4,
    CompensationFailed = 5,
    Restored = 6,
}

impl From<Progress> for ProgressV2 {
    fn from(progress: Progress) -> Self {
        match progress {
            Progress::Active => Self::Active,
            Progress::Completed => Self::Completed,
            Progress::Compensated => Self::Compensated,
            Progress::Stuck { reason: StuckReason::PivotUnknown } => Self::PivotUnknown,
            Progress::Stuck { reason: StuckReason::ActionFailed } => Self::ActionFailed,
            Progress::Stuck { reason: StuckReason::CompensationFailed } => Self::CompensationFailed,
            Progress::Stuck { reason: StuckReason::Restored } => Self::Restored,
        }
    }
}

impl From<ProgressV2> for Progress {
    fn from(progress: ProgressV2) -> Self {
        match progress {
            ProgressV2::Active => Self::Active,
            ProgressV2::Completed => Self::Completed,
            ProgressV2::Compensated => Self::Compensated,
            ProgressV2::PivotUnknown => Self::Stuck { reason: StuckReason::PivotUnknown },
            ProgressV2::ActionFailed => Self::Stuck { reason: StuckReason::ActionFailed },
            ProgressV2::CompensationFailed => Self::Stuck { reason: StuckReason::CompensationFailed },
            ProgressV2::Restored => Self::Stuck { reason: StuckReason::Restored },
        }
    }
}

tagged::enumeration!(CauseV2 of Cause { Rejected = 0, Failed = 1, Timeout = 2, Aborted = 3 });
tagged::enumeration!(PhaseV2 of SagaPhase { Action = 0, Compensation = 1 });
tagged::enumeration!(OutcomeV2 of Outcome { Delivered = 0, Rejected = 1, NotSent = 2, Failed = 3 });

#[derive(Clone, PartialEq, Message)]
struct DefinitionV2 {
    #[prost(string, tag = "1")]
    owner: String,
    #[prost(message, optional, tag = "2")]
    idempotency_key: Option<IdempotencyKeyV1>,
    #[prost(uint32, tag = "3")]
    timeout_s: u32,
    #[prost(message, repeated, tag = "4")]
    steps: Vec<StepV2>,
    #[prost(message, optional, tag = "5")]
    on_end: Option<TemplateV2>,
    #[prost(string, optional, tag = "6")]
    traceparent: Option<String>,
    #[prost(string, optional, tag = "7")]
    key: Option<String>,
}

#[derive(Clone, PartialEq, Message)]
struct IdempotencyKeyV1 {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(bytes = "vec", tag = "2")]
    fingerprint: Vec<u8>,
}

impl From<&Definition> for DefinitionV2 {
    fn from(definition: &Definition) -> Self {
        let idempotency_key = definition.idempotency_key.as_ref();

        Self {
            owner: String::from(&*definition.owner),
            idempotency_key: idempotency_key.map(|(key, fingerprint)| IdempotencyKeyV1 {
                key: String::from(&**key),
                fingerprint: fingerprint.0.into(),
            }),
            timeout_s: definition.timeout_s,
            steps: definition.steps.iter().map(Into::into).collect(),
            on_end: definition.on_end.as_ref().map(Into::into),
            traceparent: definition.traceparent.as_deref().map(str::to_owned),
            key: definition.key.as_deref().map(str::to_owned),
        }
    }
}

impl TryFrom<DefinitionV2> for Definition {
    type Error = CodecError;

    fn try_from(stored: DefinitionV2) -> Result<Self, CodecError> {
        let idempotency_key = match stored.idempotency_key {
            Some(stored) => Some((stored.key.into(), fingerprint(&stored.fingerprint)?)),
            None => None,
        };

        Ok(Self {
            owner: stored.owner.into(),
            idempotency_key,
            timeout_s: stored.timeout_s,
            steps: try_convert_all(stored.steps)?,
            on_end: stored.on_end.map(Template::try_from).transpose()?,
            traceparent: stored.traceparent.map(Into::into),
            key: stored.key.map(Into::into),
        })
    }
}

#[derive(Clone, PartialEq, Message)]
struct StepV2 {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    target: String,
    #[prost(message, optional, tag = "3")]
    action: Option<TemplateV2>,
    #[prost(message, optional, tag = "4")]
    compensation: Option<TemplateV2>,
    #[prost(bool, tag = "5")]
    is_pivot: bool,
    #[prost(uint32, optional, tag = "6")]
    wait_s: Option<u32>,
}

impl From<&Step> for StepV2 {
    fn from(step: &Step) -> Self {
        Self {
            name: step.name.to_string(),
            target: step.target.to_string(),
            action: step.action.as_ref().map(Into::into),
            compensation: step.compensation.as_ref().map(Into::into),
            is_pivot: step.is_pivot,
            wait_s: step.wait_s,
        }
    }
}

impl TryFrom<StepV2> for Step {
    type Error = CodecError;

    fn try_from(stored: StepV2) -> Result<Self, CodecError> {
        Ok(Self {
            name: parse(stored.name)?,
            target: parse(stored.target)?,
            action: stored.action.map(Template::try_from).transpose()?,
            compensation: stored.compensation.map(Template::try_from).transpose()?,
            is_pivot: stored.is_pivot,
            wait_s: stored.wait_s,
        })
    }
}

#[derive(Clone, PartialEq, Message)]
struct MoveV2 {
    #[prost(uint32, tag = "1")]
    step: u32,
    #[prost(enumeration = "PhaseV2", tag = "2")]
    phase: i32,
    #[prost(bytes = "vec", tag = "3")]
    message: Vec<u8>,
    #[prost(message, optional, tag = "4")]
    report: Option<ReportV2>,
    #[prost(message, optional, tag = "5")]
    resolution: Option<ResolutionV2>,
    #[prost(message, optional, tag = "6")]
    wait: Option<WaitV1>,
}

#[derive(Clone, PartialEq, Message)]
struct ReportV2 {
    #[prost(enumeration = "OutcomeV2", tag = "1")]
    outcome: i32,
    #[prost(string, optional, tag = "2")]
    reply: Option<String>,
    #[prost(string, optional, tag = "3")]
    error: Option<String>,
}

#[derive(Clone, PartialEq, Message)]
struct ResolutionV2 {
    #[prost(bool, tag = "1")]
    is_done: bool,
    #[prost(string, tag = "2")]
    by: String,
    #[prost(string, tag = "3")]
    note: String,
}

#[derive(Clone, Copy, PartialEq, Message)]
struct WaitV1 {
    #[prost(int64, tag = "1")]
    began_at: i64,
    #[prost(bool, tag = "2")]
    has_timed_out: bool,
}

impl From<&Move> for MoveV2 {
    fn from(one: &Move) -> Self {
        Self {
            step: one.step as u32,
            phase: PhaseV2::from(one.phase).into(),
            message: one.message.0.into(),
            report: one.report.as_ref().map(|report| ReportV2 {
                outcome: OutcomeV2::from(report.outcome).into(),
                reply: report.reply.as_deref().map(str::to_owned),
                error: report.error.as_deref().map(str::to_owned),
            }),
            resolution: one.resolution.as_ref().map(|resolution| ResolutionV2 {
                is_done: resolution.is_done,
                by: String::from(&*resolution.by),
                note: String::from(&*resolution.note),
            }),
            wait: one.wait.map(|wait| WaitV1 {
                began_at: wait.began_at.as_millis(),
                has_timed_out: wait.has_timed_out,
            }),
        }
    }
}

impl TryFrom<MoveV2> for Move {
    type Error = CodecError;

    fn try_from(stored: MoveV2) -> Result<Self, CodecError> {
        let report = match stored.report {
            Some(ReportV2 { outcome, reply, error }) => Some(Report {
                outcome: OutcomeV2::try_from(outcome).map_err(malformed)?.into(),
                reply: reply.map(Into::into),
                error: error.map(Into::into),
            }),
            None => None,
        };

        Ok(Self {
            step: narrow(stored.step)?,
            phase: PhaseV2::try_from(stored.phase).map_err(malformed)?.into(),
            message: MessageId(uuid(&stored.message)?),
            report,
            resolution: stored.resolution.map(|ResolutionV2 { is_done, by, note }| Resolution {
                is_done,
                by: by.into(),
                note: note.into(),
            }),
            wait: stored.wait.map(|WaitV1 { began_at, has_timed_out }| Wait {
                began_at: Timestamp::from_millis(began_at),
                has_timed_out,
            }),
        })
    }
}

/// A late signal has this shape, too, but no text and no fingerprint.
#[derive(Clone, PartialEq, Message)]
struct SignalV1 {
    #[prost(uint32, tag = "1")]
    step: u32,
    #[prost(bool, tag = "2")]
    rejects: bool,
    /// The value or the reason.
    #[prost(string, tag = "3")]
    text: String,
    #[prost(bytes = "vec", tag = "4")]
    fingerprint: Vec<u8>,
    #[prost(string, tag = "5")]
    by: String,
    #[prost(int64, tag = "6")]
    received_at: i64,
}

impl From<&Signal> for SignalV1 {
    fn from(signal: &Signal) -> Self {
        let (SignalContent::Value(text) | SignalContent::Rejection(text)) = &signal.content;

        Self {
            step: signal.step as u32,
            rejects: signal.rejection().is_some(),
            text: String::from(&**text),
            fingerprint: signal.fingerprint.0.into(),
            by: String::from(&*signal.by),
            received_at: signal.received_at.as_millis(),
        }
    }
}

impl TryFrom<SignalV1> for Signal {
    type Error = CodecError;

    fn try_from(stored: SignalV1) -> Result<Self, CodecError> {
        let text = stored.text.into();

        Ok(Self {
            step: narrow(stored.step)?,
            content: if stored.rejects { SignalContent::Rejection(text) } else { SignalContent::Value(text) },
            fingerprint: fingerprint(&stored.fingerprint)?,
            by: stored.by.into(),
            received_at: Timestamp::from_millis(stored.received_at),
        })
    }
}

/// A late signal as the archive keeps it.
pub(in crate::control) fn late_signal_to_bytes(signal: &LateSignal) -> Vec<u8> {
    let (by, received_at) = (String::from(&*signal.by), signal.received_at.as_millis());
    SignalV1 { rejects: signal.rejects, by, received_at, ..SignalV1::default() }.encode_to_vec()
}

pub(in crate::control) fn late_signal_from_bytes(bytes: &[u8]) -> Result<LateSignal, CodecError> {
    let SignalV1 { rejects, by, received_at, .. } = tagged::decode(bytes)?;
    Ok(LateSignal { rejects, by: by.into(), received_at: Timestamp::from_millis(received_at) })
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct StartV3 {
    #[prost(bytes = "vec", tag = "1")]
    id: Vec<u8>,
    #[prost(message, required, tag = "2")]
    definition: DefinitionV2,
    #[prost(uint64, tag = "3")]
    max_open: u64,
    #[prost(uint64, tag = "4")]
    max_open_bytes: u64,
}

impl StartV3 {
    pub(super) fn new(id: SagaId, definition: &Definition, limits: Limits) -> Self {
        Self {
            id: id.0.into(),
            definition: definition.into(),
            max_open: limits.open as u64,
            max_open_bytes: limits.open_bytes as u64,
        }
    }
}

impl TryFrom<StartV3> for SagaCommand {
    type Error = CodecError;

    fn try_from(stored: StartV3) -> Result<Self, CodecError> {
        let limits = Limits {
            open: stored.max_open.try_into().map_err(malformed)?,
            open_bytes: stored.max_open_bytes.try_into().map_err(malformed)?,
        };
        Ok(Self::Start {
            id: SagaId(uuid(&stored.id)?),
            definition: Arc::new(stored.definition.try_into()?),
            limits,
        })
    }
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct SignalCommandV4 {
    #[prost(bytes = "vec", tag = "1")]
    id: Vec<u8>,
    #[prost(message, required, tag = "2")]
    signal: SignalV1,
}

impl SignalCommandV4 {
    pub(super) fn new(id: SagaId, signal: &Signal) -> Self {
        Self { id: id.0.into(), signal: signal.into() }
    }
}

impl TryFrom<SignalCommandV4> for SagaCommand {
    type Error = CodecError;

    fn try_from(stored: SignalCommandV4) -> Result<Self, CodecError> {
        Ok(Self::Signal { id: SagaId(uuid(&stored.id)?), signal: stored.signal.try_into()? })
    }
}

fn uuid(bytes: &[u8]) -> Result<Uuid, CodecError> {
    Uuid::from_slice(bytes).map_err(malformed)
}

fn fingerprint(bytes: &[u8]) -> Result<Fingerprint, CodecError> {
    bytes.try_into().map(Fingerprint).map_err(malformed)
}

fn try_convert_all<F, T: TryFrom<F, Error = CodecError>>(stored: Vec<F>) -> Result<Vec<T>, CodecError> {
    stored.into_iter().map(T::try_from).collect()
}
