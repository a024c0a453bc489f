//! The form with which a person corrects the content of a message, and sends it as a new one. The hub
//! discards the original in the same write, so it refuses a second correction.

use hub_types::command;
use hub_types::message::{MessageInput, MessageView, ResendError, ResendKind};
use hub_types::raw_json::compact;

/// Stands for the text of the form's field. The page's script fills it in.
const PLACEHOLDER: &str = "‹content›";

pub(super) struct Correction {
    /// The body of the call, without the content.
    pub(super) body: String,
    /// The body for `curl`.
    pub(super) by_hand: String,
    pub(super) command: String,
}

/// The form for a message; `None` if the person may not see its content, or it must not be sent again.
pub(super) fn correction(message: &MessageView<'_>) -> Result<Option<Correction>, serde_json::Error> {
    let request = match message.to_input(ResendKind::Corrected) {
        Ok(request) if request.content.is_some() => request,
        Ok(_) | Err(ResendError::Saga(_) | ResendError::Unreleased | ResendError::Erased) => return Ok(None),
        Err(ResendError::Metadata(error)) => return Err(error),
    };
    let body = compact(&serde_json::to_string(&MessageInput { content: None, ..request })?);
    let by_hand = format!(r#"{},"content":{PLACEHOLDER}}}"#, body.strip_suffix('}').unwrap_or(&body));

    Ok(Some(Correction { body, by_hand, command: command::messages_send(message, PLACEHOLDER) }))
}
