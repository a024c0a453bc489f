//! `messages send`: one message from arguments, or all of a file.

use std::collections::BTreeMap;

use clap_complete::ArgValueCompleter;
use hub_core::id::{MessageId, ServiceName};
use hub_core::time::Timestamp;
use message_hub_client::{Answer, Call, Client, MessageInput, MessageOutcomeView, MessageStatus, push_query};
use secrecy::SecretString;
use serde_json::value::RawValue;

use super::prepare::MessagePreparer;
use super::{batches, show_accepted, with_wait};
use crate::arg_parsers::json_text;
use crate::commands::dev::discovery;
use crate::commands::token;
use crate::output::{Column, json_cell, optional};
use crate::{Exit, Failure, Output, completers, output, time_args, unregistered};

/// Send a message, or all messages of a file.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct Send {
    /// Target service.
    #[arg(
        long,
        value_name = "SERVICE",
        required_unless_present_any = ["file", "topic"],
        add = ArgValueCompleter::new(completers::services)
    )]
    target: Option<ServiceName>,
    /// Publish to this topic instead.
    #[arg(long, conflicts_with_all = ["target", "wait", "keep_reply"], add = ArgValueCompleter::new(completers::topics))]
    topic: Option<ServiceName>,
    /// Message type, e.g. character.created.
    #[arg(long = "type", value_name = "TYPE", required_unless_present = "file")]
    message_type: Option<String>,
    /// JSON; @FILE reads a file, - reads standard input.
    #[arg(long, value_name = "JSON|@FILE|-", allow_hyphen_values = true, required_unless_present = "file")]
    content: Option<String>,
    /// Send every message of this file: JSON Lines, a JSON array, or CSV with a header; - reads standard
    /// input. The other options apply to each message that does not set its own value.
    #[arg(long, value_name = "FILE|-", value_hint = clap::ValueHint::FilePath)]
    file: Option<String>,
    /// A part of the file was sent before: skip those messages without a list, and without exit code 6.
    #[arg(long, requires = "file")]
    resume: bool,
    /// Sending service [default: the token's service].
    #[arg(long, value_name = "SERVICE", add = ArgValueCompleter::new(completers::services))]
    sender: Option<ServiceName>,
    /// A JSON object; @FILE reads a file.
    #[arg(long, value_name = "JSON|@FILE")]
    metadata: Option<String>,
    /// Messages with the same target and key are delivered one at a time, in order.
    #[arg(long, value_name = "KEY", allow_hyphen_values = true, conflicts_with_all = ["delay", "deliver_at"])]
    ordering_key: Option<String>,
    /// On whose behalf it is sent. A tenant with few waiting messages goes before one with many.
    #[arg(long, value_name = "TENANT", allow_hyphen_values = true)]
    tenant: Option<String>,
    /// Discard this dead letter in the same write. If it blocks its ordering key, take its place.
    #[arg(long, value_name = "ID", conflicts_with = "file")]
    replaces: Option<MessageId>,
    /// Wait for the target's reply, for up to 1m. Exit code 1 if the message fails, 4 if it is still open.
    #[arg(long, value_parser = time_args::wait_seconds(1), value_name = "DURATION", conflicts_with = "file")]
    wait: Option<u32>,
    /// Keep the target's reply, so that `messages get` shows it.
    #[arg(long)]
    keep_reply: bool,
    /// 0 to 9, higher first [default: 4].
    #[arg(long, value_parser = clap::value_parser!(u8).range(0..=9), value_name = "N")]
    priority: Option<u8>,
    /// Deliver after this delay, e.g. 15m.
    #[arg(long, value_parser = time_args::parse_seconds, value_name = "DURATION", conflicts_with = "deliver_at")]
    delay: Option<u64>,
    /// Deliver no earlier than this time (RFC 3339).
    #[arg(long, value_parser = time_args::parse_timestamp, value_name = "TIME")]
    deliver_at: Option<Timestamp>,
    /// Give up after this time, e.g. 2h.
    #[arg(long, value_parser = time_args::parse_seconds, value_name = "DURATION", conflicts_with = "expires_at")]
    ttl: Option<u64>,
    /// Give up at this time (RFC 3339).
    #[arg(long, value_parser = time_args::parse_timestamp, value_name = "TIME")]
    expires_at: Option<Timestamp>,
    /// Retries after the first attempt, 0 to 100.
    #[arg(long, value_parser = clap::value_parser!(u8).range(0..=100), value_name = "N")]
    max_retries: Option<u8>,
    /// Requests with the same key are carried out once
    /// [default: a new key; with --file, one made from each message].
    #[arg(long, value_name = "KEY")]
    idempotency_key: Option<String>,
    /// Accept the message even if the target is not registered; it waits for it.
    #[arg(long)]
    allow_unregistered: bool,
}

const EXAMPLES: &str = "Examples:\n  message-hub messages send --target demo --type greeting --content \
'{\"text\":\"hello\"}'\n  message-hub messages send --file orders.csv --target shop --type order.placed\n\nIn a file, \
messages have the fields of the REST API: target_service, message_type, content and so on. In CSV, content is JSON, \
and columns such as content.name make an object of texts.\n\nIf it stops halfway, run it again with --resume within \
24 hours: no message is sent twice. To send a file again on purpose, choose a new --idempotency-key. Exit code 6 if some \
messages were refused, or skipped because equal ones were sent before.";

const OUTCOME: &[Column<MessageOutcomeView>] = &[
    ("id", |outcome| outcome.id.to_string()),
    ("status", |outcome| outcome.status.to_string()),
    ("why", |outcome| optional(outcome.waiting_for.as_ref().map(|wait| &wait.explanation))),
    ("error", |outcome| optional(outcome.error_message.as_ref())),
    ("target's reason", |outcome| optional(outcome.target_reason.as_ref())),
    ("reply status", |outcome| optional(outcome.reply.as_ref().map(|reply| reply.status))),
    ("reply", |outcome| json_cell(outcome.reply.as_ref().and_then(|reply| reply.body.as_deref()))),
];

pub(super) async fn run(
    client: &Client,
    output: Output,
    message: &Send,
    token: Option<&SecretString>,
) -> Result<(), Failure> {
    let subject = token::service(client, token.filter(|_| message.sender.is_none())).await?;
    if let Some(file) = &message.file {
        if file == "-" && message.content.as_deref() == Some("-") {
            return Err(Failure::Usage("--file and --content cannot both read standard input".to_owned()));
        }
        let preparer = MessagePreparer::new(defaults(message, subject)?, message.idempotency_key.as_deref());
        let path = path("/api/v1/messages/batch?atomic=false", message.allow_unregistered);
        return batches::run(client, output, path, file, preparer, message.resume).await;
    }
    let response = match client.send(build_call(message, subject)?).await {
        Ok(response) => response,
        Err(error) => {
            let Some(target) = &message.target else { return Err(Failure::Idempotent(error)) };
            return Err(unregistered::send_failure(client, target.as_str(), error).await);
        }
    };
    if response.header("idempotent-replayed") == Some("true") {
        output::note("this request was carried out before; this is the message that it sent");
    }
    if message.wait.is_some() { show_outcome(output, &response) } else { show_accepted(output, &response) }
}

/// Shows what became of a message during the wait.
fn show_outcome(output: Output, response: &Answer) -> Result<(), Failure> {
    output.item(&response.body, OUTCOME)?;
    let MessageOutcomeView { id, status, .. } = response.json()?;
    if response.status == 202 {
        output::note(&format!(
            "no reply yet. To see why: message-hub messages get {id}; add --wait 1m to wait longer"
        ));
        return Err(Failure::Reported(Exit::Unknown));
    }
    if status == MessageStatus::Delivered { Ok(()) } else { Err(Failure::Reported(Exit::Failed)) }
}

fn path(base: &str, allow_unregistered: bool) -> String {
    let mut path = base.to_owned();
    if allow_unregistered {
        push_query(&mut path, "allow_unregistered", "true");
    }
    path
}

fn build_call(message: &Send, subject: Option<String>) -> Result<Call, Failure> {
    if message.sender.is_none() && subject.is_none() {
        let remedy = discovery::stale_file_remedy()
            .unwrap_or_else(|| "give --sender, or a token that names a service".to_owned());
        return Err(Failure::Usage(format!("the sender is missing: {remedy}")));
    }

    let mut path = path("/api/v1/messages", message.allow_unregistered);
    if let Some(id) = message.replaces {
        push_query(&mut path, "replaces", &id.to_string());
    }

    let call = Call::post(path).json(body(message, subject)?).key(message.idempotency_key.clone());
    Ok(with_wait(call, message.wait))
}

/// The fields that the arguments set for each message of a file.
fn defaults(message: &Send, subject: Option<String>) -> Result<BTreeMap<String, Box<RawValue>>, Failure> {
    serde_json::from_str(&body(message, subject)?).map_err(Failure::failed)
}

fn body(message: &Send, subject: Option<String>) -> Result<String, Failure> {
    let content = message.content.as_deref().map(|text| json_text("--content", text)).transpose()?;
    let metadata = message.metadata.as_deref().map(|text| json_text("--metadata", text)).transpose()?;
    let input = MessageInput {
        sender_service: message.sender.as_ref().map(ToString::to_string).or(subject),
        target_service: message.target.as_ref().map(ToString::to_string),
        message_type: message.message_type.clone(),
        content: content.map(|json| json.get().into()),
        metadata: metadata.map(|json| json.get().into()),
        priority: message.priority.map(i64::from),
        delay_seconds: message.delay.map(i64::try_from).transpose().map_err(Failure::failed)?,
        deliver_at: message.deliver_at.map(|time| time.to_string()),
        ttl_seconds: message.ttl.map(i64::try_from).transpose().map_err(Failure::failed)?,
        expires_at: message.expires_at.map(|time| time.to_string()),
        max_retries: message.max_retries.map(i64::from),
        topic: message.topic.as_ref().map(ToString::to_string),
        ordering_key: message.ordering_key.clone(),
        tenant: message.tenant.clone(),
        keep_reply: message.keep_reply.then_some(true),
        ..MessageInput::default()
    };
    serde_json::to_string(&input).map_err(Failure::failed)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::arguments;

    fn parse(line: &[&str]) -> Send {
        arguments(line).unwrap()
    }

    #[test]
    fn a_message_is_written_as_it_was_given() {
        let mut line = vec!["--target", "demo", "--type", "a.b", "--content", "{\"z\":1.0,\"a\":[ ]}"];
        line.extend(["--delay", "2m", "--priority", "9", "--idempotency-key", "k", "--allow-unregistered"]);
        let call = build_call(&parse(&line), Some("me".to_owned())).unwrap();
        assert_eq!(call.path, "/api/v1/messages?allow_unregistered=true");
        assert_eq!(call.idempotency_key.as_deref(), Some("k"));
        assert_eq!(
            call.body.unwrap(),
            "{\"sender_service\":\"me\",\"target_service\":\"demo\",\"message_type\":\"a.b\",\
             \"content\":{\"z\":1.0,\"a\":[ ]},\"priority\":9,\"delay_seconds\":120}"
        );
    }

    #[test]
    fn somebody_must_send() {
        let message = parse(&["--target", "a", "--type", "t", "--content", "1"]);
        assert_eq!(build_call(&message, None).unwrap_err().exit(), crate::Exit::Usage);
    }
}
