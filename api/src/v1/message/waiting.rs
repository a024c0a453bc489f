//! Why a message is not delivered yet: one sentence, until when, and the command that helps.

use hub_core::breaker;
use hub_core::control::{Admission, KindMismatch, State, may_call};
use hub_core::delivery::{TransportError, Unreadable};
use hub_core::id::{MessageId, NodeId, ServiceName};
use hub_core::message::{Attempt, ClaimHolder, DeadReason, HoldKind, Record, Status};
use hub_core::registry::{DeliveryMode, Pause, PauseCause};
use hub_core::time::Timestamp;
use hub_core::transaction::TransactionId;
use hub_types::command;
use hub_types::consumer::timeout_advice;
use hub_types::message::{MessageView, WaitingFor};
use hub_types::raw_json::compact;

/// The error class of an attempt whose node did not report how it ended.
const LEASE_EXPIRED: &str = "lease_expired";
/// In a command, longer content comes from a file. In bytes.
const MAX_INLINE_CONTENT: usize = 1_000;

/// What holds a message until somebody decides.
pub(super) enum HeldBy {
    /// A transaction that the message has joined.
    Joined(TransactionId),
    /// Its sender, or a transaction that it has not joined yet.
    Hold(HoldKind),
}

/// The transaction that the message has joined, if the control state still has it.
pub(super) fn joined_transaction(id: MessageId, state: &State) -> Option<TransactionId> {
    let mut all = state.transactions.all().values();
    all.find(|transaction| transaction.messages.contains(&id)).map(|transaction| transaction.id)
}

/// Finds the reason. `planned` is when the message's own schedule lets it go, and `held_back_by` what delays
/// it beyond that, until `record.retry_at`. `held_by` is `None` unless the message is held.
pub(super) fn waiting_for(
    record: &Record,
    held_by: Option<&HeldBy>,
    planned: Option<Timestamp>,
    held_back_by: Option<&'static str>,
    state: &State,
    now: Timestamp,
) -> Option<WaitingFor> {
    let wait = match record.status {
        Status::Delivering => Some(delivering(record, state)),
        Status::Held => Some(held(record, held_by, state)),
        Status::DeadLetter => Some(dead_lettered(record, now)),
        Status::Pending if record.is_behind() => Some(behind(record)),
        Status::Pending | Status::Retrying => {
            let obstacle = service_blocker(&record.message.target, state, now);
            Some(obstacle.unwrap_or_else(|| {
                let planned = planned.filter(|at| *at > now);
                if let Some(unpushed) = unpushed(record, planned, state) {
                    return unpushed;
                }
                scheduled(
                    record,
                    planned,
                    held_back_by,
                    state.breakers.get(&record.message.target).map(AsRef::as_ref),
                )
            }))
        }
        Status::Delivered | Status::Cancelled | Status::Expired | Status::Discarded => None,
    };
    wait.map(|wait| with_timeout_advice(wait, record, state))
}

/// Promises no attempt after the message has expired.
pub(super) fn explain_expiry(record: &mut Record, wait: &mut WaitingFor) {
    if let Some(expires_at) = record.message.expires_at
        && record.retry_at.take_if(|at| *at >= expires_at).is_some()
    {
        wait.explanation.push_str(". The message expires before its next attempt is due");
        wait.until = None;
    }
}

/// A node is delivering it. If that node is gone, only the end of its lease shows it.
fn delivering(record: &Record, state: &State) -> WaitingFor {
    let name = &record.message.target;
    match record.holder {
        Some(ClaimHolder { node: NodeId::CONSUMER, until }) if state.topic(name).is_some() => {
            WaitingFor::new("fan_out", "the hub is storing a copy for each subscriber").until(Some(until))
        }
        Some(ClaimHolder { node: NodeId::CONSUMER, until }) => {
            let explanation = format!(
                "a consumer of {name} holds it; without an ack or an extension, the message is tried again"
            );
            WaitingFor::new("ack", explanation).until(Some(until))
        }
        Some(ClaimHolder { node, until }) => {
            let explanation =
                format!("node {node} is delivering it; without a word from it, the message is tried again");
            WaitingFor::new("answer", explanation).until(Some(until))
        }
        None => WaitingFor::new("answer", "an attempt is running"),
    }
}

/// An earlier message with the same key is still open.
fn behind(record: &Record) -> WaitingFor {
    let name = &record.message.target;
    let key = record.message.ordering_key.as_deref().unwrap_or_default();
    WaitingFor::new(
        "ordering_key",
        format!("an earlier message for {name} with the same ordering key has not ended yet"),
    )
    .action(command::messages_of_key(name, key))
}

/// What a message waits for whose target is not called; `None` if the hub pushes it.
fn unpushed(record: &Record, planned: Option<Timestamp>, state: &State) -> Option<WaitingFor> {
    let name = &record.message.target;
    Some(match (state.services.get(name)?.delivery.mode, planned) {
        (DeliveryMode::Push, _) => return None,
        (DeliveryMode::Topic, None) if awaits_subscriber(record, state) => WaitingFor::new(
            "fan_out",
            format!("it is older than the topic {name}, and waits for its first subscriber"),
        )
        .action(command::topics_get(name)),
        (DeliveryMode::Topic, _) if planned.is_none() || record.status == Status::Retrying => {
            WaitingFor::new("fan_out", "it is due, and the hub will store a copy for each subscriber")
                .action(command::topics_get(name))
        }
        // Its last attempt may have been pushed, but the commands for that need an instance to call.
        (_, Some(planned)) if record.status == Status::Retrying => {
            own_schedule(record, planned).action(command::services_retry(name))
        }
        (_, Some(planned)) => own_schedule(record, planned),
        (_, None) => WaitingFor::new(
            "consumer",
            format!("it is due, and waits for a consumer of {name} to receive it"),
        )
        .action(command::services_backlog(name)),
    })
}

fn awaits_subscriber(record: &Record, state: &State) -> bool {
    let name = &record.message.target;
    let is_older = state.topic(name).is_some_and(|topic| record.message.created_at < topic.created_at);

    is_older && !state.subscriptions.contains_key(name)
}

fn held(record: &Record, held_by: Option<&HeldBy>, state: &State) -> WaitingFor {
    let id = record.message.id;
    match held_by {
        Some(HeldBy::Joined(transaction)) => {
            WaitingFor::new("transaction", format!("transaction {transaction} is not decided yet"))
                .action(command::transactions_show(transaction))
        }
        Some(HeldBy::Hold(HoldKind::Transaction(transaction)))
            if state.transactions.get(*transaction).is_none() =>
        {
            // If it has only ended, the hub drops the message within a minute.
            let explanation = format!(
                "transaction {transaction} is not open any more, and the hub may not know its outcome: if the message stays held \
                 for more than a minute, ask its participants whether it committed; an administrator then confirms or \
                 discards the message"
            );
            WaitingFor::new("transaction", explanation).action(command::messages_confirm(id))
        }
        Some(HeldBy::Hold(HoldKind::Transaction(transaction))) => {
            let explanation = format!(
                "it has not joined transaction {transaction} yet; unless its sender repeats the request, the hub drops it when \
                 the transaction ends"
            );
            WaitingFor::new("transaction", explanation).action(command::transactions_show(transaction))
        }
        Some(HeldBy::Hold(HoldKind::Backfill)) => {
            let name = &record.message.target;
            let wait = WaitingFor::new(
                "backfill",
                format!("{name} first gets the earlier publications that its subscription has asked for"),
            );
            match record.message.publication() {
                Some((topic, _)) => wait.action(command::topics_get(topic)),
                None => wait,
            }
        }
        Some(HeldBy::Hold(HoldKind::Sender { .. })) | None => {
            WaitingFor::new("sender", undecided(&record.message.sender, state))
                .action(command::messages_confirm(id))
        }
    }
}

/// Says that the sender has not decided, and whether the hub has an address at which to ask it.
fn undecided(sender: &ServiceName, state: &State) -> String {
    let waits = format!("{sender} sent it with `hold` and has not confirmed it yet");
    let why = match state.services.get(sender) {
        None => "is not registered",
        Some(service) if service.instances.is_empty() => "has no instance",
        Some(_) => return waits,
    };
    let helps = "register it, or confirm or discard the message";
    format!("{waits}, and the hub cannot ask, because {sender} {why}: {helps}")
}

/// A dead letter. If its target refused it for good, only other content helps, and the target's answer may
/// say what is wrong.
pub(super) fn dead_lettered(record: &Record, now: Timestamp) -> WaitingFor {
    let mut wait = dead_letter_advice(record, now);
    if record.is_dead_head() && !record.is_expired_head(now) {
        wait.explanation.push_str(". It blocks its ordering key until it is replayed, replaced or discarded");
    }
    wait
}

fn dead_letter_advice(record: &Record, now: Timestamp) -> WaitingFor {
    let why =
        record.error_message.as_deref().or(record.dead_reason.as_deref()).unwrap_or("no reason is known");
    let why = last_unreadable(record).map_or(why, |part| part.describe());
    let id = record.message.id;
    if let Some(saga) = record.message.saga() {
        return WaitingFor::new(
            "replay",
            format!("the hub has given up: {why}; its saga shows what you can do"),
        )
        .action(command::sagas_get(saga.origin.id));
    }
    if KindMismatch::from_error(why).is_some() {
        let explanation = format!(
            "the hub has given up: {why}; a replay would end the same way, so send its content to the right target, and \
             discard it"
        );
        return WaitingFor::new("replay", explanation);
    }
    if needs_correction(record) && !record.is_expired_head(now) {
        let explanation = format!(
            "the hub has given up: {why}; unless its target has changed, the same content would be refused again, so correct \
             it and send it as a new message"
        );
        return WaitingFor::new("replay", explanation);
    }
    if record.message.expires_at.is_some_and(|end| end <= now) {
        let explanation =
            format!("the hub has given up: {why}; the message has expired since, so it cannot be replayed");
        return WaitingFor::new("replay", explanation).action(command::dead_letters_discard(id));
    }
    WaitingFor::new("replay", format!("the hub has given up: {why}")).action(command::dead_letters_replay(id))
}

/// Whether only other content helps a dead letter. Its command depends on what the caller may read; see
/// [`correction_command`].
pub(super) fn needs_correction(record: &Record) -> bool {
    record.status == Status::DeadLetter
        && record.message.saga_id().is_none()
        && record.dead_reason.as_deref() == Some(DeadReason::Rejected.into_str())
        && last_unreadable(record) != Some(Unreadable::Type)
}

fn last_unreadable(record: &Record) -> Option<Unreadable> {
    record.attempts.last().and_then(Unreadable::of)
}

/// The command that sends a rejected message as a new one. Whoever copies it corrects the content.
pub(super) fn correction_command(message: &MessageView<'_>) -> String {
    let content = message.content.get();
    let is_inline = !message.contents_hidden && content.len() <= MAX_INLINE_CONTENT;
    command::messages_send(message, &if is_inline { compact(content) } else { "@FILE".to_owned() })
}

/// Adds the limit that the last attempt has exceeded, and the ways out.
fn with_timeout_advice(mut wait: WaitingFor, record: &Record, state: &State) -> WaitingFor {
    if record.error_message.as_deref() == Some(TransportError::Timeout.describe())
        && let Some(service) =
            state.services.get(&record.message.target).filter(|service| service.is_pushed())
    {
        let seconds = f64::from(service.delivery.timeout_ms) / 1_000.0;
        wait.explanation =
            format!("{}. An attempt times out after {seconds} s, and {}", wait.explanation, timeout_advice());
        if matches!(&*wait.reason, "retry" | "answer") {
            return wait.action(command::services_get(&service.name));
        }
    }
    wait
}

/// The condition that must change before the service gets any message, whatever its breaker says.
pub(crate) fn service_blocker(name: &ServiceName, state: &State, now: Timestamp) -> Option<WaitingFor> {
    let service = state.services.get(name).map(AsRef::as_ref);
    match may_call(state.restore_hold.as_ref(), service, None, now) {
        Admission::RestoreHold => Some(
            WaitingFor::new(
                "cluster_resume",
                "the cluster was restored from a backup and delivers nothing yet",
            )
            .action(command::cluster_resume()),
        ),
        Admission::NoTarget if state.deleted_topics.contains_key(name) => {
            let explanation = format!(
                "the topic {name} was deleted: its publications wait until it is created again and has a subscriber"
            );
            Some(WaitingFor::new("registration", explanation).action(command::topics_create(name)))
        }
        Admission::NoTarget => Some(
            WaitingFor::new("registration", format!("{name} is not registered"))
                .action(command::services_register(name, command::ADDRESS_PLACEHOLDER)),
        ),
        Admission::Paused => Some(
            WaitingFor::new(
                "service_resume",
                paused(name, service.and_then(|service| service.pause.as_ref())),
            )
            .action(command::services_resume(name)),
        ),
        Admission::NoInstance => Some(
            WaitingFor::new("instance", format!("no instance of {name} can take deliveries"))
                .action(command::services_health(name)),
        ),
        Admission::Allowed | Admission::NotPushed | Admission::ThrottledUntil(_) => None,
    }
}

fn paused(name: &ServiceName, pause: Option<&Pause>) -> String {
    match pause {
        Some(pause) if pause.cause == PauseCause::Gone => {
            let cause = pause.comment.as_deref().map(|comment| format!(" ({comment})")).unwrap_or_default();
            format!("deliveries to {name} are paused: its instance {} has answered 410{cause}", pause.by)
        }
        Some(pause) => {
            let why = pause.comment.as_deref().map(|comment| format!(": {comment}")).unwrap_or_default();
            format!("{} has paused deliveries to {name}{why}", pause.by)
        }
        None => format!("deliveries to {name} are paused"),
    }
}

/// The circuit breaker of a service, if an operator holds it open, or it is open until `retry_at`.
pub(crate) fn breaker_blocker(
    name: &ServiceName,
    state: &State,
    retry_at: Option<Timestamp>,
) -> Option<WaitingFor> {
    if let Some(breaker) = state.breakers.get(name)
        && let Some(explanation) = forced_open(name, breaker)
    {
        return Some(
            WaitingFor::new("circuit_breaker", explanation)
                .until(breaker.mode_until)
                .action(command::breakers_auto(name)),
        );
    }
    retry_at.is_some().then(|| {
        let explanation = format!("the circuit breaker of {name} is open: its last calls failed");
        WaitingFor::new("circuit_breaker", explanation).until(retry_at).action(command::breakers_show(name))
    })
}

/// Who holds the breaker open, and why, if an operator does.
pub(crate) fn forced_open(name: &ServiceName, breaker: &breaker::Record) -> Option<String> {
    (breaker.mode == breaker::Mode::ForcedOpen).then(|| {
        let who = breaker.actor.as_deref().unwrap_or("an operator");
        let why = breaker.reason.as_deref().map(|reason| format!(": {reason}")).unwrap_or_default();
        format!("{who} holds the circuit breaker of {name} open{why}")
    })
}

/// The message waits for a time, or for its turn.
fn scheduled(
    record: &Record,
    planned: Option<Timestamp>,
    held_back_by: Option<&'static str>,
    breaker: Option<&breaker::Record>,
) -> WaitingFor {
    let name = &record.message.target;
    let reset = command::breakers_reset(name);
    let held_open = breaker.and_then(|breaker| forced_open(name, breaker));
    match (held_back_by, planned) {
        // Its own schedule delays it for longer than anything else.
        (Some(_), Some(planned)) if record.retry_at == Some(planned) => own_schedule(record, planned),
        (Some(reason @ "circuit_breaker"), _) => {
            let (explanation, action) = match held_open {
                Some(explanation) => (explanation, command::breakers_auto(name)),
                None => (format!("the circuit breaker of {name} is open: its last deliveries failed"), reset),
            };
            WaitingFor::new(reason, explanation).until(record.retry_at).action(action)
        }
        (Some(reason @ "retry_after"), _) => {
            WaitingFor::new(reason, format!("every instance of {name} has asked for a pause"))
                .until(record.retry_at)
                .action(reset)
        }
        (Some(reason), _) => WaitingFor::new(
            reason,
            format!("no node can call {name} at the moment, because of a fault of its own"),
        )
        .until(record.retry_at)
        .action(reset),
        (None, Some(planned)) => own_schedule(record, planned),
        (None, None) => {
            let explanation = format!("it is due, and waits for its turn among the messages for {name}");
            WaitingFor::new("turn", explanation).action(command::services_backlog(name))
        }
    }
}

fn own_schedule(record: &Record, planned: Timestamp) -> WaitingFor {
    if record.status == Status::Pending {
        return WaitingFor::new("schedule", "its sender scheduled it for later").until(Some(planned));
    }
    let name = &record.message.target;
    let explanation = match record.attempts.last() {
        Some(attempt) if attempt.is_snooze() => {
            return WaitingFor::new("snooze", format!("{name} has snoozed it, which uses no retry"))
                .until(Some(planned))
                .action(command::services_retry(name));
        }
        Some(Attempt { node: NodeId::CONSUMER, .. }) => {
            let why = record.error_message.as_deref().unwrap_or("it got no ack");
            return WaitingFor::new("retry", format!("the last attempt failed: {why}")).until(Some(planned));
        }
        Some(attempt) if let Some(part) = Unreadable::of(attempt) => {
            return WaitingFor::new("retry", format!("the last attempt failed: {}", part.describe()))
                .until(Some(planned))
                .action(command::services_retry(name));
        }
        Some(Attempt { http_status: Some(423), error_class: Some(class), .. })
            if &**class == Attempt::RETRY_AFTER =>
        {
            return WaitingFor::new("retry", format!("{name} has asked for a delay of this message"))
                .until(Some(planned))
                .action(command::services_retry(name));
        }
        Some(Attempt { error_class: Some(class), .. }) if &**class == Attempt::RETRY_AFTER => {
            return WaitingFor::new("retry_after", format!("{name} has asked for a pause"))
                .until(Some(planned))
                .action(command::breakers_reset(name));
        }
        Some(Attempt { node, error_class: Some(class), .. }) if &**class == LEASE_EXPIRED => {
            format!("node {node} was delivering it and is gone: the message may have arrived")
        }
        _ => {
            let why = record.error_message.as_deref().unwrap_or("it got no answer");
            format!("the last attempt failed: {why}")
        }
    };
    WaitingFor::new("retry", explanation).until(Some(planned)).action(command::services_test(name))
}
