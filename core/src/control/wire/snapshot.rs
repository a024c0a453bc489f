//! The whole control state as a series of envelopes: a header with counts, then members, services, breakers,
//! transactions, jobs and other parts, and at the end the remembered requests.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::access::{self, AccessRuleV1, RevocationV1};
use super::breaker::ConfigV1;
use super::database::DatabaseStateV1;
use super::job::{self, JobV1};
use super::owned_service::KeptSettingsV1;
use super::record::RecordV1;
use super::reply::RefusalV1;
use super::schedule::{self, FiringV1, ScheduleV1};
use super::shared::MemberV1;
use super::transaction::{PauseV1, read_transaction, transaction_part};
use super::{
    KIND_SNAPSHOT, KIND_SNAPSHOT_ACCESS_RULE, KIND_SNAPSHOT_BACKFILL, KIND_SNAPSHOT_BREAKER,
    KIND_SNAPSHOT_DATABASE, KIND_SNAPSHOT_DECISIONS, KIND_SNAPSHOT_DELETED_TOPICS,
    KIND_SNAPSHOT_DISABLED_SCHEDULES, KIND_SNAPSHOT_FIRING, KIND_SNAPSHOT_FORMATS,
    KIND_SNAPSHOT_FOUNDED_WITH, KIND_SNAPSHOT_HISTORY_LIMIT, KIND_SNAPSHOT_JOB,
    KIND_SNAPSHOT_KEEPS_DEAD_LETTERS, KIND_SNAPSHOT_KEPT_SETTINGS, KIND_SNAPSHOT_MEMBER,
    KIND_SNAPSHOT_ORIGINS, KIND_SNAPSHOT_OWNERS, KIND_SNAPSHOT_PAUSE, KIND_SNAPSHOT_PUBLICATIONS_ONLY,
    KIND_SNAPSHOT_REPLACED_TOPICS, KIND_SNAPSHOT_REPLICA_HASH, KIND_SNAPSHOT_REQUESTS,
    KIND_SNAPSHOT_RESTORE_HOLD, KIND_SNAPSHOT_RESTORED_AT, KIND_SNAPSHOT_RESTORED_SAGAS,
    KIND_SNAPSHOT_REVOCATION, KIND_SNAPSHOT_SAGA, KIND_SNAPSHOT_SCHEDULE, KIND_SNAPSHOT_SERVICE,
    KIND_SNAPSHOT_SUBSCRIPTION, KIND_SNAPSHOT_TRANSACTION, owners, saga, service, tagged, topic, v0_6,
};
use crate::access::Revocation;
use crate::breaker::{Config, Record};
use crate::codec::{CodecError, Envelope, FLAG_IGNORABLE, decode_body};
use crate::control::requests::{CachedReply, RequestEntry, RequestTable};
use crate::control::{DatabaseState, Machine, Member, OperatorDecisions, RestoreHold, State};
use crate::formats::Formats;
use crate::id::{InstanceId, MessageId, NodeId, RequestId, SagaId, ScheduleName, ServiceName};
use crate::job::JobId;
use crate::schedule::{Firing, Schedule};
use crate::time::Timestamp;
use crate::transaction::TransactionId;

/// Requests in one envelope: they are small, and an envelope's header is not.
const REQUESTS_PER_ENVELOPE: usize = 1_000;

#[derive(Serialize, Deserialize)]
struct HeaderV1 {
    cluster: Option<u128>,
    clock: Timestamp,
    revision: u64,
    last_node: NodeId,
    members: u64,
    services: u64,
    requests: u64,
}

/// Adds breakers.
#[derive(Serialize, Deserialize)]
pub(super) struct HeaderV2 {
    first: HeaderV1,
    breakers: u64,
    breaker_defaults: ConfigV1,
}

/// Adds transactions.
#[derive(Serialize, Deserialize)]
pub(super) struct HeaderV3 {
    pub(super) second: HeaderV2,
    pub(super) transactions: u64,
}

#[derive(Serialize, Deserialize)]
struct BreakerV1 {
    service: ServiceName,
    record: RecordV1,
}

#[derive(Serialize, Deserialize)]
struct DecisionsV1 {
    service: ServiceName,
    maintenance: Vec<InstanceId>,
    pause: Option<service::PauseV1>,
    breaker: Option<RecordV1>,
}

impl DecisionsV1 {
    fn new(service: &ServiceName, decisions: &OperatorDecisions) -> Self {
        Self {
            service: service.clone(),
            maintenance: decisions.maintenance.iter().cloned().collect(),
            pause: decisions.pause.clone().map(Into::into),
            breaker: decisions.breaker.as_deref().map(RecordV1::from),
        }
    }

    fn into_entry(self) -> (ServiceName, OperatorDecisions) {
        let decisions = OperatorDecisions {
            maintenance: self.maintenance.into_iter().collect(),
            pause: self.pause.map(Into::into),
            breaker: self.breaker.map(|record| Arc::new(record.into())),
            // They follow in a part of their own.
            settings: None,
            label: None,
        };
        (self.service, decisions)
    }
}

/// A version that cannot read this must not take part, because it would call targets.
#[derive(Serialize, Deserialize)]
struct RestoreHoldV1 {
    backup_at: Timestamp,
}

/// Adds the time of the upgrade. A cluster that was never upgraded still writes only the number.
#[derive(Serialize, Deserialize)]
struct FormatsV2 {
    number: u16,
    upgraded_at: Timestamp,
}

/// A version that cannot read this may ignore it: it then treats the ids of old transactions as unknown.
#[derive(Serialize, Deserialize)]
struct OriginsV1 {
    clusters: Vec<u128>,
}

#[derive(Serialize, Deserialize)]
enum CachedReplyV1 {
    Done,
    Cluster(u128),
    Admitted(NodeId),
    Service { name: ServiceName, created: bool, secret: Option<Arc<str>> },
    Changed(u32),
    Refused(RefusalV1),
    Breaker(ServiceName),
    Transaction(TransactionId),
    Job(u64),
    Saga(SagaId),
    Schedule { name: ScheduleName, created: bool },
    Fired(MessageId),
}

#[derive(Serialize, Deserialize)]
struct RequestV1 {
    request: u128,
    fingerprint: u64,
    expires_at: Timestamp,
    reply: CachedReplyV1,
}

#[derive(Serialize, Deserialize)]
struct RequestsV1 {
    requests: Vec<RequestV1>,
}

impl From<&CachedReply> for CachedReplyV1 {
    fn from(reply: &CachedReply) -> Self {
        match reply {
            CachedReply::Done => Self::Done,
            CachedReply::Cluster(cluster) => Self::Cluster(*cluster),
            CachedReply::Admitted(node) => Self::Admitted(*node),
            CachedReply::Service { name, created, secret } => {
                Self::Service { name: name.clone(), created: *created, secret: secret.clone() }
            }
            CachedReply::Changed(count) => Self::Changed(*count),
            CachedReply::Refused(refusal) => Self::Refused(refusal.into()),
            CachedReply::Breaker(service) => Self::Breaker(service.clone()),
            CachedReply::Transaction(id) => Self::Transaction(*id),
            CachedReply::Job(id) => Self::Job(id.0),
            CachedReply::Saga(id) => Self::Saga(*id),
            CachedReply::Schedule { name, created } => {
                Self::Schedule { name: name.clone(), created: *created }
            }
            CachedReply::Fired(message) => Self::Fired(*message),
        }
    }
}

impl From<CachedReplyV1> for CachedReply {
    fn from(reply: CachedReplyV1) -> Self {
        match reply {
            CachedReplyV1::Done => Self::Done,
            CachedReplyV1::Cluster(cluster) => Self::Cluster(cluster),
            CachedReplyV1::Admitted(node) => Self::Admitted(node),
            CachedReplyV1::Service { name, created, secret } => Self::Service { name, created, secret },
            CachedReplyV1::Changed(count) => Self::Changed(count),
            CachedReplyV1::Refused(refusal) => Self::Refused(refusal.into()),
            CachedReplyV1::Breaker(service) => Self::Breaker(service),
            CachedReplyV1::Transaction(id) => Self::Transaction(id),
            CachedReplyV1::Job(id) => Self::Job(JobId(id)),
            CachedReplyV1::Saga(id) => Self::Saga(id),
            CachedReplyV1::Schedule { name, created } => Self::Schedule { name, created },
            CachedReplyV1::Fired(message) => Self::Fired(message),
        }
    }
}

/// The first envelope: values of the whole state, and how many parts of each kind follow.
fn header(state: &State, requests: &RequestTable) -> Envelope {
    let first = HeaderV1 {
        cluster: state.cluster,
        clock: state.clock,
        revision: state.revision,
        last_node: state.last_node,
        members: state.members.len() as u64,
        services: state.services.len() as u64,
        requests: requests.len() as u64,
    };
    let second = HeaderV2 {
        first,
        breakers: state.breakers.len() as u64,
        breaker_defaults: state.breaker_defaults.into(),
    };
    let header = HeaderV3 { second, transactions: state.transactions.all().len() as u64 };
    v0_6::encode(&header, state.formats).unwrap_or_else(|| Envelope::required(KIND_SNAPSHOT, 3, &header))
}

/// Writes the parts of a [`Machine`].
pub(in crate::control) fn encode_snapshot(
    state: &State,
    requests: &RequestTable,
    replica_hash: Option<u64>,
) -> Vec<u8> {
    let mut out = BytesMut::new();
    let nil = RequestId(Uuid::nil());
    header(state, requests).write(nil, &mut out);
    write_parts(state, state.formats, &mut out);
    if let Some(hash) = replica_hash {
        Envelope::required(KIND_SNAPSHOT_REPLICA_HASH, 1, &hash).write(nil, &mut out);
    }
    let mut remembered = requests.iter().map(|(request, remembered)| RequestV1 {
        request: request.0.as_u128(),
        fingerprint: remembered.fingerprint,
        expires_at: remembered.expires_at,
        reply: (&remembered.reply).into(),
    });
    loop {
        let requests: Vec<RequestV1> = remembered.by_ref().take(REQUESTS_PER_ENVELOPE).collect();
        if requests.is_empty() {
            return out.into();
        }
        Envelope::required(KIND_SNAPSHOT_REQUESTS, 1, &RequestsV1 { requests }).write(nil, &mut out);
    }
}

/// Writes all that the header does not hold of a state.
pub(super) fn write_parts(state: &State, formats: Formats, out: &mut BytesMut) {
    let nil = RequestId(Uuid::nil());
    for member in state.members.values() {
        Envelope::required(KIND_SNAPSHOT_MEMBER, 1, &MemberV1::from(member)).write(nil, out);
    }
    for service in state.services.values() {
        service::snapshot_part(service, formats).write(nil, out);
    }
    let sagas = state.sagas.open().values().chain(state.sagas.ended().values());
    let sagas = sagas.map(|one| saga::snapshot_part(one, formats));
    for part in topic::snapshot_parts(state).chain(sagas).chain(schedule::snapshot_parts(state)) {
        part.write(nil, out);
    }
    for part in access::snapshot_parts(state).chain(owners::snapshot_parts(state)) {
        part.write(nil, out);
    }
    for (service, record) in &state.breakers {
        let body = BreakerV1 { service: service.clone(), record: RecordV1::from(&**record) };
        Envelope::required(KIND_SNAPSHOT_BREAKER, 1, &body).write(nil, out);
    }
    for (service, decisions) in &state.decisions {
        let body = DecisionsV1::new(service, decisions);
        Envelope::required(KIND_SNAPSHOT_DECISIONS, 1, &body).write(nil, out);
        if let Some(settings) = decisions.settings.as_deref() {
            let label = decisions.label.as_deref().map(str::to_owned);
            let body = KeptSettingsV1 { service: service.to_string(), settings: settings.into(), label };
            tagged::envelope(KIND_SNAPSHOT_KEPT_SETTINGS, 1, &body).write(nil, out);
        }
    }
    for transaction in state.transactions.all().values() {
        transaction_part(transaction, formats).write(nil, out);
    }
    if let Some(pause) = &state.transactions.pause {
        Envelope::required(KIND_SNAPSHOT_PAUSE, 1, &PauseV1::from(pause.clone())).write(nil, out);
    }
    if let Some(RestoreHold { backup_at }) = state.restore_hold {
        Envelope::required(KIND_SNAPSHOT_RESTORE_HOLD, 1, &RestoreHoldV1 { backup_at }).write(nil, out);
    }
    if state.formats > Formats::default() {
        let number = state.formats.number();
        let part = match state.upgraded_at {
            None => Envelope::required(KIND_SNAPSHOT_FORMATS, 1, &number),
            Some(upgraded_at) => {
                Envelope::required(KIND_SNAPSHOT_FORMATS, 2, &FormatsV2 { number, upgraded_at })
            }
        };
        part.write(nil, out);
    }
    if state.keeps_dead_letters {
        Envelope::required(KIND_SNAPSHOT_KEEPS_DEAD_LETTERS, 1, &true).write(nil, out);
    }
    if state.limits_history_by_default {
        Envelope::required(KIND_SNAPSHOT_HISTORY_LIMIT, 1, &true).write(nil, out);
    }
    if let Some(formats) = state.founded_with {
        Envelope::required(KIND_SNAPSHOT_FOUNDED_WITH, 1, &formats.number()).write(nil, out);
    }
    if state.database != DatabaseState::default() {
        Envelope::required(KIND_SNAPSHOT_DATABASE, 1, &DatabaseStateV1::from(state.database.clone()))
            .write(nil, out);
    }
    if !state.restored_sagas.is_empty() {
        Envelope::required(KIND_SNAPSHOT_RESTORED_SAGAS, 1, &state.restored_sagas).write(nil, out);
    }
    if let Some(at) = state.restored_at {
        Envelope::required(KIND_SNAPSHOT_RESTORED_AT, 1, &at).write(nil, out);
    }
    if !state.deleted_topics.is_empty() {
        Envelope::required(KIND_SNAPSHOT_DELETED_TOPICS, 1, &state.deleted_topics).write(nil, out);
    }
    if !state.replaced_topics.is_empty() {
        Envelope::required(KIND_SNAPSHOT_REPLACED_TOPICS, 1, &state.replaced_topics).write(nil, out);
    }
    if !state.publications_only.is_empty() {
        Envelope::required(KIND_SNAPSHOT_PUBLICATIONS_ONLY, 1, &state.publications_only).write(nil, out);
    }
    for part in topic::backfill_parts(state) {
        part.write(nil, out);
    }
    if !state.disabled_schedules.is_empty() {
        Envelope::required(KIND_SNAPSHOT_DISABLED_SCHEDULES, 1, &state.disabled_schedules).write(nil, out);
    }
    for one in state.jobs.all().values() {
        job::snapshot_part(one, formats).write(nil, out);
    }
    if !state.origins.is_empty() {
        let body = OriginsV1 { clusters: state.origins.to_vec() };
        let part = Envelope { flags: FLAG_IGNORABLE, ..Envelope::required(KIND_SNAPSHOT_ORIGINS, 1, &body) };
        part.write(nil, out);
    }
}

/// Reads a state of this or an earlier version.
pub(in crate::control) fn decode_snapshot(mut bytes: Bytes) -> Result<Machine, CodecError> {
    let (_, envelope) = Envelope::read(&mut bytes)?;
    let second = |header: HeaderV2| (header.first, header.breakers, header.breaker_defaults.into());
    let ((header, breakers, breaker_defaults), transactions) = match (envelope.kind, envelope.version) {
        (KIND_SNAPSHOT, 1) => ((decode_body::<HeaderV1>(&envelope.body)?, 0, Config::default()), 0),
        (KIND_SNAPSHOT, 2) => (second(decode_body(&envelope.body)?), 0),
        (KIND_SNAPSHOT, 3) => {
            let header: HeaderV3 = decode_body(&envelope.body)?;
            (second(header.second), header.transactions)
        }
        (kind, version) => return Err(CodecError::Unknown { kind, version }),
    };
    let state = State {
        cluster: header.cluster,
        clock: header.clock,
        revision: header.revision,
        last_node: header.last_node,
        breaker_defaults,
        ..State::default()
    };

    let mut machine = Machine { state, ..Machine::default() };
    while !bytes.is_empty() {
        let (_, envelope) = Envelope::read(&mut bytes)?;
        decode_part(&mut machine, &envelope)?;
    }

    let Machine { state, requests, .. } = &machine;
    let counts = [
        (state.members.len(), header.members),
        (state.services.len(), header.services),
        (requests.len(), header.requests),
        (state.breakers.len(), breakers),
        (state.transactions.all().len(), transactions),
    ];
    if counts.iter().all(|(found, expected)| *found as u64 == *expected) {
        Ok(machine)
    } else {
        Err(CodecError::Truncated)
    }
}

pub(super) fn decode_part(machine: &mut Machine, envelope: &Envelope) -> Result<(), CodecError> {
    let Machine { state, requests, replica_hash } = machine;

    match (envelope.kind, envelope.version) {
        (KIND_SNAPSHOT_MEMBER, 1) => {
            let member = Member::from(decode_body::<MemberV1>(&envelope.body)?);
            state.members.insert(member.id, member);
        }
        (KIND_SNAPSHOT_SERVICE, _) => {
            let service = service::decode(envelope)?;
            state.services.insert(service.name.clone(), Arc::new(service));
        }
        (KIND_SNAPSHOT_SUBSCRIPTION, 1 | 2) => topic::decode_part(state, envelope)?,
        (KIND_SNAPSHOT_TRANSACTION, _) => state.transactions.put(read_transaction(envelope)?),
        (KIND_SNAPSHOT_SAGA, _) => state.sagas.put(saga::decode_part(envelope)?),
        (KIND_SNAPSHOT_SCHEDULE, 1) => {
            let schedule = Schedule::from(decode_body::<ScheduleV1>(&envelope.body)?);
            state.schedules.insert(schedule.name.clone(), Arc::new(schedule));
        }
        (KIND_SNAPSHOT_FIRING, 1) => {
            let firing = Firing::from(decode_body::<FiringV1>(&envelope.body)?);
            state.firings.insert(firing.message, Arc::new(firing));
        }
        (KIND_SNAPSHOT_PAUSE, 1) => {
            state.transactions.pause = Some(decode_body::<PauseV1>(&envelope.body)?.into());
        }
        (KIND_SNAPSHOT_RESTORE_HOLD, 1) => {
            let RestoreHoldV1 { backup_at } = decode_body(&envelope.body)?;
            state.restore_hold = Some(RestoreHold { backup_at });
        }
        (KIND_SNAPSHOT_FORMATS, version @ 1..=2) => {
            let number = if version == 1 {
                decode_body(&envelope.body)?
            } else {
                let FormatsV2 { number, upgraded_at } = decode_body(&envelope.body)?;
                state.upgraded_at = Some(upgraded_at);
                number
            };
            state.formats =
                Formats::from_number(number).ok_or(CodecError::Unknown { kind: envelope.kind, version })?;
        }
        (KIND_SNAPSHOT_KEEPS_DEAD_LETTERS, 1) => state.keeps_dead_letters = decode_body(&envelope.body)?,
        (KIND_SNAPSHOT_HISTORY_LIMIT, 1) => state.limits_history_by_default = decode_body(&envelope.body)?,
        (KIND_SNAPSHOT_FOUNDED_WITH, 1) => {
            state.founded_with = Formats::from_number(decode_body(&envelope.body)?)
        }
        (KIND_SNAPSHOT_DATABASE, 1) => {
            state.database = decode_body::<DatabaseStateV1>(&envelope.body)?.into()
        }
        (KIND_SNAPSHOT_RESTORED_SAGAS, 1) => state.restored_sagas = decode_body(&envelope.body)?,
        (KIND_SNAPSHOT_RESTORED_AT, 1) => state.restored_at = Some(decode_body(&envelope.body)?),
        (KIND_SNAPSHOT_DELETED_TOPICS, 1) => state.deleted_topics = decode_body(&envelope.body)?,
        (KIND_SNAPSHOT_REPLACED_TOPICS, 1) => state.replaced_topics = decode_body(&envelope.body)?,
        (KIND_SNAPSHOT_PUBLICATIONS_ONLY, 1) => state.publications_only = decode_body(&envelope.body)?,
        (KIND_SNAPSHOT_BACKFILL, 1) => topic::decode_backfill_part(state, &envelope.body)?,
        (KIND_SNAPSHOT_DISABLED_SCHEDULES, 1) => state.disabled_schedules = decode_body(&envelope.body)?,
        (KIND_SNAPSHOT_ACCESS_RULE, 1) => {
            let (name, rule): (_, AccessRuleV1) = decode_body(&envelope.body)?;
            state.access.0.insert(name, rule.into());
        }
        (KIND_SNAPSHOT_OWNERS, 1) => owners::decode_part(state, &envelope.body)?,
        (KIND_SNAPSHOT_REVOCATION, 1) => {
            let revocation = Revocation::from(decode_body::<RevocationV1>(&envelope.body)?);
            state.revocations.0.insert(revocation.key.clone(), Arc::new(revocation));
        }
        (KIND_SNAPSHOT_JOB, 1) => state.jobs.put(decode_body::<JobV1>(&envelope.body)?.into()),
        (KIND_SNAPSHOT_JOB, 2) => state.jobs.put(job::decode_part_v2(&envelope.body)?),
        (KIND_SNAPSHOT_ORIGINS, 1) => {
            state.origins = decode_body::<OriginsV1>(&envelope.body)?.clusters.into();
        }
        (KIND_SNAPSHOT_BREAKER, 1) => {
            let BreakerV1 { service, record } = decode_body(&envelope.body)?;
            state.breakers.insert(service, Arc::new(Record::from(record)));
        }
        (KIND_SNAPSHOT_DECISIONS, 1) => {
            let (service, decisions) = decode_body::<DecisionsV1>(&envelope.body)?.into_entry();
            state.decisions.insert(service, decisions);
        }
        (KIND_SNAPSHOT_KEPT_SETTINGS, 1) => {
            let KeptSettingsV1 { service, settings, label } = tagged::decode(&envelope.body)?;
            let decisions = state.decisions.entry(tagged::parse(service)?).or_default();
            decisions.settings = Some(Arc::new(settings.try_into()?));
            decisions.label = label.map(Into::into);
        }
        (KIND_SNAPSHOT_REPLICA_HASH, 1) => *replica_hash = Some(decode_body(&envelope.body)?),
        (KIND_SNAPSHOT_REQUESTS, 1) => {
            for part in decode_body::<RequestsV1>(&envelope.body)?.requests {
                let remembered = RequestEntry {
                    fingerprint: part.fingerprint,
                    expires_at: part.expires_at,
                    reply: part.reply.into(),
                };
                requests.push(RequestId(Uuid::from_u128(part.request)), remembered);
            }
        }
        _ => {
            envelope.unknown::<()>()?;
        }
    }
    Ok(())
}
