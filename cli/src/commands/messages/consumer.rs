//! `messages receive`, `ack`, `nack` and `extend`: the calls of a consumer.

use clap::Subcommand;
use clap_complete::ArgValueCompleter;
use hub_core::id::{MessageId, ServiceName};
use hub_types::consumer::{AckInput, ExtendInput, LeaseView, NackInput, ReceiveInput, ReceivedMessage};
use message_hub_client::{Call, Client};
use serde::Serialize;

use crate::arg_parsers::json_text;
use crate::output::{Column, json_cell, optional};
use crate::time_args::{seconds_between, wait_seconds};
use crate::{Failure, Output, completers};

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Lease messages of a service with the mode pull. End each with ack or nack.
    Receive {
        /// The service.
        #[arg(add = ArgValueCompleter::new(completers::services))]
        service: ServiceName,
        /// Most messages, up to 1,000 [default: 1].
        #[arg(long, value_parser = clap::value_parser!(u32).range(1..=1_000), value_name = "N")]
        max: Option<u32>,
        /// How long no other consumer gets them, up to 5m [default: 30s].
        #[arg(long, value_parser = seconds_between(1, 300), value_name = "DURATION")]
        lease: Option<u32>,
        /// How long to wait for the first message, up to 1m [default: 0s].
        #[arg(long, value_parser = wait_seconds(0), value_name = "DURATION")]
        wait: Option<u32>,
    },
    /// End a pulled or deferred message as delivered.
    Ack {
        /// The message.
        id: MessageId,
        /// The attempt that did the work. If a later one holds the message, its ordering key waits for that.
        #[arg(long, value_name = "N")]
        attempt: Option<u32>,
        /// The reply for its sender; @FILE reads a file, - reads standard input.
        #[arg(long, value_name = "JSON|@FILE|-", allow_hyphen_values = true)]
        reply: Option<String>,
    },
    /// Return a pulled or deferred message for a retry, or reject it.
    Nack {
        #[command(flatten)]
        lease: LeaseArgs,
        /// Time until the retry, up to 12h [default: the service's backoff].
        #[arg(long, value_parser = seconds_between(0, 43_200), value_name = "DURATION")]
        delay: Option<u32>,
        /// Make it a dead letter.
        #[arg(long, conflicts_with = "delay")]
        reject: bool,
        /// What went wrong.
        #[arg(long)]
        reason: Option<String>,
    },
    /// Extend the lease on a pulled or deferred message.
    Extend {
        #[command(flatten)]
        lease: LeaseArgs,
        /// The lease ends this long from now, up to 12h.
        #[arg(long = "lease", value_parser = seconds_between(1, 43_200), value_name = "DURATION")]
        seconds: u32,
    },
}

#[derive(Debug, clap::Args)]
pub(super) struct LeaseArgs {
    /// The message.
    id: MessageId,
    /// The attempt that holds the lease, as it was received.
    #[arg(long, value_name = "N")]
    attempt: u32,
}

const RECEIVED: &[Column<ReceivedMessage<'static>>] = &[
    ("ID", |message| message.id.to_string()),
    ("ATTEMPT", |message| message.attempt.to_string()),
    ("FROM", |message| message.sender_service.to_string()),
    ("TYPE", |message| message.message_type.to_string()),
    ("LEASE UNTIL", |message| message.lease_until.to_string()),
    ("CONTENT", |message| json_cell(Some(&message.content))),
];

const LEASE: &[Column<LeaseView>] = &[
    ("id", |lease| lease.id.to_string()),
    ("status", |lease| lease.status.to_string()),
    ("next attempt", |lease| optional(lease.retry_at)),
    ("lease until", |lease| optional(lease.lease_until)),
];

pub(super) async fn run(client: &Client, output: Output, command: Command) -> Result<(), Failure> {
    let response = match command {
        Command::Receive { service, max, lease, wait } => {
            let input =
                ReceiveInput { max, lease_seconds: lease, wait_seconds: wait, ..ReceiveInput::default() };
            let call = post(&format!("services/{service}/receive"), &input)?;
            let response = client.send(if wait.is_some() { call.long() } else { call }).await?;
            return output.page(&response.body, RECEIVED);
        }
        Command::Ack { id, attempt, reply } => {
            let reply = reply.map(|text| json_text("--reply", &text)).transpose()?;
            let input = AckInput { attempt, reply: reply.as_deref(), reply_dropped: false };
            client.send(post(&format!("messages/{id}/ack"), &input)?).await?
        }
        Command::Nack { lease: LeaseArgs { id, attempt }, delay, reject, reason } => {
            let input = NackInput { attempt, delay_seconds: delay, reject, snooze: false, reason };
            client.send(post(&format!("messages/{id}/nack"), &input)?).await?
        }
        Command::Extend { lease: LeaseArgs { id, attempt }, seconds } => {
            client.send(post(&format!("messages/{id}/extend"), &ExtendInput { attempt, seconds })?).await?
        }
    };
    output.item(&response.body, LEASE)
}

fn post(path: &str, input: &impl Serialize) -> Result<Call, Failure> {
    Ok(Call::post(format!("/api/v1/{path}")).json(serde_json::to_string(input).map_err(Failure::failed)?))
}
