//! Decides whether a message may enter the hub: checks its fields, its sender, its target and its
//! transaction.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hub_core::access::{Denial, Scope};
use hub_core::control;
use hub_core::error::{FieldError, code};
use hub_core::id::ServiceName;
use hub_core::message::{Draft, IdempotencyKey, Message, MessageContext, NewMessage};
use hub_core::port::{KeyUse, ReadError};
use hub_core::registry::Service;
use hub_core::time::Timestamp;
use hub_core::trace::from_request_headers;
use hub_core::transaction::TransactionId;

use super::attach::bind_to_transaction;
use super::repeat::{match_repeats, message_fingerprint};
use super::room::SubscriberBacklogs;
use crate::extract::Caller;
use crate::hub::Hub;
use crate::port_errors::read_problem;
use crate::problem::Problem;
use crate::trace::Trace;
use crate::v1::transaction_lookup::may_send_in;

/// How long a fresh read of the registry may take, when this node does not know a target.
const REGISTRY_READ_TIMEOUT: Duration = Duration::from_secs(3);

/// Who decides whether the messages of a request are delivered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CommitScope {
    /// Nobody, or the transaction that a message names.
    Immediate,
    /// Their sender: they wait for its decision.
    Hold,
    /// The transaction that the request is about; `None` if it has no id yet.
    Transaction(Option<TransactionId>),
}

impl CommitScope {
    /// Rejects fields of a message that contradict this.
    fn check(self, draft: &mut Draft) {
        let Draft { input, errors, .. } = draft;
        // A `check` that could not be parsed is reported already, so it does not count as missing.
        let has_check = input.check.is_some() || errors.iter().any(|error| error.pointer == "/check");
        let mut reject = |pointer, detail| errors.push(FieldError::invalid(pointer, detail));
        match self {
            Self::Immediate if input.check.take().is_some() => {
                reject("/check", "is allowed only with `?hold=true`");
            }
            Self::Hold if input.transaction_id.take().is_some() => {
                reject("/transaction_id", "cannot be combined with `?hold=true`: use one or the other");
            }
            Self::Hold if !has_check => {
                reject("/check", "is required with `?hold=true`: where to ask the sender for its decision");
            }
            Self::Transaction(_) if input.check.take().is_some() => {
                reject("/check", "is not allowed in a transaction, which decides about its messages");
            }
            Self::Transaction(_) if input.transaction_id.take().is_some() => {
                reject("/transaction_id", "is not allowed here: the request already names the transaction");
            }
            _ => {}
        }
    }
}

/// What all messages of one request share.
pub(crate) struct Admission<'a> {
    pub(crate) hub: &'a Hub,
    pub(crate) caller: &'a Caller,
    pub(crate) trace: &'a Trace,
    pub(crate) scope: CommitScope,
    /// Whether a target may be unregistered.
    pub(crate) allow_unregistered: bool,
    /// Whether the caller waits for the reply.
    pub(crate) waits: bool,
    /// The time at which the messages are created.
    pub(crate) now: Timestamp,
    pub(crate) deadline: Instant,
}

/// What [`Admission::admit`] found.
pub(crate) enum AdmissionResult {
    /// The message may be stored. The store recognises it if it is a repeat.
    New(NewMessage),
    /// The message must not be stored.
    Rejected(Problem),
    /// The message may go on only if it repeats one that the store has.
    PossibleRepeat(PossibleRepeat),
}

/// A message with an idempotency key that has expired, or that the registry does not allow. An earlier
/// request may have sent it while it was valid. Its sender must then get the first response again.
pub(crate) struct PossibleRepeat {
    message: NewMessage,
    /// The same with the key and the hold that the first message would have in the store.
    stored: Box<NewMessage>,
    /// Why it cannot be accepted as a new message.
    rejection: Problem,
}

/// The targets and transactions that a request has looked up, so that a batch does not ask the cluster for
/// each message.
pub(crate) struct LookupCache {
    state: control::State,
    /// The result of refreshing `state` after a target was missing. A request does that at most once.
    refreshed: Option<Result<(), ReadError>>,
    /// Whether the caller may send in each transaction.
    transactions: BTreeMap<TransactionId, Result<(), Problem>>,
    subscribers: SubscriberBacklogs,
    /// Whether the hub sends the message later, so that the present dead letters say nothing about it.
    is_template: bool,
    /// The message that the request sends again.
    original: Option<Message>,
}

impl LookupCache {
    pub(crate) fn new(hub: &Hub) -> Self {
        Self {
            state: hub.view.current(),
            refreshed: None,
            transactions: BTreeMap::new(),
            subscribers: BTreeMap::new(),
            is_template: false,
            original: None,
        }
    }

    /// For a request that may send a message again.
    pub(crate) fn with_original(hub: &Hub, original: Option<Message>) -> Self {
        Self { original, ..Self::new(hub) }
    }

    /// For the message of a saga or a schedule.
    pub(super) fn for_template(hub: &Hub) -> Self {
        Self { is_template: true, ..Self::new(hub) }
    }

    /// Leaves the access rules to the caller.
    pub(super) fn forget_access_rules(&mut self) {
        self.state.access.0.clear();
    }

    /// With another type, a message that is sent again is no longer what a subscriber has asked for.
    fn denial(&self, message: &NewMessage) -> Option<Denial> {
        let flow = (&message.sender, &message.target, &message.message_type);
        match self.original.as_ref().filter(|old| (&old.sender, &old.target, &old.message_type) == flow) {
            Some(original) => self.state.resend_denial(original),
            None => self.state.access.send_denial(&message.sender, &message.target, &message.message_type),
        }
    }

    /// Treats a service as not registered.
    pub(super) fn forget_service(&mut self, name: &str) {
        if let Ok(name) = name.parse()
            && self.state.topic(&name).is_none()
        {
            self.state.services.remove(&name);
        }
    }
}

impl<'a> Admission<'a> {
    /// For messages that are not held, have registered targets, and whose caller does not wait.
    pub(crate) fn immediate(hub: &'a Hub, caller: &'a Caller, trace: &'a Trace) -> Self {
        Self {
            hub,
            caller,
            trace,
            scope: CommitScope::Immediate,
            allow_unregistered: false,
            waits: false,
            now: hub.clock.now(),
            deadline: hub.deadline(),
        }
    }

    /// Names the sender of a refused message or saga. An administrator's token sends for many services, so it
    /// does not tell which.
    pub(crate) fn attribute(&self, problem: &mut Problem, text: &str) {
        if self.caller.0.has_scope(Scope::MessagesAdmin)
            && let Some(sender) =
                Draft::parse(text).ok().and_then(|draft| draft.input.sender_service?.parse().ok())
        {
            problem.set_sender(sender);
        }
    }

    /// Parses and checks one message.
    pub(crate) async fn admit(
        &self,
        text: &str,
        context: MessageContext,
        cache: &mut LookupCache,
    ) -> AdmissionResult {
        match Draft::parse(text) {
            Ok(draft) => {
                self.admit_draft(draft, text, context, cache).await.unwrap_or_else(AdmissionResult::Rejected)
            }
            Err(error) => AdmissionResult::Rejected(not_json(text, error)),
        }
    }

    /// [`Self::admit`] for the draft of `text`, with every rejection as an `Err`.
    pub(super) async fn admit_draft(
        &self,
        mut draft: Draft,
        text: &str,
        context: MessageContext,
        cache: &mut LookupCache,
    ) -> Result<AdmissionResult, Problem> {
        // Check the fields, and that the caller may send as this sender.
        self.scope.check(&mut draft);
        draft.written_at = context.written_at;
        if self.waits {
            prepare_wait(&mut draft, self.scope);
        }
        let is_publication = draft.input.topic.is_some();
        let key = draft.input.idempotency_key.clone().or(context.idempotency_key);
        let options = self.hub.options.get();
        let entry = (self.hub.ids.message_id(self.now), self.now, options.max_age);
        let (mut message, expired) = draft
            .check_allowing_expired(&options.limits, entry, self.caller.0.service.as_ref())
            .map_err(Problem::fields)?;
        self.caller.require_sender(&message.sender)?;

        // Subscriptions can filter by the correlation id.
        if let Some(id) = context.correlation_id.as_deref().or(self.trace.correlation_id.as_deref()) {
            message.inherit_correlation_id(id, &options.limits);
        }

        // Check what may have changed since an earlier request: the time, the registry and the access rules.
        // Only a message with a key can be a repeat.
        let rejection = match expired {
            Some(expired) => Some(Problem::fields(vec![expired])),
            None => self.check_target(&mut message, is_publication, cache).await?,
        };
        if key.is_none()
            && let Some(rejection) = rejection
        {
            return Err(rejection);
        }

        // Add what the request knows about the message.
        let own_trace = context
            .traceparent
            .and_then(|parent| from_request_headers(&parent, context.tracestate.as_deref()));
        message.traceparent = own_trace.or_else(|| self.trace.parent.clone());
        message.idempotency = key.map(|key| IdempotencyKey {
            caller: self.caller.0.subject.clone(),
            key,
            fingerprint: message_fingerprint(text, message.tenant()),
        });
        if let Some(id) = message.transaction() {
            self.check_transaction(id, cache).await?;
            bind_to_transaction(&mut message, id);
        }

        let Some(rejection) = rejection else { return Ok(AdmissionResult::New(message)) };
        match self.as_stored(&message).map(Box::new) {
            Some(stored) => {
                Ok(AdmissionResult::PossibleRepeat(PossibleRepeat { message, stored, rejection }))
            }
            None => Err(rejection),
        }
    }

    /// Applies the target's settings to the message. Returns why the target does not take it, if it does not.
    async fn check_target(
        &self,
        message: &mut NewMessage,
        is_publication: bool,
        cache: &mut LookupCache,
    ) -> Result<Option<Problem>, Problem> {
        let target = self.find_target(&message.target, cache).await?;
        if let Err(denial) = self.check_access(message, cache).await {
            return Ok(Some(denial.into()));
        }

        Ok(match target {
            Some(target) if is_publication && !target.is_topic() => Some(not_a_topic(&target.name)),
            Some(target) if target.is_topic() && message.keeps_reply() => {
                Some(topic_has_no_reply(&target.name))
            }
            Some(target) => {
                if let Some(max_age) = target.max_age() {
                    message.too_old_at = message.due_at().plus(max_age);
                }
                cache.state.apply_ordering(message);
                if target.is_topic() {
                    cache.state.mark_publication(message);
                }

                if target.accepts(&message.message_type) {
                    self.check_room(message, cache).await?
                } else {
                    Some(type_rejected(&target, &message.message_type))
                }
            }
            None if self.allow_unregistered => {
                // What waits under the name of a deleted topic counts as its publications.
                if is_publication || cache.state.deleted_topics.contains_key(&message.target) {
                    cache.state.mark_publication(message);
                }
                self.check_room(message, cache).await?
            }
            None if is_publication => Some(unknown_topic(&message.target)),
            None if cache.state.deleted_topics.contains_key(&message.target) => {
                Some(deleted_topic(&message.target))
            }
            None => Some(unknown_target(&message.target)),
        })
    }

    /// Asks the cluster before it refuses, because the rule may just have changed. Without a quorum, this
    /// node's rule decides.
    async fn check_access(&self, message: &NewMessage, cache: &mut LookupCache) -> Result<(), Denial> {
        let mut denial = cache.denial(message);
        if denial.as_ref().is_some_and(Denial::is_enforced)
            && self.hub.control.leadership().leader.is_some()
            && self.refresh(cache).await.is_ok()
        {
            denial = cache.denial(message);
        }

        self.hub.stats.enforce(denial)
    }

    /// Asks the store whether the message is a repeat. Returns the message if so, and its rejection if not.
    pub(crate) async fn require_repeat(&self, candidate: PossibleRepeat) -> Result<NewMessage, Problem> {
        let repeats = self.find_repeats(vec![*candidate.stored]).await?;
        if repeats.first() == Some(&KeyUse::SameBody) {
            Ok(candidate.message)
        } else {
            Err(candidate.rejection)
        }
    }

    /// Admits several messages, and asks the store about all possible repeats in one call. The message at
    /// index `i` has the key `{key}#{i}`, unless it or its context brings one. `contexts` may be empty.
    pub(crate) async fn admit_all(
        &self,
        texts: &[&str],
        contexts: &[MessageContext],
        key: Option<&str>,
    ) -> Vec<Result<NewMessage, Problem>> {
        let mut cache = LookupCache::new(self.hub);
        let mut results = Vec::with_capacity(texts.len());
        let mut candidates = Vec::new();
        for (index, text) in texts.iter().enumerate() {
            let mut context = contexts.get(index).cloned().unwrap_or_default();
            context.idempotency_key =
                context.idempotency_key.or_else(|| key.map(|key| format!("{key}#{index}")));

            let result = self.admit(text, context, &mut cache).await;
            if let AdmissionResult::PossibleRepeat(candidate) = &result {
                candidates.push(NewMessage::clone(&candidate.stored));
            }
            results.push(result);
        }

        let mut repeats = self.find_repeats(candidates).await.map(Vec::into_iter);
        let resolved = results.into_iter().map(|result| match result {
            AdmissionResult::New(message) => Ok(message),
            AdmissionResult::Rejected(problem) => Err(problem),
            AdmissionResult::PossibleRepeat(candidate) => {
                let key_use = repeats.as_mut().map_err(|problem| problem.clone())?.next();
                if key_use == Some(KeyUse::SameBody) {
                    Ok(candidate.message)
                } else {
                    Err(candidate.rejection)
                }
            }
        });
        resolved.collect()
    }

    /// What the key of each message was used for. After an error the messages may have been accepted, so
    /// their senders get that error and not a rejection.
    pub(crate) async fn find_repeats(&self, mut messages: Vec<NewMessage>) -> Result<Vec<KeyUse>, Problem> {
        match_repeats(self.hub, &mut messages, self.deadline).await.map_err(read_problem)
    }

    /// This message as the store would have it; `None` while its transaction has no id.
    fn as_stored(&self, message: &NewMessage) -> Option<NewMessage> {
        let mut stored = message.clone();
        if let CommitScope::Transaction(id) = self.scope {
            bind_to_transaction(&mut stored, id?);
        }
        Some(stored)
    }

    /// Why there is no room for a message that its target takes, if there is none.
    async fn check_room(
        &self,
        message: &NewMessage,
        cache: &mut LookupCache,
    ) -> Result<Option<Problem>, Problem> {
        let LookupCache { state, subscribers, .. } = cache;
        let refusal = self.full_strict_subscriber(message, state, subscribers).await?;
        // A correction takes the place of a dead letter.
        if refusal.is_some() || cache.is_template || cache.original.is_some() {
            return Ok(refusal);
        }
        self.full_dead_letters(message, state, subscribers).await
    }

    /// Fails unless the caller may send in this transaction.
    async fn check_transaction(&self, id: TransactionId, cache: &mut LookupCache) -> Result<(), Problem> {
        if let Some(result) = cache.transactions.get(&id) {
            return result.clone();
        }
        let result = may_send_in(self.hub, self.caller, id, self.deadline).await;
        cache.transactions.insert(id, result.clone());
        result
    }

    /// The target's registration. If this node has none and the message needs one, it asks the cluster.
    async fn find_target(
        &self,
        name: &ServiceName,
        cache: &mut LookupCache,
    ) -> Result<Option<Arc<Service>>, Problem> {
        if let Some(service) = cache.state.services.get(name) {
            return Ok(Some(Arc::clone(service)));
        }
        if self.allow_unregistered {
            return Ok(None);
        }
        self.refresh(cache).await?;
        Ok(cache.state.services.get(name).cloned())
    }

    /// Reads the control state from the cluster, unless this request has done so.
    async fn refresh(&self, cache: &mut LookupCache) -> Result<(), ReadError> {
        if let Some(result) = &cache.refreshed {
            return result.clone();
        }
        // Leave time for the write: messages to known targets are accepted even without a leader.
        let deadline = self.deadline.min(self.hub.clock.instant() + REGISTRY_READ_TIMEOUT);
        let read = self.hub.read_control(true, deadline).await;
        cache.refreshed.insert(read.map(|state| cache.state = state)).clone()
    }
}

/// Makes the message keep its reply, or rejects it if its caller cannot wait for one.
fn prepare_wait(draft: &mut Draft, scope: CommitScope) {
    draft.input.keep_reply = Some(true);
    let detail = "cannot be combined with `?wait`: a held message is not delivered before its release";
    if draft.input.transaction_id.is_some() {
        draft.errors.push(FieldError::invalid("/transaction_id", detail));
    } else if scope == CommitScope::Hold {
        draft.errors.push(FieldError::invalid("/check", detail));
    }
}

fn unknown_topic(name: &ServiceName) -> Problem {
    topic_problem(format!("no topic is named {name}: `message-hub topics list` shows those that exist"))
}

fn not_a_topic(name: &ServiceName) -> Problem {
    topic_problem(format!("{name} is a service, not a topic: name it in target_service"))
}

fn topic_problem(detail: String) -> Problem {
    Problem::fields(vec![FieldError { pointer: "/topic".to_owned(), code: code::UNKNOWN_TARGET, detail }])
}

fn topic_has_no_reply(name: &ServiceName) -> Problem {
    let detail =
        format!("is not allowed, and neither is `?wait`: {name} is a topic, and a publication has no reply");
    Problem::fields(vec![FieldError::invalid("/keep_reply", detail)])
}

fn unknown_target(name: &ServiceName) -> Problem {
    Problem::new(code::UNKNOWN_TARGET, format!("no service {name} is registered"))
}

/// The command line recognises this case by the command.
fn deleted_topic(name: &ServiceName) -> Problem {
    let create = hub_types::command::topics_create(name);
    Problem::new(code::UNKNOWN_TARGET, format!("the topic {name} was deleted: `{create}` creates it again"))
}

fn type_rejected(service: &Service, message_type: &str) -> Problem {
    Problem::fields(vec![FieldError {
        pointer: "/message_type".to_owned(),
        code: code::TYPE_REFUSED,
        detail: format!("{} does not take messages of type {message_type:?}", service.name),
    }])
}

/// Malformed text, with line and column.
pub(super) fn not_json(text: &str, error: hub_core::json::JsonError) -> Problem {
    match error {
        hub_core::json::JsonError::Malformed { at } => {
            let (line, column) = hub_core::json::line_and_column(text, at);
            Problem::new(
                code::NOT_JSON,
                format!("the body is not well-formed JSON at line {line} column {column}"),
            )
        }
        hub_core::json::JsonError::TooDeep { .. } => {
            Problem::fields(vec![FieldError::invalid("", error.to_string())])
        }
    }
}
