//! Frozen shapes of transactions and their parts, as commands, replies and snapshots hold them.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::frozen::{convert_all, frozen};
use super::{KIND_SNAPSHOT_TRANSACTION, v0_6};
use crate::codec::{CodecError, Envelope, decode_body};
use crate::formats::Formats;
use crate::id::{BranchId, MessageId, RequestId, ServiceName};
use crate::time::Timestamp;
use crate::transaction::{
    Branch, BranchEnd, Decision, Outcome, Participant, Pause, Phase, Reason, Refused, RequestedPhase, Status,
    Transaction, TransactionId, Vote,
};

#[derive(Serialize, Deserialize)]
pub(super) struct ParticipantV1 {
    id: BranchId,
    service: ServiceName,
    path: Option<Arc<str>>,
    timeout_ms: Option<u32>,
    read_only: bool,
}

impl From<Participant> for ParticipantV1 {
    fn from(participant: Participant) -> Self {
        let Participant { id, service, path, timeout_ms, read_only, metadata: _ } = participant;
        Self { id, service, path, timeout_ms, read_only }
    }
}

impl From<ParticipantV1> for Participant {
    fn from(participant: ParticipantV1) -> Self {
        let ParticipantV1 { id, service, path, timeout_ms, read_only } = participant;
        Self { id, service, path, timeout_ms, read_only, metadata: None }
    }
}

/// Each participant's own metadata, in the order of the participants.
#[derive(Serialize, Deserialize)]
pub(super) struct OwnMetadataV1(Vec<Option<Arc<str>>>);

impl OwnMetadataV1 {
    pub(super) fn new<'a>(participants: impl Iterator<Item = &'a Participant>) -> Self {
        Self(participants.map(|participant| participant.metadata.clone()).collect())
    }

    pub(super) fn apply<'a>(self, participants: impl Iterator<Item = &'a mut Participant>) {
        for (participant, metadata) in participants.zip(self.0) {
            participant.metadata = metadata;
        }
    }
}

frozen!(enum VoteV1 of Vote { Prepared {}, ReadOnly {}, No { reason: Arc<str> } });

frozen!(enum BranchEndV1 of BranchEnd {
    Open {},
    Stuck { reason: Arc<str> },
    Done {},
    Heuristic { note: Arc<str> },
    Resolved { by: Arc<str>, note: Arc<str> },
});

frozen!(enum StatusV1 of Status {
    Active {},
    Preparing {},
    Prepared {},
    Committing {},
    Committed {},
    Aborting {},
    Aborted {},
});

frozen!(enum RequestedPhaseV1 of RequestedPhase { Prepare {}, Commit {} });

frozen!(enum OutcomeV1 of Outcome { Committed {}, Aborted {} });

frozen!(enum ReasonV1 of Reason {
    AllAgreed {},
    VotedNo { branch: BranchId },
    TimedOut { during: StatusV1 },
    RolledBack { by: Arc<str> },
    // Written from the formats of version 0.4 on.
    MessageLost { message: MessageId },
});

frozen!(struct DecisionV1 of Decision { outcome: OutcomeV1, reason: ReasonV1, at: Timestamp, index: u64 });

frozen!(enum PhaseV1 of Phase {
    Active { until: Timestamp },
    Preparing { requested_phase: RequestedPhaseV1, until: Timestamp },
    Prepared { until: Timestamp },
    Decided { decision: DecisionV1, settled: bool, ended_at: Option<Timestamp> },
});

frozen!(struct PauseV1 of Pause { by: Arc<str>, since: Timestamp });

frozen!(enum TransactionRefusedV1 of Refused {
    Missing {},
    NotActive { status: StatusV1 },
    Version { current: u64 },
    BranchTaken { branch: BranchId },
    NoParticipant { service: ServiceName },
    NoBranch {},
    NotOpen {},
    TooMany { open: u64 },
    KeyReused {},
    BranchesOpen { open: u32 },
    MetadataFull {},
});

#[derive(Serialize, Deserialize)]
struct BranchV1 {
    participant: ParticipantV1,
    vote: Option<VoteV1>,
    end: BranchEndV1,
}

impl From<&Branch> for BranchV1 {
    fn from(branch: &Branch) -> Self {
        let Branch { participant, vote, end } = branch.clone();
        Self { participant: participant.into(), vote: vote.map(VoteV1::from), end: end.into() }
    }
}

impl From<BranchV1> for Branch {
    fn from(branch: BranchV1) -> Self {
        Self {
            participant: branch.participant.into(),
            vote: branch.vote.map(Vote::from),
            end: branch.end.into(),
        }
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct TransactionV1 {
    id: TransactionId,
    owner: Arc<str>,
    key: Option<(Arc<str>, u64)>,
    metadata: Option<Arc<str>>,
    version: u64,
    epoch: u64,
    timeout_s: u32,
    created_at: Timestamp,
    frozen_at: Option<Timestamp>,
    prepared_at: Option<Timestamp>,
    phase: PhaseV1,
    branches: Vec<BranchV1>,
    messages: Vec<MessageId>,
}

impl From<&Transaction> for TransactionV1 {
    fn from(transaction: &Transaction) -> Self {
        Self {
            id: transaction.id,
            owner: transaction.owner.clone(),
            key: transaction.key.clone(),
            metadata: transaction.metadata.clone(),
            version: transaction.version,
            epoch: transaction.epoch,
            timeout_s: transaction.timeout_s,
            created_at: transaction.created_at,
            frozen_at: transaction.frozen_at,
            prepared_at: transaction.prepared_at,
            phase: transaction.phase.clone().into(),
            branches: convert_all(&transaction.branches),
            messages: transaction.messages.clone(),
        }
    }
}

impl From<TransactionV1> for Transaction {
    fn from(transaction: TransactionV1) -> Self {
        Self {
            id: transaction.id,
            owner: transaction.owner,
            key: transaction.key,
            metadata: transaction.metadata,
            version: transaction.version,
            epoch: transaction.epoch,
            timeout_s: transaction.timeout_s,
            created_at: transaction.created_at,
            frozen_at: transaction.frozen_at,
            prepared_at: transaction.prepared_at,
            phase: transaction.phase.into(),
            branches: convert_all(transaction.branches),
            messages: transaction.messages,
        }
    }
}

/// A transaction with metadata for single participants.
#[derive(Serialize, Deserialize)]
pub(super) struct TransactionV2 {
    first: TransactionV1,
    own_metadata: OwnMetadataV1,
}

impl From<&Transaction> for TransactionV2 {
    fn from(transaction: &Transaction) -> Self {
        let participants = transaction.branches.iter().map(|branch| &branch.participant);
        Self { first: transaction.into(), own_metadata: OwnMetadataV1::new(participants) }
    }
}

impl From<TransactionV2> for Transaction {
    fn from(transaction: TransactionV2) -> Self {
        let mut whole = Self::from(transaction.first);
        transaction.own_metadata.apply(whole.branches.iter_mut().map(|branch| &mut branch.participant));
        whole
    }
}

/// A transaction as snapshots and archives store it.
pub(super) fn transaction_part(transaction: &Transaction, formats: Formats) -> Envelope {
    v0_6::encode(transaction, formats).unwrap_or_else(|| {
        Envelope::required(KIND_SNAPSHOT_TRANSACTION, 2, &TransactionV2::from(transaction))
    })
}

/// A single transaction as an archive stores it: one envelope.
#[must_use]
pub fn transaction_to_bytes(transaction: &Transaction) -> Vec<u8> {
    let mut out = BytesMut::new();
    transaction_part(transaction, Formats::OLDEST_SERVED).write(RequestId(Uuid::nil()), &mut out);
    out.to_vec()
}

/// Reads what [`transaction_to_bytes`] of this or an earlier version has written.
///
/// # Errors
/// The bytes are damaged, or of a newer version.
pub fn transaction_from_bytes(bytes: &[u8]) -> Result<Transaction, CodecError> {
    let (_, envelope) = Envelope::read(&mut Bytes::copy_from_slice(bytes))?;
    read_transaction(&envelope)
}

/// Reads what [`transaction_part`] has written.
pub(super) fn read_transaction(envelope: &Envelope) -> Result<Transaction, CodecError> {
    match (envelope.kind, envelope.version) {
        (KIND_SNAPSHOT_TRANSACTION, 1) => Ok(decode_body::<TransactionV1>(&envelope.body)?.into()),
        (KIND_SNAPSHOT_TRANSACTION, 2) => Ok(decode_body::<TransactionV2>(&envelope.body)?.into()),
        (kind, version) => Err(CodecError::Unknown { kind, version }),
    }
}
