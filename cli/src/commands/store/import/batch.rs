//! One request of an import: the messages that rows become, and the outcome for each.

use std::sync::Arc;

use hub_storage::postgres::LegacyMessage;
use hub_types::message::{BatchInput, BatchItem, BatchView, MessageInput};
use message_hub_client::batch::{BATCH_PATH, MAX_BATCH_BYTES};
use message_hub_client::{Call, Client, Error};

/// How many of the first rows fit into a request.
pub(super) fn count_fitting(rows: &[LegacyMessage]) -> usize {
    let mut bytes = 0;
    let fitting = rows.iter().take_while(|row| {
        let has_room = bytes < MAX_BATCH_BYTES;
        bytes += row.content.iter().chain(&row.metadata).map(String::len).sum::<usize>();
        has_room
    });
    fitting.count()
}

/// Returns one result for each row.
pub(super) async fn send(
    client: &Client,
    rows: &[LegacyMessage],
    allow_unregistered: bool,
) -> Result<Vec<BatchItem>, Error> {
    let invalid = |source| Error::Answer { source };
    let input = BatchInput { messages: rows.iter().map(message).collect(), contexts: None };
    let body = serde_json::to_string(&input).map_err(invalid)?;
    let path = format!("{BATCH_PATH}?atomic=false&allow_unregistered={allow_unregistered}");
    let BatchView { results } = client.send(Call::post(path).json(body)).await?.json()?;
    if results.len() != rows.len() {
        return Err(invalid(serde::de::Error::invalid_length(results.len(), &"one result for each message")));
    }
    Ok(results)
}

fn message(row: &LegacyMessage) -> MessageInput {
    MessageInput {
        sender_service: row.sender_service.clone(),
        target_service: row.target_service.clone(),
        message_type: row.message_type.clone(),
        content: Some(row.content.as_deref().unwrap_or("null").into()),
        metadata: row.metadata.as_deref().filter(|text| *text != "null").map(Arc::from),
        idempotency_key: Some(format!("import:{}", row.id)),
        ..MessageInput::default()
    }
}
