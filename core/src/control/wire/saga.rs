//! Frozen shapes of sagas, and of the commands about them. What these cannot hold is written with
//! [tagged fields](super::saga_tagged). Only a command of `Formats::V0_6` leads to such a saga, so all
//! replicas switch at the same entry.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::KIND_SAGA;
use super::KIND_SNAPSHOT_SAGA;
use super::frozen::{Optional, convert_all, frozen};
use super::saga_tagged::{SagaV4, SignalCommandV4, StartV3};
use super::tagged;
use super::template::TemplateV1;
use crate::codec::{CodecError, Envelope, decode_body};
use crate::control::SagaCommand;
use crate::id::{MessageId, RequestId, SagaId, StepName};
use crate::message::Fingerprint;
use crate::origin::SagaPhase;
use crate::saga::{
    Cause, Definition, Limits, Move, Outcome, Progress, Refused, Report, Resolution, Saga, Status, Step,
    StuckReason,
};
use crate::time::Timestamp;

frozen!(enum PhaseV1 of SagaPhase { Action {}, Compensation {} });
frozen!(enum StatusV1 of Status { Running {}, Compensating {}, Stuck {}, Completed {}, Compensated {} });
frozen!(enum StuckReasonV1 of StuckReason { PivotUnknown {}, ActionFailed {}, CompensationFailed {}, Restored {} });
frozen!(enum ProgressV1 of Progress { Active {}, Stuck { reason: StuckReasonV1 }, Completed {}, Compensated {} });
frozen!(enum CauseV1 of Cause { Rejected {}, Failed {}, Timeout {}, Aborted {} });
frozen!(enum OutcomeV1 of Outcome { Delivered {}, Rejected {}, NotSent {}, Failed {} });
frozen!(struct ReportV1 of Report { outcome: OutcomeV1, reply: Option<Arc<str>>, error: Option<Arc<str>> });
frozen!(struct ResolutionV1 of Resolution { is_done: bool, by: Arc<str>, note: Arc<str> });

#[derive(Serialize, Deserialize)]
struct StepV1 {
    name: StepName,
    action: TemplateV1,
    compensation: Option<TemplateV1>,
    is_pivot: bool,
}

impl StepV1 {
    /// `None` if the step waits.
    fn new(step: &Step) -> Option<Self> {
        let Step { name, action, compensation, is_pivot, wait_s, target: _ } = step.clone();
        let action = action.filter(|_| wait_s.is_none())?.into();
        Some(Self { name, action, compensation: compensation.map(Into::into), is_pivot })
    }
}

impl From<StepV1> for Step {
    fn from(StepV1 { name, action, compensation, is_pivot }: StepV1) -> Self {
        Self { compensation: compensation.map(Into::into), is_pivot, ..Self::new(name, action.into()) }
    }
}

/// It lacks the end message.
#[derive(Serialize, Deserialize)]
pub(super) struct DefinitionV1 {
    owner: Arc<str>,
    idempotency_key: Option<(Arc<str>, Fingerprint)>,
    timeout_s: u32,
    steps: Vec<StepV1>,
    traceparent: Option<Arc<str>>,
}

impl DefinitionV1 {
    /// `None` if it has a key or a wait.
    fn new(definition: &Definition) -> Option<Self> {
        if definition.key.is_some() {
            return None;
        }
        Some(Self {
            steps: definition.steps.iter().map(StepV1::new).collect::<Option<_>>()?,
            owner: Arc::clone(&definition.owner),
            idempotency_key: definition.idempotency_key.clone(),
            timeout_s: definition.timeout_s,
            traceparent: definition.traceparent.clone(),
        })
    }
}

impl From<DefinitionV1> for Definition {
    fn from(DefinitionV1 { owner, idempotency_key, timeout_s, steps, traceparent }: DefinitionV1) -> Self {
        Self {
            owner,
            idempotency_key,
            key: None,
            timeout_s,
            steps: convert_all(steps),
            on_end: None,
            traceparent,
        }
    }
}

frozen!(struct MoveV1 of Move {
    step: usize,
    phase: PhaseV1,
    message: MessageId,
    report: Optional<ReportV1>,
    resolution: Optional<ResolutionV1>,
} without { wait });

/// It lacks the end message, and the time of an erasure.
#[derive(Serialize, Deserialize)]
pub(super) struct SagaV1 {
    id: SagaId,
    definition: DefinitionV1,
    progress: ProgressV1,
    cause: Option<CauseV1>,
    was_restored: bool,
    history: Vec<MoveV1>,
    current: MoveV1,
    created_at: Timestamp,
    updated_at: Timestamp,
}

impl SagaV1 {
    /// `None` if it needs tagged fields.
    pub(super) fn new(saga: &Saga) -> Option<Self> {
        if saga.is_abort_pending {
            return None;
        }
        Some(Self {
            definition: DefinitionV1::new(&saga.definition)?,
            id: saga.id,
            progress: saga.progress.into(),
            cause: saga.cause.map(Into::into),
            was_restored: saga.was_restored,
            history: convert_all(saga.history.iter().cloned()),
            current: saga.current.clone().into(),
            created_at: saga.created_at,
            updated_at: saga.updated_at,
        })
    }
}

impl From<SagaV1> for Saga {
    fn from(saga: SagaV1) -> Self {
        Self {
            id: saga.id,
            definition: Arc::new(saga.definition.into()),
            progress: saga.progress.into(),
            cause: saga.cause.map(Into::into),
            is_abort_pending: false,
            signals: Vec::new(),
            waited: Duration::ZERO,
            was_restored: saga.was_restored,
            history: convert_all(saga.history),
            current: saga.current.into(),
            created_at: saga.created_at,
            updated_at: saga.updated_at,
            erased_at: None,
        }
    }
}

/// Only an erased saga is written in this version.
#[derive(Serialize, Deserialize)]
struct ErasedSagaV2 {
    saga: SagaV1,
    erased_at: Timestamp,
}

/// Only a saga with an end message is written in this version.
#[derive(Serialize, Deserialize)]
pub(super) struct SagaV3 {
    saga: SagaV1,
    erased_at: Option<Timestamp>,
    on_end: TemplateV1,
}

/// A saga in the oldest shape that holds it.
pub(super) enum SagaShape {
    V1(SagaV1),
    V3(SagaV3),
    Tagged,
}

impl SagaShape {
    pub(super) fn of(saga: &Saga) -> Self {
        match (SagaV1::new(saga), saga.definition.on_end.clone()) {
            (Some(first), None) => Self::V1(first),
            (Some(first), Some(on_end)) => {
                Self::V3(SagaV3 { saga: first, erased_at: saga.erased_at, on_end: on_end.into() })
            }
            (None, _) => Self::Tagged,
        }
    }
}

impl From<SagaV3> for Saga {
    fn from(SagaV3 { saga, erased_at, on_end }: SagaV3) -> Self {
        let mut saga = Self { erased_at, ..saga.into() };
        Arc::make_mut(&mut saga.definition).on_end = Some(on_end.into());
        saga
    }
}

frozen!(enum SagaRefusedV1 of Refused {
    Missing {},
    TooMany {},
    KeyReused {},
    PastPivot {},
    NotStuck { status: StatusV1 },
    OtherMove {},
    NotPivot {},
    KeyHeld { holder: SagaId, status: StatusV1, is_rolling_back: bool },
    NotWaiting {},
    LateSignal { status: StatusV1 },
    OtherSignal { status: StatusV1 },
    AbortPending {},
});

#[derive(Serialize, Deserialize)]
enum SagaCommandV1 {
    Start { id: SagaId, definition: DefinitionV1 },
    Advance { id: SagaId, message: MessageId, report: ReportV1 },
    Abort { id: SagaId },
    Retry { id: SagaId, message: MessageId },
    Resolve { id: SagaId, message: MessageId, resolution: ResolutionV1 },
    Forget { ids: Vec<SagaId> },
    MarkRestored,
    Erase { id: SagaId, at: Timestamp },
    TimeOutWaits { ids: Vec<SagaId> },
    ExpireWait { id: SagaId, step: usize },
    RefuseAbort { id: SagaId, message: MessageId },
    RequestAbort { id: SagaId },
}

impl From<SagaCommandV1> for SagaCommand {
    fn from(command: SagaCommandV1) -> Self {
        use SagaCommandV1 as V1;

        match command {
            V1::Start { id, definition } => {
                Self::Start { id, definition: Arc::new(definition.into()), limits: Limits::FIXED }
            }
            V1::Advance { id, message, report } => Self::Advance { id, message, report: report.into() },
            V1::Abort { id } => Self::Abort { id },
            V1::Retry { id, message } => Self::Retry { id, message },
            V1::Resolve { id, message, resolution } => {
                Self::Resolve { id, message, resolution: resolution.into() }
            }
            V1::Forget { ids } => Self::Forget { ids },
            V1::MarkRestored => Self::MarkRestored,
            V1::Erase { id, at } => Self::Erase { id, at },
            V1::TimeOutWaits { ids } => Self::TimeOutWaits { ids },
            V1::ExpireWait { id, step } => Self::ExpireWait { id, step },
            V1::RefuseAbort { id, message } => Self::RefuseAbort { id, message },
            V1::RequestAbort { id } => Self::RequestAbort { id },
        }
    }
}

/// The start of a saga with an end message.
#[derive(Serialize, Deserialize)]
struct StartV2 {
    id: SagaId,
    definition: DefinitionV1,
    on_end: TemplateV1,
}

pub(super) fn encode(command: &SagaCommand) -> Envelope {
    use SagaCommandV1 as V1;

    let first = match command.clone() {
        SagaCommand::Start { id, definition, limits } => return encode_start(id, &definition, limits),
        SagaCommand::Signal { id, signal } => {
            return tagged::envelope(KIND_SAGA, 4, &SignalCommandV4::new(id, &signal));
        }
        SagaCommand::Advance { id, message, report } => V1::Advance { id, message, report: report.into() },
        SagaCommand::Abort { id } => V1::Abort { id },
        SagaCommand::Retry { id, message } => V1::Retry { id, message },
        SagaCommand::Resolve { id, message, resolution } => {
            V1::Resolve { id, message, resolution: resolution.into() }
        }
        SagaCommand::Forget { ids } => V1::Forget { ids },
        SagaCommand::MarkRestored => V1::MarkRestored,
        SagaCommand::Erase { id, at } => V1::Erase { id, at },
        SagaCommand::TimeOutWaits { ids } => V1::TimeOutWaits { ids },
        SagaCommand::ExpireWait { id, step } => V1::ExpireWait { id, step },
        SagaCommand::RefuseAbort { id, message } => V1::RefuseAbort { id, message },
        SagaCommand::RequestAbort { id } => V1::RequestAbort { id },
    };
    Envelope::required(KIND_SAGA, 1, &first)
}

fn encode_start(id: SagaId, definition: &Definition, limits: Limits) -> Envelope {
    let first = if limits == Limits::FIXED { DefinitionV1::new(definition) } else { None };

    match (first, definition.on_end.clone()) {
        (Some(definition), None) => {
            Envelope::required(KIND_SAGA, 1, &SagaCommandV1::Start { id, definition })
        }
        (Some(definition), Some(on_end)) => {
            Envelope::required(KIND_SAGA, 2, &StartV2 { id, definition, on_end: on_end.into() })
        }
        (None, _) => tagged::envelope(KIND_SAGA, 3, &StartV3::new(id, definition, limits)),
    }
}

/// `None` for a version that this one does not know.
pub(super) fn decode(envelope: &Envelope) -> Result<Option<SagaCommand>, CodecError> {
    let body = &envelope.body;
    Ok(Some(match envelope.version {
        1 => decode_body::<SagaCommandV1>(body)?.into(),
        2 => {
            let StartV2 { id, definition, on_end } = decode_body(body)?;
            let definition = Arc::new(Definition { on_end: Some(on_end.into()), ..definition.into() });
            SagaCommand::Start { id, definition, limits: Limits::FIXED }
        }
        3 => tagged::decode::<StartV3>(body)?.try_into()?,
        4 => tagged::decode::<SignalCommandV4>(body)?.try_into()?,
        _ => return Ok(None),
    }))
}

pub(super) fn size_hint(command: &SagaCommand) -> usize {
    match command {
        SagaCommand::Start { definition, .. } => 1_024 + 1_024 * definition.steps.len() + definition.bytes(),
        SagaCommand::Advance { report, .. } => 128 + report.bytes(),
        SagaCommand::Signal { signal, .. } => 512 + signal.bytes(),
        SagaCommand::Forget { ids } | SagaCommand::TimeOutWaits { ids } => 64 + 17 * ids.len(),
        _ => 512,
    }
}

pub(super) fn snapshot_part(saga: &Saga) -> Envelope {
    match (SagaShape::of(saga), saga.erased_at) {
        (SagaShape::V1(first), None) => Envelope::required(KIND_SNAPSHOT_SAGA, 1, &first),
        (SagaShape::V1(first), Some(erased_at)) => {
            Envelope::required(KIND_SNAPSHOT_SAGA, 2, &ErasedSagaV2 { saga: first, erased_at })
        }
        (SagaShape::V3(third), _) => Envelope::required(KIND_SNAPSHOT_SAGA, 3, &third),
        (SagaShape::Tagged, _) => tagged::envelope(KIND_SNAPSHOT_SAGA, 4, &SagaV4::from(saga)),
    }
}

pub(super) fn decode_part(envelope: &Envelope) -> Result<Saga, CodecError> {
    match (envelope.kind, envelope.version) {
        (KIND_SNAPSHOT_SAGA, 1) => Ok(decode_body::<SagaV1>(&envelope.body)?.into()),
        (KIND_SNAPSHOT_SAGA, 2) => {
            let ErasedSagaV2 { saga, erased_at } = decode_body(&envelope.body)?;
            Ok(Saga { erased_at: Some(erased_at), ..saga.into() })
        }
        (KIND_SNAPSHOT_SAGA, 3) => Ok(decode_body::<SagaV3>(&envelope.body)?.into()),
        (KIND_SNAPSHOT_SAGA, 4) => tagged::decode::<SagaV4>(&envelope.body)?.try_into(),
        (kind, version) => Err(CodecError::Unknown { kind, version }),
    }
}

/// A saga as the archive keeps it.
pub(in crate::control) fn saga_to_bytes(saga: &Saga) -> Vec<u8> {
    let mut out = BytesMut::new();
    snapshot_part(saga).write(RequestId(Uuid::nil()), &mut out);
    out.into()
}

/// Reads a saga from the archive.
///
/// # Errors
/// The bytes are damaged, or from a newer version.
pub fn saga_from_bytes(bytes: Vec<u8>) -> Result<Saga, CodecError> {
    decode_part(&Envelope::read(&mut Bytes::from(bytes))?.1)
}
