//! Commands about transactions, as the log stores them.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::frozen::convert_all;
use super::transaction::{BranchEndV1, OwnMetadataV1, ParticipantV1, RequestedPhaseV1, VoteV1};
use super::{
    KIND_TRANSACTION_ATTACH, KIND_TRANSACTION_BEGIN, KIND_TRANSACTION_DRIVE, KIND_TRANSACTION_ENLIST,
    KIND_TRANSACTION_PAUSE, KIND_TRANSACTION_RENEW, KIND_TRANSACTION_REQUEST, KIND_TRANSACTION_RESOLVE,
    KIND_TRANSACTION_RESUME, KIND_TRANSACTION_ROLL_BACK,
};
use crate::codec::{CodecError, Envelope, Kind, decode_body};
use crate::control::{DriverStep, TransactionCommand};
use crate::id::{BranchId, MessageId};
use crate::transaction::{Begin, BranchEnd, Participant, RequestedPhase, TransactionId, Vote};

#[derive(Serialize, Deserialize)]
pub(super) struct BeginV1 {
    owner: Arc<str>,
    key: Option<(Arc<str>, u64)>,
    participants: Vec<ParticipantV1>,
    timeout_s: u32,
    metadata: Option<Arc<str>>,
    requested_phase: Option<RequestedPhaseV1>,
    limit: u64,
}

#[derive(Serialize, Deserialize)]
pub(super) struct EnlistV1 {
    pub(super) id: TransactionId,
    pub(super) participants: Vec<ParticipantV1>,
}

/// A `Begin` with metadata for single participants.
#[derive(Serialize, Deserialize)]
struct BeginV2 {
    first: BeginV1,
    own_metadata: OwnMetadataV1,
}

/// An `Enlist` with metadata for single participants.
#[derive(Serialize, Deserialize)]
struct EnlistV2 {
    first: EnlistV1,
    own_metadata: OwnMetadataV1,
}

#[derive(Serialize, Deserialize)]
struct AttachV1 {
    id: TransactionId,
    messages: Vec<MessageId>,
    requested_phase: Option<RequestedPhaseV1>,
}

#[derive(Serialize, Deserialize)]
struct RenewV1 {
    id: TransactionId,
    timeout_s: Option<u32>,
}

#[derive(Serialize, Deserialize)]
struct RequestPhaseV1 {
    id: TransactionId,
    requested_phase: RequestedPhaseV1,
    if_version: Option<u64>,
}

#[derive(Serialize, Deserialize)]
struct RollBackV1 {
    id: TransactionId,
    by: Arc<str>,
}

#[derive(Serialize, Deserialize)]
struct ResolveV1 {
    id: TransactionId,
    branch: BranchId,
    by: Arc<str>,
    note: Arc<str>,
}

#[derive(Serialize, Deserialize)]
enum StepV1 {
    Voted { id: TransactionId, votes: Vec<(BranchId, VoteV1)> },
    Expired(TransactionId),
    Acknowledged { id: TransactionId, ends: Vec<(BranchId, BranchEndV1)> },
    Settled(TransactionId),
    Forget(TransactionId),
}

#[derive(Serialize, Deserialize)]
struct DriveV1 {
    term: u64,
    steps: Vec<StepV1>,
}

#[derive(Serialize, Deserialize)]
struct PauseV1 {
    by: Arc<str>,
}

#[derive(Serialize, Deserialize)]
struct ResumeV1 {}

/// Converts the second item of each pair.
fn convert_values<T, U: From<T>>(pairs: impl IntoIterator<Item = (BranchId, T)>) -> Vec<(BranchId, U)> {
    pairs.into_iter().map(|(branch, item)| (branch, item.into())).collect()
}

impl From<&DriverStep> for StepV1 {
    fn from(step: &DriverStep) -> Self {
        match step.clone() {
            DriverStep::Voted { id, votes } => Self::Voted { id, votes: convert_values(votes) },
            DriverStep::Expired(id) => Self::Expired(id),
            DriverStep::Acknowledged { id, ends } => Self::Acknowledged { id, ends: convert_values(ends) },
            DriverStep::Settled(id) => Self::Settled(id),
            DriverStep::Forget(id) => Self::Forget(id),
        }
    }
}

impl From<StepV1> for DriverStep {
    fn from(step: StepV1) -> Self {
        match step {
            StepV1::Voted { id, votes } => Self::Voted { id, votes: convert_values::<_, Vote>(votes) },
            StepV1::Expired(id) => Self::Expired(id),
            StepV1::Acknowledged { id, ends } => {
                Self::Acknowledged { id, ends: convert_values::<_, BranchEnd>(ends) }
            }
            StepV1::Settled(id) => Self::Settled(id),
            StepV1::Forget(id) => Self::Forget(id),
        }
    }
}

impl From<&Begin> for BeginV1 {
    fn from(begin: &Begin) -> Self {
        let Begin { owner, key, participants, timeout_s, metadata, requested_phase, limit } = begin.clone();
        let participants = convert_all(participants);
        let requested_phase = requested_phase.map(RequestedPhaseV1::from);
        Self { owner, key, participants, timeout_s, metadata, requested_phase, limit }
    }
}

impl From<BeginV1> for Begin {
    fn from(begin: BeginV1) -> Self {
        let BeginV1 { owner, key, participants, timeout_s, metadata, requested_phase, limit } = begin;
        let participants = convert_all(participants);
        let requested_phase = requested_phase.map(RequestedPhase::from);
        Self { owner, key, participants, timeout_s, metadata, requested_phase, limit }
    }
}

fn begin(begin: &Begin) -> Envelope {
    let own_metadata = OwnMetadataV1::new(begin.participants.iter());
    Envelope::required(KIND_TRANSACTION_BEGIN, 2, &BeginV2 { first: begin.into(), own_metadata })
}

fn enlist(id: TransactionId, participants: Vec<Participant>) -> Envelope {
    let own_metadata = OwnMetadataV1::new(participants.iter());
    let first = EnlistV1 { id, participants: convert_all(participants) };
    Envelope::required(KIND_TRANSACTION_ENLIST, 2, &EnlistV2 { first, own_metadata })
}

pub(super) fn encode(command: &TransactionCommand) -> Envelope {
    use TransactionCommand as C;
    match command.clone() {
        C::Begin(command) => begin(&command),
        C::Enlist { id, participants } => enlist(id, participants),
        C::Attach { id, messages, requested_phase } => {
            let body =
                AttachV1 { id, messages, requested_phase: requested_phase.map(RequestedPhaseV1::from) };
            Envelope::required(KIND_TRANSACTION_ATTACH, 1, &body)
        }
        C::Renew { id, timeout_s } => {
            Envelope::required(KIND_TRANSACTION_RENEW, 1, &RenewV1 { id, timeout_s })
        }
        C::RequestPhase { id, requested_phase, if_version } => {
            let body = RequestPhaseV1 { id, requested_phase: requested_phase.into(), if_version };
            Envelope::required(KIND_TRANSACTION_REQUEST, 1, &body)
        }
        C::RollBack { id, by } => Envelope::required(KIND_TRANSACTION_ROLL_BACK, 1, &RollBackV1 { id, by }),
        C::Resolve { id, branch, by, note } => {
            Envelope::required(KIND_TRANSACTION_RESOLVE, 1, &ResolveV1 { id, branch, by, note })
        }
        C::Drive { term, steps } => {
            let body = DriveV1 { term, steps: convert_all(&steps) };
            Envelope::required(KIND_TRANSACTION_DRIVE, 1, &body)
        }
        C::Pause { by } => Envelope::required(KIND_TRANSACTION_PAUSE, 1, &PauseV1 { by }),
        C::Resume => Envelope::required(KIND_TRANSACTION_RESUME, 1, &ResumeV1 {}),
    }
}

/// Reads a command of a later version than 1; `None` if it is not one of these.
pub(super) fn decode_newer(envelope: &Envelope) -> Result<Option<TransactionCommand>, CodecError> {
    Ok(Some(match (envelope.kind, envelope.version) {
        (KIND_TRANSACTION_BEGIN, 2) => {
            let BeginV2 { first, own_metadata } = decode_body(&envelope.body)?;
            let mut begin = Begin::from(first);
            own_metadata.apply(begin.participants.iter_mut());
            TransactionCommand::Begin(Box::new(begin))
        }
        (KIND_TRANSACTION_ENLIST, 2) => {
            let EnlistV2 { first, own_metadata } = decode_body(&envelope.body)?;
            let id = first.id;
            let mut participants = convert_all(first.participants);
            own_metadata.apply(participants.iter_mut());
            TransactionCommand::Enlist { id, participants }
        }
        _ => return Ok(None),
    }))
}

/// `None` if the kind is not about transactions.
pub(super) fn decode(kind: Kind, body: &[u8]) -> Result<Option<TransactionCommand>, CodecError> {
    use TransactionCommand as C;
    Ok(Some(match kind {
        KIND_TRANSACTION_BEGIN => C::Begin(Box::new(decode_body::<BeginV1>(body)?.into())),
        KIND_TRANSACTION_ENLIST => {
            let EnlistV1 { id, participants } = decode_body(body)?;
            C::Enlist { id, participants: convert_all(participants) }
        }
        KIND_TRANSACTION_ATTACH => {
            let AttachV1 { id, messages, requested_phase } = decode_body(body)?;
            C::Attach { id, messages, requested_phase: requested_phase.map(RequestedPhase::from) }
        }
        KIND_TRANSACTION_RENEW => {
            let RenewV1 { id, timeout_s } = decode_body(body)?;
            C::Renew { id, timeout_s }
        }
        KIND_TRANSACTION_REQUEST => {
            let RequestPhaseV1 { id, requested_phase, if_version } = decode_body(body)?;
            C::RequestPhase { id, requested_phase: requested_phase.into(), if_version }
        }
        KIND_TRANSACTION_ROLL_BACK => {
            let RollBackV1 { id, by } = decode_body(body)?;
            C::RollBack { id, by }
        }
        KIND_TRANSACTION_RESOLVE => {
            let ResolveV1 { id, branch, by, note } = decode_body(body)?;
            C::Resolve { id, branch, by, note }
        }
        KIND_TRANSACTION_DRIVE => {
            let DriveV1 { term, steps } = decode_body(body)?;
            C::Drive { term, steps: convert_all(steps) }
        }
        KIND_TRANSACTION_PAUSE => {
            let PauseV1 { by } = decode_body(body)?;
            C::Pause { by }
        }
        KIND_TRANSACTION_RESUME => {
            let ResumeV1 {} = decode_body(body)?;
            C::Resume
        }
        _ => return Ok(None),
    }))
}

pub(super) fn size_hint(command: &TransactionCommand) -> usize {
    use TransactionCommand as C;
    const PARTICIPANT_BYTES: usize = 256;
    const BRANCH_BYTES: usize = 128;
    let text = |text: &Option<Arc<str>>| text.as_deref().map_or(0, str::len);
    let all = |participants: &[Participant]| -> usize {
        participants.iter().map(|participant| PARTICIPANT_BYTES + text(&participant.metadata)).sum()
    };
    match command {
        C::Begin(begin) => 256 + all(&begin.participants) + text(&begin.metadata),
        C::Enlist { participants, .. } => 64 + all(participants),
        C::Attach { messages, .. } => 64 + messages.len() * 18,
        C::Drive { steps, .. } => {
            let branches = |step: &DriverStep| match step {
                DriverStep::Voted { votes, .. } => votes.len(),
                DriverStep::Acknowledged { ends, .. } => ends.len(),
                DriverStep::Expired(_) | DriverStep::Settled(_) | DriverStep::Forget(_) => 0,
            };
            64 + steps.iter().map(|step| 24 + branches(step) * BRANCH_BYTES).sum::<usize>()
        }
        _ => 512,
    }
}
