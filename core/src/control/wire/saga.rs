//! Frozen shapes of sagas, and of the commands about them.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::KIND_SAGA;
use super::KIND_SNAPSHOT_SAGA;
use super::frozen::{List, Optional, frozen, frozen_arc};
use super::template::TemplateV1;
use crate::codec::{CodecError, Envelope, decode_body};
use crate::control::SagaCommand;
use crate::id::{MessageId, RequestId, SagaId, StepName};
use crate::message::Fingerprint;
use crate::origin::SagaPhase;
use crate::saga::{
    Cause, Definition, Move, Outcome, Progress, Refused, Report, Resolution, Saga, Status, Step, StuckReason,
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

frozen!(struct StepV1 of Step {
    name: StepName,
    action: TemplateV1,
    compensation: Optional<TemplateV1>,
    is_pivot: bool,
});

frozen!(struct DefinitionV1 of Definition {
    owner: Arc<str>,
    key: Option<(Arc<str>, Fingerprint)>,
    timeout_s: u32,
    steps: List<StepV1>,
    traceparent: Option<Arc<str>>,
} without { on_end });
frozen_arc!(DefinitionV1 of Definition);

frozen!(struct MoveV1 of Move {
    step: usize,
    phase: PhaseV1,
    message: MessageId,
    report: Optional<ReportV1>,
    resolution: Optional<ResolutionV1>,
});

frozen!(struct SagaV1 of Saga {
    id: SagaId,
    definition: DefinitionV1,
    progress: ProgressV1,
    cause: Optional<CauseV1>,
    was_restored: bool,
    history: List<MoveV1>,
    current: MoveV1,
    created_at: Timestamp,
    updated_at: Timestamp,
} without { erased_at });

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

impl SagaV3 {
    pub(super) fn if_needed(saga: &Saga) -> Option<Self> {
        let on_end = saga.definition.on_end.clone()?.into();
        Some(Self { saga: saga.clone().into(), erased_at: saga.erased_at, on_end })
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
});

frozen!(enum SagaCommandV1 of SagaCommand {
    Start { id: SagaId, definition: DefinitionV1 },
    Advance { id: SagaId, message: MessageId, report: ReportV1 },
    Abort { id: SagaId },
    Retry { id: SagaId, message: MessageId },
    Resolve { id: SagaId, message: MessageId, resolution: ResolutionV1 },
    Forget { ids: Vec<SagaId> },
    MarkRestored {},
    Erase { id: SagaId, at: Timestamp },
});

/// The start of a saga with an end message.
#[derive(Serialize, Deserialize)]
struct StartV2 {
    id: SagaId,
    definition: DefinitionV1,
    on_end: TemplateV1,
}

pub(super) fn encode(command: &SagaCommand) -> Envelope {
    if let SagaCommand::Start { id, definition } = command
        && let Some(on_end) = definition.on_end.clone()
    {
        let body = StartV2 { id: *id, definition: Arc::clone(definition).into(), on_end: on_end.into() };
        return Envelope::required(KIND_SAGA, 2, &body);
    }
    Envelope::required(KIND_SAGA, 1, &SagaCommandV1::from(command.clone()))
}

pub(super) fn decode_start_v2(body: &[u8]) -> Result<SagaCommand, CodecError> {
    let StartV2 { id, definition, on_end } = decode_body(body)?;
    let definition = Arc::new(Definition { on_end: Some(on_end.into()), ..definition.into() });
    Ok(SagaCommand::Start { id, definition })
}

pub(super) fn size_hint(command: &SagaCommand) -> usize {
    match command {
        SagaCommand::Start { definition, .. } => 1_024 + 1_024 * definition.steps.len() + definition.bytes(),
        SagaCommand::Advance { report, .. } => 128 + report.bytes(),
        SagaCommand::Forget { ids } => 64 + 17 * ids.len(),
        _ => 512,
    }
}

pub(super) fn snapshot_part(saga: &Saga) -> Envelope {
    if let Some(third) = SagaV3::if_needed(saga) {
        return Envelope::required(KIND_SNAPSHOT_SAGA, 3, &third);
    }

    let first = SagaV1::from(saga.clone());
    match saga.erased_at {
        None => Envelope::required(KIND_SNAPSHOT_SAGA, 1, &first),
        Some(erased_at) => {
            Envelope::required(KIND_SNAPSHOT_SAGA, 2, &ErasedSagaV2 { saga: first, erased_at })
        }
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
