//! `messages`: send, receive, look up, list, watch, cancel, send again, erase.

use std::time::Duration;

use clap::Subcommand;
use clap_complete::ArgValueCompleter;
use hub_core::id::{MessageId, ServiceName};
use hub_core::time::Timestamp;
use hub_types::message::{AcceptedView, CancelledView, HeldView, MessageView};
use message_hub_client::{Answer, Call, Client, JobAction, JobFilter, push_query};

use crate::args::ClientArgs;
use crate::bulk::{self, FilterArgs, JobKind, JobOptions, JobRequest, Jobs};
use crate::output::{Column, optional, print_item, print_list};
use crate::pages::PageArgs;
use crate::{Failure, Output, completers, note, time_args, unregistered};

mod attempts;
mod batches;
pub(crate) mod columns;
mod consumer;
mod erase;
mod feed;
mod file;
mod keys;
mod prepare;
mod resend;
mod send;
mod watch;

pub(crate) use erase::erase_one;

const ACCEPTED: &[Column<AcceptedView>] = &[
    ("id", |message| message.id.to_string()),
    // How a deleted message has ended is unknown.
    ("status", |message| optional((!message.deleted).then_some(&message.status))),
    ("created", |message| message.created_at.to_string()),
];

const CANCELLED: &[Column<CancelledView>] = &[
    ("id", |message| message.id.to_string()),
    ("status", |message| message.status.to_string()),
    ("may have arrived", |message| message.may_have_arrived.to_string()),
];

const HELD: &[Column<HeldView>] = &[
    ("id", |message| message.id.to_string()),
    ("status", |message| message.status.to_string()),
    ("may have arrived", |message| optional(message.may_have_arrived.then_some(true))),
];

/// Send, receive, look up, list and cancel messages.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    client: ClientArgs,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Send a message, or all messages of a file.
    Send(Box<send::Send>),
    /// Show a message and its attempts.
    Get {
        /// The message.
        id: MessageId,
        /// First wait until it has ended or is a dead letter, for up to 1m.
        #[arg(long, value_parser = time_args::wait_seconds(0), value_name = "DURATION")]
        wait: Option<u32>,
    },
    /// List messages, newest first.
    List(Box<List>),
    /// Follow a message until its end, or show messages as they come and change.
    Watch(Box<watch::Watch>),
    /// Send a message that has ended again, as a new one with the same content.
    Resend(Box<resend::Resend>),
    /// Deliver a message that was sent with `hold`.
    Confirm {
        /// The message.
        id: MessageId,
    },
    /// Drop a message that was sent with `hold`.
    Discard {
        /// The message.
        id: MessageId,
    },
    /// Cancel a message that still waits, or all that match.
    Cancel(Box<Cancel>),
    /// Erase the content of a message that has ended, or of all that match.
    Erase(Box<erase::Erase>),
    /// Show the jobs that cancel, resend or erase many messages.
    Jobs(Jobs),
    #[command(flatten)]
    Consumer(consumer::Command),
}

/// Cancel a message that still waits, or all that match.
#[derive(Debug, clap::Args)]
#[command(override_usage = "message-hub messages cancel [OPTIONS] <ID>
       message-hub messages cancel [OPTIONS] --service <SERVICE>")]
struct Cancel {
    /// The message.
    #[arg(id = "ids", value_name = "ID", required_unless_present = "filter")]
    id: Option<MessageId>,
    #[command(flatten)]
    choice: FilterArgs,
    /// Only those of this status: pending, retrying [default: both].
    #[arg(long, requires = "filter")]
    status: Option<String>,
    /// Why, for the record.
    #[arg(long, requires = "filter")]
    reason: Option<String>,
    #[command(flatten)]
    options: JobOptions,
}

impl Cancel {
    async fn run(&self, client: &Client, output: Output) -> Result<(), Failure> {
        if let Some(id) = self.id {
            let response = client.send(Call::delete(format!("/api/v1/messages/{id}"))).await?;
            return output.item(&response.body, CANCELLED);
        }
        let filter = JobFilter { status: self.status.clone(), ..self.choice.to_filter(JobKind::Messages) };
        let options = &self.options;
        let reason = self.reason.as_deref();
        let request = JobRequest { action: JobAction::Cancel, filter, out_of_order: None, options, reason };
        bulk::run(client, output, JobKind::Messages, request).await
    }
}

/// List messages.
#[derive(Debug, clap::Args)]
struct List {
    #[command(flatten)]
    filter: Filter,
    /// Only the open messages of this ordering key, head first. Needs --target.
    #[arg(long, value_name = "KEY", requires = "target")]
    ordering_key: Option<String>,
    /// With --ordering-key: all stored messages of the key, newest first. Allows the other filters.
    #[arg(long, requires = "ordering_key")]
    history: bool,
    /// Only created within this time, e.g. 1h.
    #[arg(long, value_parser = time_args::parse_seconds, conflicts_with = "created_after", value_name = "DURATION")]
    since: Option<u64>,
    /// Only created after this time (RFC 3339).
    #[arg(long, value_parser = time_args::parse_timestamp, value_name = "TIME")]
    created_after: Option<Timestamp>,
    /// Only created before this time (RFC 3339).
    #[arg(long, value_parser = time_args::parse_timestamp, value_name = "TIME")]
    created_before: Option<Timestamp>,
    #[command(flatten)]
    page: PageArgs,
}

/// Which messages are shown.
#[derive(Clone, Debug, clap::Args)]
struct Filter {
    /// Only of this status: held, pending, delivering, delivered, retrying, dead_letter, cancelled, expired,
    /// discarded.
    #[arg(long)]
    status: Option<String>,
    /// Only for this service.
    #[arg(long, visible_alias = "service", value_name = "SERVICE", add = ArgValueCompleter::new(completers::services))]
    target: Option<ServiceName>,
    /// Only from this service.
    #[arg(long, value_name = "SERVICE", add = ArgValueCompleter::new(completers::services))]
    sender: Option<ServiceName>,
    /// Only of this type.
    #[arg(long = "type", value_name = "TYPE")]
    message_type: Option<String>,
    /// Only of this tenant.
    #[arg(long, value_name = "TENANT", allow_hyphen_values = true)]
    tenant: Option<String>,
    /// Only with this `metadata.correlation_id`.
    #[arg(long, value_name = "ID")]
    correlation_id: Option<String>,
}

impl Filter {
    /// The path of the list.
    fn path(&self) -> String {
        let mut path = "/api/v1/messages".to_owned();
        let fields = [
            ("status", self.status.as_deref()),
            ("target_service", self.target.as_ref().map(ServiceName::as_str)),
            ("sender_service", self.sender.as_ref().map(ServiceName::as_str)),
            ("message_type", self.message_type.as_deref()),
            ("tenant", self.tenant.as_deref()),
            ("correlation_id", self.correlation_id.as_deref()),
        ];
        for (name, value) in fields {
            if let Some(value) = value {
                push_query(&mut path, name, value);
            }
        }
        path
    }
}

pub(crate) async fn run(args: Args) -> Result<(), Failure> {
    let client = args.client.client()?;
    let output = args.client.output();
    match args.command {
        Command::Send(message) => {
            send::run(&client, output, &message, args.client.token().await?.as_ref()).await
        }
        Command::Get { id, wait } => {
            let call = with_wait(Call::get(format!("/api/v1/messages/{id}")), wait);
            show(output, &client.send(call).await?)
        }
        Command::Consumer(command) => consumer::run(&client, output, command).await,
        Command::List(list) => show_list(&client, output, &list).await,
        Command::Watch(watch) => watch.run(&client, output).await,
        Command::Resend(resend) => resend.run(&client, output).await,
        Command::Confirm { id } => resolve_held(&client, output, id, "confirm").await,
        Command::Discard { id } => resolve_held(&client, output, id, "discard").await,
        Command::Cancel(cancel) => cancel.run(&client, output).await,
        Command::Erase(erase) => erase.run(&client, output).await,
        Command::Jobs(jobs) => jobs.run(&client, output, JobKind::Messages).await,
    }
}

/// Makes the hub wait for the end of a message or a saga, if `seconds` is set.
pub(crate) fn with_wait(mut call: Call, seconds: Option<u32>) -> Call {
    let Some(seconds) = seconds else { return call };
    push_query(&mut call.path, "wait", &seconds.to_string());
    call.long()
}

/// Shows a message that was just accepted, and how to see what becomes of it.
fn show_accepted(output: Output, response: &Answer) -> Result<(), Failure> {
    let AcceptedView { id, deleted, .. } = response.json()?;
    if deleted {
        note("the message has ended since, and is deleted");
    }

    output.item(&response.body, ACCEPTED)?;
    if output.is_table() && !deleted {
        note(&format!("to see what becomes of it: message-hub messages get {id}"));
    }
    Ok(())
}

/// Ends the wait of a held message.
async fn resolve_held(client: &Client, output: Output, id: MessageId, how: &str) -> Result<(), Failure> {
    let response = client.send(Call::post(format!("/api/v1/messages/{id}/{how}"))).await?;
    output.item(&response.body, HELD)
}

/// Shows a message with its attempts. The JSON formats print the node's own text, with all that a newer node
/// adds.
pub(crate) fn show(output: Output, response: &Answer) -> Result<(), Failure> {
    if !output.is_table() {
        return output.raw(&response.body);
    }
    let message: MessageView<'_> = response.json()?;
    print_item(&message, columns::ITEM)?;
    print_list(message.copies.as_deref().unwrap_or_default(), columns::COPIES)?;
    if message.copies.as_ref().is_some_and(Vec::is_empty) {
        note("no subscription matched, so nobody got a copy");
    }
    print_list(message.attempts.as_deref().unwrap_or_default(), attempts::COLUMNS)
}

async fn show_list(client: &Client, output: Output, list: &List) -> Result<(), Failure> {
    let count = list.page.show_search(client, output, &list_path(list), columns::LIST).await?;

    if let Some(target) = list.filter.target.as_ref().filter(|_| count == 0) {
        unregistered::check(client, target).await;
    }
    if list.ordering_key.is_some() && !list.history && output.is_table() {
        note("these are the open messages of the key; --history adds those that have ended");
    }
    Ok(())
}

fn list_path(list: &List) -> String {
    let mut path = list.filter.path();
    let since = list.since.map(|seconds| time_args::now().minus(Duration::from_secs(seconds)));
    let times = [("created_after", since.or(list.created_after)), ("created_before", list.created_before)];
    for (name, time) in times {
        if let Some(time) = time {
            push_query(&mut path, name, &time.to_string());
        }
    }
    if let Some(key) = &list.ordering_key {
        push_query(&mut path, "ordering_key", key);
    }
    if list.history {
        push_query(&mut path, "history", "true");
    }
    path
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::arguments;

    fn parse(line: &[&str]) -> Result<Args, clap::Error> {
        arguments(line)
    }

    #[test]
    fn wrong_use_is_found_before_anything_is_sent() {
        assert!(parse(&["send", "--target", "Demo", "--type", "t", "--content", "1"]).is_err());
        assert!(
            parse(&["send", "--target", "a", "--type", "t", "--content", "1", "--priority", "10"]).is_err()
        );
        assert!(parse(&["send", "--target", "a", "--type", "t"]).is_err(), "no content");
        assert!(parse(&["send", "--file", "a.csv"]).is_ok(), "the file has it");
        for command in ["get", "watch", "confirm", "discard", "cancel", "resend"] {
            let error = parse(&[command, "ID"]).unwrap_err().to_string();
            assert!(error.contains("an id is a UUID, as `message-hub messages send` prints it"), "{error}");
        }
        let id = "00000000-0001-7000-8000-000000000001";
        for command in ["cancel", "resend"] {
            assert!(parse(&[command, id]).is_ok() && parse(&[command, "--target", "a", "-y"]).is_ok());
            assert!(parse(&[command, id, "--target", "a"]).is_err());
            let error = parse(&[command]).unwrap_err().to_string();
            assert!(error.contains(&format!("messages {command} [OPTIONS] --service <SERVICE>")), "{error}");
        }
    }

    #[test]
    fn filters_become_a_query() {
        let args = parse(&["list", "--status", "dead_letter", "--target", "demo"]).unwrap();
        let Command::List(filter) = args.command else { panic!("not list") };
        assert_eq!(list_path(&filter), "/api/v1/messages?status=dead_letter&target_service=demo");
    }
}
