//! Frozen shapes of sagas, and of the commands about them. The newest versions of a saga, of its start and of
//! a signal have [tagged fields](super::saga_tagged).

use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::frozen::{Optional, convert_all, frozen};
use super::saga_tagged::{SagaV4, SignalCommandV4, StartV3};
use super::template::TemplateV1;
use super::{KIND_SAGA, KIND_SNAPSHOT_SAGA, tagged, v0_6};
use crate::codec::{CodecError, Envelope, decode_body};
use crate::control::SagaCommand;
use crate::formats::Formats;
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
pub(super) struct StepV1 {
    pub(super) name: StepName,
    pub(super) action: TemplateV1,
    pub(super) compensation: Option<TemplateV1>,
    pub(super) is_pivot: bool,
}

impl From<StepV1> for Step {
    fn from(StepV1 { name, action, compensation, is_pivot }: StepV1) -> Self {
        Self { compensation: compensation.map(Into::into), is_pivot, ..Self::new(name, action.into()) }
    }
}

/// It lacks the end message.
#[derive(Serialize, Deserialize)]
pub(super) struct DefinitionV1 {
    pub(super) owner: Arc<str>,
    pub(super) idempotency_key: Option<(Arc<str>, Fingerprint)>,
    pub(super) timeout_s: u32,
    pub(super) steps: Vec<StepV1>,
    pub(super) traceparent: Option<Arc<str>>,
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
    pub(super) id: SagaId,
    pub(super) definition: DefinitionV1,
    pub(super) progress: ProgressV1,
    pub(super) cause: Option<CauseV1>,
    pub(super) was_restored: bool,
    pub(super) history: Vec<MoveV1>,
    pub(super) current: MoveV1,
    pub(super) created_at: Timestamp,
    pub(super) updated_at: Timestamp,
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

/// An erased saga.
#[derive(Serialize, Deserialize)]
pub(super) struct ErasedSagaV2 {
    pub(super) saga: SagaV1,
    pub(super) erased_at: Timestamp,
}

/// A saga with an end message.
#[derive(Serialize, Deserialize)]
pub(super) struct SagaV3 {
    pub(super) saga: SagaV1,
    pub(super) erased_at: Option<Timestamp>,
    pub(super) on_end: TemplateV1,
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
pub(super) enum SagaCommandV1 {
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
pub(super) struct StartV2 {
    pub(super) id: SagaId,
    pub(super) definition: DefinitionV1,
    pub(super) on_end: TemplateV1,
}

pub(super) fn encode(command: &SagaCommand) -> Envelope {
    use SagaCommandV1 as V1;

    let first = match command.clone() {
        SagaCommand::Start { id, definition, limits } => {
            return tagged::envelope(KIND_SAGA, 3, &StartV3::new(id, &definition, limits));
        }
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

pub(super) fn snapshot_part(saga: &Saga, formats: Formats) -> Envelope {
    v0_6::encode(saga, formats)
        .unwrap_or_else(|| tagged::envelope(KIND_SNAPSHOT_SAGA, 4, &SagaV4::from(saga)))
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
    snapshot_part(saga, Formats::OLDEST_SERVED).write(RequestId(Uuid::nil()), &mut out);
    out.into()
}

/// Reads a saga from the archive.
///
/// # Errors
/// The bytes are damaged, or from a newer version.
pub fn saga_from_bytes(bytes: Vec<u8>) -> Result<Saga, CodecError> {
    decode_part(&Envelope::read(&mut Bytes::from(bytes))?.1)
}
