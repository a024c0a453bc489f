//! The problems that each operation can return, and the scopes it needs. They are added to every operation of
//! the document.

use std::collections::BTreeMap;

use hub_core::access::Scope;
use hub_core::error::{Code, code};
use serde_json::json;
use utoipa::openapi::path::{Operation, PathItem};
use utoipa::openapi::security::SecurityRequirement;
use utoipa::openapi::{Content, OpenApi, Ref, RefOr, ResponseBuilder};

use super::constraints;
use crate::problem::{PROBLEM_JSON, explain};

/// Problems that any call can return.
const ANY: &[Code] = &[code::BAD_REQUEST, code::INTERNAL, code::OVERLOADED];
/// Calls that need a token.
const TOKEN: &[Code] = &[
    code::NO_TOKEN,
    code::BAD_TOKEN,
    code::EXPIRED_TOKEN,
    code::REVOKED_TOKEN,
    code::NO_PROVIDER_KEYS,
    code::SCOPE,
    code::FOREIGN_SERVICE,
];
/// Calls that any valid token may make. The node's settings can also allow them without a token.
const ANY_TOKEN: &[Code] =
    &[code::NO_TOKEN, code::BAD_TOKEN, code::EXPIRED_TOKEN, code::REVOKED_TOKEN, code::NO_PROVIDER_KEYS];
/// Calls that take a body.
const BODY: &[Code] = &[
    code::NOT_JSON,
    code::INVALID_FIELDS,
    code::NOT_BUILT,
    code::TOO_LARGE,
    code::MEDIA_TYPE,
    code::HEADER_TIMEOUT,
];
/// Changes without a body: if one is sent, it is refused.
const NO_BODY: &[Code] = &[code::INVALID_FIELDS, code::NOT_BUILT, code::TOO_LARGE, code::HEADER_TIMEOUT];
/// Reads of the store.
const STORE: &[Code] = &[code::STORE_UNAVAILABLE];
/// Writes of the store.
const STORE_WRITE: &[Code] =
    &[code::STORE_UNAVAILABLE, code::DISK_LOW, code::UNKNOWN_OUTCOME, code::NO_LEADER];
/// New messages.
const SEND: &[Code] = &[
    code::UNKNOWN_TARGET,
    code::KEY_REUSED,
    code::BACKLOG_FULL,
    code::DEAD_LETTERS_FULL,
    code::RATE_LIMITED,
    code::TYPE_REFUSED,
    code::ACCESS_DENIED,
    code::NO_LEADER,
    code::NODE_BEHIND,
    code::DRAINING,
];
/// Fresh reads of the control state.
const CONTROL: &[Code] = &[code::NO_LEADER, code::NODE_BEHIND, code::DRAINING];
/// Writes of the control state.
const CONTROL_WRITE: &[Code] =
    &[code::NO_LEADER, code::DRAINING, code::UNKNOWN_OUTCOME, code::KEY_REUSED, code::TOO_LARGE];
/// Changes of one message.
const MESSAGE: &[Code] = &[code::NO_MESSAGE, code::MESSAGE_CONFLICT];
/// Changes of a breaker.
const BREAKER: &[Code] = &[code::NO_SERVICE, code::BREAKER_EPOCH, code::WRONG_MODE];
/// Problems when looking up a transaction.
const TRANSACTION: &[Code] = &[
    code::NO_TRANSACTION,
    code::TRANSACTION_GONE,
    code::FOREIGN_TRANSACTION,
    code::STORE_UNAVAILABLE,
    code::NODE_BEHIND,
];
/// Problems when messages join a transaction.
const JOIN: &[Code] = &[code::TRANSACTION_NOT_ACTIVE];
/// Operations on the nodes.
const CLUSTER: &[Code] =
    &[code::NO_NODE, code::UNSAFE, code::NO_LEADER, code::DRAINING, code::UNKNOWN_OUTCOME];

const SENDERS: &[Scope] = &[Scope::MessagesSend, Scope::MessagesAdmin];
const READERS: &[Scope] = &[Scope::MessagesRead, Scope::MessagesTrack, Scope::MessagesAdmin];
const CONSUMERS: &[Scope] = &[Scope::MessagesReceive, Scope::MessagesAdmin];
const MESSAGE_OPERATORS: &[Scope] = &[Scope::MessagesAdmin];
const DEAD_LETTER_OPERATORS: &[Scope] =
    &[Scope::MessagesAdmin, Scope::MessagesReceive, Scope::ServicesRegister];
const SENDERS_AND_TARGETS: &[Scope] =
    &[Scope::MessagesSend, Scope::MessagesAdmin, Scope::MessagesReceive, Scope::ServicesRegister];
const JOB_START: &[&[Code]] =
    &[BODY, STORE, CONTROL, CONTROL_WRITE, &[code::TOO_MANY_JOBS, code::NO_MESSAGE]];
const DEAD_LETTER_JOB_START: &[&[Code]] =
    &[BODY, STORE, CONTROL, CONTROL_WRITE, &[code::TOO_MANY_JOBS, code::NO_MESSAGE, code::OUT_OF_ORDER]];
const JOB_STOP: &[&[Code]] = &[NO_BODY, CONTROL, CONTROL_WRITE, &[code::NO_JOB]];
const REGISTRATION: &[Code] = &[
    code::REVISION,
    code::URL_REFUSED,
    code::REGISTRY_FULL,
    code::BREAKER_CONFIG,
    code::WRONG_MODE,
    code::SECRET_MISMATCH,
    code::OTHER_OWNER,
    code::BRANCHES_OPEN,
    code::NAME_IN_USE,
    code::STORE_UNAVAILABLE,
];
/// Changes of a service that can be guarded with its revision.
const GUARDED: &[Code] = &[code::NO_SERVICE, code::NODE_BEHIND, code::REVISION, code::WRONG_MODE];
const REMOVAL: &[Code] = &[code::BACKLOG_LEFT, code::BRANCHES_OPEN, code::NAME_IN_USE, code::OTHER_OWNER];
const OWNERS: &[Scope] = &[Scope::ServicesRegister, Scope::ClusterAdmin];
const VIEWERS: &[Scope] = &[Scope::ServicesRead, Scope::ClusterAdmin];
const TOPIC_VIEWERS: &[Scope] =
    &[Scope::ServicesRead, Scope::TopicsManage, Scope::TopicsSubscribe, Scope::ClusterAdmin];
const TOPIC_MANAGERS: &[Scope] = &[Scope::TopicsManage, Scope::ClusterAdmin];
const SUBSCRIBERS: &[Scope] = &[Scope::TopicsSubscribe, Scope::ClusterAdmin];
const BREAKER_VIEWERS: &[Scope] = &[Scope::ServicesRead, Scope::BreakersAdmin, Scope::ClusterAdmin];
const BREAKER_OPERATORS: &[Scope] = &[Scope::BreakersAdmin];
const COORDINATORS: &[Scope] = &[Scope::Transactions, Scope::ClusterAdmin];
const AUDITORS: &[Scope] = &[Scope::ClusterAdmin, Scope::BreakersAdmin, Scope::MessagesAdmin];
const OPERATORS: &[Scope] = &[Scope::ClusterAdmin];

/// The scopes and problems of an operation.
struct OperationSpec {
    /// The scopes, of which one is enough; `None` for operations without a token.
    scopes: Option<&'static [Scope]>,
    /// The problems, besides those that any operation can return.
    codes: &'static [&'static [Code]],
}

/// The spec of an operation; `None` if it is missing here, which makes a test fail.
fn operation_spec(operation: &str) -> Option<OperationSpec> {
    let (scopes, codes): (Option<&'static [Scope]>, &'static [&'static [Code]]) = match operation {
        "livez" | "health" => (None, &[]),
        "readyz" => (None, &[&[code::NOT_READY]]),
        "metrics" => (None, &[ANY_TOKEN, &[code::SCOPE]]),
        "sendMessage" => (
            Some(SENDERS),
            &[BODY, STORE_WRITE, SEND, TRANSACTION, JOIN, &[code::MESSAGE_CONFLICT, code::NO_MESSAGE]],
        ),
        "reportRelay" => (Some(SENDERS), &[BODY]),
        "sendMessages" => {
            (Some(SENDERS), &[BODY, STORE_WRITE, SEND, &[code::BATCH_REFUSED, code::BATCH_INCOMPLETE]])
        }
        "getMessage" | "getDeadLetter" => (Some(READERS), &[STORE, &[code::NO_MESSAGE]]),
        "listMessages" | "getTimeline" | "listDeadLetters" | "groupDeadLetters" => (Some(READERS), &[STORE]),
        "cancelMessage" | "confirmMessage" | "discardMessage" => {
            (Some(SENDERS), &[NO_BODY, STORE_WRITE, MESSAGE])
        }
        "eraseMessage" => {
            (Some(MESSAGE_OPERATORS), &[NO_BODY, STORE_WRITE, CONTROL, MESSAGE, &[code::INVALID_FIELDS]])
        }
        "receiveMessages" => {
            (Some(CONSUMERS), &[BODY, STORE_WRITE, CONTROL, &[code::NO_SERVICE, code::WRONG_MODE]])
        }
        "ackMessage" => (Some(CONSUMERS), &[BODY, STORE_WRITE, CONTROL, MESSAGE]),
        "ackMessages" => (Some(CONSUMERS), &[BODY, STORE_WRITE, CONTROL]),
        "listCheckBacks" => (Some(CONSUMERS), &[CONTROL, STORE, &[code::FOREIGN_SERVICE]]),
        "nackMessage" | "releaseLease" | "extendLease" => {
            (Some(CONSUMERS), &[BODY, STORE_WRITE, CONTROL, MESSAGE, &[code::DEFERRAL_PENDING]])
        }
        "discardDeadLetter" => (Some(SENDERS_AND_TARGETS), &[NO_BODY, STORE_WRITE, MESSAGE]),
        "replayDeadLetter" => (
            Some(SENDERS_AND_TARGETS),
            &[NO_BODY, STORE_WRITE, MESSAGE, &[code::EXPIRED, code::OUT_OF_ORDER, code::ACCESS_DENIED]],
        ),
        "registerService" => (Some(OWNERS), &[BODY, CONTROL, CONTROL_WRITE, REGISTRATION]),
        "patchService" => (
            Some(OWNERS),
            &[BODY, CONTROL, CONTROL_WRITE, GUARDED, &[code::BREAKER_CONFIG, code::BRANCHES_OPEN]],
        ),
        "deregisterService" => (Some(OWNERS), &[NO_BODY, CONTROL_WRITE, STORE, GUARDED, REMOVAL]),
        "pauseService" | "resumeService" => (Some(OWNERS), &[NO_BODY, CONTROL, CONTROL_WRITE, GUARDED]),
        "deregisterInstance" => (Some(OWNERS), &[NO_BODY, CONTROL_WRITE, GUARDED, &[code::NO_INSTANCE]]),
        "setInstanceMaintenance" => (Some(OWNERS), &[BODY, CONTROL_WRITE, GUARDED, &[code::NO_INSTANCE]]),
        "retryService" => (Some(OWNERS), &[NO_BODY, CONTROL, CONTROL_WRITE, &[code::NO_SERVICE]]),
        "testService" => (
            Some(OWNERS),
            &[
                NO_BODY,
                STORE_WRITE,
                CONTROL,
                &[code::NO_SERVICE, code::NO_MESSAGE, code::BACKLOG_FULL, code::WRONG_MODE],
            ],
        ),
        "getService" | "getServiceRoutes" | "getServiceHealth" => {
            (Some(VIEWERS), &[CONTROL, &[code::NO_SERVICE]])
        }
        "listBlockedKeys" | "listServiceFlows" => (Some(READERS), &[CONTROL, STORE, &[code::NO_SERVICE]]),
        "getServiceBacklog" => (Some(VIEWERS), &[CONTROL, STORE, &[code::NO_SERVICE]]),
        "listServices" | "listServiceHealth" | "watchServices" => (Some(VIEWERS), &[CONTROL]),
        "heartbeatInstance" => (
            Some(OWNERS),
            &[
                NO_BODY,
                &[code::HEARTBEAT_UNKNOWN, code::HEARTBEAT_NOT_EXPECTED, code::NO_LEADER, code::NO_SERVICE],
            ],
        ),
        "listBreakers" | "watchBreakers" => (Some(BREAKER_VIEWERS), &[CONTROL]),
        "getBreaker" | "listBreakerEvents" => (Some(BREAKER_VIEWERS), &[CONTROL, &[code::NO_SERVICE]]),
        "resetBreaker" | "setBreakerAuto" => (Some(BREAKER_OPERATORS), &[BODY, CONTROL_WRITE, BREAKER]),
        "forceBreakerOpen" | "forceBreakerClosed" | "observeBreaker" => {
            (Some(BREAKER_OPERATORS), &[BODY, CONTROL_WRITE, BREAKER, &[code::BREAKER_REASON]])
        }
        "configureBreaker" => {
            (Some(BREAKER_OPERATORS), &[BODY, CONTROL, CONTROL_WRITE, BREAKER, &[code::BREAKER_CONFIG]])
        }
        "listAudit" => (Some(AUDITORS), &[STORE]),
        "getCluster" => (Some(VIEWERS), &[]),
        "checkQuorum" => (Some(VIEWERS), &[&[code::NO_NODE]]),
        "removeNode" => (Some(OPERATORS), &[NO_BODY, CLUSTER]),
        "drainNode" | "undrainNode" => (Some(OPERATORS), &[BODY, CLUSTER]),
        "transferLeader" => (Some(OPERATORS), &[BODY, CLUSTER, &[code::NO_GROUP]]),
        "resumeCluster" => (Some(OPERATORS), &[NO_BODY, CONTROL, CONTROL_WRITE, STORE_WRITE]),
        "finishUpgrade" => (Some(OPERATORS), &[NO_BODY, CONTROL, CONTROL_WRITE, &[code::OLD_NODES]]),
        "listServiceStats" => (Some(&[Scope::ServicesRead, Scope::ClusterAdmin]), &[CONTROL]),
        "getOverview" | "getStats" => {
            (Some(&[Scope::ServicesRead, Scope::MessagesAdmin, Scope::ClusterAdmin]), &[CONTROL, STORE])
        }
        "backUpCluster" => (Some(OPERATORS), &[CONTROL, STORE, &[code::DISK_LOW]]),
        "getSession" => (Some(&Scope::ALL), &[]),
        "signIn" => (None, &[NO_BODY, ANY_TOKEN]),
        "signOut" => (None, &[NO_BODY]),
        "rotateServiceSecret" => (Some(OWNERS), &[BODY, CONTROL_WRITE, GUARDED, &[code::TOO_MANY_SECRETS]]),
        "startDeadLetterJob" => (Some(DEAD_LETTER_OPERATORS), DEAD_LETTER_JOB_START),
        "startMessageJob" => (Some(MESSAGE_OPERATORS), JOB_START),
        "listDeadLetterJobs" => (Some(DEAD_LETTER_OPERATORS), &[CONTROL]),
        "listMessageJobs" => (Some(MESSAGE_OPERATORS), &[CONTROL]),
        "getDeadLetterJob" => (Some(DEAD_LETTER_OPERATORS), &[CONTROL, &[code::NO_JOB]]),
        "getMessageJob" => (Some(MESSAGE_OPERATORS), &[CONTROL, &[code::NO_JOB]]),
        "stopDeadLetterJob" => (Some(DEAD_LETTER_OPERATORS), JOB_STOP),
        "stopMessageJob" => (Some(MESSAGE_OPERATORS), JOB_STOP),
        "beginTransaction" => (
            Some(COORDINATORS),
            &[
                BODY,
                STORE_WRITE,
                SEND,
                CONTROL_WRITE,
                JOIN,
                &[
                    code::UNKNOWN_PARTICIPANT,
                    code::BRANCH_TAKEN,
                    code::TOO_MANY_TRANSACTIONS,
                    code::ROLLED_BACK,
                ],
            ],
        ),
        "listTransactions" => (Some(COORDINATORS), &[CONTROL]),
        "enlistParticipants" => (
            Some(COORDINATORS),
            &[
                BODY,
                CONTROL_WRITE,
                TRANSACTION,
                JOIN,
                &[code::UNKNOWN_PARTICIPANT, code::BRANCH_TAKEN, code::ACCESS_DENIED],
            ],
        ),
        "attachMessages" => {
            (Some(COORDINATORS), &[BODY, STORE_WRITE, SEND, CONTROL_WRITE, TRANSACTION, JOIN])
        }
        "renewTransaction" => (Some(COORDINATORS), &[BODY, CONTROL_WRITE, TRANSACTION, JOIN]),
        "resolveBranch" => {
            (Some(OPERATORS), &[BODY, CONTROL_WRITE, TRANSACTION, &[code::NO_BRANCH, code::BRANCH_NOT_OPEN]])
        }
        "pauseTransactions" => (Some(OPERATORS), &[NO_BODY, CONTROL_WRITE]),
        "resumeTransactions" => (Some(OPERATORS), &[NO_BODY, CONTROL, CONTROL_WRITE, &[code::UNSAFE]]),
        "getTransaction" | "getTransactionOutcome" => (Some(COORDINATORS), &[CONTROL, TRANSACTION]),
        "prepareTransaction" | "commitTransaction" => (
            Some(COORDINATORS),
            &[NO_BODY, CONTROL_WRITE, TRANSACTION, &[code::TRANSACTION_VERSION, code::ROLLED_BACK]],
        ),
        "rollBackTransaction" => {
            (Some(COORDINATORS), &[NO_BODY, CONTROL_WRITE, TRANSACTION, &[code::COMMITTED]])
        }
        _ => {
            return topic_spec(operation)
                .or_else(|| saga_spec(operation))
                .or_else(|| schedule_spec(operation))
                .or_else(|| access_spec(operation));
        }
    };
    Some(OperationSpec { scopes, codes })
}

fn topic_spec(operation: &str) -> Option<OperationSpec> {
    const NAMES: &[Code] = &[code::NO_TOPIC, code::NO_SERVICE];
    let (scopes, codes): (_, &'static [&'static [Code]]) = match operation {
        "listTopics" => (TOPIC_VIEWERS, &[CONTROL]),
        "getTopic" => (TOPIC_VIEWERS, &[CONTROL, &[code::NO_TOPIC]]),
        "createTopic" => (
            TOPIC_MANAGERS,
            &[
                BODY,
                CONTROL,
                CONTROL_WRITE,
                STORE,
                &[code::WRONG_MODE, code::REGISTRY_FULL, code::NAME_IN_USE],
            ],
        ),
        "deleteTopic" => {
            (TOPIC_MANAGERS, &[NO_BODY, CONTROL, CONTROL_WRITE, STORE, &[code::NO_TOPIC, code::NAME_IN_USE]])
        }
        "subscribe" | "patchSubscription" => (
            SUBSCRIBERS,
            &[
                BODY,
                CONTROL,
                CONTROL_WRITE,
                NAMES,
                &[
                    code::WRONG_MODE,
                    code::TOO_MANY_SUBSCRIBERS,
                    code::ACCESS_DENIED,
                    code::NO_SUBSCRIPTION,
                    code::OTHER_OWNER,
                ],
            ],
        ),
        "unsubscribe" => (
            SUBSCRIBERS,
            &[NO_BODY, CONTROL, CONTROL_WRITE, NAMES, &[code::NO_SUBSCRIPTION, code::OTHER_OWNER]],
        ),
        _ => return None,
    };
    Some(OperationSpec { scopes: Some(scopes), codes })
}

fn access_spec(operation: &str) -> Option<OperationSpec> {
    const RULE: &[Code] = &[code::NO_ACCESS_RULE, code::NO_SERVICE];
    let (scopes, codes): (_, &'static [&'static [Code]]) = match operation {
        "listAccessRules" => (VIEWERS, &[CONTROL]),
        "getServiceAccess" | "getTopicAccess" => (VIEWERS, &[CONTROL, RULE]),
        "putServiceAccess" | "putTopicAccess" | "patchServiceAccess" | "patchTopicAccess" => {
            (OPERATORS, &[BODY, CONTROL, CONTROL_WRITE, &[code::NO_SERVICE, code::OTHER_OWNER]])
        }
        "deleteServiceAccess" | "deleteTopicAccess" => {
            (OPERATORS, &[NO_BODY, CONTROL, CONTROL_WRITE, RULE, &[code::OTHER_OWNER]])
        }
        "listRevocations" => (OPERATORS, &[CONTROL]),
        "revokeTokens" => (OPERATORS, &[BODY, CONTROL, CONTROL_WRITE]),
        "liftRevocation" => (OPERATORS, &[NO_BODY, CONTROL, CONTROL_WRITE, &[code::NO_REVOCATION]]),
        _ => return None,
    };
    Some(OperationSpec { scopes: Some(scopes), codes })
}

fn saga_spec(operation: &str) -> Option<OperationSpec> {
    const CHANGE: &[Code] = &[code::NO_SAGA, code::SAGA_CONFLICT];
    const START: &[Code] = &[
        code::TYPE_REFUSED,
        code::ACCESS_DENIED,
        code::RATE_LIMITED,
        code::TOO_MANY_SAGAS,
        code::SAGA_KEY_HELD,
    ];
    const SIGNAL: &[Code] = &[code::NO_SAGA, code::SIGNAL_LATE, code::SIGNAL_CONFLICT];
    const SIGNALLERS: &[Scope] = &[Scope::MessagesSend, Scope::Transactions, Scope::ClusterAdmin];
    let (scopes, codes): (_, &'static [&'static [Code]]) = match operation {
        "startSaga" => (COORDINATORS, &[BODY, STORE, CONTROL, CONTROL_WRITE, START]),
        "listSagas" => (COORDINATORS, &[STORE, CONTROL]),
        "getSaga" => (COORDINATORS, &[STORE, CONTROL, &[code::NO_SAGA]]),
        "abortSaga" => (COORDINATORS, &[NO_BODY, STORE_WRITE, CONTROL, CONTROL_WRITE, CHANGE]),
        "abortSagaByKey" => (COORDINATORS, &[BODY, STORE_WRITE, CONTROL, CONTROL_WRITE, CHANGE]),
        "signalSaga" | "signalSagaByKey" => {
            (SIGNALLERS, &[BODY, STORE_WRITE, CONTROL, CONTROL_WRITE, SIGNAL])
        }
        "expireSagaWait" => (OPERATORS, &[BODY, STORE, CONTROL, CONTROL_WRITE, CHANGE]),
        "eraseSaga" => (MESSAGE_OPERATORS, &[NO_BODY, STORE_WRITE, CONTROL, CHANGE, &[code::INVALID_FIELDS]]),
        "retrySaga" => {
            (OPERATORS, &[BODY, STORE_WRITE, CONTROL, CONTROL_WRITE, CHANGE, &[code::SAGA_RETRY_UNCONFIRMED]])
        }
        "resolveSaga" => (OPERATORS, &[BODY, STORE_WRITE, CONTROL, CONTROL_WRITE, CHANGE]),
        _ => return None,
    };
    Some(OperationSpec { scopes: Some(scopes), codes })
}

fn schedule_spec(operation: &str) -> Option<OperationSpec> {
    const VIEWERS: &[Scope] = &[
        Scope::MessagesRead,
        Scope::MessagesSend,
        Scope::MessagesTrack,
        Scope::MessagesAdmin,
        Scope::ClusterAdmin,
    ];
    const NAME: &[Code] = &[code::NO_SCHEDULE];
    let (scopes, codes): (_, &'static [&'static [Code]]) = match operation {
        "listSchedules" => (VIEWERS, &[CONTROL]),
        "getSchedule" => (VIEWERS, &[CONTROL, NAME]),
        "putSchedule" | "patchSchedule" => (
            SENDERS,
            &[
                BODY,
                CONTROL,
                CONTROL_WRITE,
                NAME,
                &[code::TYPE_REFUSED, code::ACCESS_DENIED, code::TOO_MANY_SCHEDULES, code::OTHER_OWNER],
            ],
        ),
        "deleteSchedule" | "enableSchedule" | "disableSchedule" => {
            (SENDERS, &[NO_BODY, CONTROL, CONTROL_WRITE, NAME, &[code::OTHER_OWNER]])
        }
        "runSchedule" => (
            SENDERS,
            &[
                NO_BODY,
                CONTROL,
                CONTROL_WRITE,
                NAME,
                &[code::RATE_LIMITED, code::UNSAFE, code::ACCESS_DENIED],
            ],
        ),
        _ => return None,
    };
    Some(OperationSpec { scopes: Some(scopes), codes })
}

/// Completes every operation, and returns the ids of those without a spec.
pub(super) fn complete(document: &mut OpenApi) -> Vec<String> {
    let mut without = Vec::new();
    for item in document.paths.paths.values_mut() {
        for operation in operations(item) {
            let id = operation.operation_id.clone().unwrap_or_default();
            match operation_spec(&id) {
                Some(spec) => apply_spec(operation, &spec),
                None => without.push(id),
            }
        }
        item.get.iter_mut().for_each(constraints::add_if_none_match);
    }
    without
}

pub(super) fn operations(item: &mut PathItem) -> impl Iterator<Item = &mut Operation> {
    [&mut item.get, &mut item.put, &mut item.post, &mut item.patch, &mut item.delete].into_iter().flatten()
}

fn apply_spec(operation: &mut Operation, spec: &OperationSpec) {
    constraints::complete_operation(operation);
    let mut by_status: BTreeMap<u16, Vec<Code>> = BTreeMap::new();
    let token = if spec.scopes.is_some() { TOKEN } else { &[] };
    for code in [ANY, token].into_iter().chain(spec.codes.iter().copied()).flatten() {
        let status = explain(*code).map_or(500, |entry| entry.status);
        let codes = by_status.entry(status).or_default();
        if !codes.contains(code) {
            codes.push(*code);
        }
    }
    for (status, mut codes) in by_status {
        codes.sort_unstable();
        operation.responses.responses.insert(status.to_string(), RefOr::T(response(&codes)));
    }
    if let Some(scopes) = spec.scopes {
        // One of the scopes is enough, so each is an alternative.
        let each = scopes.iter().map(|scope| SecurityRequirement::new("token", [scope.into_str()]));
        operation.security = Some(each.collect());
    }
}

fn response(codes: &[Code]) -> utoipa::openapi::Response {
    let lines: Vec<String> = codes
        .iter()
        .filter_map(|code| explain(*code))
        .map(|entry| format!("{}: {}", entry.code, entry.title))
        .collect();
    let first = codes.first().and_then(|code| explain(*code));
    let example = first.map(|entry| {
        json!({
            "type": format!("urn:message-hub:problem:{}", entry.code),
            "title": entry.title,
            "status": entry.status,
            "detail": entry.cause,
            "code": entry.code.to_string(),
            "trace_id": "4bf92f3577b34da6a3ce929d0e0e4736",
        })
    });
    let mut content = Content::new(Some(RefOr::Ref(Ref::from_schema_name("Problem"))));
    content.example = example;
    ResponseBuilder::new().description(lines.join("\n\n")).content(PROBLEM_JSON, content).build()
}
