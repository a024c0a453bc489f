//! `timeline`: shows the messages, copies, sagas and transactions of one correlation id.

use hub_types::shell::quote;
use message_hub_client::{Call, push_query};
use serde_json::{Value, json};

use crate::Failure;
use crate::args::ClientArgs;
use crate::output::{self, Column};

/// Show everything with one correlation id, oldest first.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// The `metadata.correlation_id` of the messages, such as an order number.
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    correlation_id: String,
    #[command(flatten)]
    client: ClientArgs,
}

const COLUMNS: &[Column] = &[
    ("TIME", "/at"),
    ("KIND", "/kind"),
    ("ID", "/id"),
    ("FROM", "/from"),
    ("TO", "/to"),
    ("TYPE", "/type"),
    ("STATUS", "/status"),
    ("DETAIL", "/detail"),
];

pub(crate) async fn run(args: Args) -> Result<(), Failure> {
    let mut path = "/api/v1/timeline".to_owned();
    push_query(&mut path, "correlation_id", &args.correlation_id);
    let response = args.client.client()?.send(Call::get(path)).await?;
    let timeline = output::parse(&response.body)?;
    let entries = timeline["items"].as_array().map(Vec::as_slice).unwrap_or_default();

    let output = args.client.output();
    if output.is_table() {
        let rows: Vec<Value> = entries.iter().map(row).collect();
        output.page(&json!({ "items": rows }).to_string().into(), COLUMNS)?;
    } else {
        output.page(&response.body, COLUMNS)?;
    }

    let id = quote(&args.correlation_id);
    if entries.is_empty() {
        output::note("nothing that you may see has this correlation id, or it is erased or no longer kept");
        output::note(&format!("if it is the key of a saga: message-hub sagas list --idempotency-key={id}"));
    }
    if timeline["more_messages"] == true {
        output::note(&format!(
            "older messages are left out: message-hub messages list --correlation-id={id}"
        ));
    }
    if timeline["more_transactions"] == true {
        output::note("the search for transactions ran out of time, so some may be missing");
    }
    Ok(())
}

/// An entry with the fields of [`COLUMNS`].
fn row(entry: &Value) -> Value {
    let (item, from, to, details) = match entry["kind"].as_str() {
        Some("saga") => {
            let saga = &entry["saga"];
            let step = if saga["ended_at"].is_null() { &saga["step"] } else { &Value::Null };
            let details = vec![
                ("key ", &saga["idempotency_key"]),
                ("at step ", step),
                ("cause: ", &saga["cause"]),
                ("", &saga["stuck_reason"]),
            ];
            (saga, &saga["owner"], &Value::Null, details)
        }
        Some("transaction") => {
            let transaction = &entry["transaction"];
            (transaction, &transaction["owner"], &transaction["participants"], Vec::new())
        }
        _ => {
            let message = &entry["message"];
            let error =
                if message["status"] == "delivered" { &Value::Null } else { &message["error_message"] };
            let details = vec![
                ("through ", &message["topic"]),
                ("step ", &message["saga"]["step"]),
                ("", &message["saga"]["phase"]),
                ("in transaction ", &entry["transaction_id"]),
                ("", error),
                ("", &message["target_reason"]),
            ];
            (message, &message["sender_service"], &message["target_service"], details)
        }
    };

    let details: Vec<String> =
        details.iter().filter_map(|(label, value)| Some(format!("{label}{}", value.as_str()?))).collect();
    json!({
        "at": entry["at"], "kind": entry["kind"], "id": item["id"], "from": from, "to": to,
        "type": item["message_type"], "status": item["status"], "detail": details.join(", "),
    })
}
