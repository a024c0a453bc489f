//! `timeline`: shows the messages, copies, sagas and transactions of one correlation id.

use hub_types::message::{MessageStatus, MessageView};
use hub_types::saga::SagaItem;
use hub_types::shell::quote;
use hub_types::timeline::{TimelineEntry, TimelineView};
use hub_types::transaction::TransactionItem;
use message_hub_client::{Call, push_query};

use crate::Failure;
use crate::args::ClientArgs;
use crate::output::{self, Column, joined};

/// Show everything with one correlation id, oldest first.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// The `metadata.correlation_id` of the messages, such as an order number.
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    correlation_id: String,
    #[command(flatten)]
    client: ClientArgs,
}

const COLUMNS: &[Column<TimelineEntry<'static>>] = &[
    ("TIME", |entry| entry.at.to_string()),
    ("KIND", |entry| entry.kind.clone()),
    ("ID", |entry| Summary::of(entry).id),
    ("FROM", |entry| Summary::of(entry).from),
    ("TO", |entry| Summary::of(entry).to),
    ("TYPE", |entry| Summary::of(entry).message_type),
    ("STATUS", |entry| Summary::of(entry).status),
    ("DETAIL", |entry| Summary::of(entry).detail),
];

pub(crate) async fn run(args: Args) -> Result<(), Failure> {
    let mut path = "/api/v1/timeline".to_owned();
    push_query(&mut path, "correlation_id", &args.correlation_id);
    let response = args.client.client()?.send(Call::get(path)).await?;
    let timeline: TimelineView<'_> = response.json()?;
    args.client.output().page(&response.body, COLUMNS)?;

    let id = quote(&args.correlation_id);
    if timeline.items.is_empty() {
        output::note("nothing that you may see has this correlation id, or it is erased or no longer kept");
        output::note(&format!("if it is the key of a saga: message-hub sagas list --idempotency-key={id}"));
    }
    if timeline.more_messages {
        output::note(&format!(
            "older messages are left out: message-hub messages list --correlation-id={id}"
        ));
    }
    if timeline.more_transactions {
        output::note("the search for transactions ran out of time, so some may be missing");
    }
    Ok(())
}

/// The cells that depend on the kind of an entry. They are empty for a kind of a newer node.
#[derive(Default)]
struct Summary {
    id: String,
    from: String,
    to: String,
    message_type: String,
    status: String,
    detail: String,
}

impl Summary {
    fn of(entry: &TimelineEntry<'_>) -> Self {
        match entry {
            TimelineEntry { saga: Some(saga), .. } => Self::of_saga(saga),
            TimelineEntry { transaction: Some(transaction), .. } => Self::of_transaction(transaction),
            TimelineEntry { message: Some(message), transaction_id, .. } => {
                Self::of_message(message, transaction_id.map(|id| id.to_string()).as_deref())
            }
            _ => Self::default(),
        }
    }

    fn of_saga(saga: &SagaItem) -> Self {
        Self {
            id: saga.id.to_string(),
            from: saga.owner.clone(),
            status: saga.status.clone(),
            detail: detail(&[
                ("key ", saga.idempotency_key.as_deref()),
                ("at step ", saga.ended_at.is_none().then_some(saga.step.as_str())),
                ("cause: ", saga.cause.as_deref()),
                ("", saga.stuck_reason.as_deref()),
            ]),
            ..Self::default()
        }
    }

    fn of_transaction(transaction: &TransactionItem) -> Self {
        Self {
            id: transaction.id.to_string(),
            from: transaction.owner.clone(),
            to: joined(&transaction.participants),
            status: transaction.status.clone(),
            ..Self::default()
        }
    }

    fn of_message(message: &MessageView<'_>, transaction_id: Option<&str>) -> Self {
        Self {
            id: message.id.to_string(),
            from: message.sender_service.to_string(),
            to: message.target_service.to_string(),
            message_type: message.message_type.to_string(),
            status: message.status.to_string(),
            detail: detail(&[
                ("through ", message.topic.as_deref()),
                ("step ", message.saga.as_ref().map(|saga| saga.step.as_str())),
                ("", message.saga.as_ref().map(|saga| saga.phase.into_str())),
                ("in transaction ", transaction_id),
                ("", message.error_message.as_deref().filter(|_| message.status != MessageStatus::Delivered)),
                ("", message.target_reason.as_deref()),
            ]),
        }
    }
}

/// The parts that have a value, each after its label.
fn detail(parts: &[(&str, Option<&str>)]) -> String {
    joined(parts.iter().filter_map(|(label, value)| value.map(|value| format!("{label}{value}"))))
}
