//! `access suggest`: writes rules that allow what the hub has seen: messages, copies of publications, sagas,
//! schedules, transactions and subscriptions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use hub_core::access::{AccessRules, Scope, check_rule};
use hub_core::id::{MessageId, NameError, SagaId, ServiceName};
use hub_types::access::{AccessMode, AccessRule, AllowedSender, Denial, DenialCount, ENLIST_TYPE};
use hub_types::message::MessageView;
use hub_types::origin::SagaOrigin;
use hub_types::pattern::matches_pattern;
use hub_types::saga::SagaView;
use hub_types::schedule::{ScheduleMessage, ScheduleView};
use hub_types::service::ServiceView;
use hub_types::transaction::TransactionItem;
use message_hub_client::{Call, Client, Error, TopicView};
use serde::Deserialize;
use serde_json::json;

use super::{read_denials, read_rules};
use crate::commands::whoami;
use crate::pages::{read_all, read_at_least};
use crate::{Failure, Output, output};

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Only for these services and topics; default: all that are registered.
    names: Vec<ServiceName>,
    /// How many of the newest messages to read for each.
    #[arg(long, default_value_t = 20_000, value_name = "COUNT")]
    limit: usize,
}

/// A message without its content, of which thousands are kept at a time.
#[derive(Deserialize)]
#[serde(try_from = "MessageView<'static>")]
struct StoredMessage {
    id: MessageId,
    sender_service: ServiceName,
    message_type: String,
    /// Set for a copy.
    topic: Option<ServiceName>,
    saga: Option<SagaOrigin>,
}

impl TryFrom<MessageView<'_>> for StoredMessage {
    type Error = NameError;

    fn try_from(message: MessageView<'_>) -> Result<Self, NameError> {
        Ok(Self {
            id: message.id,
            sender_service: message.sender_service.parse()?,
            message_type: message.message_type.into_owned(),
            topic: message.topic.as_deref().map(str::parse).transpose()?,
            saga: message.saga,
        })
    }
}

/// What the rules must allow.
struct SeenTypes {
    /// The message types by target and sender.
    types: BTreeMap<ServiceName, BTreeMap<String, BTreeSet<String>>>,
    /// The rules that the hub has.
    rules: AccessRules,
}

impl SeenTypes {
    fn add(&mut self, sender: &str, target: &ServiceName, message_type: &str) {
        let senders = self.types.entry(target.clone()).or_default();
        senders.entry(sender.to_owned()).or_default().insert(message_type.to_owned());
    }

    /// The rule of a subscriber must allow the publisher, unless the topic's rule does.
    fn add_copy(
        &mut self,
        sender: &ServiceName,
        topic: &ServiceName,
        subscriber: &ServiceName,
        message_type: &str,
    ) {
        if self.rules.admits_publication(sender, topic, message_type) {
            return;
        }

        let is_new = self
            .types
            .get(subscriber)
            .and_then(|senders| senders.get(sender.as_str()))
            .is_none_or(|types| !types.contains(message_type));
        let denial = self.rules.send_denial(sender, subscriber, message_type).filter(Denial::is_enforced);
        if let Some(denial) = denial.filter(|_| is_new) {
            output::note(&format!(
                "warning: {denial}, but publishes it to {topic}. An enforced rule stays as it is: if \
                 {subscriber} needs these copies, add {sender} to its senders"
            ));
        }
        self.add(sender.as_str(), subscriber, message_type);
    }

    /// A schedule may not have run yet. If it publishes, its copies count, too.
    fn add_schedule(&mut self, message: &ScheduleMessage, topics: &[TopicView]) -> Result<(), Failure> {
        let ScheduleMessage { sender_service, target_service, topic, message_type, .. } = message;
        let sender = parse_name(sender_service)?;
        let target = parse_name(target_service.as_deref().or(topic.as_deref()).unwrap_or_default())?;
        self.add(sender_service, &target, message_type);

        let topic = topics.iter().find(|topic| topic.name == target.as_str());
        for subscription in topic.into_iter().flat_map(|topic| &topic.subscriptions) {
            let patterns = &subscription.message_types;
            if patterns.is_empty() || patterns.iter().any(|pattern| matches_pattern(pattern, message_type)) {
                self.add_copy(&sender, &target, &parse_name(&subscription.service)?, message_type);
            }
        }
        Ok(())
    }

    fn take_rule(&mut self, name: &ServiceName, topic: Option<&TopicView>) -> AccessRule {
        let senders = self.types.remove(name).into_iter().flatten();
        let senders = senders
            .map(|(service, types)| AllowedSender { service, message_types: Some(Vec::from_iter(types)) });

        AccessRule {
            senders: Some(senders.collect()),
            subscribers: topic
                .map(|topic| topic.subscriptions.iter().map(|one| one.service.clone()).collect()),
            mode: AccessMode::Report,
            label: None,
        }
    }
}

pub(super) async fn run(client: &Client, output: Output, args: &Args) -> Result<(), Failure> {
    require_full_view(client).await?;
    let names = if args.names.is_empty() { registered_names(client).await? } else { args.names.clone() };
    let topics: Vec<TopicView> = read_all(client, "/api/v1/topics?limit=1000").await?;

    let mut existing = read_rules(client).await?;
    let rules = existing.iter().map(|(name, rule)| (name.clone(), Arc::new(rule.clone())));

    let mut seen = SeenTypes { types: BTreeMap::new(), rules: AccessRules(rules.collect()) };
    for name in &names {
        add_messages(client, name, args.limit, &mut seen).await?;
    }
    for schedule in read_all::<ScheduleView>(client, "/api/v1/schedules?limit=1000").await? {
        seen.add_schedule(&schedule.message, &topics)?;
    }
    add_transactions(client, args.limit, &mut seen).await?;

    let mut rules = BTreeMap::new();
    for name in BTreeSet::from_iter(names) {
        let rule = seen.take_rule(&name, topics.iter().find(|topic| topic.name == name.as_str()));
        warn_of_surprises(&name, &rule);
        let rule = match existing.remove(&name) {
            Some(existing) => merge(existing, rule),
            None => rule,
        };
        rules.insert(name, rule);
    }

    let manifest = BTreeMap::from([("access", rules)]);
    if !output.is_table() {
        return output.result(&json!(manifest));
    }
    output::print(serde_saphyr::to_string(&manifest).map_err(Failure::failed)?.as_bytes())
}

/// An enforced rule stays as it is. One in report mode keeps its entries, which may stand for rare work, and
/// gains the new ones.
fn merge(mut rule: AccessRule, suggested: AccessRule) -> AccessRule {
    rule.label = None;
    if rule.mode == AccessMode::Enforce {
        return rule;
    }

    let senders = rule.senders.get_or_insert_default();
    for new in suggested.senders.into_iter().flatten() {
        match senders.iter_mut().find(|old| old.service == new.service).map(|old| &mut old.message_types) {
            Some(Some(types)) => add_missing(types, new.message_types.unwrap_or_default()),
            Some(None) => {}
            None => senders.push(new),
        }
    }

    if let Some(subscribers) = suggested.subscribers {
        add_missing(rule.subscribers.get_or_insert_default(), subscribers);
    }
    rule
}

fn add_missing(patterns: &mut Vec<String>, more: Vec<String>) {
    patterns.extend(more);
    patterns.sort_unstable();
    patterns.dedup();
}

/// With fewer scopes, the lists would silently hold only the token's own work.
async fn require_full_view(client: &Client) -> Result<(), Failure> {
    let scopes = whoami::read_session(client).await?.scopes;
    let has = |scope: Scope| scopes.iter().any(|held| held == scope.into_str());

    if has(Scope::ClusterAdmin) && (has(Scope::MessagesTrack) || has(Scope::MessagesAdmin)) {
        return Ok(());
    }
    Err(Failure::Usage(
        "the token needs the scopes cluster:admin and messages:track, to see all traffic".to_owned(),
    ))
}

async fn registered_names(client: &Client) -> Result<Vec<ServiceName>, Failure> {
    let services: Vec<ServiceView> = read_all(client, "/api/v1/services?limit=1000").await?;
    services.iter().map(|service| parse_name(&service.name)).collect()
}

fn parse_name(name: &str) -> Result<ServiceName, Failure> {
    name.parse().map_err(Failure::failed)
}

async fn add_messages(
    client: &Client,
    target: &ServiceName,
    limit: usize,
    seen: &mut SeenTypes,
) -> Result<(), Failure> {
    let path = format!("/api/v1/messages?target_service={target}&limit=500");
    let (messages, has_more) = read_at_least::<StoredMessage>(client, &path, limit).await?;
    if has_more {
        output::note(&format!(
            "warning: read only the newest {} messages of {target}; see --limit",
            messages.len()
        ));
    }

    let mut known_steps = BTreeSet::new();
    for message in messages.iter().filter(|message| !message.id.is_test()) {
        let StoredMessage { sender_service: sender, message_type, .. } = message;
        if let Some(topic) = &message.topic {
            seen.add_copy(sender, topic, target, message_type);
            continue;
        }
        seen.add(sender.as_str(), target, message_type);

        if let Some(saga) = &message.saga
            && known_steps.insert((sender, message_type, &saga.step))
        {
            add_saga(client, sender.as_str(), saga.id, seen).await?;
        }
    }
    Ok(())
}

/// A saga starts only if it may send its compensations, too, and the traffic rarely shows those.
async fn add_saga(client: &Client, sender: &str, id: SagaId, seen: &mut SeenTypes) -> Result<(), Failure> {
    let saga: SagaView = match client.send(Call::get(format!("/api/v1/sagas/{id}"))).await {
        Err(Error::Refused(problem)) if problem.status == 404 => {
            output::note(&format!(
                "warning: the saga {id} of {sender} is deleted; its compensations may be missing"
            ));
            return Ok(());
        }
        response => response?.json()?,
    };

    for step in saga.steps {
        let target = parse_name(&step.target_service)?;
        for message_type in step.compensation_type.iter().chain(&step.action_type) {
            seen.add(sender, &target, message_type);
        }
    }
    Ok(())
}

/// The hub lists transactions only until a minute after their end. A rule in report mode has counted the
/// others.
async fn add_transactions(client: &Client, limit: usize, seen: &mut SeenTypes) -> Result<(), Error> {
    let (transactions, _) =
        read_at_least::<TransactionItem>(client, "/api/v1/transactions?limit=500", limit).await?;
    for TransactionItem { owner, participants, .. } in transactions {
        let is_service = owner.parse::<ServiceName>().is_ok();
        for participant in participants.iter().filter(|name| is_service && name.as_str() != owner) {
            seen.add(&owner, participant, ENLIST_TYPE);
        }
    }

    for DenialCount { denial, .. } in read_denials(client, "24h", None).await? {
        if !denial.is_enforced() && denial.message_type.as_deref() == Some(ENLIST_TYPE) {
            seen.add(denial.service.as_str(), &denial.target, ENLIST_TYPE);
        }
    }
    Ok(())
}

fn warn_of_surprises(name: &ServiceName, rule: &AccessRule) {
    for error in check_rule(rule, false) {
        output::note(&format!("warning: edit the rule of {name}: {} {}", error.pointer, error.detail));
    }

    for AllowedSender { service, message_types } in rule.senders.iter().flatten() {
        for pattern in message_types.iter().flatten().filter(|message_type| message_type.contains('*')) {
            output::note(&format!(
                "warning: {service} has sent the type {pattern:?} to {name}; in a rule, that allows other types, too"
            ));
        }
    }
}
